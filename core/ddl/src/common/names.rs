//! Name resolution for statements that change the catalog, and generated names.

use std::rc::Rc;

use crate::common::lock;
use crate::security::authorizer;
use crate::types::row_type;
use shardforge_base::auth::principal::Principal;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::txn::error::TxnError;
use shardforge_parser::ast::{Name, ObjectKind, ObjectName};
use shardforge_pg_catalog::scope;
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::descriptor::{SequenceDescriptor, TableDescriptor};
use shardforge_planner::catalog::objects::{TypeDescriptor, ViewDescriptor};
pub(crate) use shardforge_planner::catalog::security::kind_of;
use shardforge_planner::catalog::snapshot::{Catalog, INFORMATION_SCHEMA, PG_CATALOG, Relation};
use shardforge_planner::catalog::standard_domains::is_standard_domain;
use shardforge_planner::catalog::system_table::{SystemTable, relation_key, schema_key};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::temporary::{PG_TEMP, is_temporary};
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_sql::store::rows;

/// Maximum length of a generated name in bytes.
const NAME_BYTES_MAX: usize = 63;

/// Returns a name without a schema.
pub(crate) fn single(name: &str) -> ObjectName {
    ObjectName { parts: vec![Name { text: name.to_owned(), position: 0 }] }
}

/// Returns the schema in a name. `pg_temp` is the schema of the session's temporary objects.
fn schema_of(context: &ExecContext, name: &ObjectName) -> Option<String> {
    let schema = &name.schema()?.text;
    Some(if schema == PG_TEMP { context.facts.temporary.schema() } else { schema.clone() })
}

/// Returns the schema in which to create an object.
pub(crate) fn schema_for_new(
    context: &ExecContext,
    catalog: &Catalog,
    name: &ObjectName,
) -> Result<String, SqlError> {
    check_database(context, name)?;
    let Some(schema) = name.schema() else {
        let database = context.facts.database.oid;
        let mut path = context.path(catalog).iter();
        let found =
            path.find(|schema| !is_temporary(schema) && catalog.has_schema(database, schema));
        found
            .map(|schema| authorizer::authorize_schema(context, catalog, schema, privilege::CREATE))
            .transpose()?;
        return found.cloned().ok_or_else(|| {
            let message = "no schema has been selected to create in";
            SqlError::new(sqlstate::INVALID_SCHEMA_NAME, message).at(name.position())
        });
    };
    if matches!(schema.text.as_str(), PG_CATALOG | INFORMATION_SCHEMA) {
        let message = format!("permission denied to create \"{}.{}\"", schema.text, name.name());
        return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message)
            .detail("System catalog modifications are currently disallowed."));
    }
    if !catalog.has_schema(context.facts.database.oid, &schema.text) {
        return Err(no_schema(&schema.text).at(schema.position));
    }
    authorizer::authorize_schema(context, catalog, &schema.text, privilege::CREATE)?;
    Ok(schema.text.clone())
}

/// Returns the error 3F000.
pub(crate) fn no_schema(name: &str) -> SqlError {
    let message = format!("schema \"{name}\" does not exist");
    SqlError::new(sqlstate::INVALID_SCHEMA_NAME, message)
}

/// Keeps other transactions from dropping a schema until this one ends. Call it before an object is created in the
/// schema.
pub(crate) async fn hold_schema(context: &ExecContext, schema: &str) -> Result<(), SqlError> {
    let database = context.facts.database.oid;
    let open = &context.open;
    let key = schema_key(database, schema);
    open.change_catalog()?;
    rows::share(&open.txn, SystemTable::Schemas, key, context.facts.wait).await?;
    open.renew_catalog(&context.services).await?;
    match open.catalog().await?.has_schema(database, schema) {
        true => authorizer::authorize_schema(
            context,
            &*open.catalog().await?,
            schema,
            privilege::CREATE,
        ),
        false => Err(no_schema(schema)),
    }
}

