//! Binds WITH.
//!
//! # Source
//!
//! PostgreSQL 15, "WITH Queries"; `parse_cte.c` for the rules and messages of recursive queries.

use std::collections::BTreeSet;

use super::binder::{Binder, BoundQuery, CteEntry, CteState, rename};
use super::{traversal, types};
use crate::plan::{Field, LogicalPlan};
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{Cte, Query, SetBody, SetOperation, SetOperator};
use shardforge_value::expr::Expr;

impl Binder<'_> {
    /// Binds the common table expressions of a query. If one of them reads values of outer rows, returns the number of
    /// the first. They are then computed again whenever the query runs.
    pub(super) fn with(&mut self, query: &Query) -> Result<Option<usize>, SqlError> {
        let first = self.ctes.len();
        let mut depends = false;
        let mut names = BTreeSet::new();
        let start = self.visible_ctes.len();

        // Check that the names are distinct. With RECURSIVE, all of them are visible from the start.
        for cte in &query.with {
            budget::step();
            if !names.insert(&cte.name.text) {
                let message = format!("WITH query name \"{}\" specified more than once", cte.name);
                let state = sqlstate::DUPLICATE_ALIAS;
                return Err(SqlError::new(state, message).at(cte.name.position));
            }
            if cte.recursive {
                self.visible_ctes.push(unbound(cte));
            }
        }
        for next in 0..query.with.len() {
            // Each of these reads the one after it.
            let mut open = vec![next];
            while let Some(&at) = open.last() {
                let cte = &query.with[at];
                let count = self.ctes.len();
                if cte.recursive && self.visible_ctes[start + at].state == CteState::Complete {
                    break;
                }
                let detached = self.detached.len();
                let error = match self.common_table(cte, start + at) {
                    Ok(reads_outer) => {
                        depends |= reads_outer;
                        open.pop();
                        continue;
                    }
                    Err(error) => error,
                };
                // If the query failed because it reads a later one, undo its binding and bind that one first.
                budget::search(query.with.len());
                let mut entries = self.visible_ctes[start..].iter();
                let needed = entries
                    .position(|entry| entry.state == CteState::Later { is_needed: true })
                    .ok_or(error)?;
                if open.contains(&needed) {
                    let message = "mutual recursion between WITH items is not implemented";
                    return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
                        .at(query.with[needed].name.position));
                }
                self.ctes.truncate(count);
                self.detached.truncate(detached);
                self.visible_ctes[start + at] = unbound(cte);
                open.push(needed);
            }
        }
        Ok(depends.then_some(first))
    }

    /// Binds one expression, whose entry gets `place` in `visible_ctes`. Returns whether it reads values of outer rows.
    fn common_table(&mut self, cte: &Cte, place: usize) -> Result<bool, SqlError> {
        // Reserves the number. The expressions inside of this one have larger numbers.
        let number = self.ctes.len();
        self.ctes.push(LogicalPlan::one_row());
        let entry = CteEntry { number, state: CteState::NoUnion, ..unbound(cte) };
        if cte.recursive {
            self.visible_ctes[place] = entry.clone();
        }

        // Bind the body: a change of rows, a recursive query or a plain one.
        let (mut bound, captures) = if let SetBody::Change(_) = cte.query.body {
            (self.changing(cte, number)?, Vec::new())
        } else if cte.recursive {
            self.nested(|binder| binder.recursive(cte, place))?
        } else {
            self.nested(|binder| binder.query(&cte.query, None))?
        };

        // SEARCH and CYCLE need a query that refers to itself.
        let is_read = cte.recursive
            && self.visible_ctes[place].state == CteState::SecondTerm { is_read: true };
        if !is_read && !traversal::appended(cte).is_empty() {
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, "WITH query is not recursive")
                .at(cte.name.position));
        }
        if captures.iter().any(|(_, value)| !matches!(value, Expr::Param(_))) {
            let what = "a WITH query that refers to the query that contains it";
            return Err(SqlError::unsupported(what).at(cte.name.position));
        }
        rename(&mut bound.fields, &cte.columns, &cte.name.text)?;
        // No rule moves a condition below a limit.
        self.ctes[number] = if cte.is_materialized == Some(true) {
            LogicalPlan::Limit {
                input: Box::new(bound.plan),
                limit: None,
                offset: None,
                ties: None,
            }
        } else {
            bound.plan
        };

        // Make the finished query visible with its columns.
        let entry = CteEntry { fields: bound.fields, state: CteState::Complete, ..entry };
        if cte.recursive {
            self.visible_ctes[place] = entry;
        } else {
            self.visible_ctes.push(entry);
        }
        Ok(!captures.is_empty())
    }

    /// Binds a statement in WITH that changes rows. The executor stores its result like the work table of a recursion.
    /// `number` is that of the WITH query. The returned plan reads the rows of RETURNING.
    fn changing(&mut self, cte: &Cte, number: usize) -> Result<BoundQuery, SqlError> {
        if !self.is_statement || 1 < self.levels.len() {
            let message =
                "WITH clause containing a data-modifying statement must be at the top level";
            return Err(
                SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(cte.name.position)
            );
        }
        let ((root, fields), _) = self.nested(|binder| binder.query_or_change(&cte.query))?;
        self.changes.push((number, root));
        Ok(BoundQuery { plan: LogicalPlan::Work { number, width: fields.len() }, fields })
    }

    /// Binds a query that may read itself. `place` is that of its entry in `visible_ctes`.
    fn recursive(&mut self, cte: &Cte, place: usize) -> Result<BoundQuery, SqlError> {
        let barrier = self.recursion_barrier.take();
        let bound = match &cte.query.body {
            SetBody::Operation(operation) if operation.op == SetOperator::Union => {
                self.recursive_union(cte, operation, place)
            }
            _ => self.query(&cte.query, None), // may not read itself
        };
        self.recursion_barrier = barrier;
        bound
    }

    /// Binds `first UNION [ALL] second` in WITH RECURSIVE. `place` is that of the query's entry in `visible_ctes`.
    fn recursive_union(
        &mut self,
        cte: &Cte,
        operation: &SetOperation,
        place: usize,
    ) -> Result<BoundQuery, SqlError> {
        let query = &cte.query;
        let number = self.visible_ctes[place].number;

        // Bind the first term. It determines the columns, including those of SEARCH and CYCLE.
        self.visible_ctes[place].state = CteState::FirstTerm;
        let depends = self.with(query)?;
        let mut left = self.set_body(&operation.left, None)?;
        rename(&mut left.fields, &cte.columns, &cte.name.text)?;
        let width = left.fields.len();
        let appended = traversal::appended(cte).len();
        let mut term = None;
        if 0 < appended {
            if let SetBody::Operation(_) = operation.left {
                return Err(traversal::no_select("left"));
            }
            left = self.traversed(cte, left, width)?;
            term = Some(traversal::passing_on(cte, &operation.right)?);
        }

        // Bind the second term, which may read these columns.
        let entry = &mut self.visible_ctes[place];
        entry.appended = appended;
        entry.fields.clone_from(&left.fields);
        entry.state = CteState::SecondTerm { is_read: false };
        self.is_side = true;
        let right = self.set_body(term.as_ref().unwrap_or(&operation.right), None)?;

        // Without a recursive reference, this is an ordinary UNION.
        let is_read = self.visible_ctes[place].state == CteState::SecondTerm { is_read: true };
        if !is_read {
            let bound = self.combine(operation, left, right)?;
            let bound = self.order_and_limit(bound, query)?;
            return Ok(self.renewed(bound, depends));
        }
        check_clauses(query)?;
        self.check_recursive_collations(
            cte,
            operation.all,
            [&left.fields[..width], &right.fields[..]],
        )?;
        // Another column may have taken its rules from one that loses them.
        if left.fields.iter().zip(&right.fields).any(|(first, next)| first.rules != next.rules) {
            left.fields.iter_mut().for_each(|field| field.rules = Default::default());
        }
        let mut step = self.second_term(cte, &left.fields, right)?;
        if 0 < appended {
            step = self
                .traversed(cte, BoundQuery { plan: step, fields: left.fields.clone() }, width)?
                .plan;
        }

        // The WITH queries inside this one are computed again in each step.
        let ctes = number + 1..self.ctes.len();
        let first = Box::new(left.plan);
        let step = Box::new(step);
        let step = match ctes.is_empty() {
            true => step,
            false => Box::new(LogicalPlan::Renew { input: step, ctes }),
        };
        let plan = LogicalPlan::Recursive { number, all: operation.all, first, step };
        Ok(self.renewed(BoundQuery { plan, fields: left.fields }, depends))
    }

    /// Casts the columns of the second term to the types of the first one.
    fn second_term(
        &mut self,
        cte: &Cte,
        fields: &[Field],
        right: BoundQuery,
    ) -> Result<LogicalPlan, SqlError> {
        if fields.len() != right.fields.len() {
            let message = "each UNION query must have the same number of columns";
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
        }
        for (at, (to, from)) in fields.iter().zip(&right.fields).enumerate() {
            let ty = types::common([&to.ty, &from.ty].into_iter())
                .map_err(|(one, other)| super::special::no_common_type("UNION", &one, &other, 0))?;
            if ty != to.ty {
                let message = format!(
                    "recursive query \"{}\" column {} has type {} in non-recursive term but type {} overall",
                    cte.name,
                    at + 1,
                    to.ty.name(),
                    ty.name()
                );
                let hint = "Cast the output of the non-recursive term to the correct type.";
                return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message).hint(hint));
            }
        }
        self.retype(right, fields)
    }

    /// Lets the common table expressions from number `first` on be computed again whenever the query runs.
    pub(super) fn renewed(&self, bound: BoundQuery, first: Option<usize>) -> BoundQuery {
        let Some(first) = first else { return bound };
        let input = Box::new(bound.plan);
        let ctes = first..self.ctes.len();
        BoundQuery { plan: LogicalPlan::Renew { input, ctes }, ..bound }
    }

    /// Returns the plan that reads a common table expression.
    pub(super) fn cte_reference(
        &mut self,
        place: usize,
        position: u32,
    ) -> Result<LogicalPlan, SqlError> {
        let CteEntry { name, number, fields, state, position: name_position, .. } =
            &self.visible_ctes[place];
        let number = *number;
        let width = fields.len();
        let refused = |place: &str| {
            let message =
                format!("recursive reference to query \"{name}\" must not appear {place}");
            Err(SqlError::new(sqlstate::INVALID_RECURSION, message).at(position))
        };

        // The state of the binding decides whether the reference is allowed.
        match state {
            CteState::Complete
                if width == 0
                    && self.changes.iter().any(|(change_number, _)| *change_number == number) =>
            {
                let message = format!("WITH query \"{name}\" does not have a RETURNING clause");
                return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(position));
            }
            CteState::Complete => return Ok(LogicalPlan::Cte { number, width }),
            CteState::NoUnion => {
                let message = format!(
                    "recursive query \"{name}\" does not have the form non-recursive-term UNION [ALL] recursive-term"
                );
                return Err(SqlError::new(sqlstate::INVALID_RECURSION, message).at(*name_position));
            }
            // Mark the later query as needed. `with` then binds it first and retries.
            CteState::Later { .. } => {
                let error = refused("here");
                self.visible_ctes[place].state = CteState::Later { is_needed: true };
                return error;
            }
            CteState::FirstTerm => return refused("within its non-recursive term"),
            CteState::SecondTerm { is_read } => {
                if let Some(barrier) = self.recursion_barrier {
                    return refused(&format!("within {barrier}"));
                }
                if *is_read {
                    return refused("more than once");
                }
            }
        }

        // This is the one recursive reference, which reads the working table.
        self.visible_ctes[place].state = CteState::SecondTerm { is_read: true };
        self.level().reads_work = true;
        Ok(LogicalPlan::Work { number, width })
    }

    /// Binds a part of a query where a recursive query may not read itself. `place` is its name for errors.
    pub(super) fn without_recursion<R>(
        &mut self,
        place: &'static str,
        bind: impl FnOnce(&mut Self) -> R,
    ) -> R {
        let before = self.recursion_barrier.replace(place);
        let result = bind(self);
        self.recursion_barrier = before;
        result
    }

    /// Binds the query of a subquery in an expression, as [`Binder::nested`] does.
    #[allow(clippy::type_complexity)]
    pub(super) fn nested_query(
        &mut self,
        query: &Query,
    ) -> Result<(BoundQuery, Vec<(usize, Expr)>), SqlError> {
        self.without_recursion("a subquery", |binder| {
            binder.nested(|binder| binder.query(query, None))
        })
    }

    /// Returns a plan for constant rows. They may contain subqueries.
    pub(super) fn constant_rows(&mut self, rows: Vec<Vec<Expr>>, width: usize) -> LogicalPlan {
        let mut subqueries = false;
        for value in rows.iter().flatten() {
            value.walk(&mut |part| subqueries |= matches!(part, Expr::Subquery(_)));
        }
        if !subqueries {
            return LogicalPlan::Values { rows, width };
        }
        let inputs = rows
            .into_iter()
            .map(|mut exprs| {
                let mut refs: Vec<&mut Expr> = exprs.iter_mut().collect();
                let input = Box::new(self.apply_subqueries(LogicalPlan::one_row(), &mut refs));
                LogicalPlan::Project { input, exprs }
            })
            .collect();
        LogicalPlan::Append { inputs }
    }
}

/// Returns 0A000 if a recursive query has clauses after its second term.
fn check_clauses(query: &Query) -> Result<(), SqlError> {
    let (what, position) = match query {
        Query { order_by, .. } if !order_by.is_empty() => ("ORDER BY", order_by[0].expr.position),
        Query { offset: Some(offset), .. } => ("OFFSET", offset.position),
        Query { limit: Some(limit), .. } => ("LIMIT", limit.position),
        Query { locking, .. } if !locking.is_empty() => ("FOR UPDATE/SHARE", 0),
        _ => return Ok(()),
    };
    let message = format!("{what} in a recursive query is not implemented");
    let error = SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message);
    Err(if position == 0 { error } else { error.at(position) })
}

/// Returns the entry of an expression that is not bound yet.
fn unbound(cte: &Cte) -> CteEntry {
    CteEntry {
        name: cte.name.text.clone(),
        number: 0,
        fields: Vec::new(),
        position: cte.name.position,
        state: CteState::Later { is_needed: false },
        appended: 0,
    }
}
