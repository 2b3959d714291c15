//! Foreign keys in CREATE TABLE and ALTER TABLE.
//!
//! Transactions that change the referenced table must respect a new foreign key. So its descriptor gets a new version,
//! and its shards refuse writers with the old one.
//!
//! # Source
//!
//! PostgreSQL 15: `ATAddForeignKeyConstraint`, including its error messages.

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::common::{lock, names};
use crate::security::authorizer;
use crate::table::{check, new_version};
use crate::types::collation;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::map::KeyedSet;
use shardforge_base::routing::IndexRef;
use shardforge_base::table_lock::TableLockMode;
use shardforge_execute::columnar::table_columns::TableColumns;
use shardforge_execute::foreign_key::{ForeignLink, find_missing};
use shardforge_kv::knob;
use shardforge_parser::ast::{Name, ReferenceAction, References};
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::descriptor::{ColumnDescriptor, IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::foreign_key::{
    ForeignKeyDescriptor, KeyComparison, ReferentialAction,
};
use shardforge_planner::catalog::index::BuildPhase;
use shardforge_planner::catalog::snapshot::{Catalog, Reference, Relation};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::progress::LongOperation;
use shardforge_sql::context::references::encoded;
use shardforge_sql::context::temporary::is_temporary;
use shardforge_sql::store::rows::Locked;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::datum::Datum;

/// A foreign key that is not part of a descriptor yet.
pub(crate) struct ReferenceDraft {
    pub(crate) name: Option<Name>,
    pub(crate) columns: Vec<Name>,
    pub(crate) clause: References,
}

/// Adds a foreign key to the descriptor of a table. Locks the referenced table against writers and gives it a new
/// version.
pub(crate) async fn add(
    context: &ExecContext,
    table: &mut TableDescriptor,
    ReferenceDraft { name, columns, clause }: &ReferenceDraft,
) -> Result<(), SqlError> {
    // Lock the referenced table, unless the key refers to its own table.
    let is_own = clause.table.name().text == table.name
        && clause.table.schema().is_none_or(|schema| schema.text == table.schema);
    let locked = match is_own {
        true => None,
        false => {
            let find = |catalog: &Catalog| {
                let parent = names::table(context, catalog, &clause.table)?;
                check_persistence(table, &parent)?;
                // The lock would stop the writers of the table.
                context.authorize(
                    catalog,
                    Operation::AnyColumn(privilege::REFERENCES),
                    parent.oid,
                )?;
                Ok(Some(parent))
            };
            lock::bind_against(context, TableLockMode::ShareRowExclusive, find).await?
        }
    };

    // Describe the key, and check its types, its collations and the privileges of the role.
    let catalog = context.open.catalog().await?;
    let oid = context.new_number().await?;
    let parent = locked.as_ref().map_or(&*table, |locked| &*locked.value);
    let name = chosen_name(&catalog, table, name.as_ref(), columns)?;
    let key = describe(table, parent, oid, name, columns, clause, &catalog)?;
    check_columns(table, parent, &key)?;
    collation::check_reference(parent, &key, &catalog)?;
    authorizer::authorize_reference(context, &*context.open.catalog().await?, table.oid, &key)?;
    if locked.is_some() {
        let mode = Some(TableLockMode::ShareRowExclusive);
        raise_all(vec![key.table], table.oid, mode, context).await?;
    }
    table.foreign_keys.push(key);
    Ok(())
}

/// Fails with 42P16 unless both tables are permanent, or belong to the same session.
fn check_persistence(table: &TableDescriptor, parent: &TableDescriptor) -> Result<(), SqlError> {
    let message = match (is_temporary(&table.schema), is_temporary(&parent.schema)) {
        (false, true) => "constraints on permanent tables may reference only permanent tables",
        (true, false) => "constraints on temporary tables may reference only temporary tables",
        (true, true) if table.schema != parent.schema => {
            "constraints on temporary tables must involve temporary tables of this session"
        }
        (false, false) if parent.tuning.is_unlogged && !table.tuning.is_unlogged => {
            "constraints on permanent tables may reference only permanent tables"
        }
        (false, false) | (true, true) => return Ok(()),
    };
    Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message))
}