/// Returns a role by the name in a statement, which may be `CURRENT_USER`.
pub(crate) fn role(
    context: &ExecContext,
    catalog: &Catalog,
    name: &Name,
) -> Result<Rc<Principal>, SqlError> {
    if matches!(name.text.as_str(), "current_user" | "current_role" | "session_user") {
        return Ok(Rc::clone(if name.text == "session_user" {
            &context.facts.roles.session
        } else {
            &context.facts.user
        }));
    }
    let role = catalog.principal(&name.text).cloned().ok_or_else(|| {
        let message = format!("role \"{name}\" does not exist");
        SqlError::new(sqlstate::UNDEFINED_OBJECT, message)
    })?;
    context.named_roles.borrow_mut().push(role.oid);
    Ok(role)
}

/// Returns the user-defined type with this name, or `None`. Fails with 42501 for a domain of `information_schema`.
pub(crate) fn find_type(
    context: &ExecContext,
    catalog: &Catalog,
    name: &ObjectName,
) -> Result<Option<Rc<TypeDescriptor>>, SqlError> {
    check_schema(context, catalog, name)?;
    let known = scope(context, catalog).user_type(name);
    if known.is_some_and(|user_type| is_standard_domain(user_type.descriptor.definition.oid)) {
        let message = format!("permission denied: \"{name}\" is a system type");
        return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message));
    }
    Ok(known.map(|known| Rc::clone(&known.descriptor)))
}

/// Fails with 42710 if a user-defined type has the name of a new relation.
pub(crate) fn check_no_type(
    context: &ExecContext,
    catalog: &Catalog,
    schema: &str,
    name: &str,
) -> Result<(), SqlError> {
    if catalog.user_type(context.facts.database.oid, &[], Some(schema), name).is_none()
        && !scope(context, catalog).has_extension_type(schema, name)
    {
        return Ok(());
    }
    let message = format!("type \"{name}\" already exists");
    Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, message).hint(
        "A relation has an associated type of the same name, so you must use a name that doesn't \
         conflict with any existing type.",
    ))
}

/// Fails if a name has a schema that does not exist, or that the role may not use.
fn check_schema(
    context: &ExecContext,
    catalog: &Catalog,
    name: &ObjectName,
) -> Result<(), SqlError> {
    match schema_of(context, name) {
        Some(schema) if !catalog.has_schema(context.facts.database.oid, &schema) => {
            Err(no_schema(&schema))
        }
        // Other sessions get their own error for temporary objects.
        Some(schema) if !is_temporary(&schema) => {
            authorizer::authorize_schema(context, catalog, &schema, privilege::USAGE)
        }
        _ => Ok(()),
    }
}

fn check_database(context: &ExecContext, name: &ObjectName) -> Result<(), SqlError> {
    match name.database() {
        Some(database) if database.text != context.facts.database.name => {
            Err(SqlError::unsupported(format!("cross-database reference \"{name}\""))
                .at(database.position))
        }
        _ => Ok(()), // the current database, or none given
    }
}

/// Returns the relation with this name, or `None`. Fails if the name has a schema that does not exist.
pub(crate) fn find<'a>(
    context: &ExecContext,
    catalog: &'a Catalog,
    name: &ObjectName,
) -> Result<Option<&'a Relation>, SqlError> {
    check_database(context, name)?;
    check_schema(context, catalog, name)?;
    let schema = schema_of(context, name);
    let path = context.path(catalog);
    Ok(catalog.relation(context.facts.database.oid, path, schema.as_deref(), &name.name().text))
}

/// Returns the table with this name, or `None`. Fails if the name belongs to another kind of relation.
pub(crate) fn find_table(
    context: &ExecContext,
    catalog: &Catalog,
    name: &ObjectName,
) -> Result<Option<Rc<TableDescriptor>>, SqlError> {
    match find(context, catalog, name)? {
        None => Ok(None),
        Some(_) => table(context, catalog, name).map(Some),
    }
}

