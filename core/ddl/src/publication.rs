//! CREATE, ALTER and DROP PUBLICATION.
//!
//! # Invariants
//!
//! * While a database records changes, a table gets a new version with each change of a publication that contains it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::{lock, names, permit};
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_kv::replica::request::{LockMode, TableUse};
use shardforge_kv::txn::error::TxnError;
use shardforge_parser::ast::Name;
use shardforge_parser::ast::{
    PublicationAction, PublicationStatement, PublicationTable, SourceExpr, StorageOption,
};
use shardforge_parser::replication::parse_names;
use shardforge_pg_catalog::replication::pgoutput::{flag, no_publication};
use shardforge_planner::bind::StoredKind;
use shardforge_planner::catalog::authorize::{Operation, Reach};
use shardforge_planner::catalog::descriptor::{DatabaseDescriptor, TableDescriptor};
use shardforge_planner::catalog::publication::{PUBLISHED_ACTIONS, Publication, PublicationEntry};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::stored::StoredSql;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::rows;

/// A publication, and the entries of its tables by their OIDs.
#[derive(Clone, Default)]
struct Definition {
    publication: Publication,
    entries: BTreeMap<u32, PublicationEntry>,
}

impl Definition {
    fn find(name: &str, catalog: &Catalog, context: &ExecContext) -> Option<Self> {
        let database = &context.facts.database;
        let own = catalog.publications(&database.name).iter().find(|own| own.name == name)?.clone();
        let entry = |table: &Rc<TableDescriptor>| {
            Some((
                table.oid,
                table.published.iter().find(|entry| entry.publication == own.oid)?.clone(),
            ))
        };
        Some(Self { entries: catalog.tables(database.oid).filter_map(entry).collect(), publication: own })
    }
}

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
}

/// Fails with 42501 unless the role may run a statement. A missing publication is left to the statement.
pub(crate) fn authorize(
    statement: &PublicationStatement,
    catalog: &Catalog,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let (authority, database, action) =
        (context.authority(catalog), &context.facts.database, &statement.action);
    if matches!(
        action,
        PublicationAction::Create(_) | PublicationAction::Rename(_) | PublicationAction::Owner(_)
    ) {
        context.authorize(catalog, Operation::Whole(privilege::CREATE), database.oid)?;
    }
    let mut is_broad = *action == PublicationAction::Create(true)
        || !statement.schemas.is_empty() && *action != PublicationAction::Remove;
    for own in catalog
        .present()
        .publications(&database.name)
        .iter()
        .filter(|own| statement.names.iter().any(|name| name.text == own.name))
    {
        if !matches!(action, PublicationAction::Create(_))
            && !authority.reaches(own.owner, Reach::Privileges)
        {
            return Err(context.denied(format!("must be owner of publication {}", own.name)));
        }
        if let PublicationAction::Owner(to) = action {
            permit::authorize_owner(context, catalog, to)?;
            is_broad |= own.has_all_tables || !own.schemas.is_empty();
        }
    }
    if is_broad && !authority.is_superuser() {
        return Err(
            context.denied("must be superuser to publish all tables of a database or schema")
        );
    }
    Ok(())
}

pub(crate) async fn run(
    statement: &PublicationStatement,
    context: &ExecContext,
) -> Result<(), SqlError> {
    for name in &statement.names {
        lock_database(context).await?;
        let old = Definition::find(&name.text, &*context.open.catalog().await?, context);
        let mut new = match (&statement.action, &old) {
            (&PublicationAction::Create(has_all_tables), _) => {
                let (oid, owner) = (context.new_number().await?, context.facts.user.oid);
                let own = Publication {
                    oid,
                    name: name.text.clone(),
                    owner,
                    has_all_tables,
                    actions: [true; 4],
                    ..Publication::default()
                };
                Definition { publication: own, ..Definition::default() }
            }
            (action, None) => {
                names::skip_or_fail(
                    context,
                    no_publication(&name.text),
                    *action == PublicationAction::Drop(true),
                )?;
                continue;
            }
            (PublicationAction::Drop(_), Some(old)) => {
                store(old, None, context).await?;
                continue;
            }
            (_, Some(old)) => old.clone(),
        };
        apply(&mut new, statement, context).await?;
        check_entries(&new, &*context.open.catalog().await?)?;
        store(
            &old.filter(|old| old.publication.oid == new.publication.oid).unwrap_or_default(),
            Some(&new),
            context,
        )
        .await?;
    }
    Ok(())
}

