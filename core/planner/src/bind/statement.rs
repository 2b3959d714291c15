//! Entry point of the binder.

use std::rc::Rc;

use super::binder::Binder;
use super::names::Names;
use super::resolution::NameResolver;
use crate::catalog::descriptor::TableDescriptor;
use crate::plan::{Field, LogicalPlan, MergeAction, RowOutput, Subquery};
use shardforge_base::error::SqlError;
use shardforge_parser::ast::{LockStrength, Query, SetBody, Statement};
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

/// A bound statement.
#[derive(Debug)]
pub struct BoundStatement {
    /// The operation.
    pub root: BoundRoot,
    /// Columns of the result. Empty for a statement without RETURNING.
    pub fields: Vec<Field>,
    /// Types of the client's parameters.
    pub parameters: Vec<DataType>,
    /// Types of the parameters that pass values of outer rows to subqueries. They are numbered from
    /// `SLOT_BASE` on.
    pub slot_types: Vec<DataType>,
    /// Common table expressions.
    pub ctes: Vec<LogicalPlan>,
    /// The statements in WITH that change rows, with the numbers of their results.
    pub changes: Vec<(usize, BoundRoot)>,
    /// The subqueries that belong to no operator.
    pub detached: Vec<Subquery<LogicalPlan>>,
    /// The strength of the first clause that locks rows.
    pub lock: Option<LockStrength>,
}

/// The operation of a bound statement.
#[derive(Debug)]
pub enum BoundRoot {
    /// Returns rows.
    Query(LogicalPlan),
    /// MERGE: the source joined with the target, the WHEN clauses, and RETURNING.
    Merge(BoundJoin, Vec<MergeAction>, Option<Box<RowOutput>>),
    /// Inserts rows.
    Insert {
        /// The table.
        table: Rc<TableDescriptor>,
        /// The rows to insert, with all columns of the table.
        source: LogicalPlan,
        /// ON CONFLICT.
        conflict: Option<BoundConflict>,
        /// RETURNING, computed from the new row.
        returning: Option<Box<RowOutput>>,
    },
    /// Updates.
    Update {
        /// The rows to update.
        source: BoundChange,
        /// (ordinal, new value) for each assignment, over the old row and the subqueries' values.
        assignments: Vec<(usize, Expr)>,
        /// RETURNING, computed from the new row. With a join, from its row with the new values.
        returning: Option<Box<RowOutput>>,
    },
    /// Deletes.
    Delete {
        /// The rows to delete.
        source: BoundChange,
        /// RETURNING, computed from the old row. With a join, from its row.
        returning: Option<Box<RowOutput>>,
    },
}

/// ON CONFLICT of an INSERT.
#[derive(Debug)]
pub struct BoundConflict {
    /// Whether the clause names no index.
    pub takes_all: bool,
    /// Positions of the unique indexes whose duplicates it handles.
    pub indexes: Vec<usize>,
    /// DO UPDATE. `None` for DO NOTHING.
    pub update: Option<BoundConflictUpdate>,
}

/// DO UPDATE. Expressions read the existing row, the row that was to be inserted, and the subqueries' values.
#[derive(Debug)]
pub struct BoundConflictUpdate {
    /// The name and the condition of each view that must show the existing row.
    pub views: Vec<(String, Expr)>,
    /// Subqueries whose values follow both rows.
    pub subqueries: Vec<Subquery<LogicalPlan>>,
    /// (ordinal, new value) for each assignment.
    pub assignments: Vec<(usize, Expr)>,
    /// Only rows for which this is true are updated.
    pub filter: Option<Expr>,
}

/// Selects the rows that a statement changes.
#[derive(Debug)]
pub enum BoundChange {
    /// By conditions on the table alone.
    Scan(BoundModify),
    /// By a join with other tables.
    Join(BoundJoin),
}