/// Makes the shards of a table and of its partitions refuse writers with plans of earlier statements. The caller changes
/// the one with the OID `except`.
pub(crate) async fn raise_versions(
    oid: u32,
    except: u32,
    context: &ExecContext,
) -> Result<(), SqlError> {
    raise_all(vec![oid], except, Some(TableLockMode::ShareRowExclusive), context).await
}

/// Does the same for the tables that refer to keys which the statement has moved. Their earlier plans lock keys in the old storage.
pub(crate) async fn fence_referring(context: &ExecContext) -> Result<(), SqlError> {
    let mut all = BTreeSet::new();
    for (table, index) in context.moved_keys.take() {
        all.extend(referring(&*context.open.catalog().await?, table, index));
    }
    if all.is_empty() {
        return Ok(());
    }

    // Wait for their writers.
    let catalog = context.open.catalog().await?;
    let tables = all.iter().filter_map(|oid| catalog.table_by_oid(*oid));
    let parts = tables.flat_map(|table| catalog.partition_tree(table)).map(|part| part.id);
    let ids = Vec::from_iter(parts.filter(|id| !context.open.is_new(*id)));
    let mode = TableLockMode::ShareRowExclusive;
    context.open.txn.lock_tables(&ids, mode, context.facts.wait).await?;
    raise_all(all.into_iter().collect(), 0, None, context).await
}

/// Waits for the writers of the tables that refer to a table, and excludes later ones. They would wait for its partitions with locked keys.
pub(crate) async fn lock_referring(oid: u32, context: &ExecContext) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let tables = referring(&catalog, oid, None).into_iter();
    let tables = tables.filter_map(|oid| catalog.table_by_oid(oid));
    for table in tables.filter(|table| !context.open.is_new(table.id)) {
        let mode = TableLockMode::ShareRowExclusive;
        context.open.txn.take_table_lock(table.id, mode, context.facts.wait).await?;
    }
    Ok(())
}

/// Records the unique indexes whose former entries a new descriptor no longer keeps, for [`fence_referring`].
pub(crate) fn note_moved_keys(old: &TableDescriptor, new: &TableDescriptor, context: &ExecContext) {
    let is_gone =
        |index: &IndexDescriptor| new.indexes.iter().all(|new_index| new_index.id != index.id);
    for index in old.indexes.iter().filter(|index| index.unique && is_gone(index)) {
        // In this phase of REINDEX CONCURRENTLY, the copy has the former entries of its original.
        let build = index.options.build.filter(|build| build.phase == BuildPhase::Replaced);
        let oid = build.and_then(|build| build.replaces).unwrap_or(index.oid);
        context.moved_keys.borrow_mut().push((new.oid, Some(oid)));
    }
}

/// Returns the OIDs of the tables that refer to one index of a table or partition, or with `None` to any.
fn referring(catalog: &Catalog, table: u32, index: Option<u32>) -> Vec<u32> {
    let Some(table) = catalog.table_by_oid(table) else { return Vec::new() };
    let copy = |oid| catalog.index_in(table, oid).map(|at| table.indexes[at].oid);
    let all = catalog.ancestors(table).flat_map(|ancestor| catalog.references_to(ancestor.oid));
    all.filter(|(referring_table, at)| {
        index.is_none() || copy(referring_table.foreign_keys[*at].index) == index
    })
    .map(|reference| reference.0.oid)
    .collect()
}

/// Gives the tables that refer to an index new versions, and disturbs no writer. Returns the fences against the earlier versions.
pub(crate) async fn renew_referring(
    table: u32,
    index: u32,
    context: &ExecContext,
) -> Result<Vec<IndexRef>, SqlError> {
    let catalog = context.open.catalog().await?;
    let mut fences = Vec::new();
    let roots = referring(&catalog, table, Some(index));
    let roots = roots.into_iter().filter_map(|oid| catalog.table_by_oid(oid));
    for oid in BTreeSet::from_iter(
        roots.flat_map(|root| catalog.partition_tree(root)).map(|partition| partition.oid),
    ) {
        let find = |catalog: &Catalog| Ok(catalog.table_by_oid(oid).cloned());
        let Some(locked) = lock::bind_against(context, None, find).await? else { continue };
        fences.push(TableAccess::new(Rc::clone(&locked.value)).rows());
        renew(&locked, context).await?;
    }
    Ok(fences)
}

