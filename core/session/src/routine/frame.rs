//! The state of one call of a routine.

use super::call::{restrict_fields, restrict_result, restrict_value};
use super::step::CodeFlow;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::evaluator::Evaluator;
use shardforge_execute::planned::Planned;
use shardforge_kv::txn::types::CommandNumber;
use shardforge_parser::NamePrecedence;
use shardforge_parser::plpgsql::program::{AssignTarget, RoutineCode, SiteId, TargetStep};
use shardforge_planner::bind::restricted;
use shardforge_planner::catalog::lookup::CatalogScope;
use shardforge_planner::catalog::objects::TypeRules;
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::{EvalContext, Expr, cast};
use shardforge_value::types::record::{Record, RowType, check_nesting};
use shardforge_value::types::{CastContext, DataType, can_cast};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::simple::SimpleExpr;
use crate::early::EarlyBackoff;
use shardforge_parser::ast::{Setting, SettingScope};
use shardforge_pg_catalog::routine_signature;
use shardforge_planner::catalog::stored::Resolutions;
use shardforge_sql::context::calls::CallPlace;
use shardforge_sql::context::current_row::CursorTracking;
use shardforge_sql::context::routine_state::OpenQuery;
use shardforge_sql::context::routines::TransactionControl;
use std::rc::{Rc, Weak};

/// The plan of an embedded statement, with the catalog and the types of the variables that it depends on.
pub(super) struct SitePlan {
    pub(super) precedence: NamePrecedence,
    pub(super) planned: Rc<Planned>,
    pub(super) catalog: Weak<Catalog>,
    pub(super) used: Vec<usize>,
    pub(super) rules: Vec<TypeRules>,
    pub(super) simple: Option<SimpleExpr>,
}

/// The code of a routine with the plans of its statements.
pub(super) struct CompiledCode {
    pub(super) code: RoutineCode,
    /// The name of the routine in CONTEXT.
    pub(super) title: Rc<str>,
    pub(super) resolved: Option<Resolutions>,
    pub(super) plans: RefCell<BTreeMap<SiteId, SitePlan>>,
    pub(super) backoff: EarlyBackoff,
    /// For a STABLE routine, whether it may call one that writes.
    calls_writers: OnceCell<bool>,
}

/// A value with its type.
pub(super) type TypedValue = (Datum, DataType);

#[derive(Clone)]
pub(super) struct VariableSlot {
    pub(super) value: Datum,
    pub(super) ty: DataType,
    /// The variable is a `record`, which takes the type of each new value.
    is_open: bool,
    /// The domain and the precision of the declared type.
    pub(super) rules: TypeRules,
}

impl VariableSlot {
    /// Whether a new value needs only a cast.
    pub(super) fn is_plain(&self) -> bool {
        !self.is_open && self.rules == TypeRules::default() && !self.ty.has_field_rules()
    }

    pub(super) fn new(typed: TypedValue) -> Self {
        let (value, ty) = typed;
        match &value {
            Datum::Record(record) if ty == DataType::Record => Self {
                ty: DataType::Row(Arc::clone(&record.ty)),
                value,
                is_open: true,
                rules: TypeRules::default(),
            },
            _ => Self { is_open: ty == DataType::Record, value, ty, rules: TypeRules::default() },
        }
    }
}

/// The result of a statement.
#[derive(Default)]
pub(super) struct ResultRows {
    /// `None` if the statement returns no rows.
    pub(super) ty: Option<Arc<RowType>>,
    pub(super) rows: VecDeque<Row>,
    /// `None` if the statement does not count rows.
    pub(super) count: Option<u64>,
    /// The values of USING, if only two rows were kept for INTO.
    pub(super) using: Vec<TypedValue>,
    /// Set if the rows end with ids of table rows.
    pub(super) tracking: Option<Box<CursorTracking>>,
    /// The query of a loop or a cursor, if it may have further rows.
    pub(super) rest: Option<Rc<dyn OpenQuery>>,
}

