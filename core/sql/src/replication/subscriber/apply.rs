//! Applies the stream of a publisher. One local transaction has as many whole transactions of it as have arrived.
//!
//! # Invariants
//!
//! * The publisher gets only positions that are committed here.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;

use super::link::{Link, in_time, show_lsn};
use super::mapping::{RowChange, SourceTable, TableMapping, target_table, without_heirs};
use super::progress::Worker;
use super::remote::malformed;
use crate::context::wire::moment_micros;
use crate::protocol::{ClientReply, ClientRequest};
use shardforge_base::codec::{CodecError, Reader};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::identifier::quote_ident;
use shardforge_base::time::Mono;
use shardforge_base::{bug, limit, work};
use shardforge_kv::knob;
use shardforge_planner::catalog::snapshot::Catalog;

struct Applier<'a> {
    worker: &'a Worker,
    source: Link,
    local: Link,
    catalog: Rc<Catalog>,
    /// By the OIDs of the publisher, with the sizes of their messages.
    relations: BTreeMap<u32, (Rc<SourceTable>, usize)>,
    mappings: BTreeMap<u32, TableMapping>,
    prepared: usize,
    /// The statements without an answer, and whether each is the only one of its change.
    sent: VecDeque<(Rc<RowChange>, bool)>,
    sent_bytes: usize,
    /// The commit position of the last transaction that has begun, and whether it is still open.
    last: (u64, bool),
    /// The transactions and changes since the last local commit.
    batch: (usize, usize),
    confirmed: u64,
    report_at: Mono,
}

/// Applies changes until an error occurs.
pub(super) async fn run(worker: &Worker) -> SqlError {
    let mut own = match Applier::start(worker).await {
        Ok(own) => own,
        Err(error) => return error,
    };
    let Err(error) = own.follow().await;
    if own.batch.0 == 0
        || ["08", "40", "530", "531", "55P", "57", "58"]
            .iter()
            .any(|class| error.state.as_str().starts_with(class))
    {
        return error;
    }
    worker.progress.borrow_mut().failed_at = own.last.0;
    if 1 < own.batch.0 {
        return SqlError::serialization("one of several transactions has failed");
    }
    let remedy =
        error.hint.clone().unwrap_or_else(|| "Change the table or its rows here.".to_owned());
    error.hint(format!(
        "{remedy} To omit the transaction instead, run ALTER SUBSCRIPTION {} SKIP (lsn = '{}').",
        quote_ident(&worker.subscription.name),
        show_lsn(own.last.0)
    ))
}