/// Publishes the same descriptor under the next version.
async fn renew(locked: &Locked<TableDescriptor>, context: &ExecContext) -> Result<(), SqlError> {
    let new = TableDescriptor { version: locked.value.version + 1, ..(*locked.value).clone() };
    new_version::replace(context, locked, &new).await
}

/// Locks tables in a mode, each before its partitions and these in their order, and gives them new versions.
async fn raise_all(
    mut open: Vec<u32>,
    except: u32,
    mode: Option<TableLockMode>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    while let Some(oid) = open.pop() {
        let find = |catalog: &Catalog| Ok(catalog.table_by_oid(oid).cloned());
        let Some(locked) = lock::bind_against(context, mode, find).await? else { continue };
        if let Some(partitioning) = locked.value.routing() {
            open.extend(partitioning.parts.iter().rev().map(|part| part.oid));
        }
        if oid != except && !context.open.is_new(locked.value.id) {
            lock::fence(context, &locked).await?;
            renew(&locked, context).await?;
        }
    }
    Ok(())
}

/// Returns the name of a new foreign key.
fn chosen_name(
    catalog: &Catalog,
    table: &TableDescriptor,
    name: Option<&Name>,
    columns: &[Name],
) -> Result<String, SqlError> {
    if let Some(name) = name {
        check::check_unused(table, &name.text)?;
        return Ok(name.text.clone());
    }
    let joined: Vec<&str> = columns.iter().map(|column| column.text.as_str()).collect();
    let joined = joined.join("_");
    Ok(names::choose_unless(&table.name, &joined, "fkey", |name| {
        check::has_constraint(table, name)
            || catalog.has_constraint_beside(table, name)
            || catalog.relation(table.database, &[], Some(&table.schema), name).is_some()
    }))
}

/// Returns the descriptor of a foreign key.
fn describe(
    table: &TableDescriptor,
    parent: &TableDescriptor,
    oid: u32,
    name: String,
    columns: &[Name],
    clause: &References,
    catalog: &Catalog,
) -> Result<ForeignKeyDescriptor, SqlError> {
    // Resolve the columns of both tables.
    let referring = columns_of(table, columns)?;
    let (index, referenced) = referenced(parent, &clause.columns, catalog)?;
    if referring.len() != referenced.len() {
        let message = "number of referencing and referenced columns for foreign key disagree";
        return Err(SqlError::new(sqlstate::INVALID_FOREIGN_KEY, message));
    }

    // An action cannot write to a generated column.
    let sets = |action| matches!(action, ReferenceAction::SetNull | ReferenceAction::SetDefault);
    let updates = sets(clause.on_update) || clause.on_update == ReferenceAction::Cascade;
    if (updates || sets(clause.on_delete)) && referring.iter().any(|column| column.is_computed()) {
        let event = if updates { "UPDATE" } else { "DELETE" };
        return Err(SqlError::new(
            sqlstate::SYNTAX_ERROR,
            format!(
                "invalid ON {event} action for foreign key constraint containing generated column"
            ),
        ));
    }

    // The columns of ON DELETE SET must be part of the key.
    let mut set_columns = Vec::with_capacity(clause.set_columns.len());
    for column in columns_of(table, &clause.set_columns)? {
        if !referring.iter().any(|known| known.id == column.id) {
            let message = format!(
                "column \"{}\" referenced in ON DELETE SET action must be part of foreign key",
                column.name
            );
            return Err(SqlError::new(sqlstate::INVALID_COLUMN_REFERENCE, message));
        }
        if !set_columns.contains(&column.id) {
            set_columns.push(column.id);
        }
    }
    Ok(ForeignKeyDescriptor {
        oid,
        name,
        columns: referring.iter().map(|column| column.id).collect(),
        table: parent.oid,
        referenced: referenced.iter().map(|column| column.id).collect(),
        index: index.oid,
        match_full: clause.match_full,
        on_delete: action(clause.on_delete),
        on_update: action(clause.on_update),
        set_columns,
        deferrable: clause.deferrable,
        deferred: clause.deferred,
        valid: !clause.not_valid,
    })
}

fn action(action: ReferenceAction) -> ReferentialAction {
    match action {
        ReferenceAction::NoAction => ReferentialAction::NoAction,
        ReferenceAction::Restrict => ReferentialAction::Restrict,
        ReferenceAction::Cascade => ReferentialAction::Cascade,
        ReferenceAction::SetNull => ReferentialAction::SetNull,
        ReferenceAction::SetDefault => ReferentialAction::SetDefault,
    }
}

