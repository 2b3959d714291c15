//! The distance operators of the extension `btree_gist`.

use super::registry::{FunctionDef, Outcome, call, operators};
use crate::datum::Datum;
use crate::expr::EvalContext;

functions!(
    #[sql(15150 cash_dist(MONEY, MONEY) -> MONEY as "<->", Immutable)]
    #[sql(15151 date_dist(DATE, DATE) -> INT4 as "<->", Immutable)]
    #[sql(15152 float4_dist(FLOAT4, FLOAT4) -> FLOAT4 as "<->", Immutable)]
    #[sql(15153 float8_dist(FLOAT8, FLOAT8) -> FLOAT8 as "<->", Immutable)]
    #[sql(15154 int2_dist(INT2, INT2) -> INT2 as "<->", Immutable)]
    #[sql(15155 int4_dist(INT4, INT4) -> INT4 as "<->", Immutable)]
    #[sql(15156 int8_dist(INT8, INT8) -> INT8 as "<->", Immutable)]
    #[sql(15157 interval_dist(INTERVAL, INTERVAL) -> INTERVAL as "<->", Immutable)]
    #[sql(15158 time_dist(TIME, TIME) -> INTERVAL as "<->", Immutable)]
    #[sql(15159 ts_dist(TIMESTAMP, TIMESTAMP) -> INTERVAL as "<->", Immutable)]
    #[sql(15160 tstz_dist(TIMESTAMPTZ, TIMESTAMPTZ) -> INTERVAL as "<->", Immutable)]
    fn distance(
        function: &FunctionDef,
        left: &Datum,
        right: &Datum,
        context: &EvalContext<'_>,
    ) -> Outcome {
        let minus = operators("-")
            .iter()
            .find(|operator| operator.function.args == function.args)
            .expect("each of these types has a difference");
        let ordered = if left.compare(right).is_lt() { [right, left] } else { [left, right] };
        call(minus.function, &ordered.map(Datum::clone), context)
    }

    #[sql(15161 oid_dist(OID, OID) -> OID as "<->", Immutable)]
    fn oid_distance(left: u32, right: u32) -> Outcome {
        Ok(Datum::Oid(left.abs_diff(right)))
    }
);