/// Returns the table with this name. Fails if there is none.
pub fn table(
    context: &ExecContext,
    catalog: &Catalog,
    name: &ObjectName,
) -> Result<Rc<TableDescriptor>, SqlError> {
    match find(context, catalog, name)? {
        Some(Relation::Table(table)) => Ok(Rc::clone(table)),
        Some(Relation::Index(..) | Relation::Sequence(_) | Relation::View(_)) => {
            let message = format!("\"{}\" is not a table", name.name());
            Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message))
        }
        None => Err(undefined(name)),
    }
}

/// Returns the error 42P01.
pub(crate) fn undefined(name: &ObjectName) -> SqlError {
    let message = format!("relation \"{name}\" does not exist");
    SqlError::new(sqlstate::UNDEFINED_TABLE, message)
}

/// Sends the notice of a statement with IF EXISTS that has found no relation.
pub(crate) fn skipped(context: &ExecContext, name: &ObjectName) {
    let message = format!("relation \"{}\" does not exist, skipping", name.name());
    context.notice(NoticeSeverity::Notice, SqlError::new(sqlstate::SUCCESS, message));
}

/// Returns the error 42P07.
pub(crate) fn exists_already(name: &str) -> SqlError {
    let message = format!("relation \"{name}\" already exists");
    SqlError::new(sqlstate::DUPLICATE_TABLE, message)
}

/// Returns PostgreSQL's error for a name that a concurrent transaction has taken. Applications recognize it by the catalog's `index`.
pub(crate) fn taken_concurrently(index: &str, table: &str, name: &str) -> SqlError {
    let message = format!("duplicate key value violates unique constraint \"{index}\"");
    SqlError::new(sqlstate::UNIQUE_VIOLATION, message)
        .detail(format!("A concurrent transaction has created \"{name}\"."))
        .constraint(table, index)
}

/// Reserves the name of a new relation. Fails with 42P07 if it is in use, and with 23505 if a concurrent transaction takes it.
pub(crate) async fn claim(
    context: &ExecContext,
    schema: &str,
    name: &str,
    oid: u32,
) -> Result<(), SqlError> {
    let database = context.facts.database.oid;
    let key = relation_key(database, schema, name);
    let is_own = context.open.txn.has_buffered(&key);
    let row = oid.to_be_bytes().to_vec().into();
    match rows::insert(&context.open.txn, SystemTable::RelationNames, key, row).await {
        Err(TxnError::Duplicate { .. }) if is_own => Err(exists_already(name)),
        Err(TxnError::Duplicate { .. }) => {
            Err(match context.open.catalog().await?.relation(database, &[], Some(schema), name) {
                Some(_) => exists_already(name),
                None => taken_concurrently("pg_class_relname_nsp_index", "pg_class", name),
            })
        }
        other => Ok(other?),
    }
}

/// As [`claim`], for a table or a view. PostgreSQL stores its row type first.
pub(crate) async fn claim_with_type(
    context: &ExecContext,
    schema: &str,
    name: &str,
    oid: u32,
) -> Result<(), SqlError> {
    claim(context, schema, name, oid).await.map_err(|error| match error.state {
        sqlstate::UNIQUE_VIOLATION => {
            taken_concurrently("pg_type_typname_nsp_index", "pg_type", name)
        }
        _ => error,
    })
}

/// Removes the name of a relation.
pub(crate) async fn release(
    context: &ExecContext,
    database: u32,
    schema: &str,
    name: &str,
) -> Result<(), SqlError> {
    let key = relation_key(database, schema, name);
    let table = SystemTable::RelationNames;
    rows::remove(&context.open.txn, table, key, context.facts.wait).await?;
    Ok(())
}

