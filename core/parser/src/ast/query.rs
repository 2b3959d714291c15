//! Syntax trees of queries: SELECT, VALUES, set operations and FROM.

use super::{Expr, FunctionCall, Name, ObjectName, TypeName, Window};

/// `[WITH …] body [ORDER BY …] [LIMIT …] [OFFSET …] [FOR UPDATE …]`
#[derive(Clone, Debug, PartialEq)]
pub struct Query {
    /// Common table expressions.
    pub with: Vec<Cte>,
    /// The query without the clauses around it.
    pub body: SetBody,
    /// The order of the result.
    pub order_by: Vec<OrderItem>,
    /// `LIMIT`: the number of rows to return.
    pub limit: Option<Expr>,
    /// `WITH TIES`: also returns the rows that follow and are equal to the last one in the order.
    pub with_ties: bool,
    /// `OFFSET`: the number of rows to skip first.
    pub offset: Option<Expr>,
    /// `FOR UPDATE` and `FOR SHARE`
    pub locking: Vec<LockingClause>,
    /// Whether it is the query of a cursor, whose rows WHERE CURRENT OF may change.
    pub is_cursor: bool,
    /// For the subquery that stands for a table with TABLESAMPLE: the percentage, and the seed if there is one.
    pub sample: Vec<Expr>,
    /// Whether the method of that sample is BERNOULLI, and not SYSTEM.
    pub is_bernoulli: bool,
}

/// `name [(columns)] AS [[NOT] MATERIALIZED] (query)`
#[derive(Clone, Debug, PartialEq)]
pub struct Cte {
    /// Its name.
    pub name: Name,
    /// Names of its columns. Empty if they are not given.
    pub columns: Vec<Name>,
    /// Whether it belongs to `WITH RECURSIVE`, so that it can read itself.
    pub recursive: bool,
    /// The query.
    pub query: Query,
    /// `[NOT] MATERIALIZED`, if it is given. With MATERIALIZED, conditions of the outer query stay outside.
    pub is_materialized: Option<bool>,
    /// `SEARCH …`
    pub search: Option<Box<SearchClause>>,
    /// `CYCLE …`
    pub cycle: Option<Box<CycleClause>>,
}

/// `SEARCH BREADTH | DEPTH FIRST BY columns SET sequence`
#[derive(Clone, Debug, PartialEq)]
pub struct SearchClause {
    /// `BREADTH`
    pub is_breadth_first: bool,
    /// The columns that identify a row.
    pub columns: Vec<Name>,
    /// The new column by which the rows can be sorted.
    pub sequence: Name,
    /// The word SEARCH, for its position.
    pub word: Name,
}

/// `CYCLE columns SET mark [TO value DEFAULT value] USING path`
#[derive(Clone, Debug, PartialEq)]
pub struct CycleClause {
    /// The columns that identify a row.
    pub columns: Vec<Name>,
    /// The new column that shows whether a row closes a cycle.
    pub mark: Name,
    /// Its value for such a row, and for the others.
    pub values: [Expr; 2],
    /// The new column with the rows that lead to a row.
    pub path: Name,
    /// The word CYCLE, for its position.
    pub word: Name,
}

/// A query without WITH, ORDER BY and the following clauses.
#[derive(Clone, Debug, PartialEq)]
pub enum SetBody {
    /// `SELECT …`
    Select(Box<Select>),
    /// `VALUES (…), (…)`
    Values(Vec<Vec<Expr>>),
    /// `(query)`
    Query(Box<Query>),
    /// `left UNION [ALL] right`, and the same with INTERSECT and EXCEPT.
    Operation(Box<SetOperation>),
    /// INSERT, UPDATE or DELETE in or after WITH. Also EXECUTE in CREATE TABLE AS.
    Change(Box<super::Statement>),
}

/// `left UNION [ALL] right`, and the same with INTERSECT and EXCEPT.
#[derive(Clone, Debug, PartialEq)]
pub struct SetOperation {
    /// The operator.
    pub op: SetOperator,
    /// `ALL`: keeps duplicates.
    pub all: bool,
    /// Left query.
    pub left: SetBody,
    /// Right query.
    pub right: SetBody,
}

