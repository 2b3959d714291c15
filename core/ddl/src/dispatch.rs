//! Entry point for statements that change the catalog.

use std::rc::Rc;

use crate::common::{absent, comment, defined, drop_statement, names, object_locks};
use crate::index::{create_index, reindex};
use crate::routine::{create_routine, define, function, trigger};
use crate::security::{authorize, grant, owned, policy, role};
use crate::table::analyze;
use crate::table::{
    alter_table, alter_view, create_sequence, create_table, foreign_key, lock_table, materialized,
    partition, rename, sequence, statistics, storage_options, table_as, truncate, view,
};
use crate::types::{alter_composite, alter_domain, domain, enumeration, linguistic, range};
use crate::{database, extension, large_object, publication, schema, subscription, system};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::cursor;
use shardforge_execute::planned::{self, PlanFacts};
use shardforge_execute::run::Pending;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::Isolation;
use shardforge_parser::ast::{
    Expr, GrantTarget, ObjectKind, ObjectStatement, Query, SecurityStatement, SelectItem,
    Statement, Vacuum,
};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::system_table::SystemTable;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::progress::LongOperation;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;

/// Runs a statement that changes the catalog. Returns its command tag.
pub async fn run(statement: &Statement, context: &Rc<ExecContext>) -> Result<String, SqlError> {
    if matches!(statement, Statement::Object(object_statement) if matches!(**object_statement, ObjectStatement::Do(_)))
    {
        return Box::pin(perform(statement, context)).await;
    }
    context.require_role()?;
    let work = Box::pin(authorized(statement, context, Box::pin(perform(statement, context))));
    let work: Pending<'_, String> = match uses_snapshot(statement) {
        true => work,
        false => Box::pin(context.open.beside_snapshot(&context.services, work)),
    };
    context.audited(statement.properties().tag, work).await
}

/// Whether a statement reads the rows of the transaction's snapshot, or none. The others need the newest rows.
fn uses_snapshot(statement: &Statement) -> bool {
    match statement {
        Statement::Object(object_statement) => matches!(
            **object_statement,
            ObjectStatement::CreateMaterialized { .. } | ObjectStatement::Refresh { .. }
        ),
        other => matches!(
            other,
            Statement::CreateTableAs(_)
                | Statement::CreateDatabase(_)
                | Statement::Lock(_)
                | Statement::Vacuum(_)
                | Statement::Analyze(_)
        ),
    }
}

/// Runs CREATE TABLE AS or CREATE MATERIALIZED VIEW with the plan of its query, which can have parameters. Returns the command tag.
pub fn run_planned<'a>(
    statement: &'a Statement,
    plan: &'a Rc<planned::Planned>,
    context: &'a Rc<ExecContext>,
) -> Pending<'a, String> {
    let tag = statement.properties().tag;
    let work = async move {
        context.require_role()?;
        context.open.check_writable(tag)?;
        context.open.txn.begin_definitions(SystemTable::definitions).await?;
        let count = match statement {
            Statement::CreateTableAs(create) if plan.plan.root.target().is_none() => {
                table_as::create_from(create, plan, context).await?
            }
            Statement::Object(object_statement)
                if let ObjectStatement::CreateMaterialized { view, if_not_exists, with_data } =
                    &**object_statement =>
            {
                materialized::create(view, *if_not_exists, *with_data, Some(plan), context).await?
            }
            _ => {
                return Err(SqlError::new(
                    sqlstate::WRONG_OBJECT_TYPE,
                    "prepared statement is not a SELECT",
                ));
            }
        };
        Ok(count.map_or_else(|| tag.to_owned(), |count| format!("SELECT {count}")))
    };
    Box::pin(context.audited(tag, Box::pin(authorized(statement, context, Box::pin(work)))))
}

/// Truncates the tables of a subscription together. It needs no privilege, and the triggers of each table run as its owner.
pub async fn truncate_for_owners(
    tables: &[u32],
    restart_identity: bool,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let statement = Statement::Truncate { tables: Vec::new(), restart_identity, cascade: false };
    let tag = statement.properties().tag;
    let work = async move {
        context.open.txn.begin_definitions(SystemTable::definitions).await?;
        truncate::applied(tables, restart_identity, context).await.map(|()| tag.to_owned())
    };
    context.audited(tag, Box::pin(authorized(&statement, context, Box::pin(work)))).await.map(drop)
}

