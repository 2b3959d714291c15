//! CREATE VIEW and ALTER VIEW.

use std::collections::BTreeSet;

use crate::common::lock::{self, BINDS_MAX};
use crate::common::{names, object_locks, temporary};
use crate::table::alter_view::set_options;
use crate::types::collation;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::planned::PlanFacts;
use shardforge_parser::ast::CreateView;
use shardforge_planner::bind::{self, Definer, ViewQuery};
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::objects::{ViewDescriptor, ViewField, ViewUse};
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_planner::catalog::view_settings::ViewSettings;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::temporary::is_temporary;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_sql::store::rows;
use shardforge_value::types::DataType;

pub(crate) fn uses_temporary(uses: &[ViewUse], catalog: &Catalog) -> bool {
    uses.iter()
        .filter_map(|used| catalog.relation_by_oid(used.oid))
        .any(|relation| is_temporary(relation.schema()))
}

pub(crate) async fn create(create: &CreateView, context: &ExecContext) -> Result<(), SqlError> {
    let name = &create.name.name().text;
    let query = query(create, false, context).await?;
    let catalog = context.open.catalog().await?;

    // A view that uses a temporary relation is temporary too.
    let uses_temporary = uses_temporary(&query.uses, &catalog);
    if uses_temporary && !create.temporary {
        let message = format!("view \"{name}\" will be a temporary view");
        context.notice(NoticeSeverity::Notice, SqlError::new(sqlstate::SUCCESS, message));
    }
    let schema = match create.temporary || uses_temporary {
        true => temporary::schema_for(context, &create.name).await?,
        false => names::schema_for_new(context, &catalog, &create.name)?,
    };
    let catalog = context.open.catalog().await?;

    let is_replacement = replaced_view(create, &schema, &catalog, context)?.is_some();
    names::check_no_type(context, &catalog, &schema, name)?;
    let domains = Vec::from_iter(query.fields.iter().map(|field| field.rules.domain));
    let mut view = describe(create, query, schema, context)?;
    set_options(&mut view, &create.options, context)?;
    // The old view may be dropped or renamed during the wait for its lock.
    let find = |catalog: &Catalog| {
        let Some(oid) = replaced_view(create, &view.schema, catalog, context)? else {
            return Ok(None);
        };
        context.authorize(catalog, Operation::Own, oid)?;
        Ok(catalog.view_by_oid(oid).cloned())
    };
    let old = if is_replacement { lock::bind(context, find).await? } else { None };
    match old {
        Some(locked) => {
            let oid = locked.value.oid;
            // The new query must keep the old columns, and must not refer to the view itself.
            check_columns(&locked.value.columns, &view.columns)?;
            collation::check_view(&locked.value, &view, &catalog)?;
            check_domains(&locked.value, &domains, context).await?;
            if locked.value.columns.len() < view.columns.len() {
                lock::see_dependents(context).await?;
            }
            check_cycle(&*context.open.catalog().await?, &view, oid)?;
            // The view keeps its OID, its owner, its defaults and its triggers.
            (view.oid, view.owner) = (oid, locked.value.owner);
            view.settings = ViewSettings {
                options: view.settings.options,
                collations: view.settings.collations,
                ..locked.value.settings.clone()
            };
            rows::replace(&context.open.txn, &locked, &view).await?;
        }
        None => {
            view.oid = context.new_number().await?;
            names::hold_schema(context, &view.schema).await?;
            names::claim_with_type(context, &view.schema, &view.name, view.oid).await?;
            rows::insert_described(&context.open.txn, &view).await?;
        }
    }
    context.open.catalog_changed();
    Ok(())
}

/// Returns the OID of the view that a statement replaces. Only OR REPLACE can reuse a name, and only that of a view.
fn replaced_view(
    create: &CreateView,
    schema: &str,
    catalog: &Catalog,
    context: &ExecContext,
) -> Result<Option<u32>, SqlError> {
    let name = &create.name.name().text;
    match catalog.relation(context.facts.database.oid, &[], Some(schema), name) {
        Some(Relation::View(view)) if create.or_replace => Ok(Some(view.oid)),
        Some(other) if create.or_replace => {
            let message = format!("\"{}\" is not a view", other.name());
            Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message))
        }
        Some(_) => Err(names::exists_already(name)),
        None => Ok(None),
    }
}

/// Returns the query in the form that the catalog stores. Its tables and views cannot change until the transaction ends.
pub(crate) async fn query(
    create: &CreateView,
    is_policy: bool,
    context: &ExecContext,
) -> Result<ViewQuery, SqlError> {
    // Positions refer to the text of the query, and the client expects those in the whole statement.
    let moved = |error: SqlError| {
        error.with(|fields| {
            fields.position = fields.position.map(|position| position + create.position - 1)
        })
    };
    let mut held = BTreeSet::new();
    for _ in 0..BINDS_MAX {
        let facts = PlanFacts::of(context).await?;
        let query = bind::view_query(&create.query, is_policy, Definer::new(&facts, context))
            .map_err(moved)?;
        let mut is_current = true;
        let of_columns =
            query.uses.iter().filter(|used| used.column.is_some()).map(|used| used.oid);
        let read = query.tables.iter().map(|table| table.oid).chain(of_columns);
        for oid in read.filter(|oid| held.insert(*oid)) {
            object_locks::relation(context, oid).await?;
            is_current &= context.open.catalog().await?.version() == facts.catalog.version();
        }
        if is_current {
            return Ok(query);
        }
    }
    Err(lock::changed_too_often())
}

