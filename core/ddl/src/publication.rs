//! CREATE, ALTER and DROP PUBLICATION.
//!
//! # Invariants
//!
//! * While a database records changes, a table gets a new version with each change of a publication that contains it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::common::{definition, lock, names};
use crate::security::authorizer;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_base::table_lock::TableLockMode;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_parser::ast::{
    Name, PublicationAction, PublicationStatement, PublicationTable, SourceExpr, StorageOption,
};
use shardforge_parser::replication::parse_names;
use shardforge_pg_catalog::replication::pgoutput::{flag, no_publication};
use shardforge_planner::bind::StoredKind;
use shardforge_planner::catalog::authorize::{Operation, Reach};
use shardforge_planner::catalog::descriptor::{DatabaseDescriptor, TableDescriptor};
use shardforge_planner::catalog::publication::{PUBLISHED_ACTIONS, Publication, PublicationEntry};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::stored::StoredSql;
use shardforge_planner::catalog::system_table::Descriptor;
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
        let publication = catalog
            .publications(database.oid)
            .iter()
            .find(|publication| publication.name == name)?
            .clone();
        let entry = |table: &Rc<TableDescriptor>| {
            Some((
                table.oid,
                table.published.iter().find(|entry| entry.publication == publication.oid)?.clone(),
            ))
        };
        Some(Self {
            entries: catalog.tables(database.oid).filter_map(entry).collect(),
            publication,
        })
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
    let authority = context.authority(catalog);
    let database = &context.facts.database;
    let action = &statement.action;

    // To create, rename or transfer a publication, the role needs CREATE on the database.
    if matches!(
        action,
        PublicationAction::Create(_) | PublicationAction::Rename(_) | PublicationAction::Owner(_)
    ) {
        context.authorize(catalog, Operation::Whole(privilege::CREATE), database.oid)?;
    }
    let mut is_broad = *action == PublicationAction::Create(true)
        || !statement.schemas.is_empty() && *action != PublicationAction::Remove;

    // Only its owner may change an existing publication.
    for publication in catalog
        .present()
        .publications(database.oid)
        .iter()
        .filter(|publication| statement.names.iter().any(|name| name.text == publication.name))
    {
        if !matches!(action, PublicationAction::Create(_))
            && !authority.reaches(publication.owner, Reach::Privileges)
        {
            return Err(
                context.denied(format!("must be owner of publication {}", publication.name))
            );
        }
        if let PublicationAction::Owner(to) = action {
            authorizer::authorize_owner(context, catalog, to)?;
            is_broad |= publication.has_all_tables || !publication.schemas.is_empty();
        }
    }

    // Only a superuser may publish a whole database or schema, or transfer such a publication.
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
                let oid = context.new_number().await?;
                let owner = context.facts.user.oid;
                let publication = Publication {
                    oid,
                    database: context.facts.database.oid,
                    name: name.text.clone(),
                    owner,
                    has_all_tables,
                    actions: [true; 4],
                    ..Publication::default()
                };
                Definition { publication, ..Definition::default() }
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
    for publication in context
        .open
        .catalog()
        .await?
        .publications(context.facts.database.oid)
        .iter()
        .filter(|publication| from.contains(&publication.owner))
    {
        lock_database(context).await?;
        if let Some(old) =
            Definition::find(&publication.name, &*context.open.catalog().await?, context)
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

    // Apply the action to the publication itself. SET empties its lists, which are filled again below.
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

    // An added object must not be a member yet, and a removed one must be a member.
    let before = new.clone();
    let removes = statement.action == PublicationAction::Remove;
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
        check(before.publication.schemas.iter().any(|listed| listed.0 == oid), "schema", &name)?;
        new.publication.schemas.retain(|listed| listed.0 != oid);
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
            // A table can be listed twice only without a filter and a list of columns.
            let earlier = new.entries.remove(&table.oid);
            let conflicts = earlier.is_some_and(|earlier_entry| {
                is_restricted
                    || earlier_entry.condition.is_some()
                    || !earlier_entry.columns.is_empty()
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

fn set_options(publication: &mut Publication, options: &[StorageOption]) -> Result<(), SqlError> {
    let syntax = |message: String| SqlError::new(sqlstate::SYNTAX_ERROR, message);
    for (at, StorageOption { name, value }) in options.iter().enumerate() {
        match (name.text.as_str(), value.as_deref()) {
            (name, _)
                if options[..at].iter().any(|earlier_option| earlier_option.name.text == name) =>
            {
                return Err(syntax("conflicting or redundant options".to_owned()));
            }
            (name @ "publish_via_partition_root", value) => {
                publication.is_via_root = flag(name, value)?
            }
            ("publish", Some(words)) => {
                publication.actions = [false; 4];
                for word in if words.trim().is_empty() { Vec::new() } else { parse_names(words)? } {
                    let at = PUBLISHED_ACTIONS.iter().position(|action| *action == word);
                    publication.actions[at.ok_or_else(|| {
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
    let catalog = context.open.catalog().await?;
    let database = context.facts.database.oid;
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
        authorizer::authorize_schema(context, catalog, found.schema(), privilege::USAGE)?;
        let table = catalog.table_by_oid(found.oid()).ok_or_else(|| refusal(found.name()))?;
        let all = if listed.only || table.has_parts() {
            vec![table]
        } else {
            catalog.descendants(table, &[])
        };
        for member in all.iter().filter(|_| !removes) {
            context.authorize(catalog, Operation::Own, member.oid)?;
            member.is_publishable().then_some(()).ok_or_else(|| refusal(&member.name))?;
        }
        Ok(all.into_iter().cloned().collect())
    };
    Ok(lock::bind_all(context, None, &find).await?.into_iter().map(|locked| locked.value).collect())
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
            Some(column) if column.is_computed() => (
                sqlstate::INVALID_COLUMN_REFERENCE,
                format!("cannot use generated column \"{name}\" in publication column list"),
            ),
            Some(column) if columns.insert(column.id) => continue,
            Some(_) => (
                sqlstate::DUPLICATE_OBJECT,
                format!("duplicate column \"{name}\" in publication column list"),
            ),
        };
        return Err(SqlError::new(state, message));
    }
    let filter = listed.filter.as_ref().map(|source| filter(source, table, context)).transpose()?;
    let condition = filter.map(|stored| (stored.text, stored.resolved));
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
    let (stored, (bound, _)) = definition::resolve(source, StoredKind::Check(table), context)?;
    let is_plain = |id: &Option<u16>| {
        id.and_then(|id| table.column_by_id(id)).is_some_and(|column| column.user_type().is_none())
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
    Definition { publication, entries }: &Definition,
    catalog: &Catalog,
) -> Result<(), SqlError> {
    for (table, entry) in
        entries.iter().filter_map(|(oid, entry)| Some((catalog.table_by_oid(*oid)?, entry)))
    {
        let has_list = !entry.columns.is_empty();
        let detail = if table.has_parts()
            && !publication.is_via_root
            && (has_list || entry.condition.is_some())
        {
            "A partitioned table needs publish_via_partition_root for this."
        } else if has_list && !publication.schemas.is_empty() {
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
    let locked = lock_database(context).await?;
    let open = &context.open;
    let database = &locked.value;

    // The name must be free, and the number of publications is limited.
    if let Some(Definition { publication, .. }) = new {
        let catalog = open.catalog().await?;
        let all = catalog.publications(database.oid).iter();
        let others = Vec::from_iter(all.filter(|other| other.oid != old.publication.oid));
        if others.iter().any(|other| other.name == publication.name) {
            return Err(SqlError::new(
                sqlstate::DUPLICATE_OBJECT,
                format!("publication \"{}\" already exists", publication.name),
            ));
        } else if limit::PUBLICATIONS_MAX <= others.len() {
            return Err(SqlError::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                "the database has too many publications",
            ));
        }
    }

    // Find the tables whose entry changes. If the database records changes, also find those whose
    // recording is affected.
    let entry = |oid: u32| new.and_then(|new| new.entries.get(&oid));
    let is_same = new.is_some_and(|new| {
        Publication { owner: old.publication.owner, ..new.publication.clone() } == old.publication
    });
    let find = |catalog: &Catalog| {
        let is_listed_anew =
            |table: &TableDescriptor| entry(table.oid) != old.entries.get(&table.oid);
        let is_contained = |table| {
            new.into_iter()
                .chain([old])
                .any(|either| catalog.publishing(&either.publication, table).is_some())
        };
        let changes =
            |table| catalog.ancestors(table).any(is_listed_anew) || !is_same && is_contained(table);
        Ok(catalog
            .tables(database.oid)
            .filter(|&table| is_listed_anew(table) || database.records_changes && changes(table))
            .cloned()
            .collect())
    };

    // Writers must not continue with the old descriptors while changes are recorded.
    let tables = lock::bind_all(
        context,
        database.records_changes.then_some(TableLockMode::ShareRowExclusive),
        &find,
    )
    .await?;
    if database.records_changes {
        lock::fence_all(context, tables.iter().collect()).await?;
    }

    // Give each of these tables a new version with its new entry.
    for locked in &tables {
        let mut table =
            TableDescriptor { version: locked.value.version + 1, ..(*locked.value).clone() };
        table.published.retain(|listing| listing.publication != old.publication.oid);
        table.published.extend(entry(table.oid).cloned());
        rows::replace(&open.txn, locked, &table).await?;
    }

    // Write the rows. That of the database orders the change with all others, even if a lock is lost.
    let wait = context.facts.wait;
    if old.publication.oid != 0
        && new.is_none_or(|new| new.publication.name != old.publication.name)
    {
        rows::remove(&open.txn, Publication::TABLE, old.publication.key(), wait).await?;
    }
    if let Some(Definition { publication, .. }) = new {
        rows::put(&open.txn, Publication::TABLE, publication.key(), publication.encode(), wait)
            .await?;
    }
    rows::replace(&open.txn, &locked, database).await?;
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
            .find(|column| new.column_by_id(column.id).is_none_or(|now| now.ty != column.ty))
        {
            Some(column) if new.column_by_id(column.id).is_none() => {
                (sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, format!("drop column {} of", column.name))
            }
            Some(column) => (
                sqlstate::FEATURE_NOT_SUPPORTED,
                format!("alter type of column {} of", column.name),
            ),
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
