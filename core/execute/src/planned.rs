//! Planned statements: binds and optimizes a statement.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use crate::coverage;
use crate::evaluator::Evaluator;
use crate::point::RowQuery;
use crate::run::PlanState;
use crate::table_uses::{
    has_scanned_partition, is_brief, locks, may_remove_referenced_keys, named_locks,
    named_relations,
};
use shardforge_base::auth::privilege;
use shardforge_base::budget;
use shardforge_base::error::{ErrorCause, SqlError};
use shardforge_base::id::TableId;
use shardforge_base::table_lock::TableLockMode;
use shardforge_parser::NamePrecedence;
use shardforge_parser::ast::{self, Statement};
use shardforge_pg_catalog as pg_catalog;
use shardforge_planner::bind::{self, Names};
use shardforge_planner::catalog::authorize::{Authority, Operation, Requirement};
use shardforge_planner::catalog::descriptor::{DatabaseDescriptor, TableDescriptor};
use shardforge_planner::catalog::lookup::CatalogScope;
use shardforge_planner::catalog::objects::TypeRules;
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_planner::catalog::statistics::{ColumnStatistics, TableStatistics};
use shardforge_planner::catalog::stored::Resolutions;
use shardforge_planner::optimize;
use shardforge_planner::optimize::{DisabledMethods, Planning};
use shardforge_planner::plan::{Field, PhysicalPlan, Plan, PlanRoot, RowCheck};
use shardforge_sql::context::authority::PlanAccess;
use shardforge_sql::context::authority::usable_path;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::objects::path_bytes;
use shardforge_sql::context::services::Services;
use shardforge_sql::context::temporary::{PG_TEMP, TemporaryObjects, is_temporary};
use shardforge_sql::context::transaction::OpenTransaction;
use shardforge_sql::context::wire::moment_micros;
use shardforge_sql::protocol::FieldDescription;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::codec::style::TextStyle;
use shardforge_value::datum::Datum;
use shardforge_value::expr::{EvalContext, Expr, cast};
use shardforge_value::types::DataType;
use shardforge_value::types::datetime::Zone;

/// Returns a column that does not belong to a table.
pub fn plain(name: &str, ty: DataType) -> Field {
    Field {
        name: name.to_owned(),
        ty,
        collation: None,
        table_oid: 0,
        column: 0,
        rules: Default::default(),
    }
}

/// The environment in which a statement is planned.
#[derive(Clone)]
pub struct PlanFacts {
    pub catalog: Rc<Catalog>,
    pub database: Rc<DatabaseDescriptor>,
    pub search_path: Rc<[String]>,
    pub role: u32,
    pub temporary: Rc<TemporaryObjects>,
    pub services: Rc<Services>,
    pub disabled: DisabledMethods,
    pub style: TextStyle,
    /// See [`Names::literal_zone`].
    pub literal_zone: Option<Rc<Zone>>,
    /// The values of the parameters, if the plan runs only with these.
    pub values: Option<Rc<[Datum]>>,
}

impl PlanFacts {
    /// Returns the catalog of the statement's transaction and the names of its session.
    pub async fn of(context: &ExecContext) -> Result<Self, SqlError> {
        Ok(Self::within(context.open.for_plans(context.open.catalog().await?), context))
    }

    /// Returns the schema in a name. `pg_temp` is the schema of the session's temporary objects.
    fn schema<'a>(&'a self, named: Option<&'a str>) -> Option<&'a str> {
        let temporary_schema = || self.search_path.iter().find(|schema| is_temporary(schema));
        match named {
            Some(PG_TEMP) => temporary_schema().map(String::as_str).or(named),
            _ => named,
        }
    }

    /// Returns the type with this OID, which may be that of an array.
    pub fn type_of_oid(&self, oid: u32) -> Option<DataType> {
        self.catalog.data_type(oid, -1)
    }

