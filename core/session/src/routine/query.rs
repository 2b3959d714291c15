//! Runs the statements and expressions within a routine.

use std::borrow::Cow;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use super::frame::{CallFrame, CompiledCode, ResultRows, SitePlan, TypedValue};
use super::open_query::{RowDemand, rows};
use super::simple::SimpleExpr;
use shardforge_planner::catalog::objects::TypeRules;
use shardforge_planner::plan::Field;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::objects::KeptMemory;
use shardforge_sql::context::routines::TransactionRequest;

use super::utility::{create_table_as, has_own_query};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::planned;
use shardforge_execute::planned::{PlanFacts, Planned};
use shardforge_execute::row_id::changed_too_often;
use shardforge_execute::run::Pending;
use shardforge_kv::txn::types::Isolation;
use shardforge_parser::NamePrecedence;
use shardforge_parser::ast::{Name, Query, Runner, Statement};
use shardforge_parser::plpgsql::program::{AssignTarget, CodeQuery, CodeSite, SiteId, SiteSource};
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::record::RowType;

/// Maximum number of attempts of a statement whose tables or rows others keep changing.
pub(super) const ATTEMPTS_MAX: usize = 100;

impl CallFrame {
    pub(super) async fn value(&self, site: SiteId) -> Result<TypedValue, SqlError> {
        if let Some(value) = self.simple_value(site)? {
            return Ok(value);
        }
        let mut result = self.site(site, RowDemand::First(2)).await?;
        let Some([(_, ty)]) = result.ty.as_ref().map(|ty| ty.fields.as_slice()) else {
            let message = "query must return one column";
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
        };
        if 1 < result.rows.len() {
            let message = "query returned more than one row";
            return Err(SqlError::new(sqlstate::CARDINALITY_VIOLATION, message));
        }
        Ok((
            result.rows.pop_front().and_then(|mut row| row.pop()).unwrap_or(Datum::Null),
            ty.clone(),
        ))
    }

    pub(super) async fn value_as(&self, site: SiteId, ty: &DataType) -> Result<Datum, SqlError> {
        self.convert(self.value(site).await?, ty)
    }

