//! SAVEPOINT, RELEASE and ROLLBACK TO.
//!
//! After an error, a transaction with savepoints stays open. It returns to its newest savepoint at once, so that the
//! locks taken since do not block others until the client sends ROLLBACK TO.
//!
//! # Source
//!
//! PostgreSQL 15, `xact.c`, including its error messages.

use std::rc::Rc;

use crate::session::Session;
use crate::transaction::Block;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_parser::ast::Name;
use shardforge_sql::context::modes::Modes;
use shardforge_sql::context::objects::KeptMemory;
use shardforge_sql::context::settings::SettingsMark;

/// A savepoint of the session's transaction block.
#[derive(Debug)]
pub(crate) struct Savepoint {
    name: String,
    settings: SettingsMark,
    modes: Option<Modes>,
    advisory_calls: u64,
    _memory: KeptMemory,
}

impl Session {
    pub(crate) fn set_savepoint(&mut self, name: &Name) -> Result<String, SqlError> {
        self.check_block("SAVEPOINT")?;
        if limit::SAVEPOINTS_MAX <= self.transactions.savepoints.len() {
            let message = "too many savepoints in one transaction";
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let earlier = self.transactions.savepoints.last().map(|savepoint| &savepoint.settings);
        let _memory = self.reserve(self.settings.mark().bytes_beyond(earlier))?;
        let services = Rc::clone(&self.services);
        let default = self.default_modes();
        self.transactions.open(&services, default, false).set_savepoint();
        let settings = self.settings.mark();
        let modes = self.transactions.modes();
        let name = name.text.clone();
        self.transactions.savepoints.push(Savepoint {
            name,
            settings,
            modes,
            advisory_calls: self.advisory.calls(),
            _memory,
        });
        Ok("SAVEPOINT".to_owned())
    }

    pub(crate) fn release_savepoint(&mut self, name: &Name) -> Result<String, SqlError> {
        self.check_block("RELEASE SAVEPOINT")?;
        let at = self.savepoint(name)?;
        if let Some(open) = &self.transactions.open {
            open.release_savepoint(at);
        }
        let modes = self.transactions.savepoints[at].modes;
        self.transactions.savepoints.truncate(at);
        self.transactions.enter(Block::Explicit, modes);
        for portal in self.portals.values_mut() {
            portal.depth = portal.depth.min(at);
        }
        Ok("RELEASE".to_owned())
    }

    pub(crate) async fn roll_back_to(&mut self, name: &Name) -> Result<String, SqlError> {
        self.check_block("ROLLBACK TO SAVEPOINT")?;
        let at = self.savepoint(name)?;
        self.restore_savepoint(at).await?;
        self.transactions.block = Block::Explicit;
        Ok("ROLLBACK".to_owned())
    }

    /// After an error, restores the state at the newest savepoint. The block then only accepts statements that end it
    /// or return to a savepoint. Returns `false` if there is no savepoint.
    pub(crate) async fn fail_to_savepoint(&mut self) -> bool {
        let Some(newest) = self.transactions.savepoints.len().checked_sub(1) else { return false };
        if self.transactions.block == Block::Explicit {
            self.transactions.block = Block::Failed;
            // Ignore a failure. ROLLBACK TO repeats this.
            let _ = self.restore_savepoint(newest).await;
        }
        true
    }

    async fn restore_savepoint(&mut self, at: usize) -> Result<(), SqlError> {
        self.transactions.savepoints.truncate(at + 1);
        self.portals.retain(|portal| portal.depth <= at);
        let Some(savepoint) = self.transactions.savepoints.get(at) else { return Ok(()) };
        self.settings.restore(&savepoint.settings);
        let modes = savepoint.modes;
        let block = self.transactions.block;
        let advisory_calls = savepoint.advisory_calls;
        self.transactions.enter(block, modes);
        if let Some(open) = self.transactions.open.clone() {
            open.roll_back_to(at, &self.services).await?;
        }
        self.advisory.roll_back_to(advisory_calls).await;
        Ok(())
    }

    fn check_block(&self, what: &str) -> Result<(), SqlError> {
        if matches!(self.transactions.block, Block::Explicit | Block::Failed) {
            return Ok(());
        }
        let message = format!("{what} can only be used in transaction blocks");
        Err(SqlError::new(sqlstate::NO_ACTIVE_SQL_TRANSACTION, message))
    }

    /// Returns the position of the newest savepoint with this name.
    fn savepoint(&self, name: &Name) -> Result<usize, SqlError> {
        let found = self.transactions.savepoints.iter().rposition(|s| s.name == name.text);
        found.ok_or_else(|| {
            let message = format!("savepoint \"{name}\" does not exist");
            SqlError::new(sqlstate::INVALID_SAVEPOINT, message)
        })
    }
}
