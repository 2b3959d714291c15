//! Points, lines, segments and rectangles. Numbers are equal if they differ by at most [`TOLERANCE`].

pub(crate) const TOLERANCE: f64 = 1e-6;

pub(crate) fn is_near(a: f64, b: f64) -> bool {
    a == b || is_zero(a - b)
}

pub(crate) fn is_zero(a: f64) -> bool {
    a.abs() <= TOLERANCE
}

/// Compares exactly. NaN is larger than all numbers.
pub(crate) fn is_less(a: f64, b: f64) -> bool {
    !a.is_nan() && (b.is_nan() || a < b)
}

/// Whether two lists of numbers are equal. With a NaN there is no tolerance.
pub(crate) fn are_near(a: &[f64], b: &[f64]) -> bool {
    let is_exact = a.iter().chain(b).any(|number| number.is_nan());
    a.iter()
        .zip(b)
        .all(|(a, b)| if is_exact { a == b || a.is_nan() && b.is_nan() } else { is_near(*a, *b) })
}

fn sorted(a: f64, b: f64) -> (f64, f64) {
    if is_less(a, b) { (a, b) } else { (b, a) }
}

/// Returns the length of a vector. `f64::hypot` rounds differently on each platform.
fn norm(x: f64, y: f64) -> f64 {
    match sorted(x.abs(), y.abs()) {
        (f64::INFINITY, _) | (_, f64::INFINITY) => f64::INFINITY,
        (0.0, long) => long,
        (short, long) => long * (1.0 + (short / long) * (short / long)).sqrt(),
    }
}

/// The point of a shape that is nearest to another shape, and its distance.
pub(crate) type Nearest = (Point, f64);

/// Returns the first candidate with the least distance.
pub(crate) fn least(all: impl IntoIterator<Item = Nearest>) -> Option<Nearest> {
    all.into_iter().reduce(nearer)
}

fn nearer(a: Nearest, b: Nearest) -> Nearest {
    if is_less(b.1, a.1) { b } else { a }
}

/// The coordinates x and y.
#[derive(Clone, Copy, Default)]
pub(crate) struct Point(pub(crate) f64, pub(crate) f64);

impl Point {
    pub(crate) fn distance(self, to: Self) -> f64 {
        norm(self.0 - to.0, self.1 - to.1)
    }

    pub(crate) fn is_same(self, to: Self) -> bool {
        are_near(&[self.0, self.1], &[to.0, to.1])
    }

    pub(crate) fn middle(self, to: Self) -> Self {
        Self((self.0 + to.0) / 2.0, (self.1 + to.1) / 2.0)
    }
}

/// The coefficients of Ax + By + C = 0.
#[derive(Clone, Copy)]
pub(crate) struct Equation(pub(crate) [f64; 3]);

impl Equation {
    fn through(Point(x, y): Point, slope: f64) -> Self {
        Self(match slope.abs() {
            f64::INFINITY => [-1.0, 0.0, x],
            0.0 => [0.0, -1.0, y],
            _ => [slope, -1.0, y - slope * x + 0.0],
        })
    }

    pub(crate) fn slope(self) -> f64 {
        match self.0 {
            [a, ..] if is_zero(a) => 0.0,
            [_, b, _] if is_zero(b) => f64::INFINITY,
            [a, b, _] => a / -b,
        }
    }

    pub(crate) fn has(self, Point(x, y): Point) -> bool {
        is_zero(self.0[0] * x + self.0[1] * y + self.0[2])
    }

    /// Returns the common point, or `None` for parallel lines.
    pub(crate) fn crossing(self, line: Self) -> Option<Point> {
        let ([a, b, c], [d, e, f]) =
            if is_zero(self.0[1]) { (line.0, self.0) } else { (self.0, line.0) };
        let x = (b * f - e * c) / (a * e - d * b);
        // The addition replaces a negative zero.
        (!is_zero(b) && !is_near(d, a * (e / b))).then_some(Point(x + 0.0, -(a * x + c) / b + 0.0))
    }

    pub(crate) fn nearest(self, to: Point) -> Nearest {
        let normal = Self([self.0[1], -self.0[0], 0.0]).slope();
        Self::through(to, normal)
            .crossing(self)
            .map_or((to, f64::NAN), |foot| (foot, foot.distance(to)))
    }