async fn authorized(
    statement: &Statement,
    context: &Rc<ExecContext>,
    work: Pending<'_, String>,
) -> Result<String, SqlError> {
    let before = context.open.catalog().await?;
    if context.open.isolation == Isolation::RepeatableRead {
        // As at READ COMMITTED, locks protect the definitions that earlier statements have used.
        context.open.txn.forget_catalog_reads();
    }
    context.note_definition(&before);
    authorize::authorize(statement, context, &before)?;
    let committed = match context.open.has_changed_catalog() {
        true => context.services.catalog.at(before.version()),
        false => Some(Rc::clone(&before)),
    };
    let performed = Box::pin(with_references(statement, context, &before, work)).await;

    // After a wait for a lock, a name may belong to an object of another role. The refusal then precedes each other error.
    if before.version() != context.open.txn.catalog_version()
        && !context.authority(&before).is_superuser()
    {
        Box::pin(authorize_again(statement, context, committed)).await?;
    }
    let tag = performed?;

    // Give new objects their default privileges, and remove the privileges of dropped ones. A GRANT may have committed during a wait.
    if !matches!(statement, Statement::Lock(_) | Statement::Vacuum(_) | Statement::Analyze(_)) {
        if !before.security.access_controls.is_empty() {
            grant::apply_defaults(context).await?;
        }
        policy::remove_unused(statement, &before, context).await?;
    }
    if let Statement::CreateSchema(create) = statement {
        for element in &create.elements {
            let inner = Rc::new(schema::context_of(create, element, context).await?);
            Box::pin(authorized(element, &inner, Box::pin(perform(element, &inner)))).await?;
        }
    }
    Ok(tag)
}

/// Runs the work of a statement, and then locks and fences what its definitions refer to. Returns the command tag.
async fn with_references(
    statement: &Statement,
    context: &ExecContext,
    before: &Catalog,
    work: Pending<'_, String>,
) -> Result<String, SqlError> {
    let performed = work.await;
    // An error about rows may be the result of writes that the transaction's locks should have excluded.
    if performed.as_ref().is_err_and(|error| matches!(error.state.0, [b'2', b'2' | b'3', ..])) {
        Box::pin(context.open.txn.confirm_catalog_locks()).await?;
    }
    let tag = performed?;
    if statement.properties().tag.starts_with("CREATE") {
        context.named_roles.borrow_mut().push(context.facts.user.oid); // the owner
    }
    Box::pin(foreign_key::fence_referring(context)).await?;
    object_locks::named_objects(context, before).await?;
    Ok(tag)
}

/// Fails with 42501 unless the newest committed catalog permits a statement. `earlier` is the committed one from its start.
/// The error is 40001 unless that one permits it, because the permission may then come from the transaction's own changes.
async fn authorize_again(
    statement: &Statement,
    context: &ExecContext,
    earlier: Option<Rc<Catalog>>,
) -> Result<(), SqlError> {
    let newest = context.services.catalog.refresh(&context.services.source).await?;
    let Err(refusal) = authorize::authorize(statement, context, &newest) else { return Ok(()) };
    match earlier.is_some_and(|earlier| authorize::authorize(statement, context, &earlier).is_ok())
    {
        true => Err(refusal),
        false => Err(TxnError::Serialization("the privileges have changed").into()),
    }
}

