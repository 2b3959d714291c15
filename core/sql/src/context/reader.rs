//! What a read of stored rows needs. A fragment of another node's query has this, but no session.

use super::execution::ExecContext;
use super::services::Services;
use shardforge_base::work;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::{CommandNumber, LockWait};

/// A command of a transaction, and the services of the node.
#[derive(Clone, Copy)]
pub struct ReadContext<'a> {
    pub services: &'a Services,
    pub txn: &'a Transaction,
    pub command: CommandNumber,
    pub wait: LockWait,
}

impl ReadContext<'_> {
    /// Charges the work for so many rows, and pauses if the time slice is used up.
    pub async fn tick(self, rows: usize) {
        work::charge(work::ROW * rows as u64);
        self.services.pause_if_spent().await;
    }
}

impl ExecContext {
    /// Returns the context for the reads of a command.
    pub fn reader(&self, command: CommandNumber) -> ReadContext<'_> {
        ReadContext {
            services: &self.services,
            txn: &self.open.txn,
            command,
            wait: self.facts.wait,
        }
    }
}