fn columns_of<'a>(
    table: &'a TableDescriptor,
    names: &[Name],
) -> Result<Vec<&'a ColumnDescriptor>, SqlError> {
    let column = |name: &Name| {
        let found = table.columns.iter().find(|column| column.name == name.text);
        found.ok_or_else(|| {
            let message =
                format!("column \"{name}\" referenced in foreign key constraint does not exist");
            SqlError::new(sqlstate::UNDEFINED_COLUMN, message)
        })
    };
    names.iter().map(column).collect()
}

/// Returns the referenced index and its columns in the order of the foreign key.
fn referenced<'a>(
    parent: &'a TableDescriptor,
    names: &[Name],
    catalog: &Catalog,
) -> Result<(&'a IndexDescriptor, Vec<&'a ColumnDescriptor>), SqlError> {
    let key_of = |index: &'a IndexDescriptor| {
        index.columns.iter().map(|key| &parent.columns[usize::from(key.column)])
    };
    let deferrable = |kind: &str| {
        let message =
            format!("cannot use a deferrable {kind} for referenced table \"{}\"", parent.name);
        Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
    };

    // Without a list of columns, the key refers to the primary key.
    if names.is_empty() {
        let Some(primary) = parent.declared_key().filter(|index| index.options.build.is_none())
        else {
            let message =
                format!("there is no primary key for referenced table \"{}\"", parent.name);
            return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message));
        };
        return if primary.unique {
            Ok((primary, key_of(primary).collect()))
        } else {
            deferrable("primary key")
        };
    }
    let columns = columns_of(parent, names)?;
    let is_repeated =
        |(at, column): (usize, &&ColumnDescriptor)| columns[..at].iter().any(|c| c.id == column.id);
    if columns.iter().enumerate().any(is_repeated) {
        let message = "foreign key referenced-columns list must not contain duplicates";
        return Err(SqlError::new(sqlstate::INVALID_FOREIGN_KEY, message));
    }

    // Find a complete unique index on exactly these columns, in any order.
    let fits = |index: &&'a IndexDescriptor| {
        index.is_key()
            && index.options.stored().next().is_none()
            && index.options.build.is_none()
            && index.columns.len() == columns.len()
            && key_of(index).all(|key| columns.iter().any(|column| column.id == key.id))
    };

    // Prefer one that is not deferrable, and then one with the collations of its columns.
    match parent.indexes.iter().filter(fits).min_by_key(|index| {
        (!index.unique, !collation::compares_as_columns(parent, index, catalog))
    }) {
        Some(index) if !index.unique => deferrable("unique constraint"),
        Some(index) => Ok((index, columns)),
        None => {
            let message = format!(
                "there is no unique constraint matching given keys for referenced table \"{}\"",
                parent.name
            );
            Err(SqlError::new(sqlstate::INVALID_FOREIGN_KEY, message))
        }
    }
}

/// Fails unless values of the two columns can be compared as keys.
fn check_types(name: &str, from: &ColumnDescriptor, to: &ColumnDescriptor) -> Result<(), SqlError> {
    let comparison = KeyComparison::of(&from.ty, &to.ty);
    if comparison.is_some_and(|kind| kind != KeyComparison::Alike || !from.ty.has_tsquery()) {
        return Ok(());
    }
    let one = from.ty.base_name();
    let other = to.ty.base_name();
    if comparison.is_some() {
        let what = format!("a foreign key from type {one} to type {other}");
        return Err(SqlError::unsupported(what));
    }
    let message = format!("foreign key constraint \"{name}\" cannot be implemented");
    Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message).detail(format!(
        "Key columns \"{}\" and \"{}\" are of incompatible types: {one} and {other}.",
        from.name, to.name
    )))
}

