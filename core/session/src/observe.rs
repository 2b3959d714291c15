//! Counts each statement of a session, and reports those that are failed, slow or traced.

use std::rc::Rc;
use std::sync::Arc;

use crate::prepared::Prepared;
use crate::session::Session;
use crate::transaction::Block;
use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_base::sync::ShortLock;
use shardforge_base::time::{Mono, Now};
use shardforge_base::trace::{StepLog, TraceParent, TracedStep};
use shardforge_parser::fingerprint;
use shardforge_sql::context::telemetry::{DatabaseCounters, StatementRecord};

/// What a session keeps about its running statement.
#[derive(Default)]
pub(crate) struct Observation {
    pub(crate) steps: Rc<StepLog>,
    database: Arc<ShortLock<DatabaseCounters>>,
    began: Now,
    parent: Option<TraceParent>,
    /// How often the transaction was repeated.
    pub(crate) retries: u8,
    /// Whether the node itself uses the session. It has no process number then, and its statements are not counted.
    pub(crate) is_hidden: bool,
    /// Whether it has had a statement before this one.
    is_in_block: bool,
}

impl Session {
    pub(crate) fn observe_login(&mut self) {
        let mut all = self.services.common.counters.databases.lock();
        if !all.contains_key(&self.database.oid) {
            let catalog = self.last_catalog();
            // Another cell may have a newer catalog.
            all.retain(|oid, counters| {
                1 < Arc::strong_count(counters)
                    || catalog.databases().any(|database| database.oid == *oid)
            });
        }
        self.observed.database = Arc::clone(all.entry(self.database.oid).or_default());
        self.observed.database.lock().sessions += 1;
    }

    /// Notes the start of a statement.
    #[inline]
    pub(crate) fn observe_start(&mut self, sql: &str) {
        self.observed.began = self.services.clock.now();
        self.activity.begin(sql, self.observed.began.wall);
        if let Some(per_million) = self.services.config.server.traced_per_million {
            let parent = self.inbox.trace_parent.get().or_else(|| TraceParent::in_statement(sql));
            let is_drawn = || self.services.clock.random_u64() % 1_000_000 < per_million.into();
            self.observed.steps.is_on.set(parent.map_or_else(is_drawn, |parent| parent.is_sampled));
            self.observed.steps.steps.borrow_mut().clear();
            self.observed.parent = parent;
        }
    }

    /// Notes the end of a commit with writes.
    pub(crate) fn observe_commit(&self, began: Mono) {
        let now = self.services.clock.now().mono;
        self.services.telemetry.ended.borrow_mut().push((None, now.since(began), 0));
        self.observed.steps.add(TracedStep { name: "commit", target: None, times: [began, now] });
    }

    /// Notes that Sync has committed the statements before it.
    pub(crate) fn observe_sync(&mut self) {
        if self.observed.is_in_block {
            self.observed.database.lock().commits += 1;
        }
        (self.observed.is_in_block, self.observed.retries) = (false, 0);
    }

    /// Counts a statement that has ended with a command tag.
    pub(crate) fn observe_success(&mut self, prepared: &Prepared, tag: &str) {
        if self.observed.is_hidden {
            return;
        }
        let telemetry = &self.services.telemetry;
        let now = self.services.clock.now();
        let owner = (self.role().oid, self.database.oid);

        // Find the counters of the statement for this role and database. The prepared statement caches them.
        let known = prepared.counters.borrow().upgrade().filter(|counters| counters.owner == owner);
        let counters = known.unwrap_or_else(|| {
            let counters =
                self.services.common.counters.of_statement(owner, &prepared.text, now.mono);
            prepared.counters.replace(Arc::downgrade(&counters));
            counters
        });

        // The number of rows is at the end of the tag.
        let digits = tag.bytes().rev().take_while(u8::is_ascii_digit).count();
        let rows = tag[tag.len() - digits..].parse().unwrap_or(0);
        let took = now.mono.since(self.observed.began.mono);
        let has_ended = self.transactions.block == Block::Idle;
        let slow = self.settings.hot().slow_from;

        // Update the statistics of the database. The first letter of the tag selects SELECT, INSERT, UPDATE or DELETE.
        let mut database = self.observed.database.lock();
        if let Some(at) = b"SIUD".iter().position(|verb| tag.as_bytes().first() == Some(verb)) {
            database.rows[at] += rows;
        }
        *(if tag == "ROLLBACK" { &mut database.rollbacks } else { &mut database.commits }) +=
            u64::from(has_ended);
        drop(database);

        // Report a slow or traced statement, and the end of a prepared, retried or slow transaction.
        let event = match tag {
            _ if !has_ended => None,
            "PREPARE TRANSACTION" => Some("prepared"),
            "COMMIT PREPARED" | "ROLLBACK PREPARED" => Some("finished"),
            _ if 0 < self.observed.retries => Some("retried"),
            _ => (self.observed.is_in_block && slow <= now.mono.since(self.transactions.began))
                .then_some("slow"),
        };
        if slow <= took || event.is_some() || self.observed.steps.is_on.get() {
            self.report(counters.query.clone(), Ok(rows), event);
        }
        telemetry.ended.borrow_mut().push((Some(counters), took, rows));

        // Prepare for the next statement. The count of retries ends with the transaction.
        self.observed.retries *= u8::from(!has_ended);
        (self.observed.began, self.observed.is_in_block) = (now, !has_ended);
    }

    /// Reports an error, before its transaction is rolled back.
    pub(crate) fn observe_failure(&mut self, error: &SqlError) {
        if self.observed.is_hidden {
            return;
        }
        // In a malformed text, a literal may have lost its quotes.
        let query = if error.state == sqlstate::SYNTAX_ERROR {
            String::new()
        } else {
            fingerprint(&self.activity.shown_query())
        };
        let block = self.transactions.block;
        let is_conflict = error.state.0.starts_with(b"40");
        let aborts = block != Block::Failed
            && self.transactions.savepoints.is_empty()
            && (self.observed.is_in_block || is_conflict);
        self.report(query, Err(error.state), aborts.then_some("aborted"));
        let mut database = self.observed.database.lock();
        let has_ended = !matches!(block, Block::Explicit | Block::Failed);
        database.deadlocks += u64::from(error.state == sqlstate::DEADLOCK_DETECTED);
        database.rollbacks += u64::from(has_ended);
        (self.observed.retries, self.observed.is_in_block) = (0, !has_ended);
    }

    #[cold]
    fn report(&self, query: String, outcome: Result<u64, SqlState>, event: Option<&'static str>) {
        let now = self.services.clock.now().mono;
        let Observation { steps, began, parent, retries, .. } = &self.observed;
        self.services.config.node_services.observe(StatementRecord {
            query,
            user: self.role().name.clone(),
            database: self.database.name.clone(),
            client: self.activity.client.borrow().clone(),
            process: self.process,
            began: *began,
            duration: now.since(began.mono),
            rows: outcome.unwrap_or(0),
            state: outcome.err(),
            retries: *retries,
            is_slow: self.settings.hot().slow_from <= now.since(began.mono),
            transaction: event.map(|event| (event, now.since(self.transactions.began))),
            trace: steps.is_on.get().then(|| (*parent, steps.steps.take())),
        });
    }
}
