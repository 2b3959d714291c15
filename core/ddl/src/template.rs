//! Copies the objects and rows of a template into a new database. See `docs/decisions/1040-templates.md`.

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::common::lock::LOOKUP_ROWS;
use crate::common::names;
use crate::database;
use crate::table::backfill::Rows;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::table_lock::TableLockMode;
use shardforge_execute::write::TableWriter;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::{CommandNumber, LockWait, WriteKind};
use shardforge_planner::catalog::authorize::{Authority, Reach};
use shardforge_planner::catalog::descriptor::{DatabaseDescriptor, TableDescriptor};
use shardforge_planner::catalog::index::BuildPhase;
use shardforge_planner::catalog::renumber::{Renumbering, contains_oids};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::system_table::{Descriptor, SystemTable};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::progress::LongOperation;
use shardforge_sql::context::temporary::is_temporary;
use shardforge_sql::store::large_object::{
    LARGE_OBJECT_TABLES, LargeObject, LargeObjectId, LargeObjectScan, OBJECTS, PAGE_BYTES,
};
use shardforge_sql::store::rows;
use shardforge_sql::store::table_access::TableAccess;

/// Returns the template with a name, or `None` for an empty one. Fails with 3D000 or 42501.
async fn find(
    name: &str,
    context: &ExecContext,
) -> Result<Option<Rc<DatabaseDescriptor>>, SqlError> {
    let catalog = context.open.catalog().await?;
    let found = catalog.database(name).cloned();
    let authority = context.authority(&catalog);
    if matches!(name, "template0" | "template1") {
        // A superuser can give such a database to an ordinary role. The objects of that role must not reach the databases of others.
        return Ok(found.filter(|database| {
            database.is_template && Authority { role: database.owner, ..authority }.is_superuser()
        }));
    }
    let Some(found) = found else {
        let message = format!("template database \"{name}\" does not exist");
        return Err(SqlError::new(sqlstate::INVALID_CATALOG_NAME, message));
    };
    if !found.is_template && !authority.reaches(found.owner, Reach::Privileges) {
        return Err(context.denied(format!("permission denied to copy database \"{name}\"")));
    }
    Ok(Some(found))
}

fn in_use(name: &str) -> SqlError {
    let message = format!("source database \"{name}\" is being accessed by other users");
    SqlError::new(sqlstate::OBJECT_IN_USE, message)
}

fn is_changing(name: &str) -> SqlError {
    in_use(name).detail("A schema change is running in it.")
}

/// As [`find`], and prevents its DROP. The transaction then reads all that the last sessions of the template have committed.
pub(crate) async fn hold(
    name: &str,
    context: &ExecContext,
) -> Result<Option<Rc<DatabaseDescriptor>>, SqlError> {
    let Some(found) = find(name, context).await? else { return Ok(None) };
    if database::has_other_sessions(name, context).await {
        return Err(in_use(name));
    }
    let txn = &context.open.txn;
    rows::share(txn, SystemTable::Databases, found.key(), context.facts.wait).await?;
    // A table stays closed after a schema change until its next use.
    for table in context.open.catalog().await?.tables(found.oid) {
        context.tick(1).await;
        if !txn.use_table(table.id, TableLockMode::AccessShare) {
            match txn.await_table(table.id, TableLockMode::AccessShare, LockWait::No).await {
                Err(TxnError::LockTimeout) => return Err(is_changing(name)),
                other => other?,
            }
        }
    }
    txn.renew_timestamp().await?;
    context.open.renew_catalog(&context.services).await?;
    database::check_no_prepared(context, name).await?;
    find(name, context).await
}

/// Creates a database as the copy of a template that [`hold`] has just returned.
pub(crate) async fn copy(
    template: &DatabaseDescriptor,
    new: DatabaseDescriptor,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let txn = &context.open.txn;
    let old = context.open.catalog().await?;
    let at = txn.read_timestamp();
    let mut map = Renumbering::new(&old, (template.oid, new.oid));
    let mut tables =
        Vec::from_iter(old.tables(template.oid).filter(|table| !is_temporary(&table.schema)));

    // The template must have nothing that cannot be copied, and no table that is being changed.
    if !old.publications(template.oid).is_empty() {
        map.refuse("a publication");
    }
    for table in &tables {
        context.tick(1).await;
        check_partitioning(table, &mut map)?;
        if has_job(table) || !txn.use_table(table.id, TableLockMode::AccessShare) {
            return Err(is_changing(&template.name));
        }
    }

    // Copy the definitions with new OIDs, and the large objects.
    database::insert(&new, context).await?;
    let catalog = copy_definitions(&mut map, context).await?;
    let mut inside = Box::new(context.child(Rc::from([])));
    inside.facts.database = Rc::new(new);
    copy_large_objects(template.oid, &mut map, &inside).await?;

    // Claim the names of the relations, and copy the positions of the sequences.
    for relation in old.relations(template.oid) {
        context.tick(LOOKUP_ROWS).await;
        let Some(oid) = map.number(relation.oid()) else { continue };
        names::claim(&inside, relation.schema(), relation.name(), oid).await?;
        if let Some((from, to)) =
            old.sequence_by_oid(relation.oid()).zip(catalog.sequence_by_oid(oid))
        {
            let services = &context.services;
            let (value, is_called) =
                services.common.numbers.state(&services.source, txn, from).await?;
            context.open.restart_sequence(Rc::clone(to));
            context.open.set_restarted(oid, value, is_called);
        }
    }
    // A routine in an index may read other tables.
    tables.sort_by_cached_key(|table| {
        let mut texts = table.indexes.iter().flat_map(|index| index.options.stored());
        (texts.any(|text| text.uses().any(|oid| old.summary(oid).is_some())), table.oid)
    });

    // Copy the rows of each table as its owner.
    for from in tables {
        let to = map.number(from.oid).and_then(|oid| catalog.table_by_oid(oid));
        let to =
            to.ok_or_else(|| SqlError::new(sqlstate::INTERNAL_ERROR, "a table has no copy"))?;
        context.open.made_table(to.id);
        if !to.has_parts() {
            let owners = Box::new(inside.as_owner(&catalog, to.owner));
            Box::pin(copy_rows([from, to], &mut map, &owners)).await?;
        }
    }
    check_plain_oids(template.oid, &mut map, context).await?;

    // Keep the roles that the copies refer to from being dropped.
    let roles = map.roles.iter().filter(|oid| old.security.roles.get(*oid).is_some());
    context.named_roles.borrow_mut().extend(roles);
    // A session may have entered the template meanwhile.
    if txn.read_timestamp() != at {
        return Err(TxnError::Serialization("the template was not read at one timestamp").into());
    }
    Ok(())
}

