//! Immutable functions whose results have changed with a cluster version.
//!
//! An older index contains the results of an earlier revision. Writers must compute the same results until the index is
//! rebuilt: they remove its entries by their keys, and the previous program reads it during an upgrade.
//! See `docs/decisions/0870-revisions-of-functions.md`.

use std::cell::Cell;

/// The behaviour of all functions in some versions.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum FunctionRevision {
    /// Before cluster version 10.
    First,
    /// Before cluster version 11. Values of `tsquery` with other weights or `:*` are not equal.
    Second,
    /// Before cluster version 12. `lower`, `upper`, `initcap` and ILIKE change all letters, also with the collation `"C"`.
    Third,
    /// That of queries.
    Present,
}

thread_local! {
    static REVISION: Cell<FunctionRevision> = const { Cell::new(FunctionRevision::Present) };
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

/// Runs code with a revision of all functions.
pub fn with<T>(revision: FunctionRevision, code: impl FnOnce() -> T) -> T {
    /// Restores the revision, also if the code unwinds.
    struct Outer(FunctionRevision);
    impl Drop for Outer {
        fn drop(&mut self) {
            REVISION.set(self.0);
        }
    }
    let _outer = Outer(REVISION.replace(revision));
    code()
}

/// Whether functions have to return the results of their first revision.
pub(crate) fn is_first() -> bool {
    REVISION.get() == FunctionRevision::First
}

/// Whether functions have to return the results of a later revision than this one.
pub(crate) fn is_after(revision: FunctionRevision) -> bool {
    revision < REVISION.get()
}