/// Moves a table, view or sequence to another schema. The caller must read the catalog again.
pub(crate) async fn set_schema(context: &ExecContext, oid: u32, to: &str) -> Result<(), SqlError> {
    let txn = &context.open.txn;
    let relation = context.open.catalog().await?.relation_by_oid(oid).cloned();
    match relation {
        Some(Relation::Table(_)) => {
            let find = |catalog: &Catalog| Ok(catalog.table_by_oid(oid).cloned());
            let Some(locked) = lock::bind(context, find).await? else { return Ok(()) };
            // The indexes move with the table, so their names are claimed in the new schema too.
            lock::fence(context, &locked).await?;
            let mut new = (*locked.value).clone();
            (new.schema, new.version) = (to.to_owned(), new.version + 1);
            let from = &locked.value.schema;
            let indexes = &new.indexes;
            let names = indexes.iter().map(|index| (&index.name, index.oid));
            for (name, oid) in names.chain([(&new.name, new.oid)]) {
                release(context, new.database, from, name).await?;
                claim(context, to, name, oid).await?;
            }
            rows::replace(txn, &locked, &new).await?;
        }
        Some(Relation::View(_)) => {
            let find = |catalog: &Catalog| Ok(catalog.view_by_oid(oid).cloned());
            let Some(locked) = lock::bind(context, find).await? else { return Ok(()) };
            let view = &locked.value;
            release(context, view.database, &view.schema, &view.name).await?;
            claim(context, to, &view.name, oid).await?;
            let new = ViewDescriptor { schema: to.to_owned(), ..(**view).clone() };
            rows::replace(txn, &locked, &new).await?;
        }
        Some(Relation::Sequence(_)) => {
            let find = |catalog: &Catalog| Ok(catalog.sequence_by_oid(oid).cloned());
            let Some(locked) = lock::bind(context, find).await? else { return Ok(()) };
            let sequence = &locked.value;
            release(context, sequence.database, &sequence.schema, &sequence.name).await?;
            claim(context, to, &sequence.name, oid).await?;
            let new = SequenceDescriptor { schema: to.to_owned(), ..(**sequence).clone() };
            rows::replace(txn, &locked, &new).await?;
        }
        Some(Relation::Index(..)) | None => {} // moves with its table
    }
    Ok(())
}

/// Returns a free name in the schema of a table as PostgreSQL does: the parts are joined by `_`, truncated to 63 bytes, and
/// numbered if necessary.
pub(crate) fn choose(
    catalog: &Catalog,
    table: &TableDescriptor,
    first: &str,
    second: &str,
    label: &str,
    taken: &[String],
) -> String {
    choose_unless(first, second, label, |name| {
        is_used(catalog, table, name) || taken.iter().any(|taken| taken == name)
    })
}

/// Whether a relation in the schema of a table has a name. The catalog may still have indexes that the statement has dropped.
pub(crate) fn is_used(catalog: &Catalog, table: &TableDescriptor, name: &str) -> bool {
    match catalog.relation(table.database, &[], Some(&table.schema), name) {
        Some(Relation::Index(indexed_table, _)) if indexed_table.oid == table.oid => {
            table.indexes.iter().any(|index| index.name == name)
        }
        found => found.is_some(),
    }
}

/// Does what [`choose`] does, for a name that is free unless `is_taken` returns true.
pub(crate) fn choose_unless(
    first: &str,
    second: &str,
    label: &str,
    is_taken: impl Fn(&str) -> bool,
) -> String {
    let mut number = 0u32;
    loop {
        let label = match number {
            0 => label.to_owned(),
            n => format!("{label}{n}"),
        };
        let name = joined(first, second, &label);
        if !is_taken(&name) {
            return name;
        }
        number += 1;
    }
}

fn joined(first: &str, second: &str, label: &str) -> String {
    let overhead = label.len() + 1 + usize::from(!second.is_empty());
    let room = NAME_BYTES_MAX.saturating_sub(overhead);
    let mut one = first.len();
    let mut two = second.len();
    while room < one + two {
        // Truncate the longer part, as PostgreSQL's `makeObjectName` does.
        if two < one { one -= 1 } else { two -= 1 }
    }
    let cut = |text: &str, len: usize| {
        let end = (0..=len).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
        text[..end].to_owned()
    };
    match second {
        "" => format!("{}_{label}", cut(first, one)),
        _ => format!("{}_{}_{label}", cut(first, one), cut(second, two)),
    }
}