    /// Evaluates the expression of RETURN or RETURN NEXT. Fails with 42804 for a record whose fields have other types than
    /// those of the result.
    pub(super) async fn value_to_return(&self, site: SiteId) -> Result<Datum, SqlError> {
        let value = self.value(site).await?;
        if matches!(self.returns, DataType::Row(_) | DataType::Record)
            && !matches!(value.0, Datum::Record(_) | Datum::Null)
        {
            let message =
                "cannot return non-composite value from function returning composite type";
            return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message));
        }

        // Name the step for the field CONTEXT of the errors below.
        if self.set.is_none() {
            let what = if self.is_trigger {
                "during function exit"
            } else {
                "while casting return value to function's return type"
            };
            self.place.step.set((0, what));
        }

        // The fields of a record must have the types of the result. They are not cast.
        if let (Datum::Record(record), DataType::Row(wanted)) = (&value.0, &self.returns)
            && value.1 != self.returns
        {
            let differs =
                |(returned, wanted): (&DataType, &DataType)| returned.oid() != wanted.oid();
            if let Some(at) = record.ty.types().zip(wanted.types()).position(differs) {
                let returned = &record.ty.fields[at].1;
                let wanted = &wanted.fields[at].1;
                let message = match self.is_trigger {
                    true => {
                        "returned row structure does not match the structure of the triggering table"
                    }
                    false => "returned record type does not match expected record type",
                };
                return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message).detail(format!(
                    "Returned type {returned} does not match expected type {wanted} in column {}.",
                    at + 1
                )));
            }
        }
        self.convert(value, &self.returns)
    }

    /// Evaluates a condition. It is true if there is none.
    pub(super) async fn holds(&self, site: Option<SiteId>) -> Result<bool, SqlError> {
        let Some(site) = site else { return Ok(true) };
        Ok(self.value_as(site, &DataType::Bool).await? == Datum::Bool(true))
    }

    /// Evaluates an expression to its text, or to `None` if it is null.
    pub(super) async fn text(&self, site: SiteId) -> Result<Option<String>, SqlError> {
        let (value, ty) = self.value(site).await?;
        self.with_formats(|context| {
            (!value.is_null()).then(|| value.to_text(&ty, &context.render_options())).transpose()
        })
    }

    /// Runs a statement. For a cursor, the rows of EXECUTE end with the ids for WHERE CURRENT OF.
    pub(super) async fn query(
        &self,
        query: &CodeQuery,
        keep: RowDemand,
    ) -> Result<ResultRows, SqlError> {
        let (text, using) = match query {
            CodeQuery::Static(site) => return self.site(*site, keep).await,
            CodeQuery::Dynamic(text, using) => (text, using),
        };
        let Some(text) = self.text(*text).await? else {
            let message = "query string argument of EXECUTE is null";
            return Err(SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, message));
        };
        let text = self.context.conforming(text)?;

        // The values of USING are the first parameters.
        let mut values = Vec::new();
        let mut types = Vec::new();
        let mut result = ResultRows::default();
        let mut bytes = text.len();
        for site in using {
            let (value, ty) = self.context.holding(bytes, self.value(*site)).await?;
            bytes += value.size_bytes();
            values.push(value);
            types.push(Some(ty));
        }

        // The transition tables of a trigger follow. They are the only variables that the text can name.
        let count = values.len();
        let tables = self.transition_tables();
        for slot in &self.slots[tables.clone()] {
            values.push(slot.value.clone());
            types.push(Some(slot.ty.clone()));
        }
        let variables = |names: &[Name]| {
            let at = self.compiled.code.variables[tables.clone()]
                .iter()
                .position(|variable| variable.name == names[0].text)?;
            Some((count + at, 1, self.precedence()))
        };

        // Run each statement of the text. The result is that of the last one.
        let work = async {
            let all = self.context.services.parsed(&text, shardforge_parser::parse).await?;
            for (later, mut parsed) in (0..all.len()).rev().zip(all) {
                let keep = if later == 0 { keep } else { RowDemand::All(0) };
                if let Statement::Query(query) = &mut parsed.statement {
                    query.is_cursor = keep == RowDemand::Cursor;
                }
                let plan = |facts: &PlanFacts| {
                    planned::plan_with(
                        &planned_part(&parsed.statement),
                        &types,
                        facts,
                        planned::RoutineNames::new(&variables, &[]),
                    )
                    .map(Rc::new)
                };
                let run = self.statement(&parsed.statement, values.as_slice().into(), &plan, keep);
                result = self.context.holding(bytes, run).await?;
            }
            // INTO keeps two rows. Its errors may show the values of USING.
            if keep == RowDemand::All(2) {
                result.using = values
                    .iter()
                    .cloned()
                    .zip(types.iter().flatten().cloned())
                    .take(count)
                    .collect();
            }
            Ok(result)
        };
        self.with_source(SiteSource::statement(&text, 0), Box::pin(work)).await
    }

    /// Returns the variables with the transition tables of a trigger.
    fn transition_tables(&self) -> std::ops::Range<usize> {
        if self.is_trigger { super::trigger::VARIABLES.len()..self.parameters } else { 0..0 }
    }

    /// Runs an embedded statement, whose text then belongs to CONTEXT.
    async fn with_source(
        &self,
        source: SiteSource,
        work: Pending<'_, ResultRows>,
    ) -> Result<ResultRows, SqlError> {
        self.place.statement.replace(Some(source));
        let result = work.await.map_err(|error| self.place.traced(error));
        self.place.statement.take();
        result
    }

    pub(super) async fn site(&self, site: SiteId, keep: RowDemand) -> Result<ResultRows, SqlError> {
        let values = self.slots.iter().map(|slot| slot.value.clone()).collect();
        let code_site = &self.compiled.code.sites[site];
        let plan = |facts: &PlanFacts| self.plan(site, facts);
        self.with_source(
            code_site.source.clone(),
            self.statement(&code_site.statement, values, &plan, keep),
        )
        .await
    }

    /// Returns what a name means that is both a column and a variable.
    fn precedence(&self) -> NamePrecedence {
        self.compiled.code.precedence.unwrap_or_else(|| self.context.settings().variable_conflict())
    }

    fn plan(&self, site: SiteId, facts: &PlanFacts) -> Result<Rc<Planned>, SqlError> {
        let CompiledCode { code, plans, resolved, .. } = &*self.compiled;
        if let Some(SitePlan { planned, catalog, used, rules, precedence, .. }) =
            plans.borrow().get(&site)
            && *precedence == self.precedence()
            && catalog.as_ptr() == Rc::as_ptr(&facts.catalog)
            && facts.values.is_none()
            && planned.search_path == facts.search_path
            && planned.tuned_for == (facts.services.common.statistics.epoch(), facts.disabled)
            && planned.needs.is_for(facts.role)
            && used.iter().all(|at| {
                planned.parameters[*at] == self.slots[*at].ty && rules[*at] == self.slots[*at].rules
            })
        {
            return Ok(Rc::clone(planned));
        }

        // Plan the statement with the variables as parameters, and record which of them it uses.
        let CodeSite { statement, scope, .. } = &code.sites[site];
        let used = RefCell::new(Vec::from_iter(0..self.parameters));
        let variables = |names: &[Name]| {
            let (at, parts) = code.variable(*scope, names)?;
            used.borrow_mut().push(at);
            Some((at, parts, self.precedence()))
        };
        let types: Vec<_> = self.slots.iter().map(|slot| Some(slot.ty.clone())).collect();
        let rules = Vec::from_iter(self.slots.iter().map(|slot| slot.rules));
        let planned = Rc::new(planned::plan_with(
            &planned_part(statement),
            &types,
            facts,
            planned::RoutineNames {
                variables: &variables,
                rules: &rules,
                resolved: resolved.as_ref(),
                collation: self.collation,
            },
        )?);

        // Cache the plan, unless it was made for particular values.
        if facts.values.is_some() {
            return Ok(planned);
        }
        let variable_bytes = size_of_val(types.as_slice()) + size_of_val(rules.as_slice());
        facts.catalog.compiled.borrow_mut().charge(planned.bytes + variable_bytes);
        plans.borrow_mut().insert(
            site,
            SitePlan {
                planned: Rc::clone(&planned),
                catalog: Rc::downgrade(&facts.catalog),
                used: used.take(),
                rules,
                precedence: self.precedence(),
                simple: SimpleExpr::of(&planned, self.slots.len()),
            },
        );
        Ok(planned)
    }

    /// Prepares the writes of a plan. Fails with 0A000 if the routine may not change or lock its rows.
    fn admit(
        &self,
        statement: &Statement,
        planned: &Planned,
        context: &ExecContext,
    ) -> Result<(), SqlError> {
        if planned.plan.root.target().is_some() || !planned.plan.changes.is_empty() {
            self.check_writable(statement, context)?;
            // A bulk load would need a round of consensus for each statement.
            planned.tables.iter().for_each(|(table, _)| context.open.end_bulk_load(*table));
        } else if let Some(lock) = planned.plan.lock.filter(|_| !self.is_volatile) {
            let message =
                format!("SELECT {} is not allowed in a non-volatile function", lock.clause());
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
        }
        Ok(())
    }

    pub(super) fn statement<'a>(
        &'a self,
        statement: &'a Statement,
        values: Rc<[Datum]>,
        plan: &'a dyn Fn(&PlanFacts) -> Result<Rc<Planned>, SqlError>,
        keep: RowDemand,
    ) -> Pending<'a, ResultRows> {
        Box::pin(async move {
            let open = &self.context.open;
            let control = self.context.nesting.control.take();
            open.routines.borrow_mut().is_fresh &= statement.properties().runner == Runner::Session;
            let effects = || (open.txn.write_count(), self.context.facts.objects.cursor_uses.get());
            // At READ COMMITTED each statement sees what was committed before it began.
            let mut is_stale = open.isolation == Isolation::ReadCommitted && self.is_volatile;
            // A new snapshot also has the newest privileges, and costs the same request.
            let is_plan = statement.properties().runner == Runner::Plan;
            let mut has_new_snapshot = is_stale && is_plan && !open.has_newest_authority();
            if has_new_snapshot {
                is_stale = false;
                Box::pin(open.begin_statement(&self.context.services)).await?;
            }
            for _ in 0..ATTEMPTS_MAX {
                self.context.tick(4 + values.len() / 8).await;
                if !std::mem::take(&mut has_new_snapshot) {
                    open.renew_authority(&self.context.services).await?;
                }
                let context = Rc::new(self.context.child(Rc::clone(&values)));
                let before = effects();
                let wait = context.facts.wait;
                context.nesting.control.set(control.clone());
                // A utility statement runs without the steps below.
                if !is_plan && !has_own_query(statement) {
                    if is_stale && statement.properties().runner == Runner::Schema {
                        Box::pin(open.begin_statement(&context.services)).await?;
                    }
                    let result = Box::pin(self.utility(statement, plan, keep, &context)).await;
                    return self.context.absorb(&context).and(result);
                }
                // Plan the statement. Start again after taking a new snapshot, or after waiting for a schema change.
                let facts = PlanFacts::of(&context).await?;
                let planned = plan(&facts);
                // An error may be about a table that is newer than the snapshot.
                let needs_snapshot = planned
                    .as_ref()
                    .map_or(true, |planned| !planned.tables.is_empty() || planned.reads_indirectly);
                if needs_snapshot && std::mem::take(&mut is_stale) {
                    let planned = planned.as_ref().ok().filter(|_| is_plan);
                    let early = Box::pin(self.begin_snapshot(planned, &context, keep)).await?;
                    if let Some(result) = early {
                        return Ok(result);
                    }
                    has_new_snapshot = true;
                    continue;
                }
                let planned = match planned {
                    Ok(planned) => planned,
                    Err(error) => {
                        Box::pin(open.await_definitions(error, wait, &context.services)).await?;
                        continue;
                    }
                };
                if !planned.tables.is_empty() {
                    context.authorize_plan(&planned.needs, planned.catalog_version)?;
                }
                let tables =
                    &planned.tables_for(&values, &context.facts.zone, context.facts.style, open);
                if let Some(table) = open.use_tables(tables, false) {
                    Box::pin(open.await_tables(table, tables, wait, &context.services)).await?;
                    continue;
                }
                // Some plans must be made again for the values of the variables.
                let planned = if planned.plan.needs_values {
                    plan(&facts.with_values(&values))?
                } else {
                    planned
                };
                if let Statement::CreateTableAs(create) = statement {
                    self.check_writable(statement, &context)?;
                    let count = Box::pin(create_table_as(create, &planned, &context)).await?;
                    self.context.absorb(&context)?;
                    return Ok(ResultRows { count, ..ResultRows::default() });
                }
                self.admit(statement, &planned, &context)?;
                // Run the plan. It can be retried only if it has written no row and used no cursor.
                let mark = open.routines.borrow().mark();
                let mut memory = KeptMemory::new(&context.facts.objects);
                memory.add(mark.size_bytes())?;
                let result = rows(&planned, &context, keep).await;
                open.txn.end_read_ahead();
                self.context.absorb(&context)?;
                match result {
                    Err(error)
                        if error.state == sqlstate::STATEMENT_RETRY
                            && !error.is_raised
                            && before == effects()
                            && control.is_none() =>
                    {
                        open.routines.borrow_mut().rewind(mark);
                        is_stale = true
                    }
                    result => return result,
                }
            }
            Err(changed_too_often())
        })
    }
}

