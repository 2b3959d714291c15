//! BEGIN, SET TRANSACTION, SET CONSTRAINTS, and the parameters that belong to a transaction.
//!
//! # Source
//!
//! PostgreSQL 15, `variable.c` and `trigger.c`, including their error messages.

use std::pin::pin;
use std::rc::Rc;

use crate::session::Session;
use crate::transaction::Block;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::constraint_modes::set_constraints;
use shardforge_execute::foreign_key;
use shardforge_parser::ast::{ObjectName, TransactionModes};
use shardforge_sql::context::modes::{level_name, level_of};
use shardforge_sql::context::references::ConstraintModes;
use shardforge_sql::context::settings::{Scope, Settings, SettingsView};
use shardforge_sql::context::transaction::OpenTransaction;

impl Session {
    pub(crate) fn begin(&mut self, requested: &TransactionModes) -> Result<(), SqlError> {
        if self.transactions.block == Block::Explicit {
            let message = "there is already a transaction in progress";
            self.warn(sqlstate::ACTIVE_SQL_TRANSACTION, message);
        } else {
            self.transactions.enter(Block::Explicit, Some(self.default_modes()));
        }
        self.change_modes(requested)
    }

    pub(crate) fn set_transaction(
        &mut self,
        requested: &TransactionModes,
    ) -> Result<String, SqlError> {
        if self.transactions.block == Block::Explicit {
            self.change_modes(requested)?;
        } else {
            let message = "SET TRANSACTION can only be used in transaction blocks";
            self.warn(sqlstate::NO_ACTIVE_SQL_TRANSACTION, message);
        }
        Ok("SET".to_owned())
    }

    /// Changes the modes of the open transaction block.
    fn change_modes(&mut self, requested: &TransactionModes) -> Result<(), SqlError> {
        let old = self.transactions.modes().unwrap_or_else(|| self.default_modes());
        let has_begun = self.transactions.open.as_ref().is_some_and(|open| open.has_begun());
        let is_nested = !self.transactions.savepoints.is_empty();
        self.transactions
            .enter(Block::Explicit, Some(old.changed(requested, has_begun, is_nested)?));
        Ok(())
    }

    pub(crate) fn set_session_transaction(
        &mut self,
        requested: &TransactionModes,
    ) -> Result<String, SqlError> {
        let in_block = self.in_block();
        let word = |value: bool| if value { "on" } else { "off" };
        let values = [
            ("default_transaction_isolation", requested.isolation.map(level_name)),
            ("default_transaction_read_only", requested.read_only.map(word)),
            ("default_transaction_deferrable", requested.deferrable.map(word)),
        ];
        for (name, value) in values {
            if let Some(value) = value {
                self.settings.set(name, value, Scope::Session, in_block)?;
            }
        }
        Ok("SET".to_owned())
    }

    /// Sets one of the parameters that belong to the transaction, such as `transaction_isolation`. Returns `false` for
    /// other parameters.
    pub(crate) fn set_mode(&mut self, name: &str, value: &str) -> Result<bool, SqlError> {
        let mut modes = TransactionModes::default();
        let canonical = || Settings::canonical(name, value);
        match name {
            "transaction_isolation" => modes.isolation = Some(level_of(&canonical()?)),
            "transaction_read_only" => modes.read_only = Some(canonical()? == "on"),
            "transaction_deferrable" => modes.deferrable = Some(canonical()? == "on"),
            _ => return Ok(false), // all others belong to the session
        }
        self.set_transaction(&modes).map(|_| true)
    }

    /// Returns the values of all parameters, for SHOW and expressions.
    pub(crate) fn settings_view(&self) -> SettingsView {
        self.settings.view(self.transactions.modes().unwrap_or_else(|| self.default_modes()))
    }

    /// SET CONSTRAINTS.
    pub(crate) async fn set_constraints(
        &mut self,
        names: &[ObjectName],
        deferred: bool,
        open: &Rc<OpenTransaction>,
    ) -> Result<String, SqlError> {
        if self.transactions.block.is_absent() {
            let message = "SET CONSTRAINTS can only be used in transaction blocks";
            self.warn(sqlstate::NO_ACTIVE_SQL_TRANSACTION, message);
        }
        let context = self.context(open, &Rc::from([]));
        let result = self.with_notices(pin!(set_constraints(names, deferred, &context))).await;
        self.conclude(&context).and(result)?;
        Ok("SET CONSTRAINTS".to_owned())
    }

    /// Performs the checks of deferred constraints before a commit.
    pub(crate) async fn check_deferred(&mut self) -> Result<(), SqlError> {
        let is_pending = |open: &Rc<OpenTransaction>| {
            !open.deferred().borrow().is_empty() || open.routines.borrow().has_pending_triggers()
        };
        let Some(open) = self.transactions.open.clone().filter(is_pending) else { return Ok(()) };
        let context = self.context(&open, &Rc::from([]));
        let inbox = Rc::clone(&self.inbox);
        let expiry = self.statement_expiry();
        let work = async {
            open.catalog().await?;
            let mut modes = ConstraintModes::default();
            modes.set_all(false);
            match foreign_key::settle_deferred(&context, &modes).await {
                Err(error) => Err(Box::pin(context.first_error(error)).await),
                settled => settled,
            }
        };
        let result = Self::guarded(&inbox, expiry, self.with_notices(pin!(work))).await;
        self.conclude(&context).and(result)
    }
}
