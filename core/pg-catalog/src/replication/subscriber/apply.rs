//! Applies the stream of a publisher. One local transaction has as many whole transactions of it as have arrived.
//!
//! # Invariants
//!
//! * The publisher gets only positions that are committed here.

mod statements;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;

use self::statements::{HeldChanges, PendingChange};
use super::link::{Link, in_time, show_lsn};
use super::mapping::{RowChange, SourceTable, TableMapping, target_table};
use super::progress::Worker;
use super::remote::malformed;
use shardforge_base::codec::{CodecError, Reader};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::identifier::quote_ident;
use shardforge_base::time::Mono;
use shardforge_base::{limit, work};
use shardforge_kv::knob;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::wire::moment_micros;
use shardforge_sql::protocol::{ClientReply, ClientRequest};

/// The last transaction that a publisher has begun to send.
#[derive(Default)]
struct LastTransaction {
    /// The position of its commit.
    position: u64,
    /// Whether its end is still to come.
    is_open: bool,
}

struct Applier<'a> {
    worker: &'a Worker,
    source: Link,
    local: Link,
    catalog: Rc<Catalog>,
    /// By the OIDs of the publisher, with the sizes of their messages.
    relations: BTreeMap<u32, (Rc<SourceTable>, usize)>,
    mappings: BTreeMap<u32, TableMapping>,
    prepared: usize,
    held: BTreeMap<u32, HeldChanges>,
    held_bytes: usize,
    /// Whether a change since the last local commit was held. An error then names no exact row.
    has_held: bool,
    /// The statements without an answer, each with the number of changes that have failed if it finds no row.
    sent: VecDeque<(Rc<RowChange>, u64)>,
    sent_bytes: usize,
    /// The last transaction that has begun.
    last: LastTransaction,
    /// The transactions and changes since the last local commit.
    batch: (usize, usize),
    confirmed: u64,
    report_at: Mono,
}

/// Applies changes until an error occurs.
pub(super) async fn run(worker: &Worker) -> SqlError {
    let mut applier = match Applier::start(worker).await {
        Ok(applier) => applier,
        Err(error) => return error,
    };
    let Err(error) = applier.follow().await;
    if applier.batch.0 == 0
        || !error.is_raised
            && ["08", "40", "530", "531", "55P", "57", "58"]
                .iter()
                .any(|class| error.state.as_str().starts_with(class))
    {
        return error;
    }
    worker.progress.borrow_mut().failed_at = applier.last.position;
    if 1 < applier.batch.0 || applier.has_held {
        return SqlError::serialization("one of several changes has failed");
    }
    let is_of_format = worker.subscription.is_binary
        && ["0A000", "22P03", "42804"].contains(&error.state.as_str());
    let usual = if is_of_format {
        "Try ALTER SUBSCRIPTION ... SET (binary = false)."
    } else {
        "Change the table or its rows here."
    };
    let remedy = error.hint.clone().unwrap_or_else(|| usual.to_owned());
    error.hint(format!(
        "{remedy} To omit the transaction instead, run ALTER SUBSCRIPTION {} SKIP (lsn = '{}').",
        quote_ident(&worker.subscription.name),
        show_lsn(applier.last.position)
    ))
}

impl<'a> Applier<'a> {
    async fn start(worker: &'a Worker) -> Result<Self, SqlError> {
        let Worker { services, subscription, database, .. } = worker;
        let confirmed = worker.progress.borrow().position;

        // Open the local session and the replication connection.
        let local = Link::local(services, subscription, &database.name).await?;
        let mut source = Link::upstream(services, subscription, true).await?;
        let names = Vec::from_iter(
            subscription.publications.iter().map(|publication| quote_ident(publication)),
        )
        .join(",")
        .replace('\'', "''");
        let start = show_lsn(confirmed);

        // Start the stream at the confirmed position, and wait until the publisher has switched to it.
        let slot = subscription.slot.as_deref().unwrap_or_default();
        let binary = subscription.is_binary;
        source.send(ClientRequest::Query(format!("START_REPLICATION SLOT \"{slot}\" LOGICAL {start} (proto_version '1', publication_names '{names}', binary '{binary}')")));
        while in_time(services, source.next()).await? != ClientReply::CopyBothResponse {}
        let (catalog, relations, mappings, prepared, sent, sent_bytes, last, batch) =
            Default::default();
        let report_at = services.clock.now().mono + knob::subscription_report_every();
        Ok(Self {
            worker,
            source,
            local,
            catalog,
            relations,
            mappings,
            prepared,
            held: BTreeMap::new(),
            held_bytes: 0,
            has_held: false,
            sent,
            sent_bytes,
            last,
            batch,
            confirmed,
            report_at,
        })
    }

