//! Containment, intersection and distance of two shapes. The caller charges the work for all pairs of their points.

use super::plane::{Nearest, Point, Rectangle, Segment, TOLERANCE, are_near, is_zero, least};
use super::shape::Figure;
use crate::types::bounds::WorkBudget;
use shardforge_base::error::SqlError;

impl Figure {
    /// Whether a point is inside of it or on its outline.
    fn has(&self, point: Point) -> bool {
        match self {
            Self::Point(own_point) => own_point.is_same(point),
            Self::Line(line) => line.has(point),
            Self::Box(rectangle) => rectangle.has(point),
            Self::Circle(center, radius) => center.distance(point) <= *radius,
            Self::Segment(_) | Self::Path(_, false) => {
                self.edges().iter().any(|edge| edge.has(point))
            }
            Self::Polygon(_) | Self::Path(_, true) => surrounds(&self.edges(), point),
        }
    }

    /// Whether it contains another shape. Fails with 54001 if the outlines of two polygons meet too often.
    pub(crate) fn contains(&self, inner: &Self) -> Result<bool, SqlError> {
        Ok(match (self, inner) {
            (Self::Box(a), Self::Box(b)) => a.contains(*b),
            (Self::Circle(a, r), Self::Circle(b, s)) => a.distance(*b) <= r - s + TOLERANCE,
            (_, Self::Polygon(_)) => {
                self.bounds().contains(inner.bounds()) && encloses(&self.edges(), inner)?
            }
            _ => inner.points().into_iter().all(|point| self.has(point)), // a point, or a segment in a convex shape
        })
    }

    /// Whether they intersect. Parallel lines and segments never do.
    pub(crate) fn meets(&self, with: &Self) -> bool {
        let covers = |a: &Self, b: &Self| {
            matches!(a, Self::Box(_) | Self::Polygon(_))
                && b.points().into_iter().any(|point| a.has(point))
        };
        match (self, with) {
            (Self::Box(a), Self::Box(b)) => a.overlaps(*b),
            (Self::Circle(a, r), Self::Circle(b, s)) => a.distance(*b) <= r + s + TOLERANCE,
            (Self::Line(a), Self::Line(b)) => a.crossing(*b).is_some(),
            (Self::Line(line), figure) | (figure, Self::Line(line)) => {
                figure.edges().iter().any(|edge| edge.line_crossing(*line).is_some())
            }
            // Both have edges.
            (a, b) => {
                a.bounds().overlaps(b.bounds())
                    && (covers(a, b)
                        || covers(b, a)
                        || edge_pairs(a, b).any(|(a, b)| a.crossing(b).is_some()))
            }
        }
    }

    /// Returns its point that is nearest to another shape, or `None` if a path has no edge.
    pub(crate) fn nearest(&self, to: &Self) -> Option<Nearest> {
        match (self, to) {
            (Self::Line(line), Self::Point(to)) => Some(line.nearest(*to)),
            (Self::Box(_) | Self::Polygon(_), Self::Point(to)) if self.has(*to) => Some((*to, 0.0)),
            (_, Self::Point(to)) => least(self.edges().iter().map(|edge| edge.nearest(*to))),
            (Self::Segment(segment), Self::Line(to)) => Some(segment.nearest_to_line(*to)),
            (Self::Box(_), Self::Segment(segment)) if self.meets(to) => {
                Some((segment.nearest(self.center()).0, 0.0))
            }
            (a, b) => least(edge_pairs(a, b).map(|(a, b)| a.nearest_to_segment(b))),
        }
    }

    /// Returns their distance. That of boxes is the distance of their centers.
    pub(crate) fn distance(&self, to: &Self) -> Option<f64> {
        let gap = |distance: f64| if distance < 0.0 { 0.0 } else { distance };
        Some(match (self, to) {
            (Self::Point(_), Self::Point(_)) | (Self::Box(_), Self::Box(_)) => {
                self.center().distance(to.center())
            }
            (Self::Line(a), Self::Line(b)) => a.distance(*b),
            (Self::Circle(a, r), Self::Circle(b, s)) => gap(a.distance(*b) - (r + s)),
            (Self::Circle(center, radius), figure) | (figure, Self::Circle(center, radius)) => {
                gap(figure.distance(&Self::Point(*center))? - radius)
            }
            (Self::Polygon(_), Self::Polygon(_)) if self.meets(to) => 0.0,
            (point @ Self::Point(_), figure) | (figure, point @ Self::Point(_)) => {
                figure.nearest(point).map_or(0.0, |nearest| nearest.1)
            }
            (Self::Line(_), _) | (_, Self::Box(_)) => to.nearest(self)?.1,
            (a, b) => a.nearest(b)?.1,
        })
    }

    /// Whether two shapes of one type are the same. A polygon may begin at any corner, in either direction.
    pub(crate) fn is_same(&self, to: &Self) -> bool {
        let mine = self.points();
        let theirs = to.points();
        let len = mine.len();
        let fits = |first: usize, step: usize| {
            (0..len).all(|at| mine[at].is_same(theirs[(first + at * step) % len]))
        };
        match (self, to) {
            (Self::Line(a), Self::Line(b)) => a.is_same(*b),
            _ if len != theirs.len() => false,
            (Self::Circle(_, r), Self::Circle(_, s)) => are_near(&[*r], &[*s]) && fits(0, 1),
            (Self::Polygon(_), _) => (0..len).any(|first| fits(first, 1) || fits(first, len - 1)),
            _ => fits(0, 1), // consists only of points
        }
    }
}

fn edge_pairs(a: &Figure, b: &Figure) -> impl Iterator<Item = (Segment, Segment)> {
    let a = a.edges();
    let b = b.edges();
    (0..a.len() * b.len()).map(move |at| (a[at / b.len()], b[at % b.len()]))
}

/// Whether an outline touches a point or winds around it. As in PostgreSQL, each outline surrounds `(NaN,NaN)`.
fn surrounds(edges: &[Segment], point: Point) -> bool {
    let Point(x, y) = point;
    let mut winding = 0;
    for Segment(a, b) in edges {
        let side = (a.0 - x) * (b.1 - y) - (b.0 - x) * (a.1 - y);
        if is_zero(side) && Rectangle::new(*a, *b).contains(Rectangle::new(point, point)) {
            return true;
        }
        winding += i32::from(a.1 <= y && y < b.1 && 0.0 < side)
            - i32::from(b.1 <= y && y < a.1 && side < 0.0);
    }
    winding != 0 || x.is_nan() && y.is_nan()
}

/// Whether all edges of a shape are within an outline. The outline cuts each edge into pieces, and one point decides for a piece.
fn encloses(outline: &[Segment], inner: &Figure) -> Result<bool, SqlError> {
    let budget = WorkBudget::begin();
    for edge in inner.edges() {
        let mut cuts =
            Vec::from_iter(outline.iter().filter_map(|outline_edge| edge.crossing(*outline_edge)));
        budget.spend((cuts.len() * outline.len()) as u64)?;
        cuts.extend([edge.0, edge.1]);
        cuts.sort_by(|a, b| a.distance(edge.0).total_cmp(&b.distance(edge.0)));
        if !cuts.windows(2).all(|ends| surrounds(outline, ends[0].middle(ends[1]))) {
            return Ok(false);
        }
    }
    Ok(true)
}
