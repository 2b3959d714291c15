//! State of the binder: parameters, query levels and common table expressions.

use super::apply::apply;
use super::inlining::InlinedCall;
use super::resolution::NameResolver;
use super::statement::BoundRoot;
use super::target::TargetPart;
use crate::bind::names::Names;
use crate::bind::scope::Scope;
use crate::bind::sets::BoundSet;
use crate::bind::view::ViewState;
use crate::bind::window::BoundWindow;
use crate::catalog::collation::Collation;
use crate::catalog::objects::TypeRules;
use crate::plan::{Aggregate, Field, LogicalPlan, Subquery, SubqueryKind};
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{LockStrength, Name, Query, Window};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;
use std::collections::BTreeSet;

/// Parameters from this number on are values of outer rows. The optimizer renumbers them to follow the
/// client's.
pub(crate) const SLOT_BASE: usize = 1 << 24;
/// Columns of a scope from this number on are in [`Level::computed`]. No expression contains them.
pub(super) const COMPUTED_BASE: usize = usize::MAX / 4;

/// Columns from this number on are results of GROUPING. They are replaced when the grouping is built.
pub(super) const GROUPING_BASE: usize = 1 << 27;
/// Columns from this number on are results of aggregates. They are replaced when the grouping is built.
pub(super) const AGGREGATE_BASE: usize = 1 << 28;
/// Columns from this number on are results of window functions; see `window`.
pub(super) const WINDOW_BASE: usize = 1 << 29;
/// Columns from this number on are results of set-returning functions; see `sets`.
pub(super) const SET_BASE: usize = 1 << 30;

/// A bound expression and its type.
#[derive(Clone, Debug)]
pub(super) struct Typed {
    pub(super) expr: Expr,
    /// The domain or the precision of its type.
    pub(super) rules: TypeRules,
    pub(super) ty: DataType,
    /// The collation of its strings.
    pub(super) collation: Collation,
    pub(super) position: u32,
}

impl Typed {
    /// Creates a value without a collation.
    pub(super) fn new(expr: Expr, ty: DataType, position: u32) -> Self {
        Self { expr, rules: TypeRules::default(), ty, collation: None, position }
    }
}

/// The clause that contains an expression. It decides which expressions are allowed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Clause {
    Select,
    Where,
    JoinOn,
    GroupBy,
    Having,
    OrderBy,
    Limit,
    Values,
    Returning,
    Default,
    From,
    Update,
    /// The definition of a window.
    Window,
    Check,
    Computed,
    Conversion,
}

impl Clause {
    /// Returns PostgreSQL's name of the clause if it may not contain aggregates, otherwise `None`.
    pub(super) fn refuses_aggregates(self) -> Option<&'static str> {
        match self {
            Self::Select | Self::Having | Self::OrderBy | Self::Window => None,
            Self::Where => Some("WHERE"),
            Self::JoinOn => Some("JOIN conditions"),
            Self::GroupBy => Some("GROUP BY"),
            Self::Limit => Some("LIMIT"),
            Self::Values => Some("VALUES"),
            Self::Returning => Some("RETURNING"),
            Self::Default => Some("DEFAULT expressions"),
            Self::From => Some("functions in FROM"),
            Self::Update => Some("UPDATE"),
            Self::Check => Some("check constraints"),
            Self::Computed => Some("column generation expressions"),
            Self::Conversion => Some("transform expressions"),
        }
    }
}

