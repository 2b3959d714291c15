//! Reads the transactions of a slot in commit order. A position is a timestamp, and consumers see it as an LSN.
//!
//! # Invariants
//!
//! * A transaction is sent if and only if its end is above the start of the stream.
//! * Before its Commit, each reported position is at least two below its end. Some consumers confirm a position plus one.

use std::collections::VecDeque;

use bytes::Bytes;

use super::pgoutput::{PgOutput, borders, transaction_number};
use super::slots::{self, ReplicationSlots, SlotHold, SlotPhase};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::txn::change_log::RecordedCommit;
use shardforge_parser::replication::ReplicationOptions;
use shardforge_sql::context::execution::ExecContext;

/// A message of the plugin.
pub struct StreamMessage {
    /// Zero for a description.
    pub position: Timestamp,
    pub(super) transaction: u32,
    pub bytes: Bytes,
}

/// The reader of a slot.
pub struct ChangeStream {
    pub hold: SlotHold,
    output: PgOutput,
    /// The position up to which transactions were fetched.
    fetched: Timestamp,
    /// Those that are not completely converted.
    commits: VecDeque<RecordedCommit>,
    /// The number of converted changes in the first one.
    converted: u64,
    /// Its message Commit, once it has a Begin.
    ending: Option<Bytes>,
}

impl ChangeStream {
    /// Takes a slot. The stream begins after `start` or after the confirmed position, whichever is later.
    pub async fn open(
        context: &ExecContext,
        slot: &str,
        start: Timestamp,
        options: &ReplicationOptions,
    ) -> Result<Self, SqlError> {
        let hold = SlotHold::acquire(context, "read", slot, false).await?;
        let output = PgOutput::new(options, context)?;
        Ok(Self {
            hold,
            output,
            fetched: start,
            commits: VecDeque::new(),
            converted: 0,
            ending: None,
        })
    }

    /// Returns a position up to which all messages were returned. Call it after the first [`Self::fetch`].
    pub fn resolved(&self) -> Timestamp {
        self.commits.front().map_or(self.fetched, |next| next.first().previous())
    }

    pub fn needs_fetch(&self) -> bool {
        self.commits.is_empty()
    }

    pub(super) fn is_in_transaction(&self) -> bool {
        self.ending.is_some()
    }

    /// Reads further transactions, at most up to a position. Returns whether there may be more.
    ///
    /// # Errors
    ///
    /// 55000 or 55006 if the slot cannot be used any more; those of a read.
    pub async fn fetch(&mut self, database: u32, up_to: Timestamp) -> Result<bool, SqlError> {
        // The same snapshot has the slot and all changes that it keeps.
        let txn = slots::begin(&self.hold.services).await?;
        let all = &mut ReplicationSlots::read(&txn).await?;
        let slot = self.hold.find(all)?;
        if slot.database != database || slot.phase != SlotPhase::Ready {
            let message =
                format!("replication slot \"{}\" was not created in this database", self.hold.name);
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        let after = self.fetched.max(slot.confirmed);
        txn.await_pushed_commits(database).await;
        let (commits, reached) = txn.recorded_commits(database, [after, up_to]).await?;
        self.fetched = after.max(reached);
        self.commits.extend(commits);
        Ok(reached < up_to.min(txn.read_timestamp()))
    }

    /// Converts one fetched entry, and appends its messages.
    pub async fn step(
        &mut self,
        context: &ExecContext,
        out: &mut Vec<StreamMessage>,
    ) -> Result<(), SqlError> {
        context.tick(1).await;
        let Some(commit) = self.commits.front_mut() else { return Ok(()) };
        let transaction = transaction_number(commit.at);
        let message = |position, bytes| StreamMessage { position, transaction, bytes };
        let Some(entry) = commit.next_entry(&context.services.source).await? else {
            out.extend(self.ending.take().map(|bytes| message(commit.at, bytes)));
            self.commits.pop_front();
            self.converted = 0;
            self.output.limit_memory();
            return Ok(());
        };
        let Some(mut all) = self.output.convert(&entry, context)? else { return Ok(()) };
        let position = Timestamp(commit.first().0 + self.converted);
        self.converted += 1;
        let Some(change) = all.pop() else { return Ok(()) };
        if self.ending.is_none() {
            let [begin, end] = borders(commit.at);
            out.push(message(position, begin));
            self.ending = Some(end);
        }
        out.extend(all.into_iter().map(|bytes| message(Timestamp::ZERO, bytes)));
        out.push(message(position, change));
        Ok(())
    }
}
