//! The functions behind the comparisons and formats of `citext`, `hstore` and `ltree`, and the comparisons of vectors. `text` takes the place of `cstring`.

use super::registry::{FunctionDef, Outcome, text};
use super::string_format::shown;
use crate::datum::Datum;
use crate::expr::{CompareOp, EvalContext, cast};
use crate::types::DataType;

functions!(
    #[sql(14040 citext_eq(CITEXT, CITEXT) -> BOOL, Immutable)]
    #[sql(14041 citext_ne(CITEXT, CITEXT) -> BOOL, Immutable)]
    #[sql(14042 citext_lt(CITEXT, CITEXT) -> BOOL, Immutable)]
    #[sql(14043 citext_le(CITEXT, CITEXT) -> BOOL, Immutable)]
    #[sql(14044 citext_gt(CITEXT, CITEXT) -> BOOL, Immutable)]
    #[sql(14045 citext_ge(CITEXT, CITEXT) -> BOOL, Immutable)]
    #[sql(14250 hstore_eq(HSTORE, HSTORE) -> BOOL, Immutable)]
    #[sql(14251 hstore_ne(HSTORE, HSTORE) -> BOOL, Immutable)]
    #[sql(14252 hstore_lt(HSTORE, HSTORE) -> BOOL as "#<#", Immutable)]
    #[sql(14253 hstore_le(HSTORE, HSTORE) -> BOOL as "#<=#", Immutable)]
    #[sql(14254 hstore_gt(HSTORE, HSTORE) -> BOOL as "#>#", Immutable)]
    #[sql(14255 hstore_ge(HSTORE, HSTORE) -> BOOL as "#>=#", Immutable)]
    #[sql(15260 ltree_eq(LTREE, LTREE) -> BOOL, Immutable)]
    #[sql(15261 ltree_ne(LTREE, LTREE) -> BOOL, Immutable)]
    #[sql(15262 ltree_lt(LTREE, LTREE) -> BOOL, Immutable)]
    #[sql(15263 ltree_le(LTREE, LTREE) -> BOOL, Immutable)]
    #[sql(15264 ltree_gt(LTREE, LTREE) -> BOOL, Immutable)]
    #[sql(15265 ltree_ge(LTREE, LTREE) -> BOOL, Immutable)]
    #[sql(15480 vector_eq(VECTOR, VECTOR) -> BOOL, Immutable)]
    #[sql(15481 vector_ne(VECTOR, VECTOR) -> BOOL, Immutable)]
    #[sql(15482 vector_lt(VECTOR, VECTOR) -> BOOL, Immutable)]
    #[sql(15483 vector_le(VECTOR, VECTOR) -> BOOL, Immutable)]
    #[sql(15484 vector_gt(VECTOR, VECTOR) -> BOOL, Immutable)]
    #[sql(15485 vector_ge(VECTOR, VECTOR) -> BOOL, Immutable)]
    #[sql(15490 halfvec_eq(HALFVEC, HALFVEC) -> BOOL, Immutable)]
    #[sql(15491 halfvec_ne(HALFVEC, HALFVEC) -> BOOL, Immutable)]
    #[sql(15492 halfvec_lt(HALFVEC, HALFVEC) -> BOOL, Immutable)]
    #[sql(15493 halfvec_le(HALFVEC, HALFVEC) -> BOOL, Immutable)]
    #[sql(15494 halfvec_gt(HALFVEC, HALFVEC) -> BOOL, Immutable)]
    #[sql(15495 halfvec_ge(HALFVEC, HALFVEC) -> BOOL, Immutable)]
    #[sql(15500 sparsevec_eq(SPARSEVEC, SPARSEVEC) -> BOOL, Immutable)]
    #[sql(15501 sparsevec_ne(SPARSEVEC, SPARSEVEC) -> BOOL, Immutable)]
    #[sql(15502 sparsevec_lt(SPARSEVEC, SPARSEVEC) -> BOOL, Immutable)]
    #[sql(15503 sparsevec_le(SPARSEVEC, SPARSEVEC) -> BOOL, Immutable)]
    #[sql(15504 sparsevec_gt(SPARSEVEC, SPARSEVEC) -> BOOL, Immutable)]
    #[sql(15505 sparsevec_ge(SPARSEVEC, SPARSEVEC) -> BOOL, Immutable)]
    fn holds(left: &Datum, right: &Datum, function: &FunctionDef) -> Outcome {
        use CompareOp::{Eq, Ge, Gt, Le, Lt, Ne};
        // The last digit of each OID above selects the comparison.
        let op = [Eq, Ne, Lt, Le, Gt, Ge][function.oid as usize % 10];
        Ok(Datum::Bool(op.holds(left.compare(right))))
    }

    #[sql(14050 citextin(TEXT) -> CITEXT, Immutable)]
    #[sql(14260 hstore_in(TEXT) -> HSTORE, Immutable)]
    #[sql(15270 ltree_in(TEXT) -> LTREE, Immutable)]
    #[sql(15273 lquery_in(TEXT) -> LQUERY, Immutable)]
    #[sql(15276 ltxtq_in(TEXT) -> LTXTQUERY, Immutable)]
    fn input(value: &Datum, function: &FunctionDef, context: &EvalContext<'_>) -> Outcome {
        cast(value, &DataType::Text, &DataType::compound(function.returns), true, context)
    }

    #[sql(14051 citextout(CITEXT) -> TEXT, Immutable)]
    #[sql(14261 hstore_out(HSTORE) -> TEXT, Immutable)]
    #[sql(15271 ltree_out(LTREE) -> TEXT, Immutable)]
    #[sql(15274 lquery_out(LQUERY) -> TEXT, Immutable)]
    #[sql(15277 ltxtq_out(LTXTQUERY) -> TEXT, Immutable)]
    fn output(value: &Datum, context: &EvalContext<'_>) -> Outcome {
        text(shown(value, context)?)
    }
);