/// Fails with 42P02 if a plan has a parameter without a value.
pub(super) fn check_parameters(planned: &Planned, context: &ExecContext) -> Result<(), SqlError> {
    if context.parameters.len() < planned.parameters.len() {
        let message = format!("there is no parameter ${}", planned.parameters.len());
        return Err(SqlError::new(sqlstate::UNDEFINED_PARAMETER, message));
    }
    Ok(())
}

/// Returns the type of the rows of a result.
pub(super) fn row_type(fields: &[Field]) -> Arc<RowType> {
    let rules = TypeRules::of_fields(fields.iter().map(shardforge_planner::bind::variable_rules));
    let fields = fields.iter().map(|field| (field.name.clone(), field.ty.clone())).collect();
    Arc::new(RowType { rules, ..RowType::new(fields) })
}

/// The statement itself, or the part of CREATE TABLE AS, DECLARE or EXPLAIN that has a plan.
fn planned_part(statement: &Statement) -> Cow<'_, Statement> {
    match statement {
        Statement::CreateTableAs(create) => {
            Cow::Owned(Statement::Query(Box::new(Query::clone(&create.query))))
        }
        Statement::Explain(explain) => Cow::<Statement>::Borrowed(&explain.statement),
        Statement::DeclareCursor(declare) => Cow::Owned(Statement::Query(declare.query.clone())),
        other => Cow::Borrowed(other),
    }
}