    /// Asks for a plan that runs only with these parameters.
    pub fn with_values(self, values: &[Datum]) -> Self {
        Self { values: (!self.disabled.custom_plan).then(|| values.into()), ..self }
    }

    pub fn lookup(&self) -> CatalogScope<'_> {
        CatalogScope {
            catalog: &self.catalog,
            database: self.database.oid,
            path: &self.search_path,
        }
    }

    /// As [`Self::of`], without waiting.
    ///
    /// # Errors
    ///
    /// XX000 if the statement has changed the catalog and not read it again.
    pub fn held(context: &ExecContext) -> Result<Self, SqlError> {
        Ok(Self::within(context.catalog()?, context))
    }

    fn within(catalog: Rc<Catalog>, context: &ExecContext) -> Self {
        Self {
            search_path: usable_path(&context.facts.search_path(), context.authority(&catalog)),
            catalog,
            database: Rc::clone(&context.facts.database),
            role: context.plan_role(),
            temporary: Rc::clone(&context.facts.temporary),
            services: Rc::clone(&context.services),
            disabled: context.facts.disabled,
            style: context.facts.style,
            literal_zone: None,
            values: None,
        }
    }

    /// A view has its newest definition, also in an older snapshot.
    fn for_binder(&self, relation: &Relation) -> bind::Relation {
        match self.catalog.view_by_oid(relation.oid()) {
            Some(view) => bind::Relation::UserView(Rc::clone(view)),
            None => relation_for_binder(relation),
        }
    }

    /// Returns the plan of a bound statement. `needs` shows whether policies or security barriers hide rows from it.
    fn optimize(&self, bound: bind::BoundStatement, needs: &PlanAccess) -> Plan {
        let has_policies = needs.has_policies;
        // Estimates must not reveal the values of hidden rows.
        let without_values = |known: Arc<TableStatistics>| {
            let columns = known
                .columns
                .iter()
                .map(|column| ColumnStatistics {
                    common: Vec::new(),
                    bounds: Vec::new(),
                    ..*column
                })
                .collect();
            Arc::new(TableStatistics { columns, ..*known })
        };
        let statistics = &|table: &TableDescriptor| {
            let known = self.services.common.statistics.current(table.oid);
            known.map(|known| if has_policies { without_values(known) } else { known })
        };
        let hides_rows = &|table: &TableDescriptor| {
            let access_controls = &self.catalog.present().security.access_controls;
            needs.barriers.contains(&table.oid)
                || has_policies
                    && access_controls
                        .get(&(table.database, table.oid, None))
                        .is_some_and(|access_control| access_control.row_security)
        };
        optimize::optimize(
            bound,
            &Planning {
                table: &|oid| self.catalog.table_by_oid(oid).cloned(),
                statistics,
                hides_rows,
                disabled: self.disabled,
                values: self.values.as_deref().unwrap_or_default(),
                large_rows: self.services.analytic().large_rows as f64,
                now: moment_micros(self.services.clock.now().wall),
            },
        )
    }
}

pub(crate) fn relation_for_binder(relation: &Relation) -> bind::Relation {
    match relation {
        Relation::Table(table) => bind::Relation::Table(Rc::clone(table)),
        Relation::View(view) => bind::Relation::UserView(Rc::clone(view)),
        Relation::Index(table, at) => bind::Relation::Other("an index", table.indexes[*at].oid),
        Relation::Sequence(sequence) => bind::Relation::Sequence(sequence.oid),
    }
}

impl Names for PlanFacts {
    fn style(&self) -> Option<TextStyle> {
        Some(self.style)
    }

    fn literal_zone(&self) -> Option<&Zone> {
        self.literal_zone.as_deref()
    }

    fn relation(&self, schema: Option<&str>, name: &str) -> Option<bind::Relation> {
        let schema = self.schema(schema);
        if let Some(view) = pg_catalog::find_view(self.lookup(), schema, name) {
            return Some(view.for_binder());
        }
        let found = self.catalog.relation(self.database.oid, &self.search_path, schema, name);
        found.map(|relation| self.for_binder(relation))
    }