/// One query in a chain of nested queries.
#[derive(Debug)]
pub(super) struct Level {
    pub(super) scope: Scope,
    /// The values of the computed columns of a view that the statement changes.
    pub(super) computed: Vec<Expr>,
    /// In a resolved body, the names that the target of the statement has in the scope.
    pub(super) targets: Vec<String>,
    pub(super) clause: Clause,
    /// In RETURNING: the positions of the first column of the target and of its stamp.
    pub(super) returned: Option<(usize, usize)>,
    /// In RETURNING of a MERGE: the positions of the columns that are null without an old row, and without a new one.
    pub(super) merged_versions: Option<[usize; 2]>,
    /// Values of outer rows that this level reads: (slot, value over the row of the next outer level).
    pub(super) captures: Vec<(usize, Expr)>,
    /// Subqueries in the expressions of this level, which refer to them by their position here.
    pub(super) subqueries: Vec<Option<Subquery<LogicalPlan>>>,
    /// The number of each subquery that the statement spells out, and the address that identifies its syntax tree.
    pub(super) subquery_sources: Vec<(usize, *const Query)>,
    /// Aggregates in the expressions of this level, which refer to them by their position here.
    pub(super) aggregates: Vec<Aggregate>,
    /// Their arguments before WITHIN GROUP, with their positions. Each must have one value in a group.
    pub(super) direct_arguments: Vec<(Expr, u32)>,
    /// Calls of GROUPING in the expressions of this level: the arguments and the position.
    pub(super) groupings: Vec<(Vec<Expr>, u32)>,
    /// Window functions in the expressions of this level.
    pub(super) windows: Vec<BoundWindow>,
    /// The windows of the WINDOW clause.
    pub(super) named_windows: Vec<(String, Window)>,
    /// Whether the arguments of a window function are being bound.
    pub(super) in_window: bool,
    /// Whether there is a FROM clause. Its tables may have no columns.
    pub(super) has_from: bool,
    /// Whether FROM contains the recursive query that this level is a part of.
    pub(super) reads_work: bool,
    /// Set-returning functions in the expressions of this level. `None` once the plan calls them.
    pub(super) sets: Vec<Option<BoundSet>>,
    /// Whether an aggregate's arguments are being bound.
    pub(super) in_aggregate: bool,
    /// Columns that were named outside of an aggregate, with the position of the first mention.
    pub(super) named: Vec<(usize, u32)>,
}

impl Level {
    pub(super) fn new() -> Self {
        Self {
            scope: Scope::default(),
            computed: Vec::new(),
            targets: Vec::new(),
            clause: Clause::Select,
            returned: None,
            merged_versions: None,
            captures: Vec::new(),
            subqueries: Vec::new(),
            subquery_sources: Vec::new(),
            aggregates: Vec::new(),
            direct_arguments: Vec::new(),
            groupings: Vec::new(),
            windows: Vec::new(),
            named_windows: Vec::new(),
            in_window: false,
            has_from: false,
            reads_work: false,
            sets: Vec::new(),
            in_aggregate: false,
            named: Vec::new(),
        }
    }
}

impl Level {
    /// Returns the value of the column of the scope with this `index`.
    pub(super) fn column(&self, index: usize) -> Expr {
        index.checked_sub(COMPUTED_BASE).map_or(Expr::Column(index), |at| self.computed[at].clone())
    }

    /// Returns the expressions that belong to the level and not to a clause: values that subqueries read, and
    /// the expressions of window functions and set-returning functions.
    pub(super) fn exprs(&mut self) -> Vec<&mut Expr> {
        let mut exprs = Vec::new();
        for subquery in self.subqueries.iter_mut().flatten() {
            exprs.extend(subquery.outer.iter_mut().map(|(_, value)| value));
            if let SubqueryKind::Compare { left, .. } = &mut subquery.kind {
                exprs.push(left);
            }
        }
        for set in self.sets.iter_mut().flatten() {
            exprs.extend(&mut set.call.args);
        }
        exprs.extend(self.windows.iter_mut().flat_map(BoundWindow::exprs_mut));
        exprs
    }
}

/// A common table expression that the current query can name.
#[derive(Clone, Debug)]
pub(super) struct CteEntry {
    pub(super) name: String,
    pub(super) number: usize,
    pub(super) fields: Vec<Field>,
    /// Position of its name in the query string.
    pub(super) position: u32,
    pub(super) state: CteState,
    /// While it is being bound, the number of its columns that SEARCH and CYCLE append.
    pub(super) appended: usize,
}

/// How a common table expression can be read.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum CteState {
    /// By any query: it is bound.
    Complete,
    /// Not yet: it follows in WITH RECURSIVE. A query that needs it fails, and is bound again after it.
    Later { is_needed: bool },
    /// Not at all: it is being bound and is no UNION.
    NoUnion,
    /// Not at all: the first term of the UNION is being bound.
    FirstTerm,
    /// Once: the second term of the UNION is being bound.
    SecondTerm {
        /// Whether it was read.
        is_read: bool,
    },
}

