//! Creates a replication slot. The first one of a database makes its transactions record their changes.
//!
//! It sets a flag of the database, and then gives one table after the other a new version. The shards refuse writers with an earlier
//! one. A transaction that creates a table shares the lock of its database, so it ends before the flag is set, or checks it at its commit.

use std::rc::Rc;

use super::slots::{self, ReplicationSlot, ReplicationSlots, SlotHold, SlotPhase};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_base::table_lock::TableLockMode;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::knob;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::LockWait;
use shardforge_planner::catalog::descriptor::{DatabaseDescriptor, TableDescriptor};
use shardforge_planner::catalog::system_table::{Descriptor, SystemTable};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::services::Services;
use shardforge_sql::store::publish;
use shardforge_sql::store::rows;
use shardforge_sql::store::table_access::TableAccess;

/// Creates a slot. Returns a transaction whose snapshot has exactly the commits that the slot does not get.
///
/// # Errors
///
/// 42501; 42602 or 42710 for the name; 53400 if there are too many slots; 0A000 for another plugin than `pgoutput`.
pub async fn create(
    context: &ExecContext,
    [name, plugin]: [&str; 2],
    is_temporary: bool,
) -> Result<Transaction, SqlError> {
    let holder = slots::authorize(context, "create", name)?;
    let services = &context.services;
    check(context, name, plugin)?;
    let hold = SlotHold::new(services, name);
    let database = &context.facts.database;
    let slot = ReplicationSlot {
        database: database.oid,
        confirmed: Timestamp::ZERO,
        phase: SlotPhase::Starting,
        is_temporary,
        holder,
        turn: hold.turn,
    };

    // Store the slot as starting. If the database may have writers that do not record, turn recording on
    // and wait for the earlier writers of each table.
    if ReplicationSlots::edit(services, |all, now| {
        add(all, name, ReplicationSlot { confirmed: now, ..slot })
    })
    .await?
    {
        patiently(services, async |txn, wait| set_recording(txn, database, true, wait).await)
            .await?;
        let catalog = services.catalog.refresh(&services.source).await?;
        if !catalog.publications(database.oid).is_empty() {
            for table in catalog
                .tables(database.oid)
                .filter(|table| !shardforge_sql::context::temporary::is_temporary(&table.schema))
            {
                patiently(services, async |txn, wait| {
                    exclude_earlier_writers(services, txn, table.oid, wait).await
                })
                .await?;
            }
        }
    }

    // The slot becomes ready at the timestamp of the snapshot.
    let snapshot = slots::begin(services).await?;
    let ready = (SlotPhase::Ready, snapshot.read_timestamp());
    ReplicationSlots::edit(services, |all, _| {
        hold.find(all).map(|stored_slot| (stored_slot.phase, stored_slot.confirmed) = ready)
    })
    .await?;

    // The session keeps a temporary slot. A permanent one is released for its consumer.
    if is_temporary {
        context.facts.objects.slots.borrow_mut().insert(name.to_owned(), Box::new(hold));
    } else {
        hold.release(false).await?;
    }
    Ok(snapshot)
}

/// Creates a slot that keeps the old row versions of all databases. Returns its position.
pub(super) async fn create_for_backup(
    context: &ExecContext,
    name: &str,
) -> Result<Timestamp, SqlError> {
    context.authorize_built_in("shardforge_export_changes")?;
    slots::authorize(context, "create", name)?;
    check(context, name, "pgoutput")?;
    let turn = context.services.random();
    let slot = |confirmed| ReplicationSlot {
        database: 0,
        confirmed,
        phase: SlotPhase::Ready,
        is_temporary: false,
        holder: None,
        turn,
    };
    ReplicationSlots::edit(&context.services, |all, now| add(all, name, slot(now)).map(|_| now))
        .await
}

/// Fails with 42602 unless a slot can have this name.
pub fn check_name(name: &str) -> Result<(), SqlError> {
    if (1..64).contains(&name.len())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
    {
        return Ok(());
    }
    Err(SqlError::new(sqlstate::INVALID_NAME, format!("invalid replication slot name \"{name}\""))
        .hint("Use 1 to 63 lower case letters, digits and underscores."))
}