/// Reports an error as a notice if `skips`, which stands for IF EXISTS or IF NOT EXISTS.
pub(crate) fn skip_or_fail(
    context: &ExecContext,
    error: SqlError,
    skips: bool,
) -> Result<(), SqlError> {
    if !skips {
        return Err(error);
    }
    let is_duplicate =
        matches!(error.state, sqlstate::DUPLICATE_TABLE | sqlstate::DUPLICATE_OBJECT);
    let state = if is_duplicate { error.state } else { sqlstate::SUCCESS };
    context.notice(
        NoticeSeverity::Notice,
        SqlError::new(state, format!("{}, skipping", error.message)),
    );
    Ok(())
}

/// Authorizes the use of a user-defined type. Fails with 42704 if it was dropped.
pub(crate) async fn hold_type(context: &ExecContext, oid: Option<u32>) -> Result<(), SqlError> {
    let (open, Some(oid)) = (&context.open, oid) else { return Ok(()) };
    if open.catalog().await?.row_type(oid).is_some() {
        return Box::pin(row_type::hold(oid, context)).await;
    }
    if let Some(ty) = open.catalog().await?.type_by_oid(oid) {
        open.change_catalog()?;
        context.authorize(
            &*open.catalog().await?,
            Operation::Whole(privilege::USAGE),
            ty.descriptor.definition.oid,
        )?;
    }
    open.catalog().await?.type_by_oid(oid).map(drop).ok_or_else(|| {
        SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("type with OID {oid} does not exist"))
    })
}

pub(crate) fn notice(context: &ExecContext, message: String) {
    context.notice(NoticeSeverity::Notice, SqlError::new(sqlstate::SUCCESS, message));
}

pub(crate) fn no_such(kind: ObjectKind, name: &ObjectName) -> SqlError {
    let state = match kind {
        ObjectKind::Extension | ObjectKind::Index | ObjectKind::Type | ObjectKind::Domain => {
            sqlstate::UNDEFINED_OBJECT
        }
        ObjectKind::Schema => sqlstate::INVALID_SCHEMA_NAME,
        _ => sqlstate::UNDEFINED_TABLE, // other relations
    };
    let shown = if kind == ObjectKind::Type { name.to_string() } else { name.name().to_string() };
    SqlError::new(state, format!("{} \"{shown}\" does not exist", word(kind)))
}

pub(crate) fn word(kind: ObjectKind) -> &'static str {
    match kind {
        ObjectKind::Table => "table",
        ObjectKind::Index => "index",
        ObjectKind::Sequence => "sequence",
        ObjectKind::Database => "database",
        ObjectKind::Role => "role",
        ObjectKind::Schema => "schema",
        ObjectKind::MaterializedView => "materialized view",
        ObjectKind::Domain | ObjectKind::Type => "type",
        ObjectKind::View => "view",
        ObjectKind::Extension => "extension",
    }
}

pub(crate) fn wrong_kind(word: &str, relation: &Relation) -> SqlError {
    let article = if word == "index" { "an" } else { "a" };
    let message = format!("\"{}\" is not {article} {word}", relation.name());
    let (article, verb) = match relation {
        Relation::Table(table) if table.materialized.is_some() => {
            ("a materialized view", "DROP MATERIALIZED VIEW")
        }
        Relation::Table(_) => ("a table", "DROP TABLE"),
        Relation::Index(..) => ("an index", "DROP INDEX"),
        Relation::Sequence(_) => ("a sequence", "DROP SEQUENCE"),
        Relation::View(_) => ("a view", "DROP VIEW"),
    };
    SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message)
        .hint(format!("Use {verb} to remove {article}."))
}