fn columns(create: &CreateView, query: &ViewQuery) -> Result<Vec<ViewField>, SqlError> {
    if query.fields.len() < create.columns.len() {
        let message = "CREATE VIEW specifies more column names than columns";
        return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
    }
    let mut columns: Vec<ViewField> = Vec::with_capacity(query.fields.len());
    for (at, field) in query.fields.iter().enumerate() {
        let name = create.columns.get(at).map_or(&field.name, |name| &name.text).clone();
        if columns.iter().any(|column| column.name == name) {
            let message = format!("column \"{name}\" specified more than once");
            return Err(SqlError::new(sqlstate::DUPLICATE_COLUMN, message));
        }
        if field.ty.is_transient() && field.ty != DataType::Unknown {
            let message = format!("column \"{name}\" has pseudo-type {}", field.ty.name());
            return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message));
        }
        columns.push(ViewField { name, ty: field.ty.clone() });
    }
    Ok(columns)
}

/// Checks that the new columns of a view begin with the old ones.
fn check_columns(old: &[ViewField], new: &[ViewField]) -> Result<(), SqlError> {
    let refused = |message: String| SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message);
    if new.len() < old.len() {
        return Err(refused("cannot drop columns from view".to_owned()));
    }
    for (old, new) in old.iter().zip(new) {
        if old.name != new.name {
            let old = &old.name;
            let new = &new.name;
            let message = format!("cannot change name of view column \"{old}\" to \"{new}\"");
            return Err(refused(message).hint(
                "Use ALTER VIEW ... RENAME COLUMN ... to change name of view column instead.",
            ));
        }
        if old.ty != new.ty {
            return Err(refused(format!(
                "cannot change data type of view column \"{}\" from {} to {}",
                old.name,
                old.ty.name(),
                new.ty.name()
            )));
        }
    }
    Ok(())
}

/// Checks that the columns of a view keep their domains. A view whose query has an error can still be replaced.
async fn check_domains(
    old: &std::rc::Rc<ViewDescriptor>,
    domains: &[Option<u32>],
    context: &ExecContext,
) -> Result<(), SqlError> {
    let Ok(table) = bind::view_as_table(old, &PlanFacts::of(context).await?) else { return Ok(()) };
    let Some((column, new)) =
        table.columns.iter().zip(domains).find(|(column, new)| column.rules.domain != **new)
    else {
        return Ok(());
    };
    let [from, to] = [column.rules.domain, *new].map(|domain| {
        let name =
            domain.and_then(|oid| shardforge_pg_catalog::name_of(context, &DataType::Regtype, oid));
        name.unwrap_or_else(|| column.ty.name())
    });
    let message =
        format!("cannot change data type of view column \"{}\" from {from} to {to}", column.name);
    Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message))
}

/// Fails with 42P17 if a view would use itself.
fn check_cycle(catalog: &Catalog, view: &ViewDescriptor, oid: u32) -> Result<(), SqlError> {
    let mut open: Vec<u32> = relations_of(view).collect();
    let mut seen = Vec::new();
    while let Some(next) = open.pop() {
        if next == oid {
            let message =
                format!("infinite recursion detected in rules for relation \"{}\"", view.name);
            return Err(SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message));
        }
        if let (Some(used), false) = (catalog.view_by_oid(next), seen.contains(&next)) {
            seen.push(next);
            open.extend(relations_of(used));
        }
    }
    Ok(())
}

/// Returns the descriptor of a new view, without its OID.
pub(crate) fn describe(
    create: &CreateView,
    query: ViewQuery,
    schema: String,
    context: &ExecContext,
) -> Result<ViewDescriptor, SqlError> {
    let facts = &context.facts;
    Ok(ViewDescriptor {
        oid: 0,
        database: facts.database.oid,
        schema,
        name: create.name.name().text.clone(),
        owner: facts.user.oid,
        columns: columns(create, &query)?,
        query: query.query,
        tables: query.tables,
        uses: query.uses,
        settings: ViewSettings {
            collations: collation::of_view(&query.fields)?,
            ..Default::default()
        },
    })
}

/// Returns the relations that a view reads, and those whose rows are values of its columns.
fn relations_of(view: &ViewDescriptor) -> impl Iterator<Item = u32> {
    view.tables
        .iter()
        .map(|table| table.oid)
        .chain(view.columns.iter().filter_map(|column| row_of(&column.ty)))
}

/// Returns the OID of a row type with a name, also for its arrays.
fn row_of(ty: &DataType) -> Option<u32> {
    ty.user_oid().filter(|_| matches!(ty.innermost(), DataType::Row(_)))
}
