//! The commands of a connection with `replication=database`, and its stream.
//!
//! # Source
//!
//! PostgreSQL 15, chapter 55.4.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::select;

use crate::inbox::Signal;
use crate::run::describe;
use crate::session::{End, Flow, Session, violation};
use crate::transaction::Block;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::knob;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::Isolation;
use shardforge_parser::ast::EarlierState;
use shardforge_parser::replication::{ReplicationCommand, ReplicationOptions};
use shardforge_pg_catalog::replication::creation;
use shardforge_pg_catalog::replication::functions::system_identifier;
use shardforge_pg_catalog::replication::pgoutput::flag;
use shardforge_pg_catalog::replication::stream::ChangeStream;
use shardforge_pg_catalog::replication::subscriber::link::show_lsn;
use shardforge_planner::plan::Field;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::modes::Modes;
use shardforge_sql::context::transaction::OpenTransaction;
use shardforge_sql::context::wire::moment_micros;
use shardforge_sql::context::wire::{Encoder, Formats};
use shardforge_sql::protocol::{ClientReply, ClientRequest};
use shardforge_value::codec::text::parse_bool;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;

/// The state of a replication connection between its commands.
#[derive(Default)]
pub(crate) struct ReplicationState {
    /// Keeps the row versions of an exported snapshot until the next command.
    exported: Option<Transaction>,
}

/// A running stream.
struct Sender {
    stream: ChangeStream,
    context: Rc<ExecContext>,
    /// The position that the consumer has confirmed, and the one that its slot has.
    confirmed: Timestamp,
    stored: Timestamp,
    /// When the consumer has sent its last message.
    heard: Mono,
    /// When the next keepalive and the next read of the log are due.
    report_at: Mono,
    fetch_at: Mono,
    /// When the log last had a transaction.
    active: Mono,
}

fn shown(at: Timestamp) -> Datum {
    Datum::text(&show_lsn(at.0))
}

impl Session {
    /// Applies the start-up parameter `replication`.
    pub(crate) fn choose_replication(&mut self, value: &str) -> Result<(), SqlError> {
        if value != "database" || self.is_of_call && !self.is_job {
            return if parse_bool(value)? {
                Err(shardforge_parser::replication::physical())
            } else {
                Ok(())
            };
        } else if !self.user.superuser && !self.user.options.replication {
            return Err(SqlError::new(
                sqlstate::INSUFFICIENT_PRIVILEGE,
                "must be superuser or replication role to start walsender",
            ));
        }
        self.replication = Some(Box::default());
        Ok(())
    }

    /// Handles a Query message of a replication connection, including ReadyForQuery.
    pub(crate) async fn replication_query(&mut self, text: &str) -> Flow {
        self.replication = Some(Box::default());
        let Some(command) = shardforge_parser::replication::parse_command(text).transpose() else {
            return self.simple_query(text).await;
        };
        self.begin_running(text);
        let inbox = Rc::clone(&self.inbox);
        let mut result = Ok(());
        let done =
            Self::guarded(&inbox, None, pin!(async { self.run_command(command?).await })).await;
        match done {
            Ok(None) => {}
            Ok(Some(sender)) => result = self.stream(sender).await?,
            Err(error) => result = Err(error),
        }
        self.end_running();
        if let Err(error) = result {
            self.fail(error).await?;
        }
        self.ready();
        Ok(())
    }

    /// Returns a context with the present catalog. Its transaction has ended, so it keeps no row versions.
    async fn detached_context(&self) -> Result<Rc<ExecContext>, SqlError> {
        let modes = Modes { allows_stale: false, ..self.default_modes() };
        let open = Rc::new(OpenTransaction::begin(&self.services, modes, true, Vec::new(), 0));
        open.begin_statement(&self.services).await?;
        open.txn.rollback().await?;
        Ok(self.context(&open, &Rc::from([])))
    }

    async fn run_command(
        &mut self,
        command: ReplicationCommand,
    ) -> Result<Option<Sender>, SqlError> {
        if self.transactions.block == Block::Failed {
            return Err(SqlError::new(
                sqlstate::IN_FAILED_SQL_TRANSACTION,
                "current transaction is aborted",
            ));
        }
        let context = self.detached_context().await?;
        let tag = match command {
            ReplicationCommand::Identify => {
                let system = system_identifier(&self.services);
                let row = [
                    Datum::text(&system.to_string()),
                    Datum::Int4(1),
                    shown(context.open.txn.read_timestamp()),
                    Datum::text(&self.database.name),
                ];
                self.send_answer(["systemid", "timeline", "xlogpos", "dbname"], &row)?;
                "IDENTIFY_SYSTEM"
            }
            ReplicationCommand::Create { slot, is_temporary, plugin, options } => {
                self.create_slot(context, [&slot, &plugin], is_temporary, &options).await?;
                "CREATE_REPLICATION_SLOT"
            }
            ReplicationCommand::Drop(slot, waits) => {
                creation::remove(&context, &slot, waits).await?;
                "DROP_REPLICATION_SLOT"
            }
            ReplicationCommand::Start(slot, start, options) => {
                // Open the stream, and return its sender. The command is complete only when the stream ends.
                self.check_no_block("START_REPLICATION")?;
                let mut stream =
                    ChangeStream::open(&context, &slot, Timestamp(start), &options).await?;
                stream.fetch(self.database.oid, Timestamp::MAX).await?;
                let now = self.services.clock.now().mono;
                let [confirmed, stored] = [Timestamp::ZERO; 2];
                return Ok(Some(Sender {
                    stream,
                    context,
                    confirmed,
                    stored,
                    heard: now,
                    report_at: now,
                    fetch_at: now,
                    active: now,
                }));
            }
        };
        self.replies.push(ClientReply::CommandComplete(tag.to_owned()));
        Ok(None)
    }

