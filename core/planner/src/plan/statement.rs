//! Plan of a whole statement.

use std::rc::Rc;

use super::{PhysicalPlan, Recheck, Subquery, TableScan};
use crate::catalog::descriptor::TableDescriptor;
use shardforge_base::auth::privilege::Rights;
use shardforge_parser::ast::{LockStrength, LockWait, TriggerKind};
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

/// A column of a result.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Field {
    /// Its name.
    pub name: String,
    /// Its type.
    pub ty: DataType,
    /// Its collation.
    pub collation: crate::catalog::collation::Collation,
    /// `pg_class.oid` of the table if the value is an unchanged table column, otherwise 0.
    pub table_oid: u32,
    /// `pg_attribute.attnum` of that column, or 0.
    pub column: i16,
    /// Its domain or precision.
    pub rules: crate::catalog::objects::TypeRules,
}

/// How rows are locked.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RowLock {
    /// Whether the lock is shared or exclusive.
    pub strength: LockStrength,
    /// What to do if another transaction holds a conflicting lock.
    pub wait: LockWait,
}

/// A table whose rows a query locks before it returns them.
#[derive(Clone, Debug, PartialEq)]
pub struct RowLockTarget {
    /// The column that identifies the row; see [`TableScan::row_ids`].
    pub column: usize,
    /// The table.
    pub table: Rc<TableDescriptor>,
    /// The kind of lock.
    pub lock: RowLock,
}

/// A planned statement.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The operation.
    pub root: PlanRoot,
    /// Columns of the result. Empty for a statement without RETURNING.
    pub fields: Vec<Field>,
    /// Types of the client's parameters, beginning with `$1`.
    pub parameters: Vec<DataType>,
    /// Number of all parameters. Those after the client's are values that subqueries and LATERAL read from
    /// outer rows.
    pub parameter_slots: usize,
    /// Common table expressions. Each runs at most once and may read earlier ones.
    pub ctes: Vec<PhysicalPlan>,
    /// The statements in WITH that change rows, with the numbers of their results.
    pub changes: Vec<(usize, PlanRoot)>,
    /// The deferred subqueries that belong to no operator, such as those of RETURNING and LIMIT.
    pub detached: Option<Rc<[Subquery<PhysicalPlan>]>>,
    /// The strength of the first clause that locks rows.
    pub lock: Option<LockStrength>,
    /// Whether a sort was omitted because rows arrive in order. A join that spills must then restore their order.
    pub needs_order: bool,
    /// Whether a plan for the actual values of the parameters may be much faster.
    pub needs_values: bool,
    /// The counters of each of `changes`, and then of `root`. Empty except for EXPLAIN ANALYZE.
    pub actual: Vec<super::ActualRows>,
}

/// The operation of a statement.
#[derive(Clone, Debug)]
pub enum PlanRoot {
    /// Returns rows.
    Query(PhysicalPlan),
    /// Inserts.
    Insert(InsertPlan),
    /// Updates.
    Update(UpdatePlan),
    /// Deletes.
    Delete(DeletePlan),
    /// MERGE
    Merge(MergePlan),
}

/// An INSERT.
#[derive(Clone, Debug)]
pub struct InsertPlan {
    /// The table.
    pub table: Rc<TableDescriptor>,
    /// The rows to insert. Each has all columns of the table in the order of their ordinals, with defaults
    /// and of the columns' types. NOT NULL is not checked yet.
    pub source: PhysicalPlan,
    /// ON CONFLICT.
    pub conflict: Option<ConflictPlan>,
    /// RETURNING, computed from the new row.
    pub returning: Option<Box<RowOutput>>,
}

/// ON CONFLICT of an INSERT.
#[derive(Clone, Debug)]
pub struct ConflictPlan {
    /// Positions of the unique indexes whose duplicates it handles.
    pub indexes: Vec<usize>,
    /// Whether the clause names no index. It then also handles those that only a partition has.
    pub takes_all: bool,
    /// DO UPDATE. `None` for DO NOTHING.
    pub update: Option<ConflictUpdatePlan>,
}

/// DO UPDATE. Expressions read the existing row, the row that was to be inserted, and the subqueries' values.
#[derive(Clone, Debug)]
pub struct ConflictUpdatePlan {
    /// The name and the condition of each view that must show the existing row.
    pub views: Vec<(String, Expr)>,
    /// Subqueries whose values follow both rows.
    pub subqueries: Rc<[Subquery<PhysicalPlan>]>,
    /// (ordinal, new value) for each assignment.
    pub assignments: Vec<(usize, Expr)>,
    /// Only rows for which this is true are updated.
    pub filter: Option<Expr>,
}

/// Selects the rows that a statement changes.
#[derive(Clone, Debug)]
pub enum ChangeSource {
    /// By conditions on the table alone.
    Scan(ModifySource),
    /// By a join with other tables.
    Join(JoinSource),
}

impl ChangeSource {
    /// Returns the table whose rows are changed.
    pub fn table(&self) -> &Rc<TableDescriptor> {
        match self {
            Self::Scan(source) => &source.scan.table,
            Self::Join(source) => &source.table,
        }
    }
}

/// Selects the rows of a table that a statement changes, by a join with other tables. A row that occurs several
/// times is changed once.
#[derive(Clone, Debug)]
pub struct JoinSource {
    /// The table.
    pub table: Rc<TableDescriptor>,
    /// The join. Its rows contain the table's columns, followed by a column that identifies the row (see
    /// [`TableScan::row_ids`]).
    pub plan: PhysicalPlan,
    /// The position of the table's first column.
    pub first: usize,
    /// Computes a row of the join again if the row of the table has changed.
    pub recheck: Option<Rc<Recheck>>,
}

