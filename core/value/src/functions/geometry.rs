//! Constructors, measures and transformations of geometric values.

use shardforge_base::error::{SqlError, sqlstate};

use super::arguments::{Arguments, FromArguments, FromDatum};
use super::registry::{FunctionDef, Outcome, beyond, int, invalid};
use crate::datum::Datum;
use crate::types::bounds::{WorkBudget, check_size};
use crate::types::geometry::format::SAME_POINTS;
use crate::types::geometry::plane::{Equation, Point, Rectangle, Segment};
use crate::types::geometry::shape::Figure;

functions!(
    #[sql(1440 point(FLOAT8, FLOAT8) -> POINT, Immutable)]
    fn point(x: f64, y: f64) -> Outcome {
        Ok(Figure::Point(Point(x, y)).datum())
    }

    #[sql(993 lseg(POINT, POINT) -> LSEG, Immutable)]
    fn segment(a: Point, b: Point) -> Outcome {
        Ok(Figure::Segment(Segment(a, b)).datum())
    }

    #[sql(1493 line(POINT, POINT) -> LINE, Immutable)]
    fn line(a: Point, b: Point) -> Outcome {
        if a.is_same(b) {
            return Err(invalid(SAME_POINTS));
        }
        Ok(Figure::Line(Segment(a, b).line()).datum())
    }

    #[sql(1421 box(POINT, POINT) -> BOX, Immutable)]
    #[sql(4067 bound_box(BOX, BOX) -> BOX, Immutable)]
    fn bounds(a: Figure, b: Figure) -> Outcome {
        Ok(Figure::Box(a.bounds().joined(b.bounds())).datum())
    }

    #[sql(1473 circle(POINT, FLOAT8) -> CIRCLE, Immutable)]
    fn circle(center: Point, radius: f64) -> Outcome {
        Ok(Figure::Circle(center, radius).datum())
    }

    #[sql(1475 polygon(INT4, CIRCLE) -> POLYGON, Immutable)]
    fn polygon(corners: i64, circle: Circle) -> Outcome {
        Figure::regular(corners, circle.0, circle.1).map(Figure::datum)
    }

    #[sql(138 box_center(BOX) -> POINT as "@@", Immutable)]
    #[sql(225 lseg_center(LSEG) -> POINT as "@@", Immutable)]
    #[sql(227 poly_center(POLYGON) -> POINT as "@@", Immutable)]
    #[sql(981 diagonal(BOX) -> LSEG, Immutable)]
    #[sql(1416 point(CIRCLE) -> POINT, Immutable)]
    #[sql(1446 box(POLYGON) -> BOX, Immutable)]
    #[sql(1447 path(POLYGON) -> PATH, Immutable)]
    #[sql(1448 polygon(BOX) -> POLYGON, Immutable)]
    #[sql(1449 polygon(PATH) -> POLYGON, Immutable)]
    #[sql(1472 circle_center(CIRCLE) -> POINT as "@@", Immutable)]
    #[sql(1474 circle(POLYGON) -> CIRCLE, Immutable)]
    #[sql(1479 circle(BOX) -> CIRCLE, Immutable)]
    #[sql(1480 box(CIRCLE) -> BOX, Immutable)]
    #[sql(1532 point(LSEG) -> POINT, Immutable)]
    #[sql(1534 point(BOX) -> POINT, Immutable)]
    #[sql(1540 point(POLYGON) -> POINT, Immutable)]
    #[sql(1541 lseg(BOX) -> LSEG, Immutable)]
    #[sql(1542 center(BOX) -> POINT, Immutable)]
    #[sql(1543 center(CIRCLE) -> POINT, Immutable)]
    #[sql(1544 polygon(CIRCLE) -> POLYGON, Immutable)]
    #[sql(4091 box(POINT) -> BOX, Immutable)]
    fn converted(shape: Figure, function: &FunctionDef) -> Outcome {
        shape.converted(function.returns).map(Figure::datum)
    }

    #[sql(1433 pclose(PATH) -> PATH, Immutable)]
    fn closed(path: Figure) -> Outcome {
        Ok(Figure::Path(path.points(), true).datum())
    }

    #[sql(1434 popen(PATH) -> PATH, Immutable)]
    fn opened(path: Figure) -> Outcome {
        Ok(Figure::Path(path.points(), false).datum())
    }

    #[sql(1435 path_add(PATH, PATH) -> PATH as "+", Immutable)]
    fn concatenated(a: Figure, b: Figure) -> Outcome {
        // The flag of a path is true if it is closed. Only open paths can be joined.
        let (Figure::Path(a, false), Figure::Path(b, false)) = (a, b) else {
            return Ok(Datum::Null);
        };
        check_size((a.len() + b.len()) * size_of::<Point>())?;
        Ok(Figure::Path([a, b].concat(), false).datum())
    }

    #[sql(1432 path_npoints(PATH) -> INT4 as "#", Immutable)]
    #[sql(1445 poly_npoints(POLYGON) -> INT4 as "#", Immutable)]
    #[sql(1545 npoints(PATH) -> INT4, Immutable)]
    #[sql(1556 npoints(POLYGON) -> INT4, Immutable)]
    fn count(shape: Figure) -> Outcome {
        Ok(int(shape.points().len()))
    }

    #[sql(987 path_length(PATH) -> FLOAT8 as "@-@", Immutable)]
    #[sql(1487 lseg_length(LSEG) -> FLOAT8 as "@-@", Immutable)]
    #[sql(1530 length(LSEG) -> FLOAT8, Immutable)]
    #[sql(1531 length(PATH) -> FLOAT8, Immutable)]
    fn length(shape: Figure) -> Outcome {
        Ok(Datum::Float8(shape.length()))
    }

    #[sql(975 area(BOX) -> FLOAT8, Immutable)]
    #[sql(979 area(PATH) -> FLOAT8, Immutable)]
    #[sql(1468 area(CIRCLE) -> FLOAT8, Immutable)]
    fn area(shape: Figure) -> Outcome {
        Ok(if let Figure::Path(_, false) = shape {
            Datum::Null
        } else {
            Datum::Float8(shape.area())
        })
    }

    #[sql(976 width(BOX) -> FLOAT8, Immutable)]
    fn width(rectangle: Rectangle) -> Outcome {
        sum(rectangle.high.0, -rectangle.low.0).map(Datum::Float8)
    }

    #[sql(977 height(BOX) -> FLOAT8, Immutable)]
    fn height(rectangle: Rectangle) -> Outcome {
        sum(rectangle.high.1, -rectangle.low.1).map(Datum::Float8)
    }

    #[sql(1470 radius(CIRCLE) -> FLOAT8, Immutable)]
    fn radius(circle: Circle) -> Outcome {
        Ok(Datum::Float8(circle.1))
    }

    #[sql(1469 diameter(CIRCLE) -> FLOAT8, Immutable)]
    fn diameter(circle: Circle) -> Outcome {
        product(circle.1, 2.0).map(Datum::Float8)
    }

    #[sql(992 slope(POINT, POINT) -> FLOAT8, Immutable)]
    fn slope(a: Point, b: Point) -> Outcome {
        Ok(Datum::Float8(Segment(a, b).slopes().0))
    }

    #[sql(239 line_distance(LINE, LINE) -> FLOAT8 as "<->", Immutable)]
    #[sql(357 dist_bp(BOX, POINT) -> FLOAT8 as "<->", Immutable)]
    #[sql(361 lseg_distance(LSEG, LSEG) -> FLOAT8 as "<->", Immutable)]
    #[sql(363 dist_ps(POINT, LSEG) -> FLOAT8 as "<->", Immutable)]
    #[sql(364 dist_pb(POINT, BOX) -> FLOAT8 as "<->", Immutable)]
    #[sql(365 dist_sb(LSEG, BOX) -> FLOAT8 as "<->", Immutable)]
    #[sql(370 path_distance(PATH, PATH) -> FLOAT8 as "<->", Immutable)]
    #[sql(371 dist_ppath(POINT, PATH) -> FLOAT8 as "<->", Immutable)]
    #[sql(380 dist_sp(LSEG, POINT) -> FLOAT8 as "<->", Immutable)]
    #[sql(381 dist_bs(BOX, LSEG) -> FLOAT8 as "<->", Immutable)]
    #[sql(421 dist_pathp(PATH, POINT) -> FLOAT8 as "<->", Immutable)]
    #[sql(702 dist_lp(LINE, POINT) -> FLOAT8 as "<->", Immutable)]
    #[sql(704 dist_ls(LINE, LSEG) -> FLOAT8 as "<->", Immutable)]
    #[sql(725 dist_pl(POINT, LINE) -> FLOAT8 as "<->", Immutable)]
    #[sql(727 dist_sl(LSEG, LINE) -> FLOAT8 as "<->", Immutable)]
    #[sql(728 dist_cpoly(CIRCLE, POLYGON) -> FLOAT8 as "<->", Immutable)]
    #[sql(729 poly_distance(POLYGON, POLYGON) -> FLOAT8 as "<->", Immutable)]
    #[sql(785 dist_polyc(POLYGON, CIRCLE) -> FLOAT8 as "<->", Immutable)]
    #[sql(978 box_distance(BOX, BOX) -> FLOAT8 as "<->", Immutable)]
    #[sql(991 point_distance(POINT, POINT) -> FLOAT8 as "<->", Immutable)]
    #[sql(1471 circle_distance(CIRCLE, CIRCLE) -> FLOAT8 as "<->", Immutable)]
    #[sql(1476 dist_pc(POINT, CIRCLE) -> FLOAT8 as "<->", Immutable)]
    #[sql(3275 dist_ppoly(POINT, POLYGON) -> FLOAT8 as "<->", Immutable)]
    #[sql(3290 dist_cpoint(CIRCLE, POINT) -> FLOAT8 as "<->", Immutable)]
    #[sql(3292 dist_polyp(POLYGON, POINT) -> FLOAT8 as "<->", Immutable)]
    fn distance(pair: Pair) -> Outcome {
        Ok(pair.0.distance(&pair.1).map_or(Datum::Null, Datum::Float8))
    }

    /// Returns the point of `on` that is nearest to `to`, or null if they are parallel.
    #[sql(366 close_ps(POINT, LSEG) -> POINT as "##", Immutable)]
    #[sql(367 close_pb(POINT, BOX) -> POINT as "##", Immutable)]
    #[sql(368 close_sb(LSEG, BOX) -> POINT as "##", Immutable)]
    #[sql(961 close_pl(POINT, LINE) -> POINT as "##", Immutable)]
    #[sql(1488 close_ls(LINE, LSEG) -> POINT as "##", Immutable)]
    #[sql(1489 close_lseg(LSEG, LSEG) -> POINT as "##", Immutable)]
    fn closest(to: Figure, on: Figure) -> Outcome {
        let is_parallel = match (&to, &on) {
            (Figure::Line(a), Figure::Segment(b)) => a.slope() == b.slopes().0,
            (Figure::Segment(a), Figure::Segment(b)) => a.slopes().0 == b.slopes().0,
            _ => false, // one has no direction
        };
        point_or_null(
            on.nearest(&to)
                .filter(|nearest| !is_parallel && !nearest.1.is_nan())
                .map(|nearest| nearest.0),
        )
    }

    #[sql(362 lseg_interpt(LSEG, LSEG) -> POINT as "#", Immutable)]
    fn segment_crossing(a: Segment, b: Segment) -> Outcome {
        point_or_null(a.crossing(b))
    }

    #[sql(1494 line_interpt(LINE, LINE) -> POINT as "#", Immutable)]
    fn line_crossing(a: Equation, b: Equation) -> Outcome {
        point_or_null(a.crossing(b))
    }

    #[sql(980 box_intersect(BOX, BOX) -> BOX as "#", Immutable)]
    fn intersection(a: Rectangle, b: Rectangle) -> Outcome {
        let high = Rectangle::new(a.high, b.high).low;
        let low = Rectangle::new(a.low, b.low).high;
        Ok(if a.overlaps(b) { Figure::Box(Rectangle { high, low }).datum() } else { Datum::Null })
    }

    #[sql(1146 circle_add_pt(CIRCLE, POINT) -> CIRCLE as "+", Immutable)]
    #[sql(1422 box_add(BOX, POINT) -> BOX as "+", Immutable)]
    #[sql(1436 path_add_pt(PATH, POINT) -> PATH as "+", Immutable)]
    #[sql(1441 point_add(POINT, POINT) -> POINT as "+", Immutable)]
    fn plus(shape: Figure, by: Point) -> Outcome {
        transformed(shape, |point| Ok(Point(sum(point.0, by.0)?, sum(point.1, by.1)?)), Ok)
    }

    #[sql(1147 circle_sub_pt(CIRCLE, POINT) -> CIRCLE as "-", Immutable)]
    #[sql(1423 box_sub(BOX, POINT) -> BOX as "-", Immutable)]
    #[sql(1437 path_sub_pt(PATH, POINT) -> PATH as "-", Immutable)]
    #[sql(1442 point_sub(POINT, POINT) -> POINT as "-", Immutable)]
    fn minus(shape: Figure, by: Point) -> Outcome {
        plus(shape, Point(-by.0, -by.1))
    }

    #[sql(1148 circle_mul_pt(CIRCLE, POINT) -> CIRCLE as "*", Immutable)]
    #[sql(1424 box_mul(BOX, POINT) -> BOX as "*", Immutable)]
    #[sql(1438 path_mul_pt(PATH, POINT) -> PATH as "*", Immutable)]
    #[sql(1443 point_mul(POINT, POINT) -> POINT as "*", Immutable)]
    fn times(shape: Figure, by: Point) -> Outcome {
        transformed(
            shape,
            |point| complex_product(point, by),
            |radius| product(radius, by.distance(Point::default())),
        )
    }

    #[sql(1149 circle_div_pt(CIRCLE, POINT) -> CIRCLE as "/", Immutable)]
    #[sql(1425 box_div(BOX, POINT) -> BOX as "/", Immutable)]
    #[sql(1439 path_div_pt(PATH, POINT) -> PATH as "/", Immutable)]
    #[sql(1444 point_div(POINT, POINT) -> POINT as "/", Immutable)]
    fn divided(shape: Figure, by: Point) -> Outcome {
        let square = sum(product(by.0, by.0)?, product(by.1, by.1)?)?;
        let moved = |point| {
            let Point(x, y) = complex_product(point, Point(by.0, -by.1))?;
            Ok(Point(quotient(x, square)?, quotient(y, square)?))
        };
        transformed(shape, moved, |radius| quotient(radius, by.distance(Point::default())))
    }
);