/// Binds one statement.
pub(super) struct Binder<'a> {
    pub(super) names: &'a dyn Names,
    /// Types of `$1`, `$2` and so on. `None` until the context has determined the type.
    pub(super) parameters: Vec<Option<DataType>>,
    pub(super) levels: Vec<Level>,
    pub(super) ctes: Vec<LogicalPlan>,
    pub(super) visible_ctes: Vec<CteEntry>,
    /// Types of the parameters from [`SLOT_BASE`] on.
    pub(super) slot_types: Vec<DataType>,
    /// The number of subqueries in expressions so far.
    subquery_count: usize,
    /// The views around the query that is being bound, and what a new view refers to.
    pub(super) views: ViewState,
    pub(super) inlined: Option<InlinedCall>,
    /// How the names and literals of the text get their meaning.
    pub(super) resolver: NameResolver<'a>,
    /// Whether the next SELECT is one side of a set operation. Its columns without a type keep none, because
    /// the other side may determine it.
    pub(super) is_side: bool,
    /// The binder works on a statement that will run, and not on a definition.
    pub(super) is_statement: bool,
    /// The next call is that of CALL.
    pub(super) calls_procedure: bool,
    pub(super) target: TargetPart,
    /// The strength of the first clause that locks rows.
    pub(super) lock: Option<LockStrength>,
    /// The subqueries that belong to no operator.
    pub(super) detached: Vec<Subquery<LogicalPlan>>,
    /// The statements in WITH that change rows, with the numbers of their results.
    pub(super) changes: Vec<(usize, BoundRoot)>,
    /// The name of the innermost place in which a recursive query may not read itself.
    pub(super) recursion_barrier: Option<&'static str>,
    /// The names of tables whose rows get a marker column on the optional side of an outer join. Only a later clause
    /// shows the need, so a statement that adds a name is bound again.
    pub(super) marked: BTreeSet<String>,
    /// The names of tables whose `ctid` or `xmin` is read. They are found in the same way.
    pub(super) addressed: BTreeSet<String>,
    /// The collation of strings without their own, unless they sort by their bytes.
    pub(super) default_collation: Option<&'a crate::catalog::collation::CollationDefinition>,
    /// The types and overloads of the text, if the result is only printed or compared.
    pub(super) trace: Option<Box<super::print::BindTrace>>,
    /// The built-in functions and operators of the text so far, if they are wanted.
    pub(super) members: Option<Box<super::members::MemberUses>>,
}

/// The plan of a query and the columns of its result.
#[derive(Debug)]
pub(super) struct BoundQuery {
    pub(super) plan: LogicalPlan,
    pub(super) fields: Vec<Field>,
}

impl<'a> Binder<'a> {
    pub(super) fn new(names: &'a dyn Names, hints: &[Option<DataType>]) -> Self {
        Self {
            names,
            parameters: hints.to_vec(),
            levels: Vec::new(),
            ctes: Vec::new(),
            visible_ctes: Vec::new(),
            slot_types: Vec::new(),
            subquery_count: 0,
            views: ViewState::default(),
            resolver: NameResolver::Session,
            is_side: false,
            inlined: None,
            is_statement: false,
            calls_procedure: false,
            lock: None,
            target: TargetPart::default(),
            detached: Vec::new(),
            changes: Vec::new(),
            recursion_barrier: None,
            marked: BTreeSet::new(),
            addressed: BTreeSet::new(),
            trace: None,
            members: None,
            default_collation: names
                .scope()
                .and_then(|scope| scope.catalog.default_collation(scope.database)),
        }
    }

    /// Returns the innermost level.
    ///
    /// # Panics
    ///
    /// If there is no level. Expressions are only bound inside of one.
    pub(super) fn level(&mut self) -> &mut Level {
        let level = self.levels.last_mut();
        assert!(level.is_some(), "an expression outside of a query level");
        level.unwrap_or_else(|| unreachable!("checked above"))
    }

    /// Runs `bind` as part of another clause.
    pub(super) fn within<R>(&mut self, clause: Clause, bind: impl FnOnce(&mut Self) -> R) -> R {
        let before = std::mem::replace(&mut self.level().clause, clause);
        let result = bind(self);
        self.level().clause = before;
        result
    }

    /// Runs `bind` in a new level. Also returns the values of outer rows that the level reads.
    pub(super) fn nested<R>(
        &mut self,
        bind: impl FnOnce(&mut Self) -> Result<R, SqlError>,
    ) -> Result<(R, Vec<(usize, Expr)>), SqlError> {
        self.levels.push(Level::new());
        let ctes = self.visible_ctes.len();
        let result = budget::bounded(|| bind(self));
        self.visible_ctes.truncate(ctes);
        let level = self.levels.pop();
        let captures = level.map(|level| level.captures).unwrap_or_default();
        Ok((result?, captures))
    }

    /// Returns a parameter for the value of column `index` of level `depth`, and passes the value through all
    /// levels between.
    pub(super) fn capture(&mut self, depth: usize, index: usize, ty: &DataType) -> Expr {
        let column = self.levels[depth].column(index);
        let boundary = depth + 1;
        let known =
            self.levels[boundary].captures.iter().find(|(_, e)| *e == column).map(|(s, _)| *s);
        let slot = known.unwrap_or_else(|| {
            self.slot_types.push(ty.clone());
            SLOT_BASE + self.slot_types.len() - 1
        });
        for at in boundary..self.levels.len() {
            let value = if at == boundary { column.clone() } else { Expr::Param(slot) };
            let captures = &mut self.levels[at].captures;
            if !captures.iter().any(|(s, _)| *s == slot) {
                captures.push((slot, value));
            }
        }
        Expr::Param(slot)
    }