impl<'a> Applier<'a> {
    async fn start(worker: &'a Worker) -> Result<Self, SqlError> {
        let (Worker { services, subscription, database, .. }, confirmed) =
            (worker, worker.progress.borrow().position);
        let local = Link::local(services, subscription, &database.name).await?;
        let mut source = Link::upstream(services, subscription, true).await?;
        let names = Vec::from_iter(subscription.publications.iter().map(|own| quote_ident(own)))
            .join(",")
            .replace('\'', "''");
        // B255: a new worker begins at the position of the slot.
        let start = show_lsn(bug!(services.config.faults, 255, 0, confirmed));
        let (slot, binary) =
            (subscription.slot.as_deref().unwrap_or_default(), subscription.is_binary);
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
            sent,
            sent_bytes,
            last,
            batch,
            confirmed,
            report_at,
        })
    }

    async fn follow(&mut self) -> Result<Infallible, SqlError> {
        let (clock, mut silence) = (&self.worker.services.clock, Duration::ZERO);
        while silence < knob::subscription_silence_max() {
            let mut reply = self.source.next().now_or_never();
            if self.report_at <= clock.now().mono
                || reply.is_none() && 0 < self.batch.0 && !self.last.1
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
        if !self.last.1 {
            if self.batch.0 == 0 {
                self.local.query("BEGIN").await?;
            }
            self.flush().await?;
            let progress = self.worker.update(|own| {
                own.copied.retain(|_, snapshot| own.position < *snapshot);
                if own.failed_at < own.position {
                    (own.error, own.failures) = (None, 0);
                }
            });
            self.local.commit(&progress).await?;
            (self.confirmed, self.batch) = (progress.position, (0, 0));
        }
        self.confirm();
        Ok(())
    }

    /// Sends the committed position if that is due.
    fn confirm(&mut self) {
        let (now, position) = (self.worker.services.clock.now(), self.confirmed.to_be_bytes());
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
        let stop = Some(subscription.stop_lsn).filter(|own| (1..=position).contains(own));
        {
            let mut own = progress.borrow_mut();
            own.position = stop.unwrap_or(position).max(own.position);
            own.times = Some([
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
        match (message.first(), message.get(25), self.last.1) {
            (Some(b'k'), _, false) => self.reach(number(1)?, number(9)?).await,
            (Some(b'k'), ..) | (Some(b'w'), Some(b'Y' | b'O'), _) => Ok(()),
            (Some(b'w'), Some(b'B'), false) => self.begin(number(26)?, number(34)?).await,
            (Some(b'w'), Some(b'C'), true) => {
                self.last.1 = false;
                self.reach(number(35)?, number(43)?).await?;
                let is_alone = self.last.0 <= self.worker.progress.borrow().failed_at;
                if is_alone
                    || knob::apply_batch_changes() <= self.batch.1
                    || self.report_at <= self.worker.services.clock.now().mono
                {
                    self.report().await?;
                }
                Ok(())
            }
            (Some(b'w'), Some(b'R'), _) => self.define(&message[26..]).map_err(malformed),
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
            self.local.query("BEGIN; SET CONSTRAINTS ALL DEFERRED").await?;
            let old = std::mem::replace(
                &mut self.catalog,
                services.catalog.refresh(&services.source).await?,
            );
            if old.version() != self.catalog.version() {
                self.mappings.clear();
            }
        }
        (self.last, self.batch.0) = ((position, true), self.batch.0 + 1);
        Ok(())
    }

    fn define(&mut self, body: &[u8]) -> Result<(), CodecError> {
        let mut reader = Reader::new(body);
        let oid = reader.u32()?;
        self.relations.insert(oid, (Rc::new(SourceTable::decode(&mut reader)?), body.len() + 256));
        self.mappings.remove(&oid);
        work::charge(self.relations.len() as u64 / 16);
        (self.relations.values().map(|own| own.1).sum::<usize>() < limit::UPSTREAM_BYTES_MAX)
            .then_some(())
            .ok_or(CodecError::Malformed("too many tables"))
    }

    /// Whether the open transaction applies to a table of the publisher. The table has a mapping then.
    fn applies(&mut self, oid: u32) -> Result<bool, SqlError> {
        let Worker { services, subscription, database, progress } = self.worker;
        if subscription.skip_lsn == self.last.0 {
            return Ok(false);
        }
        let local = match self.mappings.entry(oid) {
            Entry::Occupied(own) => own.get().table.oid,
            Entry::Vacant(own) => {
                let (source, _) = self
                    .relations
                    .get(&oid)
                    .ok_or(CodecError::Malformed("unknown table"))
                    .map_err(malformed)?;
                own.insert(TableMapping::new(
                    target_table(&self.catalog, database.oid, &source.names)?,
                    Rc::clone(source),
                ))
                .table
                .oid
            }
        };
        let is_in_copy =
            progress.borrow().copied.get(&local).is_some_and(|snapshot| self.last.0 < *snapshot);
        // B256: the changes that the first copy contains are applied too.
        Ok(subscription.tables.contains_key(&local)
            && (!is_in_copy || bug!(services.config.faults, 256, true, false)))
    }

    async fn change(&mut self, message: &Bytes) -> Result<(), SqlError> {
        if knob::apply_statements_max() <= self.prepared {
            self.flush().await?;
            self.local.query("DEALLOCATE ALL").await?;
            (self.mappings, self.prepared) = Default::default();
        }
        let oid = Reader::new(&message[1..]).u32().map_err(malformed)?;
        if !self.applies(oid)? {
            return Ok(());
        }
        self.read_casts(oid).await?;
        let mapping = self.mappings.get_mut(&oid).expect("the table has a mapping");
        if message.len() == 5 {
            return Err(SqlError::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                format!("a row of table {} is too large", mapping.table.name),
            )
            .hint("A row can have 8 MiB."));
        }
        let change =
            Rc::new(RowChange::decode(Rc::clone(&mapping.source), message).map_err(malformed)?);
        let located = |error: SqlError| error.context(&change.describe());
        let (shape, values) = mapping.bind(&change).map_err(located)?;
        let texts = if mapping.statements.contains_key(&shape) {
            Vec::new()
        } else {
            mapping.texts(&shape).map_err(located)?
        };
        if !texts.is_empty() {
            self.worker.check_partitions(&self.catalog, &mapping.table)?;
        }
        self.local.act_as(self.worker.writer(&self.catalog, &mapping.table));
        let names = mapping.statements.entry(shape).or_default();
        for sql in texts {
            self.prepared += 1;
            names.push(self.prepared.to_string());
            self.local.send(ClientRequest::Parse {
                name: self.prepared.to_string(),
                sql,
                parameter_types: Vec::new(),
            });
        }
        for name in &*names {
            self.local.execute(name.clone(), &values);
            self.sent.push_back((Rc::clone(&change), names.len() == 1));
        }
        (self.batch.1, self.sent_bytes) =
            (self.batch.1 + 1, self.sent_bytes + message.len() + 1_000);
        if knob::apply_window_bytes() <= self.sent_bytes {
            self.flush().await?;
        }
        Ok(())
    }

    async fn read_casts(&mut self, oid: u32) -> Result<(), SqlError> {
        let Some(table) =
            self.mappings.get(&oid).filter(|own| own.casts.is_none()).map(|own| own.table.oid)
        else {
            return Ok(());
        };
        self.flush().await?;
        let query = format!(
            "SELECT attname, format_type(coalesce(nullif(typbasetype, 0), t.oid), greatest(atttypmod, typtypmod)) \
            FROM pg_attribute JOIN pg_type t ON t.oid = atttypid WHERE attrelid = {table} AND 0 <= greatest(atttypmod, typtypmod)"
        );
        let casts = self.local.rows(query).await?;
        self.mappings.entry(oid).and_modify(|own| own.casts = Some(casts));
        Ok(())
    }

    async fn truncate(&mut self, body: &[u8]) -> Result<(), SqlError> {
        let (mut reader, mut names) = (Reader::new(body), Vec::new());
        let restarts = reader.take(5).map_err(malformed)?[4] & 2 != 0;
        while let Ok(oid) = reader.u32() {
            names.extend(self.applies(oid)?.then(|| without_heirs(&self.mappings[&oid].table)));
        }
        if names.is_empty() {
            return Ok(());
        }
        self.local.act_as(None);
        self.flush().await?;
        self.batch.1 += knob::apply_batch_changes();
        let identity = if restarts { "RESTART" } else { "CONTINUE" };
        self.local.query(format!("SET CONSTRAINTS ALL IMMEDIATE; TRUNCATE {} {identity} IDENTITY; SET CONSTRAINTS ALL DEFERRED", names.join(", "))).await
    }

    /// Waits for the answers to all statements.
    async fn flush(&mut self) -> Result<(), SqlError> {
        self.local.send(ClientRequest::Sync);
        self.sent_bytes = 0;
        loop {
            // Slow statements must not let the publisher's timeout expire.
            if self.last.1 {
                self.confirm();
            }
            let Ok(reply) = self
                .worker
                .services
                .clock
                .timeout(knob::subscription_report_every(), self.local.next())
                .await
            else {
                self.confirm();
                continue;
            };
            match reply {
                Ok(ClientReply::ReadyForQuery(_)) => return Ok(()),
                Ok(ClientReply::CommandComplete(tag)) if tag != "SET" => {
                    let is_missing =
                        self.sent.pop_front().is_some_and(|own| own.1) && tag.ends_with("E 0");
                    self.worker.progress.borrow_mut().missing_rows += u64::from(is_missing);
                }
                Ok(_) => {}
                Err(error) => {
                    return Err(self
                        .sent
                        .front()
                        .iter()
                        .fold(error, |error, own| error.context(&own.0.describe())));
                }
            }
        }
    }
}
