//! Functions for enumerated types.

use super::hook::BindHook;
use super::registry::Outcome;
use crate::datum::{Array, Datum};

functions!(
    /// `enum_range`: the values of an enumerated type between two of them. The binder adds an array of all values as the last
    /// argument.
    #[sql(3528 enum_first(ANYENUM) -> ANYENUM, Stable, lax, bind(BindHook::EnumFirst))]
    #[sql(3529 enum_last(ANYENUM) -> ANYENUM, Stable, lax, bind(BindHook::EnumLast))]
    #[sql(3530 enum_range(ANYENUM, ANYENUM) -> ANYARRAY, Stable, lax, bind(BindHook::EnumRange))]
    #[sql(3531 enum_range(ANYENUM) -> ANYARRAY, Stable, lax, bind(BindHook::EnumRange))]
    fn enum_range(low: &Datum, high: &Datum, all: &Array) -> Outcome {
        let is_inside =
            |item: &&Datum| (low.is_null() || low <= *item) && (high.is_null() || *item <= high);
        Ok(Datum::array(all.element.clone(), all.items.iter().filter(is_inside).cloned().collect()))
    }
);