pub(super) struct CallFrame {
    pub(super) context: ExecContext,
    pub(super) compiled: Rc<CompiledCode>,
    pub(super) slots: Vec<VariableSlot>,
    /// The number of parameters, which is also the number of FOUND.
    pub(super) parameters: usize,
    /// The variables that form the result.
    pub(super) outputs: Vec<usize>,
    /// The type of the result, or of its rows.
    pub(super) returns: DataType,
    pub(super) is_trigger: bool,
    /// The collation of the arguments. Each one has its own compiled code.
    pub(super) collation: Option<u32>,
    /// Whether its statements get snapshots of their own. That also holds if they may not write.
    pub(super) is_volatile: bool,
    /// The rules of the result, if it or one of its fields has any.
    pub(super) restricted: Option<TypeRules>,
    /// The rows so far, if the routine returns a set.
    pub(super) set: Option<Vec<Datum>>,
    pub(super) row_count: u64,
    /// The error that the innermost running handler has caught.
    pub(super) caught: Option<SqlError>,
    pub(super) place: Rc<CallPlace>,
    /// Set if the code may end the transaction.
    pub(super) control: Option<Rc<TransactionControl>>,
    /// The number of blocks with handlers around the running statement.
    pub(super) guards: usize,
    /// The names in the SET clauses of the routine.
    own_settings: Vec<String>,
}

impl CompiledCode {
    pub(super) fn new(code: RoutineCode, title: &str) -> Rc<Self> {
        Rc::new(Self {
            code,
            title: title.into(),
            resolved: None,
            plans: RefCell::default(),
            backoff: EarlyBackoff::default(),
            calls_writers: OnceCell::new(),
        })
    }

    pub(super) fn of_routine(
        code: RoutineCode,
        routine: &RoutineDescriptor,
        context: &ExecContext,
    ) -> Rc<Self> {
        let title = match routine.options.is_plpgsql {
            true => format!("PL/pgSQL function {}", routine_signature(context, routine)),
            false => format!("SQL function \"{}\"", routine.name),
        };
        let resolved = routine.resolved.as_deref().cloned();
        Rc::new(Self {
            code,
            title: title.into(),
            resolved,
            plans: RefCell::default(),
            backoff: EarlyBackoff::default(),
            calls_writers: OnceCell::new(),
        })
    }

    /// Returns the code that the catalog keeps under a key. It is parsed at the first use.
    pub(super) async fn cached(
        catalog: &Catalog,
        key: (u32, u32),
        parse: impl AsyncFnOnce() -> Result<Rc<Self>, SqlError>,
    ) -> Result<Rc<Self>, SqlError> {
        if let Some(known) =
            catalog.compiled.borrow().get(&key).and_then(|known| Rc::clone(known).downcast().ok())
        {
            return Ok(known);
        }
        let compiled = Box::pin(parse()).await?;
        catalog.compiled.borrow_mut().insert(key, compiled.clone());
        Ok(compiled)
    }
}

impl CallFrame {
    pub(super) fn new(
        compiled: Rc<CompiledCode>,
        arguments: Vec<TypedValue>,
        returns: DataType,
        caller: &ExecContext,
    ) -> Result<Self, SqlError> {
        let mut context = caller.child(Rc::from([]));
        context.nesting.plan_role = None;
        context.nesting.allows_writes.set(true);
        context.charge(arguments.iter().map(|(value, _)| value.size_bytes()).sum())?;

        // The slots are the arguments, then FOUND, then the other variables.
        let parameters = arguments.len();
        let mut slots: Vec<_> = arguments
            .into_iter()
            .chain([(Datum::Bool(false), DataType::Bool)])
            .map(VariableSlot::new)
            .collect();
        slots.resize(
            compiled.code.variables.len().max(slots.len()),
            VariableSlot::new((Datum::Null, DataType::Record)),
        );
        let (outputs, set, row_count, caught, step, statement) = Default::default();

        // Link the call to its caller, for the field CONTEXT of errors.
        let title = Rc::clone(&compiled.title);
        let place =
            Rc::new(CallPlace { caller: context.nesting.call.take(), title, step, statement });
        context.nesting.call = Some(Rc::clone(&place));
        Ok(Self {
            context,
            compiled,
            slots,
            parameters,
            outputs,
            returns,
            is_trigger: false,
            collation: None,
            is_volatile: true,
            restricted: None,
            set,
            row_count,
            caught,
            place,
            control: None,
            guards: 0,
            own_settings: Vec::new(),
        })
    }