impl BoundChange {
    /// Returns the number of columns that RETURNING can read.
    pub(super) fn width(&self) -> usize {
        match self {
            Self::Scan(scan) => scan.table.columns.len(),
            Self::Join(join) => join.plan.width(),
        }
    }
}

/// Selects the rows of a table that a statement changes, by a join with other tables.
#[derive(Debug)]
pub struct BoundJoin {
    /// The table.
    pub table: Rc<TableDescriptor>,
    /// The join. Its rows contain the table's columns, followed by a column that identifies the row.
    pub plan: LogicalPlan,
    /// The position of the table's first column.
    pub first: usize,
}

/// Selects the rows of one table that a statement changes.
#[derive(Debug)]
pub struct BoundModify {
    /// The table.
    pub table: Rc<TableDescriptor>,
    /// Its name in the statement, if that is not its own.
    pub alias: Option<Rc<str>>,
    /// Subqueries whose values follow the row's columns.
    pub subqueries: Vec<Subquery<LogicalPlan>>,
    /// The rows for which this is true are changed.
    pub filter: Option<Expr>,
}

/// Binds a query, INSERT, UPDATE or DELETE. `hints` are the parameter types that the client has declared.
///
/// # Errors
///
/// Errors of the statement with their position: unknown names, wrong types, unsupported features.
pub fn bind(
    statement: &Statement,
    hints: &[Option<DataType>],
    names: &dyn Names,
) -> Result<BoundStatement, SqlError> {
    let mut binder = Binder::new(names, hints);
    binder.is_statement = true;
    binder.resolver = NameResolver::of_statement(names);
    let mut bound = binder.nested(|binder| binder.statement(statement))?;
    // An expression can need a column that the scan or join below it lacks: a marker for the optional side of an outer join
    // (`marked`), or a row id (`addressed`). Bind again with the names of these tables, so that they get the columns.
    if !binder.marked.is_empty() || !binder.addressed.is_empty() {
        let Binder { marked, addressed, .. } =
            std::mem::replace(&mut binder, Binder::new(names, hints));
        (binder.marked, binder.addressed, binder.is_statement) = (marked, addressed, true);
        binder.resolver = NameResolver::of_statement(names);
        bound = binder.nested(|binder| binder.statement(statement))?;
    }
    let ((root, fields), _) = bound;
    // A parameter whose type was not determined is text, like a literal without a type.
    let parameters = binder.parameters.into_iter().map(|ty| ty.unwrap_or(DataType::Text)).collect();
    let slot_types = binder.slot_types;
    let ctes = binder.ctes;
    Ok(BoundStatement {
        root,
        fields,
        parameters,
        slot_types,
        ctes,
        changes: binder.changes,
        detached: binder.detached,
        lock: binder.lock,
    })
}

impl Binder<'_> {
    pub(super) fn statement(
        &mut self,
        statement: &Statement,
    ) -> Result<(BoundRoot, Vec<Field>), SqlError> {
        match statement {
            Statement::Query(query) | Statement::Call(query) => {
                self.calls_procedure = matches!(statement, Statement::Call(_));
                self.query_or_change(query)
            }
            Statement::Insert(insert) => self.insert(insert),
            Statement::Update(update) => self.update(update),
            Statement::Delete(delete) => self.delete(delete),
            Statement::Merge(merge) => self.merge_statement(merge),
            _ => Err(SqlError::unsupported("binding this statement")), // the caller passes no others
        }
    }

    /// Binds a query, or a change after WITH such as `WITH w AS (…) DELETE …`. Returns the operation and its result columns.
    pub(super) fn query_or_change(
        &mut self,
        query: &Query,
    ) -> Result<(BoundRoot, Vec<Field>), SqlError> {
        if let SetBody::Change(statement) = &query.body {
            self.with(query)?;
            return self.statement(statement);
        }
        self.query(query, None).map(|bound| (BoundRoot::Query(bound.plan), bound.fields))
    }
}
