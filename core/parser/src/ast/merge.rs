//! Syntax tree of MERGE.

use super::{Assignment, Expr, Insert, Name, ObjectName, Returning, TableRef};

/// `MERGE`
#[derive(Clone, Debug, PartialEq)]
pub struct MergeStatement {
    /// ONLY precedes the name.
    pub only: bool,
    /// The target.
    pub table: ObjectName,
    /// Its alias.
    pub alias: Option<Name>,
    /// `USING`
    pub source: TableRef,
    /// `ON`
    pub on: Expr,
    /// The `WHEN` clauses.
    pub clauses: Vec<MergeClause>,
    /// `RETURNING`, or empty.
    pub returning: Returning,
}

/// `WHEN [NOT] MATCHED`
#[derive(Clone, Debug, PartialEq)]
pub struct MergeClause {
    /// False for `NOT MATCHED [BY TARGET]`.
    pub has_target: bool,
    /// False for `NOT MATCHED BY SOURCE`.
    pub has_source: bool,
    /// The condition after `AND`.
    pub condition: Option<Expr>,
    /// What follows `THEN`.
    pub verb: MergeVerb,
}

/// The action of a clause.
#[derive(Clone, Debug, PartialEq)]
pub enum MergeVerb {
    /// `UPDATE SET`
    Update(Vec<Assignment>),
    /// `DELETE`
    Delete,
    /// `INSERT` with one row.
    Insert(Box<Insert>),
    /// `DO NOTHING`
    Nothing,
}
