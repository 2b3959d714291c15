//! The interpreter for the statements of PL/pgSQL.

use super::frame::{CallFrame, ResultRows, VariableSlot};
use super::open_query::RowDemand;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::planned::PlanFacts;
use shardforge_execute::run::{StackChecked, bytes_of, row_bytes};
use shardforge_parser::ast::Scroll;
use shardforge_parser::ast::{Statement, TypeReference};
use shardforge_parser::plpgsql::program::FetchStep;
use shardforge_parser::plpgsql::program::{AssignTarget, CodeQuery, CodeStep, LoopKind, SiteId};
use shardforge_planner::bind::{resolve_reference, rules_of};
use shardforge_sql::context::routine_state::RoutineCursor;
use shardforge_sql::context::routines::TransactionRequest;
use shardforge_value::datum::{Array, Datum, Row};
use shardforge_value::types::DataType;
use shardforge_value::types::dimensions::stacked;
use shardforge_value::types::record::{Record, RowType};
use std::sync::Arc;

/// The numbers of rows that a FOR loop computes before its body gets them: at its start, and later. They are PostgreSQL's.
const LOOP_ROWS: [usize; 2] = [10, 50];

/// What happens after a statement.
pub(super) enum CodeFlow {
    Next,
    Leave { continues: bool, label: String },
    Return(Option<Datum>),
}