/// Drops a slot. With `waits` it waits for the session that uses it.
pub async fn remove(context: &ExecContext, name: &str, waits: bool) -> Result<(), SqlError> {
    SlotHold::acquire(context, "drop", name, waits).await?.release(true).await?;
    context.facts.objects.slots.borrow_mut().remove(name);
    Ok(())
}

/// Returns the error for a consumer that wants a transaction at its PREPARE.
pub fn two_phase() -> SqlError {
    SqlError::unsupported("two-phase decoding")
        .hint("A prepared transaction is sent at its COMMIT PREPARED.")
}

fn check(context: &ExecContext, name: &str, plugin: &str) -> Result<(), SqlError> {
    let open = &context.open;
    check_name(name)?;
    if plugin != "pgoutput" {
        Err(SqlError::unsupported(format!("the output plugin \"{plugin}\"")).hint("Use pgoutput."))
    } else if open.txn.has_writes()
        || open.txn.may_lock_objects()
        || open
            .txn
            .table_uses()
            .iter()
            .any(|table_use| table_use.1.contains(TableLockMode::RowExclusive))
    {
        // The slot would wait for this transaction.
        Err(SqlError::new(
            sqlstate::ACTIVE_SQL_TRANSACTION,
            "cannot create logical replication slot in transaction that has performed writes or holds locks",
        ))
    } else {
        Ok(())
    }
}

/// Adds a slot. Returns whether its database may have writers that do not record.
fn add(all: &mut ReplicationSlots, name: &str, new: ReplicationSlot) -> Result<bool, SqlError> {
    let turn = new.turn;
    let database = new.database;
    if all.0.insert(name.to_owned(), new).is_some_and(|old| old.turn != turn) {
        Err(SqlError::new(
            sqlstate::DUPLICATE_OBJECT,
            format!("replication slot \"{name}\" already exists"),
        ))
    } else if limit::SLOTS_MAX < all.0.len() {
        Err(SqlError::new(
            sqlstate::CONFIGURATION_LIMIT_EXCEEDED,
            "all replication slots are in use",
        ))
    } else {
        Ok(all.valid_in(database).all(|slot| slot.phase != SlotPhase::Ready))
    }
}

/// Commits work whose locks others may hold. They pass between two attempts, and each attempt waits longer. Only the client ends the wait.
async fn patiently(
    services: &Services,
    work: impl AsyncFn(&Transaction, LockWait) -> Result<(), SqlError>,
) -> Result<(), SqlError> {
    let mut wait = knob::slot_wait();
    loop {
        match slots::commit(services, async |txn| work(txn, LockWait::Timeout(wait)).await).await {
            Err(error) if error.state == sqlstate::LOCK_NOT_AVAILABLE => {
                services.clock.sleep(knob::slot_wait()).await;
                wait = wait.saturating_add(wait / 4);
            }
            done => return done,
        }
    }
}

pub(super) async fn set_recording(
    txn: &Transaction,
    database: &DatabaseDescriptor,
    records_changes: bool,
    wait: LockWait,
) -> Result<(), SqlError> {
    if records_changes {
        txn.begin_definitions(SystemTable::definitions).await?;
        txn.lock_object(database.oid, LockMode::Exclusive, wait).await?;
    }
    let locked = rows::lock::<DatabaseDescriptor>(txn, database.key(), wait).await?;
    let locked = locked
        .filter(|stored_database| stored_database.value.oid == database.oid)
        .ok_or(TxnError::Serialization("the database was renamed or dropped"))?;
    txn.changes_catalog();
    Ok(rows::replace(
        txn,
        &locked,
        &DatabaseDescriptor { records_changes, ..(*locked.value).clone() },
    )
    .await?)
}

async fn exclude_earlier_writers(
    services: &Services,
    txn: &Transaction,
    oid: u32,
    wait: LockWait,
) -> Result<(), SqlError> {
    let catalog = services.catalog.of(txn).await?;
    let Some(table) = catalog.table_by_oid(oid) else { return Ok(()) };
    txn.lock_tables(&[table.id], TableLockMode::ShareRowExclusive, wait).await?;
    let Some(locked) = rows::lock::<TableDescriptor>(txn, table.key(), wait).await? else {
        return Ok(());
    };
    txn.fence_table(TableAccess::new(Rc::clone(&locked.value)).rows()).await?;
    Ok(publish::put(txn, &locked, locked.value.version + 1).await?)
}