/// Selects the rows of one table that a statement changes.
#[derive(Clone, Debug)]
pub struct ModifySource {
    /// Scan for candidates. A row is locked exclusively once all conditions are true for it.
    pub scan: TableScan,
    /// All conditions on the row alone, including those that the scan's access checks. They are checked again
    /// if the row changed before it was locked.
    pub condition: Option<Expr>,
    /// Subqueries whose values follow the row's columns in `filter` and in the new values of an update.
    pub subqueries: Rc<[Subquery<PhysicalPlan>]>,
    /// Another condition, over the row and the subqueries' values.
    pub filter: Option<Expr>,
}

/// An UPDATE.
#[derive(Clone, Debug)]
pub struct UpdatePlan {
    /// The rows to update.
    pub source: ChangeSource,
    /// (ordinal, new value) for each assignment. The value has the column's type and is computed from the old
    /// row and the subqueries' values.
    pub assignments: Vec<(usize, Expr)>,
    /// RETURNING, computed from the new row. With a join, from its row with the new values.
    pub returning: Option<Box<RowOutput>>,
}

/// A DELETE.
#[derive(Clone, Debug)]
pub struct DeletePlan {
    /// The rows to delete.
    pub source: ChangeSource,
    /// RETURNING, computed from the old row. With a join, from its row.
    pub returning: Option<Box<RowOutput>>,
}

/// MERGE
#[derive(Clone, Debug)]
pub struct MergePlan {
    /// The outer join of the source with the target.
    pub source: JoinSource,
    /// The WHEN clauses.
    pub actions: Vec<MergeAction>,
    /// RETURNING, over a joined row with the new values.
    pub returning: Option<Box<RowOutput>>,
}

/// A WHEN clause of MERGE. Its expressions read a joined row.
#[derive(Clone, Debug)]
pub struct MergeAction {
    /// It applies to rows that have a target row.
    pub matched: bool,
    /// Its condition.
    pub condition: Option<Expr>,
    /// What it does, as an event of triggers. `None` for DO NOTHING.
    pub event: Option<u8>,
    /// The new values by the ordinals of their columns.
    pub values: Vec<(usize, Expr)>,
}

/// An event of triggers, with the assignments of an UPDATE.
pub(crate) type ChangeEvent<'a> = (u8, &'a [(usize, Expr)]);

impl PlanRoot {
    /// Returns the kinds of changes that the statement can make.
    pub fn events(&self) -> Vec<ChangeEvent<'_>> {
        match self {
            Self::Query(_) => Vec::new(),
            Self::Update(update) => vec![(TriggerKind::UPDATE, &update.assignments)],
            Self::Delete(_) => vec![(TriggerKind::DELETE, &[])],
            Self::Insert(insert) => {
                let update = insert.conflict.as_ref().and_then(|on| on.update.as_ref());
                [(TriggerKind::INSERT, &[][..])]
                    .into_iter()
                    .chain(update.map(|update| (TriggerKind::UPDATE, &update.assignments[..])))
                    .collect()
            }
            Self::Merge(merge) => merge
                .actions
                .iter()
                .filter_map(|action| Some((action.event?, &action.values[..])))
                .collect(),
        }
    }

    /// Returns the table whose rows the statement changes.
    pub fn target(&self) -> Option<&Rc<TableDescriptor>> {
        match self {
            Self::Query(_) => None,
            Self::Insert(insert) => Some(&insert.table),
            Self::Update(update) => Some(update.source.table()),
            Self::Delete(delete) => Some(delete.source.table()),
            Self::Merge(merge) => Some(&merge.source.table),
        }
    }
}

/// A condition of the policies that a row must meet, or the statement fails.
#[derive(Clone, Debug)]
pub struct RowCheck {
    /// The table that stores the row.
    pub table: u32,
    /// INSERT, UPDATE or DELETE.
    pub command: Rights,
    /// It applies to the new row, not to the old one.
    pub is_new: bool,
    /// Over the columns of the table.
    pub condition: Expr,
    /// The name of the policy, if the condition is that of a restrictive one.
    pub policy: Option<String>,
    /// It applies to a row that MERGE has matched.
    pub is_matched: bool,
}

/// What a statement computes from each row that it has changed.
#[derive(Clone, Debug)]
pub struct RowOutput {
    /// The values of RETURNING.
    pub values: Option<Vec<Expr>>,
    /// The name and the condition of each view whose CHECK OPTION applies. The conditions read the table's columns.
    pub checks: Vec<(String, Expr)>,
    /// If `values` read more than the changed row, the position of these further columns: the stamp of the row, then its old
    /// version and its new one. A version has the table's columns, TRUE and its stamp. A missing one has only nulls.
    pub versions: Option<usize>,
    /// The changed table.
    pub table: Rc<TableDescriptor>,
    /// The position of its first column.
    pub first: usize,
}

impl Field {
    /// The values of `column` for the id of a table's row. Only the plan of a cursor has such columns, after the others.
    pub const ROW_ID: i16 = i16::MIN;
    /// The same for a table whose rows the query locks.
    pub const LOCKED_ROW_ID: i16 = i16::MIN + 1;

    /// Whether it is such a column. The client does not receive it.
    pub fn is_row_id(&self) -> bool {
        self.column <= Self::LOCKED_ROW_ID
    }
}
