//! Syntax tree of ON CONFLICT.

use super::{Assignment, Expr, IndexElement, Name};

/// `ON CONFLICT [target] DO NOTHING | UPDATE …`
#[derive(Clone, Debug, PartialEq)]
pub struct OnConflict {
    /// The unique indexes whose duplicates the clause handles.
    pub target: ConflictTarget,
    /// `DO UPDATE`. `None` for `DO NOTHING`.
    pub update: Option<ConflictUpdate>,
    /// Position in the query string.
    pub position: u32,
}

/// The unique indexes whose duplicates ON CONFLICT handles.
#[derive(Clone, Debug, PartialEq)]
pub enum ConflictTarget {
    /// All of them.
    Any,
    /// `(columns)`: those on exactly these columns.
    /// They may be expressions, and may be followed by the predicate of a partial index.
    Keys(Vec<IndexElement>, Option<Box<Expr>>),
    /// `ON CONSTRAINT name`
    Constraint(Name),
}

/// `DO UPDATE SET … [WHERE …]`
#[derive(Clone, Debug, PartialEq)]
pub struct ConflictUpdate {
    /// `SET`
    pub assignments: Vec<Assignment>,
    /// `WHERE`
    pub filter: Option<Expr>,
}