    async fn follow(&mut self) -> Result<Infallible, SqlError> {
        let clock = &self.worker.services.clock;
        let mut silence = Duration::ZERO;
        while silence < knob::subscription_silence_max() {
            let mut reply = self.source.next().now_or_never();
            if self.report_at <= clock.now().mono
                || reply.is_none() && 0 < self.batch.0 && !self.last.is_open
            {
                self.report().await?;
            }
            if reply.is_none() {
                silence += self.report_at.since(clock.now().mono);
                reply = clock.timeout_at(self.report_at, self.source.next()).await.ok();
            }
            // The open transaction is not the cause of an error of the publisher.
            match reply.transpose().inspect_err(|_| self.batch.0 = 0)? {
                Some(ClientReply::CopyData(messages)) => {
                    silence = Duration::ZERO;
                    for message in messages {
                        self.receive(&message).await?;
                        self.worker.services.pause_if_spent().await;
                    }
                }
                Some(ClientReply::CopyDone) => break,
                _ => {} // a notice, or no message
            }
        }
        Err(SqlError::new(sqlstate::CONNECTION_FAILURE, "the publisher sends nothing any more"))
    }

    /// Commits unless a transaction of the publisher is open, and confirms the committed position.
    async fn report(&mut self) -> Result<(), SqlError> {
        if !self.last.is_open {
            if self.batch.0 == 0 {
                self.local.query("BEGIN").await?;
            }
            self.release_all().await?;
            self.flush().await?;
            let progress = self.worker.update(|progress| {
                progress.copied.retain(|_, snapshot| progress.position < *snapshot);
                if 0 < self.batch.0 {
                    progress.attempts = 0;
                }
                if progress.failed_at < progress.position {
                    (progress.error, progress.failures) = (None, 0);
                }
            });
            self.local.commit(&progress).await?;
            (self.confirmed, self.batch, self.has_held) = (progress.position, (0, 0), false);
        }
        self.confirm();
        Ok(())
    }

    /// Sends the committed position if that is due.
    fn confirm(&mut self) {
        let now = self.worker.services.clock.now();
        let position = self.confirmed.to_be_bytes();
        if self.report_at <= now.mono {
            self.report_at = now.mono + knob::subscription_report_every();
            self.source.send(ClientRequest::CopyData(
                [
                    &b"r"[..],
                    &position,
                    &position,
                    &position,
                    &moment_micros(now.wall).to_be_bytes(),
                    &[1],
                ]
                .concat()
                .into(),
            ));
        }
    }

    /// Notes that all commits before a position have arrived. At `stop_lsn` it never returns.
    async fn reach(&mut self, position: u64, time: u64) -> Result<(), SqlError> {
        let Worker { services, subscription, progress, .. } = self.worker;
        let stop = Some(subscription.stop_lsn).filter(|stop_lsn| (1..=position).contains(stop_lsn));
        {
            let mut progress = progress.borrow_mut();
            progress.position = stop.unwrap_or(position).max(progress.position);
            progress.times = Some([
                time.cast_signed().clamp(0, 1 << 60),
                moment_micros(services.clock.now().wall),
            ]);
        }
        if stop.is_none() {
            return Ok(());
        }
        loop {
            self.report().await?;
            services.clock.sleep_until(self.report_at).await;
        }
    }

    async fn receive(&mut self, message: &Bytes) -> Result<(), SqlError> {
        let number =
            |at: usize| Reader::new(message.get(at..).unwrap_or_default()).u64().map_err(malformed);
        work::charge(work::ROW + message.len() as u64 / 16);
        match (message.first(), message.get(25), self.last.is_open) {
            (Some(b'k'), _, false) => self.reach(number(1)?, number(9)?).await,
            (Some(b'k'), ..) | (Some(b'w'), Some(b'Y' | b'O'), _) => Ok(()),
            (Some(b'w'), Some(b'B'), false) => self.begin(number(26)?, number(34)?).await,
            (Some(b'w'), Some(b'C'), true) => {
                self.last.is_open = false;
                self.reach(number(35)?, number(43)?).await?;
                if self.is_repeated()
                    || knob::apply_batch_changes() <= self.batch.1
                    || self.report_at <= self.worker.services.clock.now().mono
                {
                    self.report().await?;
                }
                Ok(())
            }
            (Some(b'w'), Some(b'R'), _) => {
                self.release_all().await?;
                self.define(&message[26..]).map_err(malformed)
            }
            (Some(b'w'), Some(b'I' | b'U' | b'D'), true) => self.change(&message.slice(25..)).await,
            (Some(b'w'), Some(b'T'), true) => self.truncate(&message[26..]).await,
            _ => Err(malformed(CodecError::Malformed("unexpected message"))),
        }
    }