/// The remaining values of a loop.
enum Iteration<'a> {
    While(Option<SiteId>),
    Count { variable: usize, next: i64, last: i64, by: i64 },
    Rows(&'a [AssignTarget], ResultRows),
    Cursor(&'a FetchStep, RoutineCursor),
    Elements(&'a [AssignTarget], Arc<Array>, usize),
}

impl CallFrame {
    /// Runs statements.
    pub(super) fn steps<'a>(&'a mut self, steps: &'a [CodeStep]) -> StackChecked<'a, CodeFlow> {
        StackChecked(Box::pin(async move {
            self.context.tick(1).await;
            for step in steps {
                if let CodeStep::At(line, what) = step {
                    self.place.step.set((*line, *what));
                    continue;
                }
                match self.step(step).await? {
                    CodeFlow::Next => {}
                    other => return Ok(other),
                }
            }
            Ok(CodeFlow::Next)
        }))
    }

    async fn step(&mut self, step: &CodeStep) -> Result<CodeFlow, SqlError> {
        match step {
            CodeStep::Block(block) => return self.block(block).await,
            CodeStep::Loop(label, kind, steps) => {
                return Box::pin(self.repeat(label, kind, steps)).await;
            }
            CodeStep::Branch(branches, otherwise) => {
                return self.branch(branches, otherwise.as_deref()).await;
            }
            CodeStep::Leave { continues, label, condition } => {
                if self.holds(*condition).await? {
                    return Ok(CodeFlow::Leave { continues: *continues, label: label.clone() });
                }
            }
            CodeStep::Return(None) => return Ok(CodeFlow::Return(None)),
            CodeStep::Return(Some(site)) => {
                return Ok(CodeFlow::Return(Some(self.value_to_return(*site).await?)));
            }
            CodeStep::Result(site) => return self.result(*site).await,
            CodeStep::ReturnNext(None) => self.emit(self.output()?)?,
            CodeStep::ReturnNext(Some(site)) => self.emit(self.value_to_return(*site).await?)?,
            CodeStep::ReturnQuery(query) => {
                let result = self.query(query, RowDemand::All(usize::MAX)).await?;
                result.ty.iter().try_for_each(|ty| self.check_columns(ty))?;
                self.emit_all(result).await?
            }
            CodeStep::Declare(variable, ty, value) => self.declare(*variable, ty, *value).await?,
            CodeStep::Assign(target, site) => {
                // An append to a whole variable has a fast path.
                let is_whole = target.field.is_none() && target.subscripts.is_empty();
                if !(is_whole && self.simple_append(target.variable, *site)?) {
                    let value =
                        self.with_interval_fields(target, *site, self.value(*site).await?)?;
                    self.assign(target, value).await?;
                }
            }
            CodeStep::Raise(raise) => self.raise(raise).await?,
            CodeStep::RaiseAgain => return Err(self.handled("RAISE without parameters")?.clone()),
            CodeStep::Assert(condition, message) => self.assert(*condition, *message).await?,
            CodeStep::Perform(site) => self.count(self.site(*site, RowDemand::All(0)).await?.count),
            CodeStep::Run { query, into, strict } => self.run_into(query, into, *strict).await?,
            CodeStep::Diagnostics(items) => {
                for (target, name) in items {
                    self.assign(target, self.diagnostic(name)?).await?;
                }
            }
            CodeStep::Open(cursor, query, scroll) => {
                Box::pin(self.open(*cursor, query, *scroll)).await?;
                self.context.open.volatile.forbid_repeat();
            }
            CodeStep::Fetch(fetch) => Box::pin(self.move_cursor(fetch)).await?,
            CodeStep::Close(cursor) => self.close(&self.cursor_name(*cursor)?)?,
            CodeStep::EndTransaction { commits, chain } => {
                Box::pin(self.end_transaction(*commits, *chain)).await?
            }
            CodeStep::At(..) => {} // the caller has recorded it
        }
        Ok(CodeFlow::Next)
    }

    async fn branch(
        &mut self,
        branches: &[(SiteId, Vec<CodeStep>)],
        otherwise: Option<&[CodeStep]>,
    ) -> Result<CodeFlow, SqlError> {
        for (condition, steps) in branches {
            if self.holds(Some(*condition)).await? {
                return self.steps(steps).await;
            }
        }
        self.steps(otherwise.ok_or_else(|| {
            SqlError::new(sqlstate::CASE_NOT_FOUND, "case not found")
                .hint("CASE statement is missing ELSE part.")
        })?)
        .await
    }

    async fn declare(
        &mut self,
        variable: usize,
        ty: &TypeReference,
        value: Option<SiteId>,
    ) -> Result<(), SqlError> {
        let code = &self.compiled.code;
        let other = match ty {
            TypeReference::Of(name) if name.parts.len() == 1 => {
                code.variable(code.variables[variable].outer, &name.parts)
            }
            _ => None,
        };
        let (ty, rules) = match other {
            Some((at, _)) => (self.slots[at].ty.clone(), self.slots[at].rules),
            None => {
                let facts = PlanFacts::held(&self.context)?;
                (resolve_reference(ty, &facts)?, rules_of(ty, &facts))
            }
        };
        if ty.element() == Some(DataType::Record) {
            return Err(SqlError::unsupported("a variable of type record[]"));
        }
        let value = match value {
            Some(site) => self.checked(self.value(site).await?, &ty).await?,
            None if code.variables[variable].cursor.is_some() => {
                self.convert((Datum::text(&code.variables[variable].name), DataType::Text), &ty)?
            }
            None => Datum::Null,
        };
        let mut slot = VariableSlot::new((value, ty));
        slot.rules = rules;
        self.store(variable, slot).await
    }

    pub(super) fn count(&mut self, count: Option<u64>) {
        self.row_count = count.unwrap_or(0);
        if let Some(count) = count {
            self.set_found(0 < count);
        }
    }

    async fn run_into(
        &mut self,
        query: &CodeQuery,
        into: &[AssignTarget],
        strict: bool,
    ) -> Result<(), SqlError> {
        // Statements that may end or change the transaction need the session.
        if let CodeQuery::Static(site) = query
            && self.compiled.code.sites[*site].statement.may_end_transaction()
        {
            return Box::pin(self.call_procedure(*site)).await;
        }
        if let CodeQuery::Static(site) = query
            && let Statement::SetTransaction(modes) = &self.compiled.code.sites[*site].statement
            && let Some(control) = self.control.clone().filter(|_| self.guards == 0)
        {
            let request = TransactionRequest::Set(self.changed_modes(modes)?);
            Box::pin(self.exchange(Some(&control), request)).await;
            return Ok(());
        }

        // Run the statement. Two rows are enough to detect that INTO has too many. EXECUTE never ends a query early.
        let changes = matches!(query, CodeQuery::Static(site) if !matches!(self.compiled.code.sites[*site].statement, Statement::Query(_)));
        let keep = match query {
            _ if into.is_empty() => RowDemand::All(0),
            CodeQuery::Dynamic(..) => RowDemand::All(2),
            CodeQuery::Static(_)
                if strict || changes || self.context.has_extra_check("too_many_rows") =>
            {
                RowDemand::First(2)
            }
            CodeQuery::Static(_) => RowDemand::First(1),
        };
        let mut result = self.query(query, keep).await?;
        match query {
            CodeQuery::Static(_) if into.is_empty() => self.count(result.count),
            CodeQuery::Static(_) => self.count(Some(result.rows.len().min(1) as u64)),
            CodeQuery::Dynamic(..) => {
                self.row_count = result.count.unwrap_or(result.rows.len() as u64)
            }
        }

        // Check the number of rows, and assign the first one. A statement that changes rows may return at most one.
        let fails = |state, message: &str| {
            self.with_parameters(SqlError::new(state, message), query, &result.using)
        };
        let too_many = || fails(sqlstate::TOO_MANY_ROWS, "query returned more than one row");
        let with_hint =
            |_: &str| too_many().hint("Make sure the query returns a single row, or use LIMIT 1.");
        match (&result.ty, into, result.rows.len()) {
            (Some(_), [], _) if matches!(query, CodeQuery::Static(_)) => Err(SqlError::new(
                sqlstate::SYNTAX_ERROR,
                "query has no destination for result data",
            )
            .hint("If you want to discard the results of a SELECT, use PERFORM instead.")),
            (_, [], _) => Ok(()),
            (None, ..) => Err(SqlError::new(
                sqlstate::SYNTAX_ERROR,
                "INTO used with a command that cannot return data",
            )),
            (.., 0) if strict => Err(fails(sqlstate::NO_DATA_FOUND, "query returned no rows")),
            (.., 2) if strict && matches!(query, CodeQuery::Dynamic(..)) => Err(too_many()),
            (.., 2) if strict || changes => Err(with_hint("")),
            (Some(ty), _, count) => {
                if count == 2 && matches!(query, CodeQuery::Static(_)) {
                    self.context.extra_check("too_many_rows", with_hint)?;
                }
                self.assign_row(into, ty, result.rows.pop_front()).await
            }
        }
    }

    /// Converts a row to the type of the routine's result.
    fn returned(&self, ty: Option<&Arc<RowType>>, mut row: Row) -> Result<Datum, SqlError> {
        let is_row = |ty: &DataType| matches!(ty, DataType::Row(_) | DataType::Record);
        match ty {
            Some(ty)
                if row.len() == 1
                    && (!is_row(&self.returns)
                        || is_row(&ty.fields[0].1) && !self.wraps(&ty.fields[0].1)) =>
            {
                self.convert((row.swap_remove(0), ty.fields[0].1.clone()), &self.returns)
            }
            Some(ty) if is_row(&self.returns) => {
                self.convert((Record::datum(ty, row), DataType::Row(Arc::clone(ty))), &self.returns)
            }
            _ => Err(SqlError::new(
                sqlstate::DATATYPE_MISMATCH,
                "structure of query does not match function result type",
            )),
        }
    }

    /// Fails with 42804 unless the columns of RETURN QUERY have the types of the routine's result. They are not cast.
    fn check_columns(&self, returned: &RowType) -> Result<(), SqlError> {
        let single = [(String::new(), self.returns.clone())];
        let wanted = match &self.returns {
            DataType::Record => return Ok(()), // the caller names the columns
            DataType::Row(row) => &row.fields[..],
            _ => &single, // one column
        };
        let differs = |(ty, field): (&DataType, &(String, DataType))| ty.oid() != field.1.oid();
        let detail = if let Some(at) = returned.types().zip(wanted).position(differs) {
            let (name, ty) = &wanted[at];
            format!(
                "Returned type {} does not match expected type {ty} in column \"{name}\" (position {}).",
                returned.fields[at].1,
                at + 1
            )
        } else if returned.fields.len() != wanted.len() {
            format!(
                "Number of returned columns ({}) does not match expected column count ({}).",
                returned.fields.len(),
                wanted.len()
            )
        } else {
            return Ok(());
        };
        let message = "structure of query does not match function result type";
        Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message).detail(detail))
    }

    /// Whether the result is a row whose only field has this type.
    fn wraps(&self, ty: &DataType) -> bool {
        matches!(&self.returns, DataType::Row(row) if row.types().eq([ty]))
    }

    async fn result(&mut self, site: SiteId) -> Result<CodeFlow, SqlError> {
        let keep = match (&self.returns, &self.set) {
            (DataType::Void, _) => RowDemand::All(0),
            (_, None) => RowDemand::First(1),
            (_, Some(_)) => RowDemand::All(usize::MAX),
        };
        if keep == RowDemand::First(1)
            && !matches!(self.returns, DataType::Row(_) | DataType::Record)
            && let Some(value) = self.simple_value(site)?
        {
            return Ok(CodeFlow::Return(Some(self.convert(value, &self.returns)?)));
        }
        let mut result = self.site(site, keep).await?;
        if self.set.is_some() {
            return self.emit_all(result).await.map(|()| CodeFlow::Next);
        }
        let value = result
            .rows
            .pop_front()
            .map_or(Ok(Datum::Null), |row| self.returned(result.ty.as_ref(), row))?;
        Ok(CodeFlow::Return(Some(value)))
    }

    fn emit(&mut self, value: Datum) -> Result<(), SqlError> {
        let Some(set) = &mut self.set else {
            let message = "cannot use RETURN NEXT or RETURN QUERY in a non-SETOF function";
            return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message));
        };
        self.context.charge(value.size_bytes()).map(|()| set.push(value))
    }

    async fn emit_all(&mut self, result: ResultRows) -> Result<(), SqlError> {
        self.count(result.count);
        for row in result.rows {
            self.context.tick(1).await;
            self.emit(self.returned(result.ty.as_ref(), row)?)?;
        }
        Ok(())
    }

    /// Returns how many rows a FOR loop computes at once. Code that may commit computes each one when it is needed.
    fn loop_rows(&self, is_start: bool) -> usize {
        if self.control.is_some() { 1 } else { LOOP_ROWS[usize::from(!is_start)] }
    }

    /// Starts the query of a FOR loop. Without a row, the targets become null.
    async fn begin_rows(
        &mut self,
        query: &CodeQuery,
        targets: &[AssignTarget],
    ) -> Result<ResultRows, SqlError> {
        let mut result = self.query(query, RowDemand::Loop(self.loop_rows(true))).await?;
        if let Some(ty) = result.ty.as_ref().filter(|_| result.rows.is_empty()) {
            self.assign_row(targets, ty, None).await?;
        }
        self.context.charge(bytes_of(result.rows.make_contiguous())).map(|()| result)
    }

    fn discard(&self, result: &ResultRows) {
        self.context.release(result.rows.iter().map(|row| row_bytes(row)).sum());
    }

    /// Assigns the next row of a FOR loop. Returns false at its end.
    async fn fetch(
        &mut self,
        result: &mut ResultRows,
        targets: &[AssignTarget],
    ) -> Result<bool, SqlError> {
        if result.rows.is_empty()
            && let Some(query) = &result.rest
        {
            let rows = query.read(self.loop_rows(false), &self.context).await?;
            self.context.charge(bytes_of(&rows))?;
            result.rows = rows.into();
        }
        let (Some(ty), Some(row)) = (&result.ty, result.rows.pop_front()) else { return Ok(false) };
        self.context.release(row_bytes(&row));
        self.assign_row(targets, ty, Some(row)).await.map(|()| true)
    }

    async fn begin<'k>(&mut self, kind: &'k LoopKind) -> Result<Iteration<'k>, SqlError> {
        let bound = async |site| {
            self.value_as(site, &DataType::Int4).await?.as_i64().ok_or_else(|| {
                SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, "bound of FOR loop cannot be null")
            })
        };
        Ok(match kind {
            LoopKind::While(condition) => Iteration::While(*condition),
            LoopKind::Cursor(site, fetch) => {
                let query = CodeQuery::Static(*site);
                Iteration::Cursor(
                    fetch,
                    Box::pin(self.open(fetch.cursor, &query, Scroll::Unspecified)).await?,
                )
            }
            LoopKind::Rows(targets, query) => {
                Iteration::Rows(targets, self.begin_rows(query, targets).await?)
            }
            LoopKind::Count { variable, reverse, from, to, by } => {
                // The bounds and the step are evaluated only once.
                let next = bound(*from).await?;
                let last = bound(*to).await?;
                let by = match by {
                    Some(by) => bound(*by).await?,
                    None => 1,
                };
                if by <= 0 {
                    let message = "BY value of FOR loop must be greater than zero";
                    return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
                }
                Iteration::Count {
                    variable: *variable,
                    next,
                    last,
                    by: if *reverse { -by } else { by },
                }
            }
            LoopKind::Elements(targets, slice, site) => {
                // FOREACH iterates over the elements or the slices of an array.
                match self.sliced(self.value(*site).await?.0, *slice, &targets[0])? {
                    Datum::Array(array) => {
                        self.context.charge(row_bytes(&array.items))?;
                        Iteration::Elements(targets, array, 0)
                    }
                    Datum::Null => {
                        let message = "FOREACH expression must not be null";
                        return Err(SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, message));
                    }
                    _ => {
                        let message = "FOREACH expression must yield an array";
                        return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message));
                    }
                }
            }
        })
    }

    /// Returns the list of the parts of an array that have `slice` dimensions. Other values do not change.
    fn sliced(&self, value: Datum, slice: usize, target: &AssignTarget) -> Result<Datum, SqlError> {
        let Datum::Array(array) = &value else { return Ok(value) };
        let shape = array.shape();
        if shape.len() < slice {
            let message =
                format!("slice dimension ({slice}) is out of the valid range 0..{}", shape.len());
            return Err(SqlError::new(sqlstate::ARRAY_SUBSCRIPT_ERROR, message));
        }

        // The loop variable must be an array for slices, and must not be one for single elements.
        if target.field.is_none()
            && self.slots[target.variable].ty.element().is_some() != (0 < slice)
            && (0 < slice || !matches!(array.element, DataType::Array(_)))
        {
            let message = match slice {
                0 => "FOREACH loop variable must not be of an array type",
                _ => "FOREACH ... SLICE loop variable must be of an array type",
            };
            return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message));
        }
        if slice == 0 {
            return Ok(value);
        }

        // Group the elements by one dimension at a time, beginning with the innermost one.
        let mut ty = array.element.clone();
        let mut parts = array.items.clone();
        for len in shape.into_iter().rev().take(slice) {
            parts = parts
                .chunks(len.max(1))
                .map(|chunk| match ty == array.element {
                    true => Ok(Datum::array(ty.clone(), chunk.to_vec())),
                    false => stacked(&ty, chunk.to_vec()),
                })
                .collect::<Result<_, _>>()?;
            ty = DataType::array_of(array.element.clone());
        }
        Ok(Datum::array(ty, parts))
    }

    /// Sets the variables for the next round of a loop. Returns false at its end.
    async fn advance(&mut self, iteration: &mut Iteration<'_>) -> Result<bool, SqlError> {
        match iteration {
            Iteration::Cursor(fetch, cursor) => Box::pin(self.next_of_loop(fetch, cursor)).await,
            Iteration::While(condition) => self.holds(*condition).await,
            Iteration::Rows(targets, result) => self.fetch(result, targets).await,
            Iteration::Count { variable, next, last, by } => {
                let value = std::mem::replace(next, *next + *by);
                self.slots[*variable] =
                    VariableSlot::new((Datum::Int4(value as i32), DataType::Int4));
                Ok(if 0 < *by { value <= *last } else { *last <= value })
            }
            Iteration::Elements(targets, array, at) => {
                let Some(item) = array.items.get(*at) else { return Ok(false) };
                *at += 1;
                // A single target takes the element. Several targets take its fields.
                match (*targets, item) {
                    ([target], _) => {
                        self.assign(target, (item.clone(), array.element.clone())).await?
                    }
                    (_, Datum::Record(row)) => {
                        self.assign_row(targets, &row.ty, Some(row.values.clone())).await?
                    }
                    (_, Datum::Null) => {
                        self.assign_row(targets, &Arc::new(RowType::new(Vec::new())), None).await?
                    }
                    _ => {
                        return Err(SqlError::new(
                            sqlstate::DATATYPE_MISMATCH,
                            "cannot assign non-composite value to a row variable",
                        ));
                    }
                }
                Ok(true)
            }
        }
    }

    async fn repeat(
        &mut self,
        loop_label: &str,
        kind: &LoopKind,
        steps: &[CodeStep],
    ) -> Result<CodeFlow, SqlError> {
        let mut iteration = self.begin(kind).await?;
        let mut found = false;
        let place = self.place.step.get();

        // Run the body until the iteration ends. EXIT and CONTINUE with another label pass to the outer statements.
        let flow = loop {
            self.place.step.set(place);
            match self.advance(&mut iteration).await {
                Ok(true) => found = true,
                end => break end.map(|_| CodeFlow::Next),
            }
            self.context.tick(1).await;
            let flow = match self.simple_steps(steps) {
                Ok([]) => continue,
                Ok(rest) => self.steps(rest).await,
                Err(error) => Err(error),
            };
            match flow {
                Ok(CodeFlow::Next) => {}
                Ok(CodeFlow::Leave { continues, label })
                    if label.is_empty() || label == loop_label =>
                {
                    if !continues {
                        break Ok(CodeFlow::Next);
                    }
                }
                other => break other,
            }
        };

        // Release the cursor or the memory of the loop, also after an error.
        match &iteration {
            Iteration::Cursor(_, cursor) => {
                self.context
                    .open
                    .routines
                    .borrow_mut()
                    .cursors(self.context.facts.compartment)
                    .remove(&cursor.result.line.name);
            }
            Iteration::Rows(_, rest) => self.discard(rest),
            Iteration::Elements(_, array, _) => self.context.release(row_bytes(&array.items)),
            Iteration::While(_) | Iteration::Count { .. } => {}
        }

        // FOR and FOREACH set FOUND to whether the body has run.
        if flow.is_ok() && !matches!(kind, LoopKind::While(_)) {
            self.set_found(found);
        }
        flow
    }
}
