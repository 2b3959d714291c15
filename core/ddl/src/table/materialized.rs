//! Materialized views: tables that only REFRESH can change.

use std::rc::Rc;

use crate::common::{lock, names};
use crate::table::draft::Draft;
use crate::table::{new_version, storage_options, table_as, view};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::TableId;
use shardforge_base::limit;
use shardforge_base::table_lock::TableLockMode;
use shardforge_execute::planned::Planned;
use shardforge_parser::ast::{CreateView, ObjectName, Query};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::objects::{MaterializedView, ViewDescriptor, ViewUse};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;

/// Creates a materialized view. Returns the number of its rows if it was filled. EXPLAIN passes the plan of its query.
pub(crate) async fn create(
    create: &CreateView,
    if_not_exists: bool,
    with_data: bool,
    plan: Option<&Rc<Planned>>,
    context: &Rc<ExecContext>,
) -> Result<Option<u64>, SqlError> {
    let catalog = context.open.catalog().await?;
    let schema = names::schema_for_new(context, &catalog, &create.name)?;

    // Bind the query. The view also depends on the domains of its columns.
    let mut query = view::query(create, false, context).await?;
    if view::uses_temporary(&query.uses, &catalog) {
        let message = "materialized views must not use temporary tables or views";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }
    let rules = Vec::from_iter(query.fields.iter().map(|field| field.rules));
    query.uses.extend(
        rules
            .iter()
            .filter_map(|field_rules| Some(ViewUse { oid: field_rules.domain?, column: None })),
    );
    query.uses.sort_unstable();
    query.uses.dedup();
    let view = view::describe(create, query, schema, context)?;

    // The name must be free, and the columns must fit into a table.
    if catalog.relation(view.database, &[], Some(&view.schema), &view.name).is_some() {
        return names::skip_or_fail(context, names::exists_already(&view.name), if_not_exists)
            .map(|()| None);
    }
    names::check_no_type(context, &catalog, &view.schema, &view.name)?;
    if limit::COLUMNS_MAX < view.columns.len() {
        let message = format!("tables can have at most {} columns", limit::COLUMNS_MAX);
        return Err(SqlError::new(sqlstate::TOO_MANY_COLUMNS, message));
    }

    // Create a table with the columns of the query, and store the view in its descriptor.
    let mut draft = Draft::new(context, &catalog, &view.schema, &view.name).await?;
    draft.table.columns = view.as_table().columns;
    for (column, rules) in draft.table.columns.iter_mut().zip(rules) {
        column.rules = rules;
        column.reset_default(&catalog);
        draft.size.add_column(column)?;
    }
    storage_options::set_parameters(&mut draft.table, &create.options)?;
    draft.table.materialized = Some(MaterializedView {
        view: ViewDescriptor { oid: draft.table.oid, settings: Default::default(), ..view },
        is_populated: with_data,
    });
    let table = Rc::new(draft.write().await?);
    if with_data { fill(&table, plan, context).await.map(Some) } else { Ok(None) }
}

/// Gives a materialized view new storage, as TRUNCATE does, and fills it. With CONCURRENTLY, readers continue in the old storage.
pub(crate) async fn refresh(
    name: &ObjectName,
    with_data: bool,
    concurrently: bool,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    // The query reads the snapshot of the transaction, which the locks must not move.
    let emptied = Box::pin(empty(name, with_data, concurrently, context));
    let table = context.open.beside_snapshot(&context.services, emptied).await?;
    if with_data {
        fill(&Rc::new(table), None, context).await?;
    }
    Ok(())
}

/// Locks a materialized view, and returns its descriptor with new storage.
async fn empty(
    name: &ObjectName,
    with_data: bool,
    concurrently: bool,
    context: &ExecContext,
) -> Result<TableDescriptor, SqlError> {
    let find = |catalog: &Catalog| names::table(context, catalog, name).map(Some);
    let mode = if concurrently { TableLockMode::Exclusive } else { TableLockMode::AccessExclusive };
    let locked =
        lock::bind_against(context, mode, find).await?.ok_or_else(|| names::undefined(name))?;
    let mut new = (*locked.value).clone();
    let Some(materialized) = &mut new.materialized else {
        let message = format!("\"{name}\" is not a materialized view");
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    };
    if concurrently && !materialized.is_populated {
        return Err(SqlError::unsupported(
            "CONCURRENTLY for a materialized view that is not populated",
        ));
    } else if concurrently && !with_data {
        return Err(SqlError::new(
            sqlstate::SYNTAX_ERROR,
            "CONCURRENTLY and WITH NO DATA options cannot be used together",
        ));
    }
    materialized.is_populated = with_data;
    new.jobs.clear();

    // Fence the old storage, and give the table a new id.
    lock::fence(context, &locked).await?;
    (new.id, new.version) = (TableId(context.new_number().await?), new.version + 1);
    context.open.made_table(new.id);
    new_version::replace(context, &locked, &new).await?;
    Ok(new)
}

async fn fill(
    table: &Rc<TableDescriptor>,
    plan: Option<&Rc<Planned>>,
    context: &Rc<ExecContext>,
) -> Result<u64, SqlError> {
    // The volatile functions of the query may write.
    context.nesting.allows_writes.set(true);
    let owners = &Rc::new(context.as_owner(&*context.open.catalog().await?, table.owner));
    let types = table.columns.iter().map(|column| column.ty.oid());
    let plan = match plan {
        Some(planned) if planned.plan.fields.iter().map(|field| field.ty.oid()).eq(types) => {
            Rc::clone(planned)
        }
        Some(_) => return Err(SqlError::serialization("The columns of the query have changed.")),
        None => table_as::plan(&Query::of_stored(table.oid), owners).await?,
    };
    table_as::fill(table, &plan, owners).await
}