/// REASSIGN OWNED, or DROP OWNED without `to`.
pub(crate) async fn reassign(
    from: &[u32],
    to: Option<u32>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    for own in context
        .open
        .catalog()
        .await?
        .publications(&context.facts.database.name)
        .iter()
        .filter(|own| from.contains(&own.owner))
    {
        lock_database(context).await?;
        if let Some(old) = Definition::find(&own.name, &*context.open.catalog().await?, context)
            .filter(|old| from.contains(&old.publication.owner))
        {
            let new = to.map(|owner| Definition {
                publication: Publication { owner, ..old.publication.clone() },
                ..old.clone()
            });
            store(&old, new.as_ref(), context).await?;
        }
    }
    Ok(())
}

/// Waits for the transactions that change publications, and for the running commits of new tables.
pub(crate) async fn lock_database(
    context: &ExecContext,
) -> Result<rows::Locked<DatabaseDescriptor>, SqlError> {
    context
        .open
        .txn
        .lock_object(context.facts.database.oid, LockMode::NoKeyExclusive, context.facts.wait)
        .await?;
    let locked =
        lock::bind(context, |catalog| Ok(catalog.database(&context.facts.database.name).cloned()))
            .await?;
    lock::see_dependents(context).await?;
    Ok(locked.ok_or(TxnError::Serialization("the database was renamed or dropped"))?)
}