    fn relation_by_oid(&self, oid: u32) -> Option<bind::Relation> {
        let user_relation = self.catalog.relation_by_oid(oid).map(|found| self.for_binder(found));
        user_relation.or_else(|| pg_catalog::view_by_oid(oid).map(pg_catalog::View::for_binder))
    }

    fn user_type(&self, schema: Option<&str>, name: &str) -> Option<DataType> {
        self.catalog.user_type(self.database.oid, &self.search_path, schema, name)
    }

    fn has_schema(&self, schema: &str) -> bool {
        self.catalog.has_schema(self.database.oid, schema)
    }

    fn database(&self) -> &str {
        &self.database.name
    }

    fn scope(&self) -> Option<CatalogScope<'_>> {
        Some(self.lookup())
    }

    fn use_function(&self, oid: u32) -> Result<(), SqlError> {
        Authority { catalog: &self.catalog, database: self.database.oid, role: self.role }
            .authorize(Operation::Whole(privilege::EXECUTE), oid)
    }

    fn use_schema(&self, schema: &str) -> Result<(), SqlError> {
        let catalog = &*self.catalog;
        let database = self.database.oid;
        match catalog.schema(database, schema) {
            Some(found) if schema != self.temporary.schema() => {
                Authority { catalog, database, role: self.role }
                    .authorize(Operation::Whole(privilege::USAGE), found.oid)
            }
            _ => Ok(()), // the session's own objects
        }
    }
}

/// A planned statement.
#[derive(Debug)]
pub struct Planned {
    pub plan: Rc<Plan>,
    /// The columns of its result; `None` if it returns no rows.
    pub fields: Option<Rc<[Field]>>,
    /// The columns as described to the client, with all values as text. Computed on the first request.
    pub described: OnceCell<Rc<[FieldDescription]>>,
    /// The types of its parameters.
    pub parameters: Vec<DataType>,
    /// The version of the catalog that was used.
    pub catalog_version: u64,
    /// The search path that was used.
    pub search_path: Rc<[String]>,
    /// The table, if the statement writes one or only scans one.
    pub access: Option<Rc<TableAccess>>,
    /// The locks of tables and views that it may take before it runs, in their order.
    pub tables: Rc<[(TableId, TableLockMode)]>,
    /// The OIDs of the relations that it names, if its parameters or dates may exclude partitions from these locks.
    named: Option<Box<[u32]>>,
    /// Whether it reads data of its snapshot beside its tables: through a system view, a STABLE routine or a built-in function.
    pub reads_indirectly: bool,
    /// Whether table uses need not be recorded if the transaction consists only of this statement.
    pub is_brief: bool,
    /// Whether a second run changes nothing but the rows that it writes, so that it may begin before its timestamp arrives.
    pub may_begin_early: bool,
    /// No setting can change the meaning of its literals.
    pub has_fixed_literals: bool,
    /// The statement calls routines that may change rows.
    pub calls_writers: bool,
    pub is_call: bool,
    /// For each output parameter of CALL, the name that was passed for it. Empty for other arguments.
    pub outputs: Vec<Vec<ast::Name>>,
    /// The statement calls VOLATILE routines.
    pub calls_volatile: bool,
    /// The statement or its routines may read a table that it writes.
    pub may_read_target: bool,
    /// Set if the statement only reads one row by its primary key.
    pub row_query: Option<RowQuery>,
    /// The privileges and policies.
    pub needs: Rc<PlanAccess>,
    /// The estimated memory of the plan and of its syntax tree.
    pub bytes: usize,
    /// The epoch of the statistics and the settings that it was optimized with.
    pub tuned_for: (u64, DisabledMethods),
}