/// A set operator.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SetOperator {
    /// `UNION`
    Union,
    /// `INTERSECT`
    Intersect,
    /// `EXCEPT`
    Except,
}

/// `SELECT [DISTINCT] items FROM … WHERE … GROUP BY … HAVING …`
#[derive(Clone, Debug, PartialEq)]
pub struct Select {
    /// `DISTINCT`
    pub distinct: Distinct,
    /// The columns of the result. The list may be empty.
    pub items: Vec<SelectItem>,
    /// The items of FROM between commas.
    pub from: Vec<TableRef>,
    /// `WHERE`
    pub filter: Option<Expr>,
    /// `GROUP BY`
    pub group_by: Vec<Expr>,
    /// `HAVING`
    pub having: Option<Expr>,
    /// `WINDOW name AS (…)`
    pub windows: Vec<(Name, Window)>,
}

/// The DISTINCT clause.
#[derive(Clone, Debug, PartialEq)]
pub enum Distinct {
    /// No DISTINCT: keeps duplicates.
    No,
    /// `DISTINCT`
    All,
    /// `DISTINCT ON (…)`
    On(Vec<Expr>),
}

/// A column of the result, or a star.
#[derive(Clone, Debug)]
pub enum SelectItem {
    /// `expr [AS alias]`
    Expr {
        /// The value.
        expr: Expr,
        /// The name of the column, if it is given.
        alias: Option<Name>,
    },
    /// `*`, `table.*`
    Star {
        /// The table in `table.*`.
        table: Option<ObjectName>,
        /// Position in the query string.
        position: u32,
    },
}

/// `expr [ASC | DESC] [NULLS FIRST | LAST]`
#[derive(Clone, Debug, PartialEq)]
pub struct OrderItem {
    /// The sort key. An unsigned integer is the number of a result column.
    pub expr: Expr,
    /// `DESC`: the largest value comes first.
    pub descending: bool,
    /// `NULLS FIRST` or `NULLS LAST`. Without either, nulls are larger than all values.
    pub nulls_first: Option<bool>,
}

/// `[AS] name [(columns)]`
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct TableAlias {
    /// The name.
    pub name: Name,
    /// Names of the first columns. Empty if they are not given.
    pub columns: Vec<Name>,
}

/// An item of FROM.
#[derive(Clone, Debug)]
pub enum TableRef {
    /// A table, view or common table expression.
    Table {
        /// ONLY precedes the name.
        only: bool,
        /// Its name.
        name: ObjectName,
        /// Its alias.
        alias: Option<TableAlias>,
    },
    /// `[LATERAL] (query) [AS] alias`
    Query {
        /// `LATERAL`: the subquery may read columns of the items to its left.
        lateral: bool,
        /// The subquery.
        query: Box<Query>,
        /// Its alias.
        alias: Option<TableAlias>,
        /// Position in the query string.
        position: u32,
    },
    /// `[LATERAL] function(args) [WITH ORDINALITY]`, `[LATERAL] ROWS FROM (…)`
    Function(FunctionTable),
    /// `JSON_TABLE(…)`, `XMLTABLE(…)`
    Document(Box<super::DocumentTable>),
    /// `left JOIN right`
    Join(Box<Join>),
    /// The stored query of the materialized view or of the policy's condition with this OID. The parser never produces
    /// it, so no client can name such a query.
    Stored(u32),
}

/// Functions in FROM.
#[derive(Clone, Debug, PartialEq)]
pub struct FunctionTable {
    /// Whether LATERAL is given. It has no effect.
    pub lateral: bool,
    /// One function, or those of `ROWS FROM (…)`. Their rows are returned side by side.
    pub calls: Vec<FunctionCall>,
    /// `WITH ORDINALITY`: a counter follows as the last column.
    pub ordinality: bool,
    /// The alias.
    pub alias: Option<TableAlias>,
    /// For each call its column definition list, as in `AS t(a integer, b text)`. Empty if no call has one.
    pub types: Vec<Vec<(Name, TypeName)>>,
}