async fn apply(
    new: &mut Definition,
    statement: &PublicationStatement,
    context: &ExecContext,
) -> Result<(), SqlError> {
    set_options(&mut new.publication, &statement.options)?;
    match &statement.action {
        PublicationAction::Rename(to) => new.publication.name.clone_from(&to.text),
        PublicationAction::Owner(to) => {
            new.publication.owner = names::role(context, &*context.catalog()?, to)?.oid
        }
        PublicationAction::Add | PublicationAction::Set | PublicationAction::Remove
            if new.publication.has_all_tables =>
        {
            let message =
                format!("publication \"{}\" is defined as FOR ALL TABLES", new.publication.name);
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        PublicationAction::Set => (new.entries, new.publication.schemas) = Default::default(),
        _ => {} // keeps the objects
    }
    let (before, removes) = (new.clone(), statement.action == PublicationAction::Remove);
    let check = |is_member: bool, kind: &str, name: &str| match (is_member, removes) {
        (true, false) => Err(SqlError::new(
            sqlstate::DUPLICATE_OBJECT,
            format!(
                "{kind} \"{name}\" is already member of publication \"{}\"",
                before.publication.name
            ),
        )),
        (false, true) => Err(SqlError::new(
            sqlstate::UNDEFINED_OBJECT,
            format!("{kind} \"{name}\" is not part of the publication"),
        )),
        (true, true) | (false, false) => Ok(()),
    };
    for name in &statement.schemas {
        let (oid, name) = schema(name.as_ref(), context).await?;
        check(before.publication.schemas.iter().any(|own| own.0 == oid), "schema", &name)?;
        new.publication.schemas.retain(|own| own.0 != oid);
        if !removes {
            new.publication.schemas.push((oid, context.new_number().await?));
        }
    }
    for listed in &statement.tables {
        let is_restricted = listed.filter.is_some() || !listed.columns.is_empty();
        if removes && is_restricted {
            return Err(SqlError::new(
                sqlstate::SYNTAX_ERROR,
                "cannot use a column list or a WHERE clause when removing a table from a publication",
            ));
        }
        for table in listed_tables(listed, removes, context).await? {
            let earlier = new.entries.remove(&table.oid);
            let conflicts = earlier.is_some_and(|own| {
                is_restricted || own.condition.is_some() || !own.columns.is_empty()
            });
            check(conflicts || before.entries.contains_key(&table.oid), "relation", &table.name)?;
            if !removes {
                new.entries
                    .insert(table.oid, entry(new.publication.oid, &table, listed, context).await?);
            }
        }
    }
    Ok(())
}

fn set_options(own: &mut Publication, options: &[StorageOption]) -> Result<(), SqlError> {
    let syntax = |message: String| SqlError::new(sqlstate::SYNTAX_ERROR, message);
    for (at, StorageOption { name, value }) in options.iter().enumerate() {
        match (name.text.as_str(), value.as_deref()) {
            (name, _) if options[..at].iter().any(|own| own.name.text == name) => {
                return Err(syntax("conflicting or redundant options".to_owned()));
            }
            (name @ "publish_via_partition_root", value) => own.is_via_root = flag(name, value)?,
            ("publish", Some(words)) => {
                own.actions = [false; 4];
                for word in if words.trim().is_empty() { Vec::new() } else { parse_names(words)? } {
                    let at = PUBLISHED_ACTIONS.iter().position(|own| *own == word);
                    own.actions[at.ok_or_else(|| {
                        syntax(format!(
                            "unrecognized value for publication option \"publish\": \"{word}\""
                        ))
                    })?] = true;
                }
            }
            (name, _) => {
                return Err(syntax(format!("unrecognized publication parameter: \"{name}\"")));
            }
        }
    }
    Ok(())
}

async fn schema(name: Option<&Name>, context: &ExecContext) -> Result<(u32, String), SqlError> {
    let (catalog, database) = (context.open.catalog().await?, context.facts.database.oid);
    let name = match name {
        Some(name) => name.text.clone(),
        None => names::schema_for_new(context, &catalog, &names::single(""))?,
    };
    let oid = catalog.schema(database, &name).ok_or_else(|| names::no_schema(&name))?.oid;
    if name.starts_with("pg_") {
        Err(invalid(format!("cannot add schema \"{name}\" to publication")))
    } else {
        Ok((oid, name))
    }
}

/// Locks a table and its children by INHERITS against other schema changes.
async fn listed_tables(
    listed: &PublicationTable,
    removes: bool,
    context: &ExecContext,
) -> Result<Vec<Rc<TableDescriptor>>, SqlError> {
    let refusal = |name: &str| {
        invalid(format!("cannot add relation \"{name}\" to publication"))
            .detail("Only permanent, logged tables can be published.")
    };
    let find = |catalog: &Catalog| {
        let found = names::find(context, catalog, &listed.name)?
            .ok_or_else(|| names::undefined(&listed.name))?;
        permit::authorize_schema(context, catalog, found.schema(), privilege::USAGE)?;
        let table = catalog.table_by_oid(found.oid()).ok_or_else(|| refusal(found.name()))?;
        let all = if listed.only || table.has_parts() {
            vec![table]
        } else {
            catalog.descendants(table, &[])
        };
        for own in all.iter().filter(|_| !removes) {
            context.authorize(catalog, Operation::Own, own.oid)?;
            own.is_publishable().then_some(()).ok_or_else(|| refusal(&own.name))?;
        }
        Ok(all.into_iter().cloned().collect())
    };
    Ok(lock::bind_all(context, None, &find).await?.into_iter().map(|own| own.value).collect())
}

async fn entry(
    publication: u32,
    table: &Rc<TableDescriptor>,
    listed: &PublicationTable,
    context: &ExecContext,
) -> Result<PublicationEntry, SqlError> {
    let mut columns = BTreeSet::new();
    for name in &listed.columns {
        let (state, message) = match table.ordinal(&name.text).map(|at| &table.columns[at]) {
            None => (
                sqlstate::UNDEFINED_COLUMN,
                format!("column \"{name}\" of relation \"{}\" does not exist", table.name),
            ),
            Some(own) if own.is_computed() => (
                sqlstate::INVALID_COLUMN_REFERENCE,
                format!("cannot use generated column \"{name}\" in publication column list"),
            ),
            Some(own) if columns.insert(own.id) => continue,
            Some(_) => (
                sqlstate::DUPLICATE_OBJECT,
                format!("duplicate column \"{name}\" in publication column list"),
            ),
        };
        return Err(SqlError::new(state, message));
    }
    let filter = listed.filter.as_ref().map(|source| filter(source, table, context)).transpose()?;
    let condition = filter.map(|own| (own.text, own.resolved));
    Ok(PublicationEntry {
        oid: context.new_number().await?,
        publication,
        columns: columns.into_iter().collect(),
        condition,
    })
}

fn filter(
    source: &SourceExpr,
    table: &Rc<TableDescriptor>,
    context: &ExecContext,
) -> Result<StoredSql, SqlError> {
    let (stored, (bound, _)) =
        super::definition::resolve(source, StoredKind::Check(table), context)?;
    let is_plain = |id: &Option<u16>| {
        id.and_then(|id| table.column_by_id(id)).is_some_and(|own| own.user_type().is_none())
    };
    if bound.is_indexable()
        && stored.uses().next().is_none()
        && stored.resolved.columns.values().all(is_plain)
    {
        return Ok(stored);
    }
    Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, "invalid publication WHERE expression")
        .detail("It can use only columns, built-in types, and built-in immutable functions."))
}