impl Planned {
    /// Whether it is a query with a clause such as FOR UPDATE, at any level.
    pub fn locks_rows(&self) -> bool {
        self.tables.iter().any(|(_, mode)| *mode == TableLockMode::RowShare)
    }

    /// Returns those of [`Self::tables`] that a run with these parameters needs. The zone and the style of its session convert its dates.
    #[inline]
    pub fn tables_for(
        &self,
        values: &[Datum],
        zone: &Zone,
        style: TextStyle,
        open: &OpenTransaction,
    ) -> Rc<[(TableId, TableLockMode)]> {
        if let Some(named) = &self.named
            && let Some(catalog) = open.held_catalog()
        {
            let transaction_time = moment_micros(open.began);
            let context =
                EvalContext { params: values, transaction_time, style, ..EvalContext::new(zone) };
            return locks(&self.plan, named, Some(&context), &catalog);
        }
        Rc::clone(&self.tables)
    }
}

/// Plans a statement.
///
/// # Errors
///
/// Errors of the statement: unknown names, wrong types and unsupported features.
pub fn plan(
    statement: &Statement,
    hints: &[Option<DataType>],
    facts: &PlanFacts,
) -> Result<Planned, SqlError> {
    plan_with(statement, hints, facts, RoutineNames::new(&|_| None, &[]))
}

/// As [`plan`], for parameters that were declared with these domains. They have the collations of the domains.
pub fn plan_declared(
    statement: &Statement,
    hints: &[Option<DataType>],
    declared: &[TypeRules],
    facts: &PlanFacts,
) -> Result<Planned, SqlError> {
    let rules = Vec::from_iter(declared.iter().map(|declared_rules| TypeRules {
        collation: facts.catalog.domain_collation(declared_rules.domain),
        ..TypeRules::default()
    }));
    plan_with(statement, hints, facts, RoutineNames::new(&|_| None, &rules))
}

/// The types of parameters and their rules, as far as a client has declared them.
pub type ParameterHints<'a> = (&'a [Option<DataType>], &'a [TypeRules]);

/// Finds the variable of a routine; see [`Names::variable`].
pub type VariableLookup<'a> = &'a dyn Fn(&[ast::Name]) -> Option<(usize, usize, NamePrecedence)>;

/// What the names in a statement of a routine refer to.
pub struct RoutineNames<'a> {
    /// Finds a variable.
    pub variables: VariableLookup<'a>,
    /// The rules of the variables.
    pub rules: &'a [TypeRules],
    /// The objects that the stored body refers to.
    pub resolved: Option<&'a Resolutions>,
    /// The collation of the arguments.
    pub collation: Option<u32>,
}

impl<'a> RoutineNames<'a> {
    /// Returns names that consist only of variables.
    pub fn new(variables: VariableLookup<'a>, rules: &'a [TypeRules]) -> Self {
        Self { variables, rules, resolved: None, collation: None }
    }
}

/// Plans a statement of a routine. Its variables are parameters.
pub fn plan_with(
    statement: &Statement,
    hints: &[Option<DataType>],
    facts: &PlanFacts,
    names: RoutineNames<'_>,
) -> Result<Planned, SqlError> {
    budget::bounded(|| bind_and_optimize(statement, hints, facts, names))
}

