//! The signatures of window functions. The executor computes them.

use super::hook::BindHook;
use super::registry::Implementation::Window;
use crate::aggregate::AggregateCall;

declarations! {
    #[sql(3104 cume_dist() -> FLOAT8, Immutable)]
    => Window(&WindowFunction::CumeDist);
    #[sql(3102 dense_rank() -> INT8, Immutable)]
    => Window(&WindowFunction::DenseRank);
    #[sql(3112 first_value(ANYELEMENT) -> ANYELEMENT, Immutable, bind(BindHook::CommonType))]
    => Window(&WindowFunction::FirstValue);
    #[sql(3106 lag(ANYELEMENT) -> ANYELEMENT, Immutable, bind(BindHook::CommonType))]
    #[sql(3107 lag(ANYELEMENT, INT4) -> ANYELEMENT, Immutable, bind(BindHook::CommonType))]
    #[sql(3108 lag(ANYELEMENT, INT4, ANYELEMENT) -> ANYELEMENT, Immutable, bind(BindHook::CommonType))]
    => Window(&WindowFunction::Lag);
    #[sql(3113 last_value(ANYELEMENT) -> ANYELEMENT, Immutable, bind(BindHook::CommonType))]
    => Window(&WindowFunction::LastValue);
    #[sql(3109 lead(ANYELEMENT) -> ANYELEMENT, Immutable, bind(BindHook::CommonType))]
    #[sql(3110 lead(ANYELEMENT, INT4) -> ANYELEMENT, Immutable, bind(BindHook::CommonType))]
    #[sql(3111 lead(ANYELEMENT, INT4, ANYELEMENT) -> ANYELEMENT, Immutable, bind(BindHook::CommonType))]
    => Window(&WindowFunction::Lead);
    #[sql(3114 nth_value(ANYELEMENT, INT4) -> ANYELEMENT, Immutable, bind(BindHook::CommonType))]
    => Window(&WindowFunction::NthValue);
    #[sql(3105 ntile(INT4) -> INT4, Immutable)]
    => Window(&WindowFunction::Ntile);
    #[sql(3103 percent_rank() -> FLOAT8, Immutable)]
    => Window(&WindowFunction::PercentRank);
    #[sql(3101 rank() -> INT8, Immutable)]
    => Window(&WindowFunction::Rank);
    #[sql(3100 row_number() -> INT8, Immutable)]
    => Window(&WindowFunction::RowNumber);
}

/// A window function.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum WindowFunction {
    /// `row_number()`.
    RowNumber,
    /// `rank()`.
    Rank,
    /// `dense_rank()`.
    DenseRank,
    /// `percent_rank()`.
    PercentRank,
    /// `cume_dist()`.
    CumeDist,
    /// `ntile(count)`.
    Ntile,
    /// `lag(value, offset, default)`.
    Lag,
    /// `lead(value, offset, default)`.
    Lead,
    /// `first_value(value)`.
    FirstValue,
    /// `last_value(value)`.
    LastValue,
    /// `nth_value(value, n)`.
    NthValue,
    /// An aggregate over the rows of the frame.
    Aggregate(AggregateCall),
}