fn point_or_null(point: Option<Point>) -> Outcome {
    Ok(point.map_or(Datum::Null, |point| Figure::Point(point).datum()))
}

/// Applies `moved` to each point of a point, box, circle or path, and `scaled` to the radius of a circle.
fn transformed(
    shape: Figure,
    moved: impl Fn(Point) -> Result<Point, SqlError>,
    scaled: impl Fn(f64) -> Result<f64, SqlError>,
) -> Outcome {
    let points = shape.points().into_iter().map(moved).collect::<Result<Vec<_>, _>>()?;
    Ok(Figure::datum(match (shape, points.as_slice()) {
        (Figure::Point(_), [point]) => Figure::Point(*point),
        (Figure::Box(_), [a, b]) => Figure::Box(Rectangle::new(*a, *b)),
        (Figure::Circle(_, radius), [center]) => Figure::Circle(*center, scaled(radius)?),
        (path, _) => Figure::Path(points, matches!(path, Figure::Path(_, true))),
    }))
}

fn complex_product(a: Point, b: Point) -> Result<Point, SqlError> {
    Ok(Point(
        sum(product(a.0, b.0)?, -product(a.1, b.1)?)?,
        sum(product(a.0, b.1)?, product(a.1, b.0)?)?,
    ))
}

/// Adds two coordinates, and fails on an overflow. Opposite numbers skip `checked`, which would take their sum for an underflow.
fn sum(a: f64, b: f64) -> Result<f64, SqlError> {
    if a == -b { Ok(a + b) } else { checked(a + b, a, b) }
}