/// Checks that all rows of a locked table satisfy one of its foreign keys. `table` contains the key and is not stored
/// yet.
pub(crate) async fn validate(
    context: &ExecContext,
    table: &Rc<TableDescriptor>,
    key: &ForeignKeyDescriptor,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let parent = match catalog.relation_by_oid(key.table) {
        Some(Relation::Table(parent)) if parent.oid != table.oid => Rc::clone(parent),
        _ => Rc::clone(table), // refers to itself
    };
    let link = ForeignLink::new(&catalog, table, key, &parent)?;
    let ordinal = |id: &u16| table.columns.iter().position(|column| column.id == *id);
    let ordinals = key.columns.iter().filter_map(ordinal).collect();
    let mut columns = TableColumns::new(Rc::new(TableAccess::new(Rc::clone(table))), ordinals);
    let report = context.report_progress(LongOperation::Validate, table.oid);

    // Many rows refer to the same one. So only the first use of some values is checked.
    let mut checked = KeyedSet::default();
    let mut checked_bytes = 0;
    while let Some(batches) = columns.next(context).await? {
        let mut unchecked = Vec::new();
        for batch in batches {
            for values in batch.rows().filter(|values| !values.iter().all(Datum::is_null)) {
                let bytes = encoded(&values);
                let size = bytes.capacity() + 2 * size_of::<Vec<u8>>();
                if checked.insert(bytes) {
                    checked_bytes += size;
                    unchecked.push(values);
                }
            }
            report.add_rows(batch.len);
            context.tick(batch.len / 4).await;
        }
        if let Some(missing) = find_missing(&link, &unchecked, false, context).await? {
            return Err(link.missing(missing, context));
        }
        if knob::validated_keys_bytes() < checked_bytes {
            (checked, checked_bytes) = Default::default();
        }
    }
    Ok(())
}

/// Checks the foreign keys from and to some columns of a table and of its partitions, after these have got new values.
pub(crate) async fn validate_converted(
    oid: u32,
    names: &[String],
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let mut all = std::collections::BTreeSet::new();
    for table in catalog.table_by_oid(oid).into_iter().flat_map(|root| catalog.partition_tree(root))
    {
        let has = |ids: &[u16]| {
            ids.iter()
                .filter_map(|id| table.column_by_id(*id))
                .any(|column| names.contains(&column.name))
        };
        let others = catalog
            .references_to(table.oid)
            .iter()
            .flat_map(|reference| catalog.partition_tree(&reference.0));
        for child in others.chain([table]) {
            let keys = child.foreign_keys.iter().filter(|key| {
                child.oid == table.oid && has(&key.columns)
                    || key.table == table.oid && has(&key.referenced)
            });
            all.extend(keys.filter(|key| key.valid).map(|key| (child.oid, key.oid, key.table)));
        }
    }
    // The rows of both tables must stay as they are until the commit.
    for table in std::collections::BTreeSet::from_iter(
        all.iter().flat_map(|reference| [reference.0, reference.2]),
    ) {
        raise_versions(table, oid, context).await?;
    }
    for (child, key, _) in all {
        if let Some(child) = context.open.catalog().await?.table_by_oid(child)
            && let Some(key) = child.foreign_keys.iter().find(|foreign_key| foreign_key.oid == key)
        {
            validate(context, child, key).await?;
        }
    }
    Ok(())
}

/// Returns the error for an object on which foreign keys depend. `what` is the object, and `index` the index that they
/// need.
/// Each pair has a dependent object, and the part on which it depends.
pub(crate) fn depended_on(
    what: &str,
    dependents: impl IntoIterator<Item = (String, String)>,
) -> SqlError {
    let lines =
        dependents.into_iter().map(|(dependent, part)| format!("{dependent} depends on {part}"));
    let lines: Vec<String> = lines.collect();
    let message = format!("cannot drop {what} because other objects depend on it");
    SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .detail(lines.join("\n"))
        .hint("Use DROP ... CASCADE to drop the dependent objects too.")
}

/// Returns the description of a foreign key in messages.
pub(crate) fn shown(reference: &Reference) -> String {
    let (table, at) = reference;
    format!("constraint {} on table {}", table.foreign_keys[*at].name, table.name)
}

/// Fails if the values of a foreign key of `table` could not be compared with the referenced ones of `parent`.
pub(crate) fn check_columns(
    table: &TableDescriptor,
    parent: &TableDescriptor,
    key: &ForeignKeyDescriptor,
) -> Result<(), SqlError> {
    for (from, to) in key.columns.iter().zip(&key.referenced) {
        if let (Some(from), Some(to)) = (table.column_by_id(*from), parent.column_by_id(*to)) {
            check_types(&key.name, from, to)?;
        }
    }
    Ok(())
}