fn bind_and_optimize(
    statement: &Statement,
    hints: &[Option<DataType>],
    facts: &PlanFacts,
    names: RoutineNames<'_>,
) -> Result<Planned, SqlError> {
    let RoutineNames { variables, rules, resolved, collation } = names;
    // Another cell may replace the statistics meanwhile.
    let epoch = facts.services.common.statistics.epoch();

    // Bind and optimize. The recorder collects the tables, functions and privileges that the statement uses.
    let (tables, calls_writers, volatility, outputs) = Default::default();
    let names = Recorder {
        facts,
        variables,
        rules,
        resolved,
        collation,
        needs: RefCell::default(),
        tables,
        calls_writers,
        searched_bytes: Cell::new(0),
        reads_indirectly: Cell::new(false),
        has_effects: Cell::new(false),
        draws_numbers: Cell::new(false),
        volatility,
        outputs,
    };
    let bound = bind::bind(statement, hints, &names);
    let tables = names.tables.take();
    let bound = bound.map_err(|error| {
        let authority =
            Authority { catalog: &facts.catalog, database: facts.database.oid, role: facts.role };
        error.caused_by(ErrorCause::Unbound(named_locks(statement, &tables, authority)))
    })?;
    let plan = facts.optimize(bound, &names.needs.borrow());
    coverage::complete(&plan, &mut names.needs.borrow_mut())?;

    // Derive the properties that decide how the statement runs.
    let may_read_target = !plan.changes.is_empty()
        || plan.root.target().is_some_and(|target| {
            // A STABLE or VOLATILE routine may read any table. A target that is named twice is also read.
            Some('i') < names.volatility.get()
                || 1 < tables.iter().filter(|id| **id == target.oid).count()
        });
    let is_call = matches!(statement, Statement::Call(_));
    let is_simple =
        plan.changes.is_empty() && plan.detached.is_none() && !names.calls_writers.get();
    let has_result = match &plan.root {
        PlanRoot::Query(_) => {
            !is_call || plan.fields.iter().any(|field| field.ty != DataType::Void)
        }
        PlanRoot::Merge(merge) => {
            merge.returning.iter().any(|returning| returning.values.is_some())
        }
        PlanRoot::Insert(insert) => {
            insert.returning.iter().any(|returning| returning.values.is_some())
        }
        PlanRoot::Update(update) => {
            update.returning.iter().any(|returning| returning.values.is_some())
        }
        PlanRoot::Delete(delete) => {
            delete.returning.iter().any(|returning| returning.values.is_some())
        }
    };

    let may_begin_early = is_simple && names.may_run_twice(&plan.root, tables.len());
    let named = named_relations(&tables, &facts.catalog);
    let tables = locks(&plan, &named, None, &facts.catalog);
    let may_prune = has_scanned_partition(&tables, &named, &facts.catalog);
    let access = table_of(&plan.root).map(|table| Rc::new(TableAccess::new(Rc::clone(table))));
    Ok(Planned {
        fields: has_result
            .then(|| plan.fields[..plan.fields.partition_point(|field| !field.is_row_id())].into()),
        described: OnceCell::new(),
        bytes: budget::built_bytes() + path_bytes(&facts.search_path),
        needs: Rc::new(names.needs.take()),
        parameters: plan.parameters.clone(),
        has_fixed_literals: facts.literal_zone.is_some(),
        catalog_version: facts.catalog.version(),
        search_path: Rc::clone(&facts.search_path),
        calls_writers: names.calls_writers.get(),
        tuned_for: (epoch, facts.disabled),
        calls_volatile: names.volatility.get() == Some('v'),
        may_read_target,
        may_begin_early,
        outputs: names.outputs.take(),
        is_call,
        reads_indirectly: names.reads_indirectly.get(),
        is_brief: is_simple && is_brief(&plan, tables.len(), &facts.catalog),
        tables,
        named: may_prune.then(|| named.into()),
        row_query: access.as_ref().filter(|_| is_simple).and_then(|_| RowQuery::of(&plan)),
        access,
        plan: Rc::new(plan),
    })
}

/// Records the tables that the binder finds in the catalog.
struct Recorder<'a> {
    facts: &'a PlanFacts,
    /// The OIDs of the tables and views, once for each lookup.
    tables: RefCell<Vec<u32>>,
    reads_indirectly: Cell<bool>,
    /// Whether it calls `nextval`, and whether it calls another built-in function with an effect.
    draws_numbers: Cell<bool>,
    has_effects: Cell<bool>,
    variables: VariableLookup<'a>,
    rules: &'a [TypeRules],
    resolved: Option<&'a Resolutions>,
    collation: Option<u32>,
    calls_writers: Cell<bool>,
    /// The work of finding that out.
    searched_bytes: Cell<usize>,
    /// That of the most volatile routine: `i`, `s` or `v`.
    volatility: Cell<Option<char>>,
    outputs: RefCell<Vec<Vec<ast::Name>>>,

    needs: RefCell<PlanAccess>,
}