    async fn begin(&mut self, position: u64, time: u64) -> Result<(), SqlError> {
        let Worker { services, subscription, .. } = self.worker;
        if (1..=position).contains(&subscription.stop_lsn) {
            self.reach(position, time).await?;
        }
        if self.batch.0 == 0 {
            Box::pin(self.worker.begin_attempt()).await?;
            self.local.query("BEGIN; SET CONSTRAINTS ALL DEFERRED").await?;
            let old = std::mem::replace(
                &mut self.catalog,
                services.catalog.refresh(&services.source).await?,
            );
            if old.version() != self.catalog.version() {
                self.mappings.clear();
            }
        }
        self.last = LastTransaction { position, is_open: true };
        self.batch.0 += 1;
        Ok(())
    }

    fn define(&mut self, body: &[u8]) -> Result<(), CodecError> {
        let mut reader = Reader::new(body);
        let oid = reader.u32()?;
        self.relations.insert(oid, (Rc::new(SourceTable::decode(&mut reader)?), body.len() + 256));
        self.mappings.remove(&oid);
        work::charge(self.relations.len() as u64 / 16);
        (self.relations.values().map(|relation| relation.1).sum::<usize>()
            < limit::UPSTREAM_BYTES_MAX)
            .then_some(())
            .ok_or(CodecError::Malformed("too many tables"))
    }

    /// Whether the open transaction applies to a table of the publisher. The table has a mapping then.
    fn applies(&mut self, oid: u32) -> Result<bool, SqlError> {
        let Worker { subscription, database, progress, .. } = self.worker;
        if subscription.skip_lsn == self.last.position {
            return Ok(false);
        }
        let local = match self.mappings.entry(oid) {
            Entry::Occupied(entry) => entry.get().table.oid,
            Entry::Vacant(entry) => {
                let (source, _) = self
                    .relations
                    .get(&oid)
                    .ok_or(CodecError::Malformed("unknown table"))
                    .map_err(malformed)?;
                entry
                    .insert(TableMapping::new(
                        &self.catalog,
                        target_table(&self.catalog, database.oid, &source.names)?,
                        Rc::clone(source),
                    ))
                    .table
                    .oid
            }
        };
        let is_in_copy = progress
            .borrow()
            .copied
            .get(&local)
            .is_some_and(|snapshot| self.last.position < *snapshot);
        Ok(subscription.tables.contains_key(&local) && !is_in_copy)
    }

    async fn change(&mut self, message: &Bytes) -> Result<(), SqlError> {
        let oid = Reader::new(&message[1..]).u32().map_err(malformed)?;
        if !self.applies(oid)? {
            return Ok(());
        }
        self.read_casts(oid).await?;
        let mapping = &self.mappings[&oid];
        if message.len() == 5 {
            return Err(SqlError::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                format!("a row of table {} is too large", mapping.table.name),
            )
            .hint("A row can have 8 MiB."));
        }
        let change = RowChange::decode(Rc::clone(&mapping.source), message).map_err(malformed)?;
        let (shape, values) = mapping.bind(&change).map_err(|error| change.located(error))?;
        self.batch.1 += 1;
        self.submit(
            oid,
            shape,
            PendingChange {
                change: Rc::new(change),
                values,
                bytes: message.len() + 1_000,
                count: 1,
            },
        )
        .await
    }

    /// Whether the open transaction is repeated after an error. It is applied alone, and row by row.
    fn is_repeated(&self) -> bool {
        self.last.position <= self.worker.progress.borrow().failed_at
    }

    async fn truncate(&mut self, body: &[u8]) -> Result<(), SqlError> {
        let mut reader = Reader::new(body);
        let mut tables = Vec::new();
        let restarts = reader.take(5).map_err(malformed)?[4] & 2 != 0;
        while let Ok(oid) = reader.u32() {
            tables.extend(self.applies(oid)?.then(|| self.mappings[&oid].table.oid));
        }
        if tables.is_empty() {
            return Ok(());
        }
        self.release_all().await?;
        self.flush().await?;
        self.batch.1 += knob::apply_batch_changes();
        self.local.truncate(tables, restarts).await
    }
}