/// Locks the tables to which the foreign keys of `old` refer, except for the `kept` keys. PostgreSQL drops triggers of these tables.
pub(crate) async fn lock_referenced(
    old: &TableDescriptor,
    kept: &[ForeignKeyDescriptor],
    context: &ExecContext,
) -> Result<(), SqlError> {
    let txn = &context.open.txn;
    let mode = TableLockMode::AccessExclusive;
    let Some(committed) = context.services.catalog.newest() else { return Ok(()) };
    let dropped = old.foreign_keys.iter().filter(|key| kept.iter().all(|kept| kept.oid != key.oid));
    // The copy of a key in a partition has no triggers there.
    let dropped = dropped.filter(|key| old.original_of(key.oid).is_none());
    for table in dropped.filter_map(|key| committed.table_by_oid(key.table)) {
        for part in committed.partition_tree(table) {
            if !txn.table_modes(part.id).contains(mode) {
                txn.take_table_lock(part.id, mode, context.facts.wait).await?;
            }
        }
    }
    Ok(())
}

/// Removes a foreign key, because the referenced table, column or key is dropped.
pub(crate) async fn remove(context: &ExecContext, table: u32, key: u32) -> Result<(), SqlError> {
    let find = |catalog: &Catalog| Ok(catalog.table_by_oid(table).cloned());
    let Some(locked) = lock::bind(context, find).await? else { return Ok(()) };
    lock::fence(context, &locked).await?;
    let mut new = (*locked.value).clone();
    new.version += 1;
    new.foreign_keys.retain(|known| known.oid != key);
    new_version::replace(context, &locked, &new).await
}

/// Adds a foreign key to a table that exists.
pub(crate) async fn add_to(
    context: &ExecContext,
    locked: &Locked<TableDescriptor>,
    reference: &ReferenceDraft,
) -> Result<(), SqlError> {
    lock::fence(context, locked).await?;
    let mut new = TableDescriptor { version: locked.value.version + 1, ..(*locked.value).clone() };
    add(context, &mut new, reference).await?;
    let new = Rc::new(new);
    if let Some(key) = new.foreign_keys.last().filter(|key| key.valid) {
        validate(context, &new, key).await?;
    }
    new_version::replace(context, locked, &new).await
}

/// Checks the rows of a table with a `NOT VALID` foreign key. Returns `false` if the table has no such foreign key.
pub(crate) async fn validate_constraint(
    context: &ExecContext,
    locked: &Locked<TableDescriptor>,
    name: &Name,
) -> Result<bool, SqlError> {
    let Some(at) = position(&locked.value, name) else { return Ok(false) };
    if locked.value.foreign_keys[at].valid {
        return Ok(true);
    }
    lock::fence(context, locked).await?;
    let mut new = TableDescriptor { version: locked.value.version + 1, ..(*locked.value).clone() };
    new.foreign_keys[at].valid = true;
    let new = Rc::new(new);
    validate(context, &new, &new.foreign_keys[at]).await?;
    new_version::replace(context, locked, &new).await?;
    Ok(true)
}

fn position(table: &TableDescriptor, name: &Name) -> Option<usize> {
    table.foreign_keys.iter().position(|key| key.name == name.text)
}

/// ALTER CONSTRAINT. With `deferred`, the key is deferrable, and may be initially deferred.
pub(crate) async fn set_timing(
    table: &mut TableDescriptor,
    name: &Name,
    deferred: Option<bool>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let fails = |state, problem: &str| {
        Err(SqlError::new(
            state,
            format!("constraint \"{name}\" of relation \"{}\" {problem}", table.name),
        ))
    };
    let at = match position(table, name) {
        Some(at) if table.original_of(table.foreign_keys[at].oid).is_none() => at,
        Some(_) => {
            return fails(
                sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "is derived from that of its partitioned table",
            );
        }
        None if check::has_constraint(table, &name.text) => {
            return fails(sqlstate::WRONG_OBJECT_TYPE, "is not a foreign key constraint");
        }
        None => return fails(sqlstate::UNDEFINED_OBJECT, "does not exist"),
    };
    shardforge_execute::foreign_key::settle_table(table.oid, context).await?;
    let key = &mut table.foreign_keys[at];
    (key.deferrable, key.deferred) = (deferred.is_some(), deferred == Some(true));
    Ok(())
}