fn has_job(table: &TableDescriptor) -> bool {
    let mut builds = table.indexes.iter().filter_map(|index| index.options.build);
    table.open_jobs().any(|(job, _)| !job.attempts.is_abandoned)
        || builds.any(|build| build.phase != BuildPhase::Failed)
}

/// Fails with 0A000 unless each row can stay in the copy of its partition.
fn check_partitioning(table: &TableDescriptor, map: &mut Renumbering<'_>) -> Result<(), SqlError> {
    let Some(partitioning) = &table.partitioning else { return Ok(()) };
    let columns = partitioning
        .key
        .ordinals(table)
        .filter_map(|at| table.columns.get(at))
        .map(|column| &column.ty);
    if columns
        .chain(partitioning.key.options.expressions.iter().map(|expression| &expression.1))
        .any(contains_oids)
    {
        map.refuse("OIDs in a partition key");
    }
    map.check()
}

/// Writes all descriptors with new numbers. Returns the catalog that contains them.
async fn copy_definitions(
    map: &mut Renumbering<'_>,
    context: &ExecContext,
) -> Result<Rc<Catalog>, SqlError> {
    let mut objects = Vec::new();
    let mut numbers = BTreeSet::new();
    for table in Renumbering::tables() {
        for object in map.objects(table) {
            context.tick(LOOKUP_ROWS).await;
            object.define(map);
            objects.push(object);
        }
    }
    for _ in 0..map.count() {
        numbers.insert(context.new_number().await?);
    }
    context.nesting.new_numbers.take(); // default privileges do not apply
    map.assign(numbers);
    for object in objects {
        context.tick(LOOKUP_ROWS).await;
        let (table, key, row) = object.copy(map);
        map.check()?;
        rows::insert(&context.open.txn, table, key, row).await?;
    }
    context.open.catalog_changed();
    context.open.catalog().await
}

/// Loads the rows of a table into its copy, and computes their index entries. It checks no constraint and fires no trigger.
async fn copy_rows(
    tables: [&Rc<TableDescriptor>; 2],
    map: &mut Renumbering<'_>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let [source, target] = tables.map(|table| Rc::new(TableAccess::new(Rc::clone(table))));
    let columns = target.descriptor.columns.iter().enumerate();
    let with_oids = Vec::from_iter(columns.filter(|(_, column)| contains_oids(&column.ty)));
    let report = context.report_progress(LongOperation::Rewrite, source.descriptor.oid);
    let mut rows = Rows::new(&source, &report);
    let mut writer = TableWriter::new(context, Rc::clone(&target));
    let held = context.memory_bytes();
    while let Some(batch) = rows.next(context).await? {
        for found in batch {
            // A stored row contains no number of a type.
            let mut row = target.decode(&found.row)?;
            with_oids.iter().for_each(|(at, column)| map.value(&mut row[*at], &column.ty));
            writer.insert_unchecked(&row).await?;
        }
        map.check()?;
        context.references.borrow_mut().entries.clear();
        context.release_to(held);
    }
    writer.finish().await
}

/// Copies the large objects into the database of the context. They keep their OIDs.
async fn copy_large_objects(
    template: u32,
    map: &mut Renumbering<'_>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let txn = &context.open.txn;
    let database = context.facts.database.oid;
    for table in LARGE_OBJECT_TABLES {
        let mut scan = LargeObjectScan::new(table, &[template]);
        while let Some(batch) = scan.next(txn, CommandNumber::NEWEST).await? {
            context.tick(batch.len()).await;
            let mut writes = Vec::with_capacity(batch.len());
            for found in batch {
                let (id, page) = LargeObjectId::of_key(&found.key);
                let id = LargeObjectId { database, ..id };
                let key = if table == OBJECTS {
                    let LargeObject { owner, list, size: _, has_comment: _ } =
                        LargeObject::decode(&found)?;
                    map.roles.extend(list.iter().flatten().map(|item| item.grantee).chain([owner]));
                    id.key()
                } else {
                    id.page_key(u64::from(page) * PAGE_BYTES)
                };
                writes.push(id.write(table, key, WriteKind::Put(found.row), None));
            }
            txn.write(writes).await?;
        }
    }
    Ok(())
}

/// Fails with 0A000 if a value of the type `oid` names an object with a new number, and no large object.
async fn check_plain_oids(
    database: u32,
    map: &mut Renumbering<'_>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    for oid in std::mem::take(&mut map.ambiguous) {
        context.tick(LOOKUP_ROWS).await;
        let id = LargeObjectId { database, oid };
        if id.find(&context.open.txn, CommandNumber::NEWEST).await?.is_none() {
            map.refuse("the number of one of its objects in a value of type oid");
            break;
        }
    }
    map.check()
}