    /// Applies the options of a routine.
    pub(super) fn with_options(
        mut self,
        routine: &RoutineDescriptor,
        catalog: &Catalog,
    ) -> Result<Self, SqlError> {
        if self.context.facts.refuses_routines {
            let message =
                format!("the maintenance of a node cannot call function {}", routine.name);
            return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message));
        }
        let options = &routine.options;

        // Switch the role for SECURITY DEFINER, or if the caller withholds its rights.
        let limited_role = self.context.role_for_code(catalog, routine.oid, routine.owner);
        let is_withheld = limited_role.is_some_and(|role| role != self.context.facts.user.oid);
        if let Some(role) = options.security_definer.then_some(routine.owner).or(limited_role) {
            self.context.derive(|security| {
                let security = security.with_owner(catalog, role);
                if is_withheld { security.confined() } else { security }
            });
        }

        // Only a volatile routine can write, and it reads the newest writes of its transaction. A STABLE one can call it.
        self.is_volatile = options.volatility == 'v';
        if !self.is_volatile && !self.context.nesting.is_read_only {
            let scope = CatalogScope { catalog, database: routine.database, path: &[] };
            let may_write = || scope.may_write(routine, &Cell::new(0));
            self.context.nesting.is_read_only = !self.compiled.calls_writers.get_or_init(may_write);
        }
        if self.is_volatile {
            self.context.nesting.command.set(CommandNumber::NEWEST);
        }
        self.set = options.returns_set.then(Vec::new);

        // Apply the SET clauses. Their names are kept, so that the values can be restored when the call ends.
        if let Some(path) = &options.search_path {
            self.context.derive(|security| security.with_path(path));
            self.own_settings.push("search_path".to_owned());
        }
        for (name, value) in &options.clauses.settings {
            self.context.change_setting(Setting {
                name: name.clone(),
                value: Some(value.clone()),
                scope: SettingScope::Local,
            })?;
            self.own_settings.push(name.clone());
        }
        if self.context.has_changed_settings() {
            // A child has the values, and passes no change to the caller.
            self.context.continue_in(&self.context.child(Rc::from([])));
        }
        Ok(self)
    }

    /// Runs the code and returns its result. A set is returned as an array.
    pub(super) async fn run(mut self, caller: &ExecContext) -> Result<Datum, SqlError> {
        let nesting = &self.context.nesting;
        if nesting.command.get() == CommandNumber::NEWEST || !nesting.is_read_only {
            // Its statements find the rows that the caller has written so far, and its savepoints come after them.
            Box::pin(caller.send_writes()).await?;
        }
        let compiled = Rc::clone(&self.compiled);
        let writes = caller.open.txn.write_count();
        let flow = self.steps(&compiled.code.steps).await;
        let is_set = self.set.is_some();
        let place = self.place.step.get();
        let result = match (flow.and_then(|flow| self.outcome(flow)), self.restricted) {
            // The checks run with the role and the settings of the routine.
            (Ok(value), Some(result_rules)) => {
                self.place.step.set(place);
                Box::pin(restrict_result(value, &self.returns, result_rules, is_set, &self.context))
                    .await
            }
            (result, _) => result,
        };
        if writes != caller.open.txn.write_count() {
            caller.nesting.has_nested_writes.set(true);
        }
        if !self.own_settings.is_empty() {
            self.context.end_local_settings(|name| {
                self.own_settings.iter().any(|setting_name| setting_name.eq_ignore_ascii_case(name))
            });
            caller.open.txn.set_lock_wait(caller.facts.wait);
        }
        caller.absorb(&self.context)?;
        result.map_err(|error| self.place.traced(error))
    }

    fn outcome(&mut self, flow: CodeFlow) -> Result<Datum, SqlError> {
        self.place.step.set((0, ""));
        match (flow, self.set.take()) {
            (_, Some(rows)) => Ok(Datum::array(self.returns.clone(), rows)),
            _ if self.returns == DataType::Void => Ok(Datum::text("")),
            (CodeFlow::Return(Some(value)), _) => Ok(value),
            _ => self.output(),
        }
    }

    /// Returns the values of the output parameters.
    pub(super) fn output(&self) -> Result<Datum, SqlError> {
        let mut values: Row = self.outputs.iter().map(|at| self.slots[*at].value.clone()).collect();
        match (&self.returns, self.outputs.first()) {
            (_, None) if self.is_trigger => Err(SqlError::new(
                sqlstate::NO_RETURN_STATEMENT,
                "control reached end of trigger procedure without RETURN",
            )),
            (_, None) => Err(SqlError::new(
                sqlstate::NO_RETURN_STATEMENT,
                "control reached end of function without RETURN",
            )),
            (DataType::Row(ty), Some(at)) if self.slots[*at].ty != self.returns => {
                Ok(Record::datum(ty, values))
            }
            _ => Ok(values.swap_remove(0)),
        }
    }

    pub(super) fn set_found(&mut self, found: bool) {
        self.slots[self.parameters].value = Datum::Bool(found);
    }

    /// Runs a conversion with the time zone and the styles that the routine's statements have left.
    pub(super) fn with_formats<T>(
        &self,
        convert: impl FnOnce(&EvalContext<'_>) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        match self.context.has_changed_settings() {
            true => Evaluator::of(&self.context.child(Rc::from([]))).with(convert),
            false => Evaluator::of(&self.context).with(convert),
        }
    }

    /// Converts a value with an assignment cast, or else through its text.
    pub(super) fn convert(&self, typed: TypedValue, to: &DataType) -> Result<Datum, SqlError> {
        let (value, from) = typed;
        if from == *to || value.is_null() {
            return Ok(value);
        }
        self.with_formats(|context| {
            if can_cast(&from, to, CastContext::Assignment)
                || matches!((&value, to), (Datum::Record(_), DataType::Row(_)))
            {
                return cast(&value, &from, to, false, context);
            }
            cast(
                &Datum::text(&value.to_text(&from, &context.render_options())?),
                &DataType::Unknown,
                to,
                false,
                context,
            )
        })
    }

    /// Replaces a variable, and accounts for its memory.
    pub(super) async fn store(
        &mut self,
        variable: usize,
        mut slot: VariableSlot,
    ) -> Result<(), SqlError> {
        if slot.rules != TypeRules::default() {
            let value = restricted(Expr::Const(slot.value, slot.ty.clone()), &slot.ty, slot.rules);
            slot.value = Evaluator::of(&self.context).value(&value, &[]).await?;
        }
        let declaration = &self.compiled.code.variables[variable];
        if declaration.not_null && slot.value.is_null() {
            let message = format!(
                "null value cannot be assigned to variable \"{}\" declared NOT NULL",
                declaration.name
            );
            return Err(SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, message));
        }
        check_nesting(&slot.ty)?;
        self.context.charge(slot.value.size_bytes())?;
        self.context.release(std::mem::replace(&mut self.slots[variable], slot).value.size_bytes());
        Ok(())
    }

    pub(super) async fn assign(
        &mut self,
        target: &AssignTarget,
        value: TypedValue,
    ) -> Result<(), SqlError> {
        let steps = &target.subscripts[..];
        if !steps.is_empty() && self.is_element(target) {
            return Box::pin(self.assign_element(target, value)).await;
        }

        // Build the new value in a copy of the slot.
        let mut slot = self.slots[target.variable].clone();
        match (&target.field, &slot.ty) {
            (None, _) if slot.is_open && steps.is_empty() => {
                // A `record` variable takes the type of its new value.
                slot = VariableSlot { is_open: true, ..VariableSlot::new(value) }
            }
            (None, ty) => slot.value = self.replaced(&slot.value, ty, steps, value).await?,
            (Some(field), ty) => {
                // Replace one field. A null record first becomes a record of nulls.
                let found = if let DataType::Row(ty) = ty {
                    ty.fields.iter().position(|(name, _)| name == field).map(|at| (ty, at))
                } else {
                    None
                };
                let Some((ty, at)) = found else {
                    let message = format!(
                        "record \"{}\" has no field \"{field}\"",
                        self.compiled.code.variables[target.variable].name
                    );
                    return Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, message));
                };
                let mut values = match &slot.value {
                    Datum::Record(record) => record.values.clone(),
                    _ => vec![Datum::Null; ty.fields.len()],
                };
                let field = self.replaced(&values[at], &ty.fields[at].1, steps, value).await?;
                let rules = ty.rules_at(at);
                values[at] =
                    Box::pin(restrict_value(field, &ty.fields[at].1, rules, &self.context)).await?;
                slot.value = Record::datum(ty, values);
            }
        }
        self.store(target.variable, slot).await
    }

    /// Reads the string literal of an assignment as an interval with fields, if the target is one. A number without a unit then
    /// means the last field. Other values do not change.
    pub(super) fn with_interval_fields(
        &self,
        target: &AssignTarget,
        site: SiteId,
        value: TypedValue,
    ) -> Result<TypedValue, SqlError> {
        let slot = &self.slots[target.variable];
        let (ty, rules) = match (&target.field, &slot.ty) {
            (Some(field), DataType::Row(row)) => {
                let Some(at) = row.fields.iter().position(|(name, _)| name == field) else {
                    return Ok(value);
                };
                (&row.fields[at].1, row.rules_at(at))
            }
            _ => (&slot.ty, slot.rules), // the whole variable
        };
        let (Datum::Text(text), true) = (&value.0, rules != TypeRules::default()) else {
            return Ok(value);
        };
        let ty =
            ty.element().filter(|_| !target.subscripts.is_empty()).unwrap_or_else(|| ty.clone());
        let plans = self.compiled.plans.borrow();
        let is_literal = plans
            .get(&site)
            .and_then(|plan| plan.simple.as_ref())
            .is_some_and(SimpleExpr::is_constant);
        let catalog = self.context.catalog()?;
        let precision =
            rules.precision.or_else(|| catalog.precision_of(rules)).filter(|_| is_literal);
        match precision
            .and_then(|precision| precision.read(&ty, text, self.context.facts.style.interval))
        {
            Some(interval) => Ok((interval?, ty)),
            None => Ok(value),
        }
    }

    /// As [`Self::convert`]. A value that gets another type also gets the rules of its fields.
    pub(super) async fn checked(
        &self,
        value: TypedValue,
        to: &DataType,
    ) -> Result<Datum, SqlError> {
        let is_new = to.has_field_rules() && value.1 != *to;
        let value = self.convert(value, to)?;
        if is_new { restrict_fields(value, to, &self.context).await } else { Ok(value) }
    }

    /// Returns a new value, or the old one with a new part.
    async fn replaced(
        &self,
        old: &Datum,
        ty: &DataType,
        steps: &[TargetStep],
        new: TypedValue,
    ) -> Result<Datum, SqlError> {
        if steps.is_empty() {
            self.checked(new, ty).await
        } else {
            Box::pin(self.with_part(old, ty, steps, new)).await
        }
    }

    /// Assigns a row to one composite variable or to a list of targets. Missing values are null.
    pub(super) async fn assign_row(
        &mut self,
        targets: &[AssignTarget],
        ty: &Arc<RowType>,
        row: Option<Row>,
    ) -> Result<(), SqlError> {
        let is_found = row.is_some();
        let row = row.unwrap_or_else(|| vec![Datum::Null; ty.fields.len()]);
        let mut values = row
            .iter()
            .cloned()
            .zip(ty.types().cloned())
            .chain(std::iter::repeat((Datum::Null, DataType::Text)));

        // A single variable of a record or row type takes the whole row.
        if let [target @ AssignTarget { variable, field: None, subscripts }] = targets
            && subscripts.is_empty()
        {
            match self.slots[*variable].clone() {
                VariableSlot { is_open: true, .. } => {
                    return self
                        .assign(target, (Record::datum(ty, row.clone()), DataType::Record))
                        .await;
                }
                VariableSlot { ty: DataType::Row(variable_type), .. } => {
                    if is_found && variable_type.fields.len() != row.len() {
                        self.report_widths()?;
                    }
                    let fields = variable_type
                        .types()
                        .zip(&mut values)
                        .map(|(ty, value)| self.convert(value, ty))
                        .collect::<Result<_, _>>()?;
                    let mut value = Record::datum(&variable_type, fields);
                    if is_found
                        && (variable_type.rules != ty.rules
                            || !variable_type.types().eq(ty.types()))
                    {
                        value = restrict_fields(value, &DataType::Record, &self.context).await?;
                    }
                    return self.assign(target, (value, DataType::Row(variable_type))).await;
                }
                _ => {} // a single value
            }
        }

        // Otherwise each target takes one value.
        if is_found && targets.len() != row.len() && !targets.is_empty() {
            self.report_widths()?;
        }
        for (target, value) in targets.iter().zip(values) {
            self.assign(target, value).await?;
        }
        Ok(())
    }
}