async fn perform(statement: &Statement, context: &Rc<ExecContext>) -> Result<String, SqlError> {
    let tag = statement.properties().tag;

    // Handle the statements that do not write the catalog. DO continues below.
    match statement {
        Statement::Vacuum(vacuum) => return self::vacuum(vacuum, context, "VACUUM").await,
        Statement::Analyze(vacuum) => return self::vacuum(vacuum, context, "ANALYZE").await,
        Statement::Object(object_statement)
            if matches!(**object_statement, ObjectStatement::Do(_)) => {}
        Statement::Lock(lock) => {
            lock_table::lock_tables(lock, context).await?;
            return Ok(tag.to_owned());
        }
        // All others write.
        _ => {
            context.open.check_writable(tag)?;
            context.open.txn.begin_definitions(SystemTable::definitions).await?;
        }
    }

    // A statement for tables may name a view instead.
    if Box::pin(alter_view::run(statement, context)).await? {
        return Ok(tag.to_owned());
    }
    match statement {
        Statement::CreateTable(create) => create_table::create_table(create, context).await?,
        Statement::CreateIndex(create) => create_index::create_index(create, context).await?,
        Statement::AlterTable(alter) => alter_table::alter_table(alter, context).await?,
        Statement::Rename(what) => rename::rename(what, context).await?,
        Statement::AlterSequence(alter) => sequence::alter(alter, context).await?,
        Statement::CreateDatabase(create) => database::create(create, context).await?,
        Statement::CreateSequence(create) => create_sequence::create(create, context).await?,
        Statement::CreateRole(role) => role::define(role, context).await?,
        Statement::CreateSchema(create) => schema::create(create, context).await?,
        Statement::Object(object_statement) => {
            return Box::pin(object(object_statement, context)).await;
        }
        Statement::CreateEnum(create) => enumeration::create(create, context).await?,
        Statement::CreateView(create) => view::create(create, context).await?,
        Statement::CreateTableAs(create) => return table_as::create(create, context).await,
        Statement::CreateExtension(create) => extension::create(create, context).await?,
        Statement::Comment(comment) => comment::comment(comment, context).await?,
        Statement::AlterObject(alter) => match alter.kind {
            ObjectKind::Schema => schema::alter(alter.name.name(), &alter.change, context).await?,
            ObjectKind::Type | ObjectKind::Domain => {
                enumeration::alter(&alter.name, &alter.change, context).await?
            }
            _ => return Err(SqlError::unsupported(tag)), // no other kind is parsed
        },
        Statement::Drop(dropped) => drop_statement::drop(dropped, context).await?,
        Statement::Truncate { tables, restart_identity, cascade } => {
            truncate::truncate(tables, *restart_identity, *cascade, context).await?;
        }
        other => return Err(SqlError::unsupported(other.properties().tag)),
    }

    // The command tag omits these suffixes.
    Ok(tag.trim_end_matches(" CONCURRENTLY").trim_end_matches(" ... DETACH").to_owned())
}

/// Evaluates an expression without columns and converts the value to `ty`.
pub async fn constant(
    expr: &Expr,
    ty: &DataType,
    context: &Rc<ExecContext>,
) -> Result<Datum, SqlError> {
    let statement = select_of(expr.clone());
    let facts = PlanFacts::of(context).await?;
    let plan = Rc::new(planned::plan(&statement, &[], &facts)?);
    let value = cursor::one_value(&plan, context).await?;
    let from = plan.plan.fields.first().map_or(DataType::Unknown, |field| field.ty.clone());
    planned::assign(&value, &from, ty, context)
}

/// Returns the statement `SELECT expr`.
fn select_of(expr: Expr) -> Statement {
    Statement::Query(Box::new(Query::selecting(SelectItem::Expr { expr, alias: None }, Vec::new())))
}

async fn vacuum(
    vacuum: &Vacuum,
    context: &ExecContext,
    tag: &'static str,
) -> Result<String, SqlError> {
    Box::pin(analyze::maintain(vacuum, &tag.to_lowercase(), context)).await?;
    if tag == "VACUUM" {
        // It removes the earlier states of all tables.
        if context.authority(&*context.open.catalog().await?).is_superuser() {
            let _report = context.report_progress(LongOperation::Vacuum, 0);
            context.open.txn.vacuum().await?;
        }
    }
    Ok(tag.to_owned())
}