    fn check_no_block(&self, what: &str) -> Result<(), SqlError> {
        let error = || {
            SqlError::new(
                sqlstate::ACTIVE_SQL_TRANSACTION,
                format!("{what} cannot run inside a transaction block"),
            )
        };
        (self.transactions.block == Block::Idle).then_some(()).ok_or_else(error)
    }

    async fn create_slot(
        &mut self,
        context: Rc<ExecContext>,
        names: [&str; 2],
        is_temporary: bool,
        options: &ReplicationOptions,
    ) -> Result<(), SqlError> {
        // The options choose whether the snapshot of the slot is exported, used by this transaction, or dropped.
        let mut action = "export";
        for (name, value) in options {
            match (name.as_str(), value.as_deref()) {
                ("snapshot", Some(given @ ("export" | "nothing" | "use"))) => action = given,
                ("two_phase", value) if flag(name, value)? => return Err(creation::two_phase()),
                ("two_phase", _) => {}
                _ => {
                    return Err(SqlError::new(
                        sqlstate::INVALID_PARAMETER_VALUE,
                        format!("invalid option of a replication slot: {name}"),
                    ));
                }
            }
        }

        // An export needs a session outside a block. A block can use the snapshot only before its first query.
        let isolation =
            self.transactions.modes().unwrap_or_else(|| self.default_modes()).isolation();
        let is_first =
            self.transactions.block == Block::Explicit && self.transactions.open.is_none();
        if action == "export" {
            self.check_no_block("CREATE_REPLICATION_SLOT with an exported snapshot")?;
        } else if action == "use" && (!is_first || isolation == Isolation::ReadCommitted) {
            let message =
                "SNAPSHOT 'use' must be the first command of a REPEATABLE READ transaction";
            return Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message));
        }

        // Create the slot.
        let context = self
            .transactions
            .open
            .as_ref()
            .filter(|open| open.has_begun())
            .map_or(context, |open| self.context(open, &Rc::from([])));
        context.open.catalog().await?;
        let snapshot = creation::create(&context, names, is_temporary).await?;

        // The id of the snapshot is its timestamp.
        let at = snapshot.read_timestamp();
        let id = format!("{:016X}", at.0);
        let mut exported = Datum::Null;
        if action == "use" {
            self.set_snapshot(&EarlierState::Exported(id)).await?;
        } else if action == "export" {
            self.replication.get_or_insert_default().exported.replace(snapshot);
            exported = Datum::text(&id);
        }
        self.send_answer(
            ["slot_name", "consistent_point", "snapshot_name", "output_plugin"],
            &[Datum::text(names[0]), shown(at), exported, Datum::text(names[1])],
        )
    }

    fn send_answer(&mut self, names: [&str; 4], row: &[Datum; 4]) -> Result<(), SqlError> {
        let ty =
            |value: &Datum| if value.is_null() { DataType::Text } else { value.natural_type() };
        let fields = Vec::from_iter(names.iter().zip(row).map(|(name, value)| {
            let (collation, table_oid, column, rules) = Default::default();
            Field { name: (*name).to_owned(), ty: ty(value), collation, table_oid, column, rules }
        }));
        self.replies.push(ClientReply::RowDescription(describe(&fields, &Formats::All(0))));
        let encoder = Encoder::new(
            None,
            Rc::clone(&self.settings.hot().zone),
            self.settings.hot().style,
            None,
        );
        self.replies.row(fields.len(), |out| encoder.encode(&fields, row, out))
    }

    /// Runs a stream until its consumer ends it. The inner error fails only the command.
    async fn stream(&mut self, mut sender: Sender) -> Result<Result<(), SqlError>, End> {
        self.replies.push(ClientReply::CopyBothResponse);
        let inbox = Rc::clone(&self.inbox);
        let timeout = self.settings_view().duration("wal_sender_timeout");
        let ended = loop {
            let sent = Self::guarded(&inbox, None, pin!(self.send_due(&mut sender, timeout))).await;
            match self.read_feedback(&mut sender) {
                Err(end) => break Err(end),
                Ok(is_done) if is_done || sent.is_err() => break Ok(sent),
                Ok(_)
                    if !timeout.is_zero()
                        && sender.heard + timeout <= self.services.clock.now().mono =>
                {
                    break Err(End::Quietly);
                }
                Ok(_) => {}
            }
        };
        // Ignore failures. The consumer then gets some transactions again.
        let _ = sender.store().await;
        let _ = sender.stream.hold.release(false).await;
        if let Ok(Ok(())) = ended {
            self.replies.push(ClientReply::CopyDone);
            for tag in ["COPY 0", "START_REPLICATION"] {
                self.replies.push(ClientReply::CommandComplete(tag.to_owned()));
            }
        }
        ended
    }

    /// Processes the messages that have arrived. Returns whether the consumer has ended the stream.
    fn read_feedback(&self, sender: &mut Sender) -> Result<bool, End> {
        while let Some(request) = self.inbox.try_next() {
            sender.heard = self.services.clock.now().mono;
            match request {
                ClientRequest::CopyDone => return Ok(true),
                ClientRequest::Terminate => return Err(End::Quietly),
                ClientRequest::CopyData(ref bytes)
                    if let [b'r', fields @ ..] = &bytes[..]
                        && let ([_, flushed, _, _], [asks, ..]) = fields.as_chunks() =>
                {
                    sender.confirmed = Timestamp(u64::from_be_bytes(*flushed))
                        .min(sender.stream.resolved())
                        .max(sender.confirmed);
                    if *asks != 0 {
                        sender.report_at = sender.heard;
                    }
                }
                ClientRequest::Flush | ClientRequest::Sync => {}
                _ => return Err(violation("unexpected message in a replication stream")),
            }
        }
        let signal: Option<Signal> = self.inbox.next().now_or_never().and_then(Result::err);
        signal.map_or(Ok(false), |signal| Err(self.end_of(signal)))
    }

    /// Sends one burst of messages, or waits until there may be work.
    async fn send_due(&mut self, sender: &mut Sender, timeout: Duration) -> Result<(), SqlError> {
        let clock = self.services.clock.clone();
        let now = clock.now().mono;
        let time = moment_micros(clock.now().wall).to_be_bytes();
        clock.resume_foreground();

        // When a report is due, send a keepalive and store the position. After half of the timeout, request a reply.
        if sender.report_at <= now {
            let asks = !timeout.is_zero() && sender.heard + timeout / 2 <= now;
            if !self.replies.is_blocked() {
                self.replies.copy_data(vec![
                    [&b"k"[..], &sender.stream.resolved().0.to_be_bytes(), &time, &[asks.into()]]
                        .concat()
                        .into(),
                ]);
            }
            sender.store().await?;
            sender.context = self.detached_context().await?;
            sender.report_at = clock.now().mono + knob::slot_report_every();
        }

        // Fetch more changes. If there are none, poll again later, and less often when the stream is idle.
        if sender.stream.needs_fetch()
            && sender.fetch_at <= now
            && !sender.stream.fetch(self.database.oid, Timestamp::MAX).await?
        {
            let is_idle = sender.stream.needs_fetch()
                && 100 * knob::change_poll_every() < now.since(sender.active);
            sender.fetch_at = now + knob::change_poll_every() * if is_idle { 10 } else { 1 };
        }

        // Send changes as XLogData messages until the burst is full, the client blocks, or a report is due.
        let mut messages = Vec::new();
        while !(sender.stream.needs_fetch() || self.replies.is_burst() || self.replies.is_blocked())
            && clock.now().mono <= sender.report_at
        {
            sender.active = now;
            sender.stream.step(&sender.context, &mut messages).await?;
            let framed = messages.drain(..).map(|message| {
                let position = message.position.0.to_be_bytes();
                Bytes::from([&b"w"[..], &position, &position, &time, &message.bytes].concat())
            });
            if 0 < framed.len() {
                self.replies.copy_data(framed.collect());
            }
        }
        self.replies.flush();
        let arrival =
            pin!(self.inbox.next().map(|next| next.map(|request| self.inbox.put_back(request))));
        // The caller finds out what has happened.
        if self.replies.is_blocked() {
            let _ =
                clock.timeout_at(sender.report_at, select(arrival, self.replies.drained())).await;
        } else if sender.stream.needs_fetch() && now < sender.fetch_at {
            let _ = clock.timeout_at(sender.report_at.min(sender.fetch_at), arrival).await;
        } else {
            clock.pause().await;
        }
        Ok(())
    }
}

impl Sender {
    async fn store(&mut self) -> Result<(), SqlError> {
        if self.stored < self.confirmed {
            self.stored = self.stream.hold.confirm(self.confirmed).await?;
        }
        Ok(())
    }
}
