//! Transaction blocks of a session: BEGIN, COMMIT, ROLLBACK and implicit blocks.

use std::rc::Rc;

use crate::replay::Journal;
use crate::savepoint::Savepoint;
use shardforge_base::border::Critical;
use shardforge_base::error::SqlError;
use shardforge_base::id::TableId;
use shardforge_base::time::Mono;
use shardforge_sql::context::activity::Activity;
use shardforge_sql::context::modes::Modes;
use shardforge_sql::context::services::Services;
use shardforge_sql::context::transaction::OpenTransaction;
use shardforge_sql::protocol::TransactionStatus;

/// The state of a session's transaction block.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Block {
    /// There is no block. Each statement is a transaction of its own.
    #[default]
    Idle,
    /// A query string with several statements, without BEGIN.
    Implicit,
    /// The statements of an extended batch up to Sync, without BEGIN. They are one transaction, but statements that need
    /// a block are refused.
    Batch,
    /// After BEGIN.
    Explicit,
    /// After BEGIN and an error.
    Failed,
}

impl Block {
    /// Whether the client has written no block, so that LOCK TABLE and SET LOCAL are out of place.
    pub(crate) fn is_absent(self) -> bool {
        matches!(self, Self::Idle | Self::Batch)
    }
}

/// The transaction block and the open transaction of a session.
pub(crate) struct Transactions {
    pub(crate) block: Block,
    pub(crate) open: Option<Rc<OpenTransaction>>,
    /// The savepoints of the block. While there is one, a transaction is open.
    pub(crate) savepoints: Vec<Savepoint>,
    /// When the block began, or the last statement outside of a block.
    pub(crate) began: Mono,
    /// The modes that BEGIN has specified.
    modes: Option<Modes>,
    /// Tables whose shards have refused the statement before. The next transaction repeats it.
    pub(crate) refused: Vec<TableId>,
    /// How often the statement of the next transaction has failed because of a conflict.
    pub(crate) replays: u8,
    pub(crate) journal: Journal,
    activity: Rc<Activity>,
}

impl Drop for Transactions {
    /// Closes the cursors of routines. Their queries would keep the transaction in memory.
    fn drop(&mut self) {
        if let Some(mut state) =
            self.open.as_ref().and_then(|open| open.routines.try_borrow_mut().ok())
        {
            state.close_cursors();
        }
    }
}

impl Transactions {
    pub(crate) fn new(activity: Rc<Activity>) -> Self {
        Self {
            block: Block::Idle,
            open: None,
            savepoints: Vec::new(),
            began: Mono::default(),
            modes: None,
            refused: Vec::new(),
            replays: 0,
            journal: Journal::default(),
            activity,
        }
    }

    /// Returns the status for ReadyForQuery.
    pub(crate) fn status(&self) -> TransactionStatus {
        match self.block {
            Block::Idle | Block::Implicit | Block::Batch => TransactionStatus::Idle,
            Block::Explicit => TransactionStatus::InTransaction,
            Block::Failed => TransactionStatus::Failed,
        }
    }

    /// Begins a transaction block, or changes the modes of the current one.
    pub(crate) fn enter(&mut self, block: Block, modes: Option<Modes>) {
        if self.block == Block::Idle {
            self.journal.begin();
        }
        self.block = block;
        self.modes = modes;
        if let (Some(open), Some(modes)) = (&self.open, modes) {
            open.read_only.set(modes.read_only);
            if self.savepoints.is_empty() && !open.has_begun() {
                self.open = None; // its isolation level cannot be changed
            }
        }
    }

    /// Sets the modes of a procedure's transaction, which has no block.
    pub(crate) fn set_modes(&mut self, modes: Modes) {
        self.modes = Some(modes);
    }

    /// Returns the modes of the block.
    pub(crate) fn modes(&self) -> Option<Modes> {
        self.modes
    }

    /// Returns the transaction for a statement. Begins one if none is open, and reads the catalog at its timestamp.
    pub(crate) async fn for_statement(
        &mut self,
        services: &Services,
        default: Modes,
        autocommit: bool,
    ) -> Result<Rc<OpenTransaction>, SqlError> {
        let open = self.open(services, default, autocommit);
        open.begin_statement(services).await?;
        Ok(open)
    }

    /// Returns the open transaction. Begins one if none is open.
    pub(crate) fn open(
        &mut self,
        services: &Services,
        default: Modes,
        autocommit: bool,
    ) -> Rc<OpenTransaction> {
        if let Some(open) = &self.open {
            return Rc::clone(open);
        }
        let modes = self.modes.unwrap_or(default);
        let autocommit = autocommit && self.block == Block::Idle;
        let refused = std::mem::take(&mut self.refused);
        self.adopt(OpenTransaction::begin(services, modes, autocommit, refused, self.replays))
    }

    /// Begins a transaction that repeats `failed`, with the same `now()` and the same numbers from sequences.
    pub(crate) fn reopen(
        &mut self,
        services: &Services,
        default: Modes,
        failed: &OpenTransaction,
        replays: u8,
    ) {
        let mut open = OpenTransaction::begin(
            services,
            self.modes.unwrap_or(default),
            false,
            Vec::new(),
            replays,
        );
        (open.began, open.volatile) = (failed.began, failed.volatile.for_repeat());
        self.adopt(open);
    }

    fn adopt(&mut self, open: OpenTransaction) -> Rc<OpenTransaction> {
        let open = Rc::new(open);
        open.txn.belongs_to(self.activity.advisory.holder());
        self.activity.use_transaction(&open);
        self.open = Some(Rc::clone(&open));
        open
    }

    /// Commits the open transaction, if there is one.
    pub(crate) async fn commit(&mut self, services: &Services) -> Result<(), SqlError> {
        self.block = Block::Idle;
        self.modes = None;
        self.savepoints.clear();
        let Some(open) = self.open.take() else { return Ok(()) };
        if !self.activity.advisory.is_empty() {
            return Box::pin(Critical::new(self.commit_locked(services, &open))).await;
        }
        Critical::new(open.commit(services)).await
    }

    /// Commits in a session with advisory locks. It must still have them, because they may protect what the
    /// transaction has read.
    async fn commit_locked(
        &self,
        services: &Services,
        open: &OpenTransaction,
    ) -> Result<(), SqlError> {
        if open.txn.has_writes() {
            self.activity.advisory.guard_commit(&open.txn);
        }
        let result = open.commit(services).await;
        self.activity.advisory.end_transaction().await;
        result
    }

    /// Rolls back the open transaction, if there is one. The state of the block becomes `then`.
    pub(crate) async fn abort(&mut self, services: &Services, then: Block) {
        self.block = then;
        self.savepoints.clear();
        if then == Block::Idle {
            self.modes = None;
        }
        if let Some(open) = self.open.take() {
            Critical::new(open.abort(services)).await;
            self.activity.advisory.end_transaction().await;
        }
    }
}
