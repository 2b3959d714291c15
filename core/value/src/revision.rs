//! Immutable functions whose results have changed with cluster version 10.
//!
//! An older index contains the results of their first revision. Writers must compute the same results until the index is
//! rebuilt: they remove its entries by their keys, and the previous program reads it during an upgrade.
//! See `docs/decisions/0870-revisions-of-functions.md`.

use std::cell::Cell;

thread_local! {
    static IS_FIRST: Cell<bool> = const { Cell::new(false) };
}

/// The functions that have changed for all arguments, and those that now ignore the case of a `citext`.
const CHANGED: &str = "to_tsvector to_tsquery plainto_tsquery phraseto_tsquery websearch_to_tsquery ts_headline ts_rank ts_rank_cd unaccent word_similarity show_trgm substring power pow cosd sind";
const CHANGED_FOR_CITEXT: &str = "replace similar split_part strpos translate";

/// Whether the results of the functions with this name have changed. `has_citext` is set if an argument may have that type.
pub fn has_changed(function: &str, has_citext: bool) -> bool {
    let is_in = |names: &str| names.split(' ').any(|name| name == function);
    let is_of_family = function.starts_with("regexp_") || function.starts_with("jsonb_path_");
    is_of_family || is_in(CHANGED) || has_citext && is_in(CHANGED_FOR_CITEXT)
}

/// Runs code with the first revision of all functions if `is_first` is set, and otherwise with the present one.
pub fn with_first<T>(is_first: bool, code: impl FnOnce() -> T) -> T {
    /// Restores the revision, also if the code unwinds.
    struct Outer(bool);
    impl Drop for Outer {
        fn drop(&mut self) {
            IS_FIRST.set(self.0);
        }
    }
    let _outer = Outer(IS_FIRST.replace(is_first));
    code()
}

/// Whether functions have to return the results of their first revision.
pub(crate) fn is_first() -> bool {
    IS_FIRST.get()
}
