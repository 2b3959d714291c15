//! Performs the calls of advisory lock functions, which may have to wait.

use super::execution::ExecContext;
use super::transaction::write_without_majority;
use crate::protocol::NoticeSeverity;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::key::Key;
use shardforge_kv::txn::advisory::AdvisoryKind;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::{Isolation, LockWait};

/// A call of an advisory lock function.
#[derive(Clone, Debug)]
pub(crate) enum AdvisoryCall {
    /// Takes a lock.
    Lock {
        /// The key in the lock table.
        key: Key,
        /// How to take it.
        kind: AdvisoryKind,
        /// Whether to return at once if another session holds it.
        is_try: bool,
    },
    /// Releases a lock once.
    Unlock {
        /// The key in the lock table.
        key: Key,
        /// Whether it was taken as a shared lock.
        shared: bool,
    },
    /// Releases all locks that do not belong to the transaction.
    UnlockAll,
}

/// Performs a call and returns its result. The result of a function without one is `true`.
pub(super) async fn perform(context: &ExecContext, call: AdvisoryCall) -> Result<bool, SqlError> {
    let (locks, open) = (&context.facts.advisory, &context.open);
    match call {
        AdvisoryCall::Lock { .. } if context.services.source.lacks_majority() => {
            Err(write_without_majority("a request for an advisory lock"))
        }
        AdvisoryCall::Lock { key, kind, is_try } => {
            let wait = if is_try { LockWait::No } else { context.facts.wait };
            match locks.lock(&open.txn, key, kind, wait).await {
                Ok(()) => {}
                Err(TxnError::LockTimeout) if is_try => return Ok(false),
                Err(error) => return Err(error.into()),
            }
            open.txn.belongs_to(locks.holder());
            if open.isolation == Isolation::Serializable && !open.is_autocommit() {
                // Later statements should see what the last holder has committed. If earlier reads do not allow that,
                // the commit finds the conflicts.
                let now = open.txn.mark_reads();
                let _ = open.txn.look_again(now).await;
            }
            Ok(true)
        }
        AdvisoryCall::Unlock { key, shared } => {
            let was_held = locks.unlock(&key, shared).await;
            if !was_held {
                let mode = if shared { "ShareLock" } else { "ExclusiveLock" };
                let message = format!("you don't own a lock of type {mode}");
                let warning = SqlError::new(sqlstate::WARNING, message);
                context.notice(NoticeSeverity::Warning, warning);
            }
            Ok(was_held)
        }
        AdvisoryCall::UnlockAll => {
            locks.unlock_all().await;
            Ok(true)
        }
    }
}