    /// Adds a subquery to the level and returns an expression for its value.
    /// `outer` has the slot and the value of each outer column that it reads. `source` is its syntax tree, if it has one.
    pub(super) fn add_subquery(
        &mut self,
        kind: SubqueryKind,
        plan: LogicalPlan,
        outer: Vec<(usize, Expr)>,
        source: Option<&Query>,
    ) -> Expr {
        let subquery = Subquery {
            kind,
            plan,
            outer,
            number: self.subquery_count,
            is_deferred: false,
            ty: DataType::Unknown,
            slot: None,
            memoizes: false,
        };
        self.subquery_count += 1;
        let level = self.level();
        let number = level.subqueries.len();
        level.subqueries.push(Some(subquery));
        level.subquery_sources.extend(source.map(|query| (number, std::ptr::from_ref(query))));
        Expr::Subquery(number)
    }

    /// Makes the subqueries of some expressions run when these are evaluated. They then need no operator before them.
    pub(super) fn detach<'e>(
        &mut self,
        exprs: impl IntoIterator<Item = &'e mut Expr>,
    ) -> Result<(), SqlError> {
        if self.level().subqueries.is_empty() {
            return Ok(());
        }
        let before = self.detached.len();
        exprs.into_iter().try_for_each(|expr| self.detach_part(expr))?;
        let numbers =
            BTreeSet::from_iter(self.detached[before..].iter().map(|subquery| subquery.number));
        for pending in &mut self.level().subqueries {
            pending.take_if(|subquery| numbers.contains(&subquery.number));
        }
        Ok(())
    }

    /// Replaces each subquery in `expr` by an `Expr::Deferred`, and adds its plan to `self.detached` once.
    fn detach_part(&mut self, expr: &mut Expr) -> Result<(), SqlError> {
        budget::step();
        let Expr::Subquery(at) = *expr else {
            return expr.children_mut().into_iter().try_for_each(|part| self.detach_part(part));
        };
        let Some(mut subquery) = self.level().subqueries[at].clone() else {
            return Err(SqlError::unsupported("a subquery in this place"));
        };
        // Its result is kept for the whole statement, and an inner WITH query can have other rows each time.
        let is_repeated = self.levels.iter().any(|level| !level.captures.is_empty())
            || self.visible_ctes.iter().any(|cte| matches!(cte.state, CteState::SecondTerm { .. }));
        if is_repeated && subquery.plan.nodes().any(|node| matches!(node, LogicalPlan::Cte { .. }))
        {
            return Err(SqlError::unsupported("a subquery that reads a WITH query in this place"));
        }
        subquery.operands().try_for_each(|operand| self.detach_part(operand))?;
        let is_volatile = subquery.plan.has_expr(Expr::is_volatile);
        // The first operand is usually a column of `Apply` that identifies the row. Without that operator, a constant takes its place.
        let row = Expr::constant(if is_volatile { Datum::Null } else { Datum::Int8(0) });
        let operands =
            [row].into_iter().chain(subquery.operands().map(|operand| operand.clone())).collect();
        *expr = Expr::Deferred { number: subquery.number, is_volatile, operands };
        budget::search(self.detached.len());
        if self.detached.iter().all(|known| known.number != subquery.number) {
            self.detached.push(Subquery { is_deferred: true, ..subquery });
        }
        Ok(())
    }

    /// Adds an operator to the plan that computes the subqueries in `exprs`.
    pub(super) fn apply_subqueries(
        &mut self,
        input: LogicalPlan,
        exprs: &mut [&mut Expr],
    ) -> LogicalPlan {
        apply(input, &mut self.level().subqueries, exprs)
    }
}

/// Renames the first columns of a result to the column names of an alias.
pub(super) fn rename(fields: &mut [Field], columns: &[Name], table: &str) -> Result<(), SqlError> {
    if fields.len() < columns.len() {
        let message = format!(
            "table \"{table}\" has {} columns available but {} columns specified",
            fields.len(),
            columns.len()
        );
        return Err(
            SqlError::new(sqlstate::INVALID_COLUMN_REFERENCE, message).at(columns[0].position)
        );
    }
    for (field, name) in fields.iter_mut().zip(columns) {
        field.name.clone_from(&name.text);
    }
    Ok(())
}