impl Recorder<'_> {
    /// Whether a second run of a statement goes unnoticed, once its writes are undone. It has named so many tables.
    fn may_run_twice(&self, root: &PlanRoot, table_count: usize) -> bool {
        // The actions of foreign keys can reach the triggers of other tables.
        let is_plain = |table: &Rc<TableDescriptor>| {
            table.triggers.is_empty()
                && !may_remove_referenced_keys(root, table, &self.facts.catalog)
                && !table.has_parts()
                && table.indexes.iter().all(|index| index.options.is_ordinary())
        };
        // Only a schema change makes an insert run again that reads no table.
        let is_blind = table_count == 1 && matches!(root, PlanRoot::Insert(_));
        self.volatility.get() <= Some('i')
            && !self.reads_indirectly.get()
            && !self.has_effects.get()
            && (is_blind || !self.draws_numbers.get())
            && root.target().is_none_or(is_plain)
    }

    /// Returns `found` unchanged. Records each use of a table, and the name of the first view.
    fn recorded(&self, found: Option<bind::Relation>) -> Option<bind::Relation> {
        if let Some(bind::Relation::Table(table)) = &found {
            self.tables.borrow_mut().push(table.oid);
        } else if let Some(bind::Relation::UserView(view)) = &found {
            self.tables.borrow_mut().push(view.oid);
            self.needs.borrow_mut().view.get_or_insert_with(|| view.name.clone());
        } else if let Some(bind::Relation::View { .. }) = &found {
            self.reads_indirectly.set(true);
        }
        found
    }
}

impl Names for Recorder<'_> {
    fn style(&self) -> Option<TextStyle> {
        self.facts.style()
    }

    fn literal_zone(&self) -> Option<&Zone> {
        self.facts.literal_zone()
    }

    fn relation(&self, schema: Option<&str>, name: &str) -> Option<bind::Relation> {
        self.recorded(self.facts.relation(schema, name))
    }

    fn relation_by_oid(&self, oid: u32) -> Option<bind::Relation> {
        self.recorded(self.facts.relation_by_oid(oid))
    }

    fn user_type(&self, schema: Option<&str>, name: &str) -> Option<DataType> {
        self.facts.user_type(schema, name)
    }

    fn has_schema(&self, schema: &str) -> bool {
        self.facts.has_schema(schema)
    }

    fn database(&self) -> &str {
        self.facts.database()
    }

    fn scope(&self) -> Option<CatalogScope<'_>> {
        self.facts.scope()
    }

    fn parameter_collation(&self) -> Option<u32> {
        self.collation
    }

    fn resolutions(&self) -> Option<&Resolutions> {
        self.resolved
    }

    fn parameter_rules(&self, at: usize) -> TypeRules {
        self.rules.get(at).copied().unwrap_or_default()
    }

    fn note_output(&self, argument: &[ast::Name]) {
        self.outputs.borrow_mut().push(argument.to_vec());
    }

    fn note_routine(&self, routine: &RoutineDescriptor) {
        self.calls_writers.set(
            self.calls_writers.get()
                || self.facts.lookup().may_write(routine, &self.searched_bytes),
        );
        self.volatility.update(|known| known.max(Some(routine.options.volatility)));
        self.reads_indirectly.update(|known| known || routine.options.volatility == 's');
    }

    fn note_function(&self, name: &str) {
        let reads = name.starts_with("lo_") || name.starts_with("to_reg");
        self.reads_indirectly.update(|known| known || reads);
        self.draws_numbers.update(|known| known || name == "nextval");
        self.has_effects.update(|known| known || super::blind::has_effect(name));
    }

    fn variable(&self, names: &[ast::Name]) -> Option<(usize, usize, NamePrecedence)> {
        (self.variables)(names)
    }

    fn require(&self, requirement: Requirement) {
        self.needs.borrow_mut().requirements.insert(requirement);
    }

    /// Authorizes the role now, so that no later error describes an object of the schema. Other roles may use the plan too.
    fn use_schema(&self, schema: &str) -> Result<(), SqlError> {
        self.facts.use_schema(schema)?;
        if let Some(found) = self.facts.catalog.schema(self.facts.database.oid, schema) {
            let operation = Operation::Whole(privilege::USAGE);
            self.require(Requirement { role: None, object: found.oid, operation });
        }
        Ok(())
    }

    fn use_function(&self, object: u32) -> Result<(), SqlError> {
        let operation = Operation::Whole(privilege::EXECUTE);
        self.require(Requirement { role: None, object, operation });
        Ok(())
    }

    /// Returns the role, and records that the plan depends on it.
    fn current_role(&self) -> u32 {
        *self.needs.borrow_mut().role.insert(self.facts.role)
    }

    fn note_barrier(&self, table: u32) {
        self.needs.borrow_mut().barriers.push(table);
    }

    fn note_policies(&self, check: Option<RowCheck>) {
        let mut needs = self.needs.borrow_mut();
        needs.has_policies = true;
        needs.checks.extend(check);
    }
}

