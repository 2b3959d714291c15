//! Functions and operators of multiranges.

use super::registry::{FunctionDef, Outcome, SetOutcome};
use crate::datum::Datum;
use crate::types::compound::Compound;
use crate::types::compound::multirange::RangeSet;
use crate::types::compound::range::{RangeEdge, RangeValue, member_oid};

functions!(
    #[sql(4282 int4multirange(INT4RANGE_ARRAY) -> INT4MULTIRANGE, Immutable, lax, variadic)]
    #[sql(4285 nummultirange(NUMRANGE_ARRAY) -> NUMMULTIRANGE, Immutable, lax, variadic)]
    #[sql(4288 tsmultirange(TSRANGE_ARRAY) -> TSMULTIRANGE, Immutable, lax, variadic)]
    #[sql(4291 tstzmultirange(TSTZRANGE_ARRAY) -> TSTZMULTIRANGE, Immutable, lax, variadic)]
    #[sql(4294 datemultirange(DATERANGE_ARRAY) -> DATEMULTIRANGE, Immutable, lax, variadic)]
    #[sql(4297 int8multirange(INT8RANGE_ARRAY) -> INT8MULTIRANGE, Immutable, lax, variadic)]
    #[sql(4270 multirange_union(ANYMULTIRANGE, ANYMULTIRANGE) -> ANYMULTIRANGE as "+", Immutable)]
    #[sql(4298 multirange(ANYRANGE) -> ANYMULTIRANGE, Immutable)]
    fn union(values: &[Datum], function: &FunctionDef) -> Outcome {
        match values {
            [Datum::Null] => Ok(Datum::Null),
            _ => RangeSet::of_members(member_oid(function.returns).unwrap_or_default(), values),
        }
    }

    #[sql(4271 multirange_minus(ANYMULTIRANGE, ANYMULTIRANGE) -> ANYMULTIRANGE as "-", Immutable)]
    fn minus(a: RangeSet, b: RangeSet) -> Outcome {
        a.without(&b).datum()
    }

    #[sql(4272 multirange_intersect(ANYMULTIRANGE, ANYMULTIRANGE) -> ANYMULTIRANGE as "*", Immutable)]
    fn intersect(a: RangeSet, b: RangeSet) -> Outcome {
        a.intersection(&b).datum()
    }

    #[sql(4228 range_merge(ANYMULTIRANGE) -> ANYRANGE, Immutable)]
    fn merge(value: &Compound) -> Outcome {
        Ok(RangeValue::of(value).datum(member_oid(value.oid).unwrap_or_default()))
    }

    #[sql(1293 unnest(ANYMULTIRANGE) -> ANYRANGE, Immutable)]
    fn unnest(value: &Compound) -> SetOutcome {
        super::array::unnest(&value.parts[0])
    }

    #[sql(4246 range_overlaps_multirange(ANYRANGE, ANYMULTIRANGE) -> BOOL as "&&", Immutable)]
    #[sql(4247 multirange_overlaps_range(ANYMULTIRANGE, ANYRANGE) -> BOOL as "&&", Immutable)]
    #[sql(4248 multirange_overlaps_multirange(ANYMULTIRANGE, ANYMULTIRANGE) -> BOOL as "&&", Immutable)]
    fn overlaps(a: &Compound, b: &Compound) -> Outcome {
        // `RangeValue::of` gives the outermost bounds of one side. `within` skips the ranges of the other side that are outside them.
        let left = RangeSet::within(a, &RangeValue::of(b));
        let right = RangeSet::within(b, &RangeValue::of(a));
        Ok(Datum::Bool(!left.intersection(&right).ranges.is_empty()))
    }

    #[sql(4250 multirange_contains_range(ANYMULTIRANGE, ANYRANGE) -> BOOL as "@>", Immutable)]
    #[sql(4251 multirange_contains_multirange(ANYMULTIRANGE, ANYMULTIRANGE) -> BOOL as "@>", Immutable)]
    #[sql(4541 range_contains_multirange(ANYRANGE, ANYMULTIRANGE) -> BOOL as "@>", Immutable)]
    fn contains(outer: &Compound, inner: &Compound) -> Outcome {
        let outer = RangeSet::within(outer, &RangeValue::of(inner));
        Ok(Datum::Bool(RangeSet::of(inner).without(&outer).ranges.is_empty()))
    }

    #[sql(4253 range_contained_by_multirange(ANYRANGE, ANYMULTIRANGE) -> BOOL as "<@", Immutable)]
    #[sql(4254 multirange_contained_by_multirange(ANYMULTIRANGE, ANYMULTIRANGE) -> BOOL as "<@", Immutable)]
    #[sql(4542 multirange_contained_by_range(ANYMULTIRANGE, ANYRANGE) -> BOOL as "<@", Immutable)]
    fn contained(inner: &Compound, outer: &Compound) -> Outcome {
        contains(outer, inner)
    }

    #[sql(4249 multirange_contains_elem(ANYMULTIRANGE, ANYELEMENT) -> BOOL as "@>", Immutable)]
    fn contains_value(outer: &Compound, value: &Datum) -> Outcome {
        // The edges just before and just after the value form a range of only that value. `within` finds the ranges that overlap it.
        let [low, high] = [false, true].map(|side| RangeEdge::Beside(value.clone(), side));
        Ok(Datum::Bool(!RangeSet::within(outer, &RangeValue { low, high }).ranges.is_empty()))
    }

    #[sql(4252 elem_contained_by_multirange(ANYELEMENT, ANYMULTIRANGE) -> BOOL as "<@", Immutable)]
    fn value_contained(value: &Datum, outer: &Compound) -> Outcome {
        contains_value(outer, value)
    }
);