async fn object(
    statement: &ObjectStatement,
    context: &Rc<ExecContext>,
) -> Result<String, SqlError> {
    match statement {
        ObjectStatement::CreateRoutine(create) => create_routine::create(create, context).await?,
        ObjectStatement::AlterRoutine(name, how) => defined::alter(name, how, context).await?,
        ObjectStatement::ChangeRoutine(name, all) => function::change(name, all, context).await?,
        ObjectStatement::Linguistic(linguistic_statement) => {
            Box::pin(linguistic::run(linguistic_statement, context)).await?
        }
        ObjectStatement::ChangeOperator(name, all) => define::change(name, all, context).await?,
        ObjectStatement::Extension(name, how) => extension::alter(name, how, context).await?,
        ObjectStatement::DefineRoutine(definition) => define::create(definition, context).await?,
        ObjectStatement::DropRoutines(names, options) => {
            drop_statement::drop_defined(names, options, context).await?
        }
        ObjectStatement::CreateTrigger(create) => trigger::create(create, context).await?,
        ObjectStatement::RenameTrigger(name, on, to) => {
            trigger::rename(name, on, to, context).await?
        }
        ObjectStatement::DropTrigger(name, table, options) => {
            trigger::drop(name, table, options.if_exists, context).await?
        }
        ObjectStatement::CreateDomain(name, definition) => {
            domain::create(name, definition, context).await?
        }
        ObjectStatement::AlterDomain(name, how) => alter_domain::alter(name, how, context).await?,
        ObjectStatement::AlterComposite(name, all) => {
            Box::pin(alter_composite::alter(name, all, context)).await?
        }
        ObjectStatement::CreateComposite(name, fields) => {
            domain::create_composite(name, fields, context).await?
        }
        ObjectStatement::CreateMaterialized { view, if_not_exists, with_data } => {
            if let Some(count) =
                materialized::create(view, *if_not_exists, *with_data, None, context).await?
            {
                return Ok(format!("SELECT {count}"));
            }
        }
        ObjectStatement::Refresh { name, with_data, concurrently } => {
            materialized::refresh(name, *with_data, *concurrently, context).await?
        }
        ObjectStatement::Reindex { kind, name, concurrently, verbose, is_system } => {
            reindex::reindex(*kind, name, *concurrently, *verbose, *is_system, context).await?
        }
        ObjectStatement::SetDefault { database, role, setting, .. } => {
            database::set_default(database.as_ref(), role.as_ref(), setting, context).await?
        }
        ObjectStatement::AlterSystem(setting) => system::alter(setting.as_ref(), context).await?,
        ObjectStatement::Publication(publication_statement) => {
            Box::pin(publication::run(publication_statement, context)).await?
        }
        ObjectStatement::Subscription(subscription_statement) => {
            Box::pin(subscription::run(subscription_statement, context)).await?
        }
        ObjectStatement::MoveAll(_, owners) => check_roles(owners, context).await?,
        ObjectStatement::CreateRange(name, attributes) => {
            range::create(name, attributes, context).await?
        }
        ObjectStatement::Statistics(statistics_statement) => {
            statistics::run(statistics_statement, context).await?
        }
        ObjectStatement::Cluster(on, index) => {
            storage_options::cluster(on.as_ref(), index.as_ref(), context).await?
        }
        ObjectStatement::DropAbsent(dropped) => absent::drop(dropped, context).await?,
        ObjectStatement::AttachIndex(name, copy) => {
            partition::attach_index([name, copy], context).await?
        }
        ObjectStatement::Security(statement) => security(statement, context).await?,
        ObjectStatement::Do(code) => context.services.routines.run_block(code, context).await?,
    }
    Ok(statement.tag().trim_end_matches(" CONCURRENTLY").to_owned())
}

async fn check_roles(
    all: &[shardforge_parser::ast::Name],
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    all.iter().try_for_each(|role_name| names::role(context, &catalog, role_name).map(|_| ()))
}

async fn security(statement: &SecurityStatement, context: &ExecContext) -> Result<(), SqlError> {
    match statement {
        SecurityStatement::Privileges(change)
            if let GrantTarget::LargeObjects(all) = &change.target =>
        {
            Box::pin(large_object::grant(all, change, context)).await
        }
        SecurityStatement::LargeObjectOwner(oid, to) => {
            Box::pin(large_object::set_owner(*oid, to, context)).await
        }
        SecurityStatement::LargeObjectComment(oid, text) => {
            Box::pin(large_object::comment(*oid, text, context)).await
        }
        SecurityStatement::Privileges(change) => grant::change(change, context).await,
        SecurityStatement::Members(change) | SecurityStatement::Group(change) => {
            role::change_members(change, context).await
        }
        SecurityStatement::Policies(table, changes) => {
            policy::change(table, changes, context).await
        }
        SecurityStatement::Reassign(from, to) => owned::reassign(from, to, context).await,
        SecurityStatement::DropOwned(roles, cascade) => {
            owned::remove(roles, *cascade, context).await
        }
        SecurityStatement::AlterDatabase(name, to, options) => {
            database::alter(name, to.as_ref(), options, context).await
        }
        SecurityStatement::DatabaseOwner(name, to) => {
            let catalog = context.open.catalog().await?;
            owned::set_owner(
                grant::database(&catalog, name)?,
                names::role(context, &catalog, to)?.oid,
                context,
            )
            .await
        }
    }
}