impl CallFrame {
    /// Runs CALL or DO, and assigns the output parameters to the variables that were passed.
    pub(super) async fn call_procedure(&mut self, site: SiteId) -> Result<(), SqlError> {
        let control = self.control.clone().filter(|_| self.guards == 0);
        self.exchange(control.as_deref(), TransactionRequest::Continue).await;
        self.context.nesting.control.set(control.clone());
        let compiled = Rc::clone(&self.compiled);
        let result = self.site(site, RowDemand::All(1)).await?;
        self.exchange(control.as_deref(), TransactionRequest::Continue).await;
        let (Some(ty), Some(row)) = (&result.ty, result.rows.front()) else { return Ok(()) };
        let planned = self.plan(site, &PlanFacts::held(&self.context)?)?;
        for ((names, (name, ty)), value) in planned.outputs.iter().zip(&ty.fields).zip(row) {
            let Some((variable, parts)) =
                compiled.code.variable(compiled.code.sites[site].scope, names)
            else {
                let message = format!(
                    "procedure parameter \"{name}\" is an output parameter but corresponding argument is not writable"
                );
                return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
            };
            self.assign(
                &AssignTarget {
                    variable,
                    field: names.get(parts).map(|name| name.text.clone()),
                    subscripts: Vec::new(),
                },
                (value.clone(), ty.clone()),
            )
            .await?;
        }
        Ok(())
    }
}