impl FunctionTable {
    /// Returns the position of the first function in the query string.
    pub fn position(&self) -> u32 {
        self.calls.first().map_or(0, |call| call.name.position())
    }
}

/// `left JOIN right ON …` and the other joins.
#[derive(Clone, Debug, PartialEq)]
pub struct Join {
    /// The kind of join.
    pub kind: JoinKind,
    /// The left input.
    pub left: TableRef,
    /// The right input.
    pub right: TableRef,
    /// The condition for matching rows.
    pub constraint: JoinConstraint,
    /// The name after `USING (…) AS`, for the shared columns.
    pub shared_alias: Option<Name>,
    /// The alias after its parentheses. It hides the names of its tables.
    pub alias: Option<TableAlias>,
}

/// Which rows a join returns.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum JoinKind {
    /// Pairs that match.
    Inner,
    /// Pairs that match, and left rows without a match.
    Left,
    /// Pairs that match, and right rows without a match.
    Right,
    /// Pairs that match, and rows of both sides without a match.
    Full,
    /// All pairs.
    Cross,
}

/// The condition for matching rows.
#[derive(Clone, Debug, PartialEq)]
pub enum JoinConstraint {
    /// `ON …`
    On(Expr),
    /// `USING (columns)`
    Using(Vec<Name>),
    /// `NATURAL`
    Natural,
    /// No condition, as in a cross join.
    None,
}

/// `FOR UPDATE [OF tables] [NOWAIT | SKIP LOCKED]`
#[derive(Clone, Debug, PartialEq)]
pub struct LockingClause {
    /// The strength of the lock.
    pub strength: LockStrength,
    /// The tables whose rows are locked. Empty means all tables of FROM.
    pub of: Vec<Name>,
    /// What to do if another transaction holds a conflicting lock.
    pub wait: LockWait,
}

/// The strength of a row lock.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum LockStrength {
    /// `FOR KEY SHARE`
    KeyShare,
    /// `FOR SHARE`
    Share,
    /// `FOR NO KEY UPDATE`
    NoKeyUpdate,
    /// `FOR UPDATE`
    Update,
}

impl LockStrength {
    /// Returns the clause, for messages.
    pub fn clause(self) -> &'static str {
        match self {
            Self::KeyShare => "FOR KEY SHARE",
            Self::Share => "FOR SHARE",
            Self::NoKeyUpdate => "FOR NO KEY UPDATE",
            Self::Update => "FOR UPDATE",
        }
    }
}

/// What to do if another transaction holds a conflicting lock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LockWait {
    /// Wait until it is released.
    Wait,
    /// `NOWAIT`: fail with 55P03.
    NoWait,
    /// `SKIP LOCKED`: omit the row.
    SkipLocked,
}

impl Query {
    /// Creates a query without further clauses.
    pub fn of(body: SetBody) -> Self {
        let (with, order_by, locking) = Default::default();
        Self {
            with,
            body,
            order_by,
            limit: None,
            with_ties: false,
            offset: None,
            locking,
            is_cursor: false,
            sample: Vec::new(),
            is_bernoulli: false,
        }
    }

    /// Creates `SELECT item FROM tables`.
    pub fn selecting(item: SelectItem, from: Vec<TableRef>) -> Self {
        let (filter, group_by, having, windows) = Default::default();
        Self::of(SetBody::Select(Box::new(Select {
            distinct: Distinct::No,
            items: vec![item],
            from,
            filter,
            group_by,
            having,
            windows,
        })))
    }

    /// Returns a query for all rows and columns of [`TableRef::Stored`].
    pub fn of_stored(oid: u32) -> Self {
        Self::selecting(SelectItem::Star { table: None, position: 0 }, vec![TableRef::Stored(oid)])
    }

    /// Whether the query contains INSERT, UPDATE or DELETE.
    pub fn changes_rows(&self) -> bool {
        matches!(self.body, SetBody::Change(_))
            || self.with.iter().any(|cte| cte.query.changes_rows())
    }
}