fn product(a: f64, b: f64) -> Result<f64, SqlError> {
    checked(a * b, a, b)
}

fn quotient(a: f64, b: f64) -> Result<f64, SqlError> {
    if b == 0.0 && !a.is_nan() {
        return Err(SqlError::new(sqlstate::DIVISION_BY_ZERO, "division by zero"));
    }
    checked(a / b, a, b)
}

/// Fails with 22003 if a result is infinite or zero although no operand is.
fn checked(result: f64, a: f64, b: f64) -> Result<f64, SqlError> {
    match result.abs() {
        _ if [a, b].iter().any(|operand| *operand == 0.0 || operand.is_infinite()) => Ok(result),
        f64::INFINITY => Err(beyond("value out of range: overflow")),
        0.0 => Err(beyond("value out of range: underflow")),
        _ => Ok(result),
    }
}

/// Two arguments. The work for all pairs of their points is charged.
pub(super) struct Pair(pub(super) Figure, pub(super) Figure);

impl<'a> FromArguments<'a> for Pair {
    fn take(arguments: &mut Arguments<'a>) -> Result<Self, SqlError> {
        let pair = Self(arguments.take()?, arguments.take()?);
        WorkBudget::begin().spend((2 * pair.0.points().len() * pair.1.points().len()) as u64)?;
        Ok(pair)
    }
}

struct Circle(Point, f64);

macro_rules! from_shape {
    ($($ty:ty { $pattern:pat => $converted:expr })*) => {$(
        impl FromDatum<'_> for $ty {
            fn from_datum(value: &Datum) -> Option<Self> {
                let Some($pattern) = Figure::of(value.get().ok()?) else { return None };
                Some($converted)
            }
        }
    )*};
}

from_shape! {
    Point { Figure::Point(shape) => shape }
    Segment { Figure::Segment(shape) => shape }
    Equation { Figure::Line(shape) => shape }
    Rectangle { Figure::Box(shape) => shape }
    Circle { Figure::Circle(center, radius) => Self(center, radius) }
}
