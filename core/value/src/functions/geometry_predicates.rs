//! Predicates of geometric values.

use super::geometry::Pair;
use super::registry::Outcome;
use crate::datum::Datum;
use crate::types::geometry::plane::{Equation, Point, Segment, TOLERANCE, is_near, is_zero};
use crate::types::geometry::shape::Figure;

functions!(
    #[sql(187 box_contain(BOX, BOX) -> BOOL as "@>", Immutable)]
    #[sql(193 box_contain_pt(BOX, POINT) -> BOOL as "@>", Immutable)]
    #[sql(340 poly_contain(POLYGON, POLYGON) -> BOOL as "@>", Immutable)]
    #[sql(1428 poly_contain_pt(POLYGON, POINT) -> BOOL as "@>", Immutable)]
    #[sql(1453 circle_contain(CIRCLE, CIRCLE) -> BOOL as "@>", Immutable)]
    #[sql(1477 circle_contain_pt(CIRCLE, POINT) -> BOOL as "@>", Immutable)]
    #[sql(1426 path_contain_pt(PATH, POINT) -> BOOL as "@>", Immutable)]
    fn contains(pair: Pair) -> Outcome {
        Ok(Datum::Bool(pair.0.contains(&pair.1)?))
    }

    #[sql(136 on_pb(POINT, BOX) -> BOOL as "<@", Immutable)]
    #[sql(137 on_ppath(POINT, PATH) -> BOOL as "<@", Immutable)]
    #[sql(192 box_contained(BOX, BOX) -> BOOL as "<@", Immutable)]
    #[sql(345 poly_contained(POLYGON, POLYGON) -> BOOL as "<@", Immutable)]
    #[sql(369 on_ps(POINT, LSEG) -> BOOL as "<@", Immutable)]
    #[sql(372 on_sb(LSEG, BOX) -> BOOL as "<@", Immutable)]
    #[sql(959 on_pl(POINT, LINE) -> BOOL as "<@", Immutable)]
    #[sql(960 on_sl(LSEG, LINE) -> BOOL as "<@", Immutable)]
    #[sql(1429 pt_contained_poly(POINT, POLYGON) -> BOOL as "<@", Immutable)]
    #[sql(1458 circle_contained(CIRCLE, CIRCLE) -> BOOL as "<@", Immutable)]
    #[sql(1478 pt_contained_circle(POINT, CIRCLE) -> BOOL as "<@", Immutable)]
    fn contained(pair: Pair) -> Outcome {
        Ok(Datum::Bool(pair.1.contains(&pair.0)?))
    }

    #[sql(125 box_overlap(BOX, BOX) -> BOOL as "&&" "?#", Immutable)]
    #[sql(277 inter_sl(LSEG, LINE) -> BOOL as "?#", Immutable)]
    #[sql(278 inter_lb(LINE, BOX) -> BOOL as "?#", Immutable)]
    #[sql(346 poly_overlap(POLYGON, POLYGON) -> BOOL as "&&", Immutable)]
    #[sql(373 inter_sb(LSEG, BOX) -> BOOL as "?#", Immutable)]
    #[sql(973 path_inter(PATH, PATH) -> BOOL as "?#", Immutable)]
    #[sql(994 lseg_intersect(LSEG, LSEG) -> BOOL as "?#", Immutable)]
    #[sql(1459 circle_overlap(CIRCLE, CIRCLE) -> BOOL as "&&", Immutable)]
    #[sql(1495 line_intersect(LINE, LINE) -> BOOL as "?#", Immutable)]
    fn meets(pair: Pair) -> Outcome {
        Ok(Datum::Bool(pair.0.meets(&pair.1)))
    }

    #[sql(135 point_eq(POINT, POINT) -> BOOL as "~=", Immutable)]
    #[sql(186 box_same(BOX, BOX) -> BOOL as "~=", Immutable)]
    #[sql(339 poly_same(POLYGON, POLYGON) -> BOOL as "~=", Immutable)]
    #[sql(999 lseg_eq(LSEG, LSEG) -> BOOL as "=", Immutable)]
    #[sql(1452 circle_same(CIRCLE, CIRCLE) -> BOOL as "~=", Immutable)]
    #[sql(1492 line_eq(LINE, LINE) -> BOOL as "=", Immutable)]
    fn same(pair: Pair) -> Outcome {
        Ok(Datum::Bool(pair.0.is_same(&pair.1)))
    }

    #[sql(988 point_ne(POINT, POINT) -> BOOL as "<>", Immutable)]
    #[sql(1482 lseg_ne(LSEG, LSEG) -> BOOL as "<>", Immutable)]
    fn different(a: Figure, b: Figure) -> Outcome {
        Ok(Datum::Bool(!a.is_same(&b)))
    }

    #[sql(128 box_eq(BOX, BOX) -> BOOL as "=", Immutable)]
    #[sql(984 path_n_eq(PATH, PATH) -> BOOL as "=", Immutable)]
    #[sql(1462 circle_eq(CIRCLE, CIRCLE) -> BOOL as "=", Immutable)]
    fn equal_size(a: Figure, b: Figure) -> Outcome {
        Ok(Datum::Bool(is_near(size(&a), size(&b))))
    }

    #[sql(1463 circle_ne(CIRCLE, CIRCLE) -> BOOL as "<>", Immutable)]
    fn unequal_size(a: Figure, b: Figure) -> Outcome {
        Ok(Datum::Bool(TOLERANCE < (size(&a) - size(&b)).abs()))
    }

    #[sql(129 box_lt(BOX, BOX) -> BOOL as "<", Immutable)]
    #[sql(982 path_n_lt(PATH, PATH) -> BOOL as "<", Immutable)]
    #[sql(1464 circle_lt(CIRCLE, CIRCLE) -> BOOL as "<", Immutable)]
    #[sql(1483 lseg_lt(LSEG, LSEG) -> BOOL as "<", Immutable)]
    fn smaller(a: Figure, b: Figure) -> Outcome {
        Ok(Datum::Bool(size(&a) + TOLERANCE < size(&b)))
    }

    #[sql(127 box_gt(BOX, BOX) -> BOOL as ">", Immutable)]
    #[sql(983 path_n_gt(PATH, PATH) -> BOOL as ">", Immutable)]
    #[sql(1465 circle_gt(CIRCLE, CIRCLE) -> BOOL as ">", Immutable)]
    #[sql(1485 lseg_gt(LSEG, LSEG) -> BOOL as ">", Immutable)]
    fn larger(a: Figure, b: Figure) -> Outcome {
        smaller(b, a)
    }

    #[sql(130 box_le(BOX, BOX) -> BOOL as "<=", Immutable)]
    #[sql(985 path_n_le(PATH, PATH) -> BOOL as "<=", Immutable)]
    #[sql(1466 circle_le(CIRCLE, CIRCLE) -> BOOL as "<=", Immutable)]
    #[sql(1484 lseg_le(LSEG, LSEG) -> BOOL as "<=", Immutable)]
    fn not_larger(a: Figure, b: Figure) -> Outcome {
        Ok(Datum::Bool(size(&a) <= size(&b) + TOLERANCE))
    }

    #[sql(126 box_ge(BOX, BOX) -> BOOL as ">=", Immutable)]
    #[sql(986 path_n_ge(PATH, PATH) -> BOOL as ">=", Immutable)]
    #[sql(1467 circle_ge(CIRCLE, CIRCLE) -> BOOL as ">=", Immutable)]
    #[sql(1486 lseg_ge(LSEG, LSEG) -> BOOL as ">=", Immutable)]
    fn not_smaller(a: Figure, b: Figure) -> Outcome {
        not_larger(b, a)
    }

    #[sql(132 point_left(POINT, POINT) -> BOOL as "<<", Immutable)]
    #[sql(188 box_left(BOX, BOX) -> BOOL as "<<", Immutable)]
    #[sql(341 poly_left(POLYGON, POLYGON) -> BOOL as "<<", Immutable)]
    #[sql(1454 circle_left(CIRCLE, CIRCLE) -> BOOL as "<<", Immutable)]
    fn left(a: Figure, b: Figure) -> Outcome {
        Ok(Datum::Bool(a.bounds().high.0 + tolerance(&a) < b.bounds().low.0))
    }

    #[sql(133 point_right(POINT, POINT) -> BOOL as ">>", Immutable)]
    #[sql(191 box_right(BOX, BOX) -> BOOL as ">>", Immutable)]
    #[sql(344 poly_right(POLYGON, POLYGON) -> BOOL as ">>", Immutable)]
    #[sql(1457 circle_right(CIRCLE, CIRCLE) -> BOOL as ">>", Immutable)]
    fn right(a: Figure, b: Figure) -> Outcome {
        left(b, a)
    }

    #[sql(134 point_below(POINT, POINT) -> BOOL as "<^" "<<|", Immutable)]
    #[sql(1460 circle_below(CIRCLE, CIRCLE) -> BOOL as "<<|", Immutable)]
    #[sql(2562 box_below(BOX, BOX) -> BOOL as "<<|", Immutable)]
    #[sql(2566 poly_below(POLYGON, POLYGON) -> BOOL as "<<|", Immutable)]
    fn below(a: Figure, b: Figure) -> Outcome {
        Ok(Datum::Bool(a.bounds().high.1 + tolerance(&a) < b.bounds().low.1))
    }

    #[sql(131 point_above(POINT, POINT) -> BOOL as ">^" "|>>", Immutable)]
    #[sql(1461 circle_above(CIRCLE, CIRCLE) -> BOOL as "|>>", Immutable)]
    #[sql(2565 box_above(BOX, BOX) -> BOOL as "|>>", Immutable)]
    #[sql(2569 poly_above(POLYGON, POLYGON) -> BOOL as "|>>", Immutable)]
    fn above(a: Figure, b: Figure) -> Outcome {
        below(b, a)
    }

    #[sql(189 box_overleft(BOX, BOX) -> BOOL as "&<", Immutable)]
    #[sql(342 poly_overleft(POLYGON, POLYGON) -> BOOL as "&<", Immutable)]
    #[sql(1455 circle_overleft(CIRCLE, CIRCLE) -> BOOL as "&<", Immutable)]
    fn not_right(a: Figure, b: Figure) -> Outcome {
        Ok(Datum::Bool(a.bounds().high.0 <= b.bounds().high.0 + tolerance(&a)))
    }

    #[sql(190 box_overright(BOX, BOX) -> BOOL as "&>", Immutable)]
    #[sql(343 poly_overright(POLYGON, POLYGON) -> BOOL as "&>", Immutable)]
    #[sql(1456 circle_overright(CIRCLE, CIRCLE) -> BOOL as "&>", Immutable)]
    fn not_left(a: Figure, b: Figure) -> Outcome {
        Ok(Datum::Bool(b.bounds().low.0 <= a.bounds().low.0 + tolerance(&a)))
    }

    #[sql(2563 box_overbelow(BOX, BOX) -> BOOL as "&<|", Immutable)]
    #[sql(2567 poly_overbelow(POLYGON, POLYGON) -> BOOL as "&<|", Immutable)]
    #[sql(2587 circle_overbelow(CIRCLE, CIRCLE) -> BOOL as "&<|", Immutable)]
    fn not_above(a: Figure, b: Figure) -> Outcome {
        Ok(Datum::Bool(a.bounds().high.1 <= b.bounds().high.1 + tolerance(&a)))
    }

    #[sql(2564 box_overabove(BOX, BOX) -> BOOL as "|&>", Immutable)]
    #[sql(2568 poly_overabove(POLYGON, POLYGON) -> BOOL as "|&>", Immutable)]
    #[sql(2588 circle_overabove(CIRCLE, CIRCLE) -> BOOL as "|&>", Immutable)]
    fn not_below(a: Figure, b: Figure) -> Outcome {
        Ok(Datum::Bool(b.bounds().low.1 <= a.bounds().low.1 + tolerance(&a)))
    }

    #[sql(116 box_below_eq(BOX, BOX) -> BOOL as "<^", Immutable)]
    fn below_or_touching(a: Figure, b: Figure) -> Outcome {
        Ok(Datum::Bool(a.bounds().high.1 <= b.bounds().low.1 + TOLERANCE))
    }

    #[sql(115 box_above_eq(BOX, BOX) -> BOOL as ">^", Immutable)]
    fn above_or_touching(a: Figure, b: Figure) -> Outcome {
        below_or_touching(b, a)
    }

    #[sql(989 point_vert(POINT, POINT) -> BOOL as "?|", Immutable)]
    #[sql(1406 isvertical(POINT, POINT) -> BOOL, Immutable)]
    fn vertical(a: Point, b: Point) -> Outcome {
        Ok(Datum::Bool(is_near(a.0, b.0)))
    }

    #[sql(990 point_horiz(POINT, POINT) -> BOOL as "?-", Immutable)]
    #[sql(1407 ishorizontal(POINT, POINT) -> BOOL, Immutable)]
    fn horizontal(a: Point, b: Point) -> Outcome {
        Ok(Datum::Bool(is_near(a.1, b.1)))
    }

    #[sql(997 lseg_vertical(LSEG) -> BOOL as "?|", Immutable)]
    #[sql(1410 isvertical(LSEG) -> BOOL, Immutable)]
    fn vertical_segment(segment: Segment) -> Outcome {
        vertical(segment.0, segment.1)
    }

    #[sql(998 lseg_horizontal(LSEG) -> BOOL as "?-", Immutable)]
    #[sql(1411 ishorizontal(LSEG) -> BOOL, Immutable)]
    fn horizontal_segment(segment: Segment) -> Outcome {
        horizontal(segment.0, segment.1)
    }

    #[sql(1414 isvertical(LINE) -> BOOL, Immutable)]
    #[sql(1498 line_vertical(LINE) -> BOOL as "?|", Immutable)]
    fn vertical_line(line: Equation) -> Outcome {
        Ok(Datum::Bool(is_zero(line.0[1])))
    }

    #[sql(1415 ishorizontal(LINE) -> BOOL, Immutable)]
    #[sql(1499 line_horizontal(LINE) -> BOOL as "?-", Immutable)]
    fn horizontal_line(line: Equation) -> Outcome {
        Ok(Datum::Bool(is_zero(line.0[0])))
    }

    #[sql(995 lseg_parallel(LSEG, LSEG) -> BOOL as "?||", Immutable)]
    #[sql(1408 isparallel(LSEG, LSEG) -> BOOL, Immutable)]
    fn parallel_segments(a: Segment, b: Segment) -> Outcome {
        Ok(Datum::Bool(is_near(a.slopes().0, b.slopes().0)))
    }

    #[sql(996 lseg_perp(LSEG, LSEG) -> BOOL as "?-|", Immutable)]
    #[sql(1409 isperp(LSEG, LSEG) -> BOOL, Immutable)]
    fn perpendicular_segments(a: Segment, b: Segment) -> Outcome {
        // `slopes` returns the slope of a segment and that of a perpendicular line.
        Ok(Datum::Bool(is_near(a.slopes().0, b.slopes().1)))
    }

    #[sql(1412 isparallel(LINE, LINE) -> BOOL, Immutable)]
    #[sql(1496 line_parallel(LINE, LINE) -> BOOL as "?||", Immutable)]
    fn parallel_lines(a: Equation, b: Equation) -> Outcome {
        Ok(Datum::Bool(a.crossing(b).is_none()))
    }

    #[sql(1413 isperp(LINE, LINE) -> BOOL, Immutable)]
    #[sql(1497 line_perp(LINE, LINE) -> BOOL as "?-|", Immutable)]
    fn perpendicular_lines(Equation(a): Equation, Equation(b): Equation) -> Outcome {
        // An equation holds A, B and C of `Ax + By + C = 0`. The product of the slopes is -1, unless one line is vertical.
        let are_axes = is_zero(a[0]) && is_zero(b[1]) || is_zero(a[1]) && is_zero(b[0]);
        Ok(Datum::Bool(are_axes || is_near(a[0] * b[0] / (a[1] * b[1]), -1.0)))
    }

    #[sql(1430 isclosed(PATH) -> BOOL, Immutable)]
    fn is_closed(path: Figure) -> Outcome {
        Ok(Datum::Bool(matches!(path, Figure::Path(_, true))))
    }

    #[sql(1431 isopen(PATH) -> BOOL, Immutable)]
    fn is_open(path: Figure) -> Outcome {
        Ok(Datum::Bool(matches!(path, Figure::Path(_, false))))
    }
);

/// Returns the number that `<` compares.
fn size(shape: &Figure) -> f64 {
    match shape {
        Figure::Path(points, _) => points.len() as f64,
        Figure::Segment(segment) => segment.length(),
        box_or_circle => box_or_circle.area(),
    }
}

/// The positions of polygons are compared exactly.
fn tolerance(shape: &Figure) -> f64 {
    if let Figure::Polygon(_) = shape { 0.0 } else { TOLERANCE }
}