/// Fails for a column list or a row filter that would not apply.
fn check_entries(
    Definition { publication: own, entries }: &Definition,
    catalog: &Catalog,
) -> Result<(), SqlError> {
    for (table, entry) in
        entries.iter().filter_map(|(oid, entry)| Some((catalog.table_by_oid(*oid)?, entry)))
    {
        let has_list = !entry.columns.is_empty();
        let detail =
            if table.has_parts() && !own.is_via_root && (has_list || entry.condition.is_some()) {
                "A partitioned table needs publish_via_partition_root for this."
            } else if has_list && !own.schemas.is_empty() {
                "The publication has TABLES IN SCHEMA."
            } else {
                continue;
            };
        let what = if has_list { "column list" } else { "publication WHERE clause" };
        return Err(
            invalid(format!("cannot use {what} for relation \"{}\"", table.name)).detail(detail)
        );
    }
    Ok(())
}

/// Replaces a publication, or drops it. For a new one, `old` is empty.
async fn store(
    old: &Definition,
    new: Option<&Definition>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let (locked, open) = (lock_database(context).await?, &context.open);
    let mut database = (*locked.value).clone();
    database.publications.retain(|own| own.oid != old.publication.oid);
    if let Some(Definition { publication: own, .. }) = new {
        if database.publications.iter().any(|other| other.name == own.name) {
            return Err(SqlError::new(
                sqlstate::DUPLICATE_OBJECT,
                format!("publication \"{}\" already exists", own.name),
            ));
        } else if limit::PUBLICATIONS_MAX <= database.publications.len() {
            return Err(SqlError::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                "the database has too many publications",
            ));
        }
        database.publications.push(own.clone());
    }
    let entry = |oid: u32| new.and_then(|new| new.entries.get(&oid));
    let is_same = new.is_some_and(|new| {
        Publication { owner: old.publication.owner, ..new.publication.clone() } == old.publication
    });
    let find = |catalog: &Catalog| {
        let is_listed_anew = |own: &TableDescriptor| entry(own.oid) != old.entries.get(&own.oid);
        let is_contained = |own| {
            new.into_iter()
                .chain([old])
                .any(|either| catalog.publishing(&either.publication, own).is_some())
        };
        let changes =
            |own| catalog.ancestors(own).any(is_listed_anew) || !is_same && is_contained(own);
        Ok(catalog
            .tables(database.oid)
            .filter(|&own| is_listed_anew(own) || database.records_changes && changes(own))
            .cloned()
            .collect())
    };
    let tables =
        lock::bind_all(context, database.records_changes.then_some(TableUse::Write), &find).await?;
    if database.records_changes {
        lock::fence_all(context, tables.iter().collect()).await?;
    }
    for locked in &tables {
        let mut table =
            TableDescriptor { version: locked.value.version + 1, ..(*locked.value).clone() };
        table.published.retain(|own| own.publication != old.publication.oid);
        table.published.extend(entry(table.oid).cloned());
        if !open.is_new(table.id) {
            // After a later fence, a rollback must publish this descriptor.
            open.note_fence(locked);
        }
        rows::replace(&open.txn, locked, &table).await?;
    }
    rows::replace(&open.txn, &locked, &database).await?;
    open.catalog_changed();
    Ok(())
}

/// Fails if a change of a table would break one of its entries.
pub(crate) fn check_change(old: &TableDescriptor, new: &TableDescriptor) -> Result<(), SqlError> {
    for entry in &new.published {
        let filter = entry.filter().unwrap_or_default();
        let mut used = filter
            .columns()
            .chain(entry.columns.iter().copied())
            .filter_map(|id| old.column_by_id(id));
        let (state, what) = match used
            .find(|own| new.column_by_id(own.id).is_none_or(|now| now.ty != own.ty))
        {
            Some(own) if new.column_by_id(own.id).is_none() => {
                (sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, format!("drop column {} of", own.name))
            }
            Some(own) => {
                (sqlstate::FEATURE_NOT_SUPPORTED, format!("alter type of column {} of", own.name))
            }
            None if new.tuning.is_unlogged => {
                (sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, "stop logging".to_owned())
            }
            None => continue,
        };
        return Err(SqlError::new(
            state,
            format!("cannot {what} table {} because a publication uses it", old.name),
        )
        .hint("Use ALTER PUBLICATION first."));
    }
    Ok(())
}
