//! Performs the calls of advisory lock functions, which may have to wait.
//!
//! # Source
//!
//! PostgreSQL 15: `lockfuncs.c`, and the manual's page on explicit locking.

use super::execution::ExecContext;
use super::transaction::write_without_majority;
use crate::protocol::NoticeSeverity;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::key::Key;
use shardforge_kv::replica::advisory::ADVISORY_PREFIX;
use shardforge_kv::txn::advisory::AdvisoryKind;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::{Isolation, LockWait};
use shardforge_value::datum::Datum;

/// A call of an advisory lock function.
#[derive(Clone, Copy, Debug)]
pub enum AdvisoryCall {
    /// Takes a lock.
    Lock(AdvisoryKind),
    /// Takes a lock unless another session holds it.
    TryLock(AdvisoryKind),
    /// Releases a lock once.
    Unlock { shared: bool },
    /// Releases all locks that do not belong to the transaction.
    UnlockAll,
}

/// Performs a call and returns its result.
pub async fn perform(
    context: &ExecContext,
    call: AdvisoryCall,
    args: &[Datum],
) -> Result<Datum, SqlError> {
    context.begin_unrepeatable_wait().await;
    let key = key_of(context.facts.database.oid, args);
    let locks = &context.facts.advisory;
    let compartment = context.facts.compartment;
    let open = &context.open;
    match call {
        AdvisoryCall::Lock(_) | AdvisoryCall::TryLock(_)
            if context.services.source.lacks_majority() =>
        {
            Err(write_without_majority("a request for an advisory lock"))
        }
        AdvisoryCall::Lock(kind) | AdvisoryCall::TryLock(kind) => {
            // The `try` functions do not wait, and return false if the lock is not free.
            let is_try = matches!(call, AdvisoryCall::TryLock(_));
            let wait = if is_try { LockWait::No } else { context.facts.wait };
            match locks.lock(&open.txn, key, kind, compartment, wait).await {
                Ok(()) => {}
                Err(TxnError::LockTimeout) if is_try => return Ok(Datum::Bool(false)),
                Err(error) => return Err(error.into()),
            }
            open.txn.belongs_to(locks.holder());
            if open.isolation == Isolation::Serializable && !open.is_autocommit() {
                // Later statements should see what the last holder has committed. If earlier reads do not allow that,
                // the commit finds the conflicts.
                let now = open.txn.mark_reads();
                let _ = open.txn.look_again(now).await;
            }
            Ok(if is_try { Datum::Bool(true) } else { Datum::text("") })
        }
        AdvisoryCall::Unlock { shared } => {
            // Releasing a lock that is not held is only a warning, as in PostgreSQL.
            let was_held = locks.unlock(&key, shared, compartment).await;
            if !was_held {
                let mode = if shared { "ShareLock" } else { "ExclusiveLock" };
                let message = format!("you don't own a lock of type {mode}");
                let warning = SqlError::new(sqlstate::WARNING, message);
                context.notice(NoticeSeverity::Warning, warning);
            }
            Ok(Datum::Bool(was_held))
        }
        AdvisoryCall::UnlockAll => {
            locks.unlock_all(compartment).await;
            Ok(Datum::text(""))
        }
    }
}

/// Returns the lock's key: the database, then one number or two.
fn key_of(database: u32, args: &[Datum]) -> Key {
    let mut key = [ADVISORY_PREFIX, &database.to_be_bytes()].concat();
    for arg in args {
        match arg {
            Datum::Int4(number) => key.extend(number.to_be_bytes()),
            other => key.extend(other.as_i64().unwrap_or_default().to_be_bytes()),
        }
    }
    key.push(u8::try_from(args.len()).unwrap_or(u8::MAX));
    key.into()
}
