//! Starts a worker for each enabled subscription at the leader of the system shard, and records their errors.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::select;

use super::link::Link;
use super::progress::{ATTEMPTS_MAX, SubscriptionProgress, Worker};
use super::{apply, copy};
use crate::replication::slots;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::identifier::quote_ident;
use shardforge_kv::knob;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::services::Services;

fn has_work(services: &Services) -> bool {
    services.config.server.runs_jobs
        && !services.source.is_oracle_remote()
        && services
            .catalog
            .newest()
            .is_some_and(|all| all.databases().any(|database| !database.subscriptions.is_empty()))
}

/// Starts the supervisor of the workers if it is needed and not running. Call it regularly.
pub fn check_subscriptions(services: &Rc<Services>) {
    if has_work(services) && !services.is_supervising.replace(true) {
        services.clock.spawn_detached(supervise(Rc::clone(services)));
    }
}

async fn supervise(services: Rc<Services>) {
    let running = Rc::new(RefCell::new(BTreeSet::new()));
    let mut pause = Duration::ZERO;
    loop {
        services
            .clock
            .sleep(std::mem::replace(&mut pause, knob::subscription_report_every()))
            .await;
        // Without work, end this task once all workers have ended.
        if !has_work(&services) {
            if running.borrow().is_empty() {
                return services.is_supervising.set(false);
            }
            continue;
        }
        let Some(Ok(catalog)) =
            services.contained(pin!(services.catalog.refresh(&services.source))).await
        else {
            continue;
        };
        // Start a worker for each enabled subscription that has none.
        for database in catalog.databases() {
            for subscription in database.subscriptions.iter().filter(|subscription| {
                subscription.is_enabled && running.borrow_mut().insert(subscription.oid)
            }) {
                let worker = Worker::new(&services, database, subscription);
                let running = Rc::clone(&running);
                services.clock.spawn_detached(async move {
                    let has_panicked = worker
                        .services
                        .contained(pin!(select(
                            Box::pin(worker.run()),
                            Box::pin(worker.outdated())
                        )))
                        .await
                        .is_none();
                    if !has_panicked {
                        worker.refund_attempt().await;
                    }
                    running.borrow_mut().remove(&worker.subscription.oid);
                });
            }
        }
    }
}

impl Worker {
    /// Completes when the node does not lead any more, or the definition has changed.
    async fn outdated(&self) {
        let is_current = |all: Rc<Catalog>| {
            all.databases().flat_map(|database| &database.subscriptions).any(|subscription| {
                (subscription.oid, subscription.revision)
                    == (self.subscription.oid, self.subscription.revision)
            })
        };
        while !self.services.source.is_oracle_remote()
            && self.services.catalog.newest().is_none_or(is_current)
        {
            self.services.clock.sleep(knob::subscription_report_every() / 4).await;
        }
    }

    async fn run(&self) -> Result<(), SqlError> {
        let services = &self.services;
        let subscription = &self.subscription;
        let turn = self.services.random();

        // Take over the stored progress with a new turn, so that an earlier worker can no longer change it.
        let first = self.progress.take().for_definition(subscription);
        let take = |old: SubscriptionProgress| {
            Some(SubscriptionProgress { turn, ..old.for_definition(subscription) })
        };
        self.progress.replace(
            slots::commit(services, async |txn| first.edit(txn, &self.database, take).await)
                .await?,
        );

        // Copy the new tables, then apply the stream until an error occurs. `kind` is 1 for an error of the copy.
        let is_exhausted = ATTEMPTS_MAX <= self.progress.borrow().attempts;
        let (kind, error) = if is_exhausted {
            (0, exhausted())
        } else {
            match Box::pin(copy::run(self)).await {
                Ok(()) => (0, Box::pin(apply::run(self)).await),
                Err(error) => (1, error),
            }
        };
        if error.state == sqlstate::INTERNAL_ERROR && !error.is_raised {
            self.keep_attempt();
        }
        // Another attempt may succeed, or names the transaction that fails.
        let failures = self.progress.borrow().failures.saturating_add(1);
        // After a change of the leader, the previous worker may still have the slot.
        let is_transient = !error.is_raised
            && ["40", "57", "55006"].iter().any(|class| error.state.as_str().starts_with(class));

        // Store the failure. A transient error is reported only after repeated failures.
        let is_reported = 3 < failures || !is_transient;
        let record = |mut old: SubscriptionProgress| {
            (old.failed_at, old.failures) =
                (self.progress.borrow().failed_at, failures.max(old.failures + 1));
            if is_reported {
                (old.error, old.error_counts[kind]) =
                    (Some(described(&error)), old.error_counts[kind] + 1);
            }
            (old.turn == turn).then_some(old)
        };
        slots::commit(services, async |txn| first.edit(txn, &self.database, record).await).await?;

        // Disable the subscription, or pause before the supervisor starts the next worker.
        if is_exhausted || !is_transient && subscription.disables_on_error {
            Link::inside(services, subscription.owner, &self.database.name, &[])
                .await?
                .query(format!("ALTER SUBSCRIPTION {} DISABLE", quote_ident(&subscription.name)))
                .await?;
        } else if is_reported {
            services.clock.sleep(knob::subscription_retry_pause()).await;
        }
        Ok(())
    }
}

fn exhausted() -> SqlError {
    let message =
        format!("{ATTEMPTS_MAX} attempts in a row have ended with a crash or an internal error");
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .hint("Check the triggers, constraints and indexes of the tables. Then run ALTER SUBSCRIPTION ... ENABLE.")
}

fn described(error: &SqlError) -> String {
    let parts = [("DETAIL", &error.detail), ("CONTEXT", &error.context), ("HINT", &error.hint)];
    let further = String::from_iter(
        parts.iter().filter_map(|(name, text)| Some(format!("\n{name}: {:.1000}", text.as_ref()?))),
    );
    format!("{}: {:.1000}{further}", error.state.as_str(), error.message).replace('\0', "")
}