/// Returns the table that a statement writes, or that of a query which is only a scan with an optional projection.
fn table_of(root: &PlanRoot) -> Option<&Rc<TableDescriptor>> {
    match root {
        PlanRoot::Query(PhysicalPlan::Scan(scan)) => Some(&scan.table),
        PlanRoot::Query(PhysicalPlan::Project { input, .. }) => match &**input {
            PhysicalPlan::Scan(scan) => Some(&scan.table),
            _ => None, // not a single table
        },
        _ => root.target(),
    }
}

/// Returns the data type for a type name.
pub async fn data_type(name: &ast::TypeName, context: &ExecContext) -> Result<DataType, SqlError> {
    bind::resolve_type(name, &PlanFacts::of(context).await?)
}

/// Converts a value to a column's type.
pub fn assign(
    value: &Datum,
    from: &DataType,
    to: &DataType,
    context: &Rc<ExecContext>,
) -> Result<Datum, SqlError> {
    Evaluator::of(context).with(|context| cast(value, from, to, false, context))
}

/// Defaults of the columns that a COPY does not name.
#[derive(Debug)]
pub struct DefaultValues {
    columns: Vec<(usize, Expr)>,
    run: PlanState,
}

impl DefaultValues {
    /// Sets these columns of a row.
    pub async fn fill(&self, row: &mut [Datum]) -> Result<(), SqlError> {
        if self.is_empty() { Ok(()) } else { self.run.assign(&self.columns, &[], row).await }
    }

    /// Whether a default calls a routine that may read tables.
    pub fn may_read_tables(&self) -> bool {
        self.columns.iter().any(|(_, expr)| super::constraints::may_read_tables(expr))
    }

    pub fn is_empty(&self) -> bool {
        self.columns.is_empty()
    }
}

/// Binds the defaults of the columns with these ordinals.
pub fn default_values(
    table: &TableDescriptor,
    ordinals: impl Iterator<Item = usize>,
    facts: &PlanFacts,
    context: &Rc<ExecContext>,
) -> Result<DefaultValues, SqlError> {
    let mut columns = Vec::new();
    for ordinal in ordinals {
        let column = &table.columns[ordinal];
        if let (false, Some(text)) = (column.is_computed(), &column.default) {
            columns.push((ordinal, bind::bind_column_default(text, table, column, facts)?));
        }
    }
    Ok(DefaultValues { columns, run: PlanState::bare(context) })
}