    pub(crate) fn distance(self, to: Self) -> f64 {
        if self.crossing(to).is_some() {
            return 0.0;
        }
        let usable = (0..2).find(|at| TOLERANCE < self.0[*at].abs() && TOLERANCE < to.0[*at].abs());
        let factor = usable.map_or(1.0, |at| self.0[at] / to.0[at]);
        (self.0[2] - factor * to.0[2]).abs() / norm(self.0[0], self.0[1])
    }

    pub(crate) fn is_same(self, to: Self) -> bool {
        let has_nan = self.0.iter().chain(&to.0).any(|coefficient| coefficient.is_nan());
        let factor = (0..3)
            .find(|at| !has_nan && !is_zero(to.0[*at]))
            .map_or(1.0, |at| self.0[at] / to.0[at]);
        are_near(&self.0, &to.0.map(|coefficient| coefficient * factor))
    }
}

/// The two ends of a line segment.
#[derive(Clone, Copy)]
pub(crate) struct Segment(pub(crate) Point, pub(crate) Point);

impl Segment {
    pub(crate) fn length(self) -> f64 {
        self.0.distance(self.1)
    }

    /// Returns its slope and that of a perpendicular line.
    pub(crate) fn slopes(self) -> (f64, f64) {
        match self {
            Self(a, b) if is_near(a.0, b.0) => (f64::INFINITY, 0.0),
            Self(a, b) if is_near(a.1, b.1) => (0.0, f64::INFINITY),
            Self(a, b) => ((a.1 - b.1) / (a.0 - b.0), (a.0 - b.0) / (b.1 - a.1)),
        }
    }

    pub(crate) fn line(self) -> Equation {
        Equation::through(self.0, self.slopes().0)
    }

    pub(crate) fn has(self, point: Point) -> bool {
        is_near(point.distance(self.0) + point.distance(self.1), self.length())
    }

    /// Returns the only common point. Near an end it is exactly that end.
    pub(crate) fn line_crossing(self, line: Equation) -> Option<Point> {
        let point = self.line().crossing(line).filter(|point| self.has(*point))?;
        Some([self.0, self.1].into_iter().find(|end| end.is_same(point)).unwrap_or(point))
    }

    pub(crate) fn crossing(self, segment: Self) -> Option<Point> {
        self.line_crossing(segment.line()).filter(|point| segment.has(*point))
    }

    pub(crate) fn nearest_to_line(self, line: Equation) -> Nearest {
        let [first, second] = [self.0, self.1].map(|end| (end, line.nearest(end).1));
        self.line_crossing(line)
            .map_or(if first.1 < second.1 { first } else { second }, |point| (point, 0.0))
    }

    pub(crate) fn nearest(self, to: Point) -> Nearest {
        let (point, _) = self.nearest_to_line(Equation::through(to, self.slopes().1));
        (point, point.distance(to))
    }

    pub(crate) fn nearest_to_segment(self, to: Self) -> Nearest {
        if let Some(point) = self.crossing(to) {
            return (point, 0.0);
        }
        let ends = [self.0, self.1].map(|end| (end, to.nearest(end).1));
        ends.into_iter().fold(nearer(self.nearest(to.0), self.nearest(to.1)), nearer)
    }
}

/// A rectangle whose sides are parallel to the axes.
#[derive(Clone, Copy, Default)]
pub(crate) struct Rectangle {
    pub(crate) high: Point,
    pub(crate) low: Point,
}

impl Rectangle {
    pub(crate) fn new(a: Point, b: Point) -> Self {
        let x = sorted(b.0, a.0);
        let y = sorted(b.1, a.1);
        Self { high: Point(x.1, y.1), low: Point(x.0, y.0) }
    }

    /// Returns the smallest rectangle that contains both.
    pub(crate) fn joined(self, with: Self) -> Self {
        Self { high: Self::new(self.high, with.high).high, low: Self::new(self.low, with.low).low }
    }

    pub(crate) fn corners(self) -> [Point; 4] {
        [self.low, Point(self.low.0, self.high.1), self.high, Point(self.high.0, self.low.1)]
    }

    pub(crate) fn has(self, Point(x, y): Point) -> bool {
        (self.low.0..=self.high.0).contains(&x) && (self.low.1..=self.high.1).contains(&y)
    }

    pub(crate) fn overlaps(self, with: Self) -> bool {
        precedes(self.low, with.high) && precedes(with.low, self.high)
    }

    pub(crate) fn contains(self, inner: Self) -> bool {
        precedes(self.low, inner.low) && precedes(inner.high, self.high)
    }
}

fn precedes(a: Point, b: Point) -> bool {
    a.0 <= b.0 + TOLERANCE && a.1 <= b.1 + TOLERANCE
}
