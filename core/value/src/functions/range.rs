//! Functions and operators of ranges. Those that need only the outermost bounds accept multiranges, too.

use shardforge_base::error::{SqlError, sqlstate};

use super::registry::{FunctionDef, Outcome};
use crate::datum::Datum;
use crate::types::compound::range::{RangeEdge, RangeValue};
use crate::types::compound::{Compound, range};

functions!(
    #[sql(3840 int4range(INT4, INT4) -> INT4RANGE, Immutable, lax)]
    #[sql(3841 int4range(INT4, INT4, TEXT) -> INT4RANGE, Immutable, lax)]
    #[sql(3844 numrange(NUMERIC, NUMERIC) -> NUMRANGE, Immutable, lax)]
    #[sql(3845 numrange(NUMERIC, NUMERIC, TEXT) -> NUMRANGE, Immutable, lax)]
    #[sql(3933 tsrange(TIMESTAMP, TIMESTAMP) -> TSRANGE, Immutable, lax)]
    #[sql(3934 tsrange(TIMESTAMP, TIMESTAMP, TEXT) -> TSRANGE, Immutable, lax)]
    #[sql(3937 tstzrange(TIMESTAMPTZ, TIMESTAMPTZ) -> TSTZRANGE, Immutable, lax)]
    #[sql(3938 tstzrange(TIMESTAMPTZ, TIMESTAMPTZ, TEXT) -> TSTZRANGE, Immutable, lax)]
    #[sql(3941 daterange(DATE, DATE) -> DATERANGE, Immutable, lax)]
    #[sql(3942 daterange(DATE, DATE, TEXT) -> DATERANGE, Immutable, lax)]
    #[sql(3945 int8range(INT8, INT8) -> INT8RANGE, Immutable, lax)]
    #[sql(3946 int8range(INT8, INT8, TEXT) -> INT8RANGE, Immutable, lax)]
    fn new(low: &Datum, high: &Datum, flags: &[Datum], function: &FunctionDef) -> Outcome {
        range::with_flags(function.returns, [low, high], flags.first())
    }

    #[sql(3848 lower(ANYRANGE) -> ANYELEMENT, Immutable)]
    #[sql(4235 lower(ANYMULTIRANGE) -> ANYELEMENT, Immutable)]
    fn lower(range: RangeValue) -> Outcome {
        Ok(range.low.value())
    }

    #[sql(3849 upper(ANYRANGE) -> ANYELEMENT, Immutable)]
    #[sql(4236 upper(ANYMULTIRANGE) -> ANYELEMENT, Immutable)]
    fn upper(range: RangeValue) -> Outcome {
        Ok(range.high.value())
    }

    #[sql(3850 isempty(ANYRANGE) -> BOOL, Immutable)]
    #[sql(4237 isempty(ANYMULTIRANGE) -> BOOL, Immutable)]
    fn isempty(range: RangeValue) -> Outcome {
        Ok(Datum::Bool(range.is_empty()))
    }

    #[sql(3851 lower_inc(ANYRANGE) -> BOOL, Immutable)]
    #[sql(4238 lower_inc(ANYMULTIRANGE) -> BOOL, Immutable)]
    fn lower_inc(range: RangeValue) -> Outcome {
        Ok(Datum::Bool(range.includes().0))
    }

    #[sql(3852 upper_inc(ANYRANGE) -> BOOL, Immutable)]
    #[sql(4239 upper_inc(ANYMULTIRANGE) -> BOOL, Immutable)]
    fn upper_inc(range: RangeValue) -> Outcome {
        Ok(Datum::Bool(range.includes().1))
    }

    #[sql(3853 lower_inf(ANYRANGE) -> BOOL, Immutable)]
    #[sql(4240 lower_inf(ANYMULTIRANGE) -> BOOL, Immutable)]
    fn lower_inf(range: RangeValue) -> Outcome {
        Ok(Datum::Bool(range.low == RangeEdge::Start))
    }

    #[sql(3854 upper_inf(ANYRANGE) -> BOOL, Immutable)]
    #[sql(4241 upper_inf(ANYMULTIRANGE) -> BOOL, Immutable)]
    fn upper_inf(range: RangeValue) -> Outcome {
        Ok(Datum::Bool(range.high == RangeEdge::End))
    }

    #[sql(3857 range_overlaps(ANYRANGE, ANYRANGE) -> BOOL as "&&", Immutable)]
    fn overlaps(a: RangeValue, b: RangeValue) -> Outcome {
        test(a, b, |a, b| a.low < b.high && b.low < a.high)
    }

    #[sql(3863 range_before(ANYRANGE, ANYRANGE) -> BOOL as "<<", Immutable)]
    #[sql(4258 range_before_multirange(ANYRANGE, ANYMULTIRANGE) -> BOOL as "<<", Immutable)]
    #[sql(4259 multirange_before_range(ANYMULTIRANGE, ANYRANGE) -> BOOL as "<<", Immutable)]
    #[sql(4260 multirange_before_multirange(ANYMULTIRANGE, ANYMULTIRANGE) -> BOOL as "<<", Immutable)]
    fn before(a: RangeValue, b: RangeValue) -> Outcome {
        test(a, b, |a, b| a.high <= b.low)
    }

    #[sql(3864 range_after(ANYRANGE, ANYRANGE) -> BOOL as ">>", Immutable)]
    #[sql(4261 range_after_multirange(ANYRANGE, ANYMULTIRANGE) -> BOOL as ">>", Immutable)]
    #[sql(4262 multirange_after_range(ANYMULTIRANGE, ANYRANGE) -> BOOL as ">>", Immutable)]
    #[sql(4263 multirange_after_multirange(ANYMULTIRANGE, ANYMULTIRANGE) -> BOOL as ">>", Immutable)]
    fn after(a: RangeValue, b: RangeValue) -> Outcome {
        test(a, b, |a, b| b.high <= a.low)
    }

    #[sql(3865 range_overleft(ANYRANGE, ANYRANGE) -> BOOL as "&<", Immutable)]
    #[sql(4264 range_overleft_multirange(ANYRANGE, ANYMULTIRANGE) -> BOOL as "&<", Immutable)]
    #[sql(4265 multirange_overleft_range(ANYMULTIRANGE, ANYRANGE) -> BOOL as "&<", Immutable)]
    #[sql(4266 multirange_overleft_multirange(ANYMULTIRANGE, ANYMULTIRANGE) -> BOOL as "&<", Immutable)]
    fn overleft(a: RangeValue, b: RangeValue) -> Outcome {
        test(a, b, |a, b| a.high <= b.high)
    }

    #[sql(3866 range_overright(ANYRANGE, ANYRANGE) -> BOOL as "&>", Immutable)]
    #[sql(4267 range_overright_multirange(ANYRANGE, ANYMULTIRANGE) -> BOOL as "&>", Immutable)]
    #[sql(4268 multirange_overright_range(ANYMULTIRANGE, ANYRANGE) -> BOOL as "&>", Immutable)]
    #[sql(4269 multirange_overright_multirange(ANYMULTIRANGE, ANYMULTIRANGE) -> BOOL as "&>", Immutable)]
    fn overright(a: RangeValue, b: RangeValue) -> Outcome {
        test(a, b, |a, b| b.low <= a.low)
    }

    #[sql(3862 range_adjacent(ANYRANGE, ANYRANGE) -> BOOL as "-|-", Immutable)]
    #[sql(4255 range_adjacent_multirange(ANYRANGE, ANYMULTIRANGE) -> BOOL as "-|-", Immutable)]
    #[sql(4256 multirange_adjacent_multirange(ANYMULTIRANGE, ANYMULTIRANGE) -> BOOL as "-|-", Immutable)]
    #[sql(4257 multirange_adjacent_range(ANYMULTIRANGE, ANYRANGE) -> BOOL as "-|-", Immutable)]
    fn adjacent(a: RangeValue, b: RangeValue) -> Outcome {
        test(a, b, |a, b| a.high == b.low || b.high == a.low)
    }

    #[sql(3859 range_contains(ANYRANGE, ANYRANGE) -> BOOL as "@>", Immutable)]
    fn contains(outer: RangeValue, inner: RangeValue) -> Outcome {
        Ok(Datum::Bool(outer.low <= inner.low && inner.high <= outer.high))
    }

    #[sql(4057 range_merge(ANYRANGE, ANYRANGE) -> ANYRANGE, Immutable)]
    fn merge(left: &Compound, b: RangeValue) -> Outcome {
        let a = RangeValue::of(left);
        Ok(RangeValue { low: a.low.min(b.low), high: a.high.max(b.high) }.datum(left.oid))
    }

    #[sql(3867 range_union(ANYRANGE, ANYRANGE) -> ANYRANGE as "+", Immutable)]
    fn union(left: &Compound, b: RangeValue) -> Outcome {
        let a = RangeValue::of(left);
        if !a.is_empty() && !b.is_empty() && (a.high < b.low || b.high < a.low) {
            return Err(has_gap("union"));
        }
        merge(left, b)
    }

    #[sql(3868 range_intersect(ANYRANGE, ANYRANGE) -> ANYRANGE as "*", Immutable)]
    fn intersect(left: &Compound, b: RangeValue) -> Outcome {
        let a = RangeValue::of(left);
        Ok(RangeValue { low: a.low.max(b.low), high: a.high.min(b.high) }.datum(left.oid))
    }

    #[sql(3869 range_minus(ANYRANGE, ANYRANGE) -> ANYRANGE as "-", Immutable)]
    fn minus(left: &Compound, b: RangeValue) -> Outcome {
        let a = RangeValue::of(left);
        let rest = match (a.low < b.low, b.high < a.high) {
            _ if b.is_empty() => a,
            (true, true) => return Err(has_gap("difference")),
            (true, false) => RangeValue { low: a.low, high: a.high.min(b.low) },
            (false, _) => RangeValue { low: a.low.max(b.high), high: a.high },
        };
        Ok(rest.datum(left.oid))
    }

    #[sql(3861 range_contained_by(ANYRANGE, ANYRANGE) -> BOOL as "<@", Immutable)]
    fn contained(inner: RangeValue, outer: RangeValue) -> Outcome {
        contains(outer, inner)
    }

    #[sql(3858 range_contains_elem(ANYRANGE, ANYELEMENT) -> BOOL as "@>", Immutable)]
    fn contains_value(outer: RangeValue, value: &Datum) -> Outcome {
        let [low, high] = [false, true].map(|is_after| RangeEdge::Beside(value.clone(), is_after));
        contains(outer, RangeValue { low, high })
    }

    #[sql(3860 elem_contained_by_range(ANYELEMENT, ANYRANGE) -> BOOL as "<@", Immutable)]
    fn value_contained(value: &Datum, outer: RangeValue) -> Outcome {
        contains_value(outer, value)
    }
);

/// Tests two ranges. The result is false if one is empty.
fn test(a: RangeValue, b: RangeValue, holds: fn(RangeValue, RangeValue) -> bool) -> Outcome {
    Ok(Datum::Bool(!a.is_empty() && !b.is_empty() && holds(a, b)))
}

fn has_gap(what: &str) -> SqlError {
    SqlError::new(
        sqlstate::DATA_EXCEPTION,
        format!("result of range {what} would not be contiguous"),
    )
}
