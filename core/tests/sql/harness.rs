//! Test harness for SQL: a node over in-memory stores, and clients that exchange messages with it.
//!
//! With `SHARDFORGE_TEST_CELLS=4`, the node of each test has four cells.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::auth::audit::AuditRecord;
use shardforge_core::base::auth::origin::ClientOrigin;
use shardforge_core::base::error::SqlError;
use shardforge_core::base::id::{CellId, NodeId, SessionId, ShardId};
use shardforge_core::base::key::{Key, Span};
use shardforge_core::base::time::{Mono, Now, Wall};
use shardforge_core::base::work;
use shardforge_core::node::cells::SessionCell;
use shardforge_core::node::effect::Effect;
use shardforge_core::node::input::Input;
use shardforge_core::node::{CoreConfig, Node, Seed};
use shardforge_core::replica::sequencer::Notification;
use shardforge_core::sql::context::server::AnalyticSettings;
use shardforge_core::sql::protocol::{ClientReply, ClientRequest, DataRows, TransactionStatus};
use shardforge_core::storage::memory::MemoryStores;
use shardforge_core::storage::port::{Family, ReadReply, ReadRequest, StorageEffect};
use shardforge_core::storage::versioned::answer;

/// 2024-03-01 12:00:00 UTC.
const WALL: i64 = 1_709_294_400_000_000;
/// Timers that are due within this time belong to the current work.
const QUIET: Duration = Duration::from_millis(200);

/// The messages that a client has received.
#[derive(Default)]
pub struct Received {
    pub replies: RefCell<Vec<ClientReply>>,
    pub writes: Cell<usize>,
    pub closed: Cell<bool>,
    /// Whether the client has stopped to read. The node then learns of no sent bytes.
    pub is_stalled: Cell<bool>,
}

type Inputs = Rc<RefCell<VecDeque<Input>>>;

/// A cluster of one node. Its storage operations complete immediately.
pub struct World {
    node: Node,
    /// Clients use all cells in turn, from the first of these on.
    cells: Vec<SessionCell>,
    mail: VecDeque<(CellId, Input)>,
    stores: MemoryStores,
    pub audit: Vec<AuditRecord>,
    now: Mono,
    inputs: Inputs,
    clients: BTreeMap<SessionId, Rc<Received>>,
    is_serving: bool,
    /// The node's log.
    pub log: Vec<String>,
    /// The most units of work for one input. The work of the stores and of workers does not count.
    pub longest_turn: u64,
    /// Whether work advances the time.
    pub is_work_timed: bool,
    /// The number of requests to workers.
    pub jobs: usize,
}

impl World {
    pub fn new() -> Self {
        Self::with(CoreConfig::default())
    }

    /// Creates a node that reads every row from its store.
    pub fn without_row_cache() -> Self {
        Self::with(CoreConfig { row_cache_bytes: 0, ..CoreConfig::default() })
    }

    /// Creates a node whose sessions are serializable unless they choose another level.
    pub fn with(mut config: CoreConfig) -> Self {
        config.tuning.sql.default_isolation = Some("serializable".to_owned());
        Self::as_configured(config)
    }

    pub fn as_configured(config: CoreConfig) -> Self {
        shardforge_core::probe::enable_invariants();
        let cells = std::env::var("SHARDFORGE_TEST_CELLS")
            .map_or(config.cells, |count| count.parse().unwrap());
        let config = CoreConfig { single_node: true, cells, ..config };
        let cell = |id| SessionCell::new(CellId(id), cells, Seed(7), now_at(Mono::ZERO));
        let node = Node::new(NodeId::machine(1), config, Seed(7), now_at(Mono::ZERO));
        let mut world = Self {
            node,
            cells: (1..cells).map(cell).collect(),
            mail: VecDeque::new(),
            stores: MemoryStores::default(),
            audit: Vec::new(),
            now: Mono::ZERO,
            inputs: Inputs::default(),
            clients: BTreeMap::new(),
            is_serving: false,
            log: Vec::new(),
            longest_turn: 0,
            is_work_timed: false,
            jobs: 0,
        };
        world.inputs.borrow_mut().push_back(Input::Booted(Default::default()));
        for _ in 0..100 {
            world.run();
            if world.is_serving {
                return world;
            }
        }
        panic!("the node does not start its service");
    }

    /// Runs the node until only later timers are left.
    pub fn run(&mut self) {
        let mut until = self.now + QUIET;
        loop {
            while let Some((to, input)) = self.mail.pop_front() {
                self.handle(to.0, input);
            }
            let input = self.inputs.borrow_mut().pop_front();
            if let Some(input) = input {
                if matches!(input, Input::ClientDrained { .. }) {
                    until = self.now + QUIET;
                }
                let cell = input
                    .session()
                    .map_or(0, |session| session.0 as usize % (self.cells.len() + 1));
                self.handle(cell, input);
            } else if self.node.has_background() {
                self.handle(0, Input::BackgroundTurn);
            } else if let Some(at) = self.cells.iter().position(SessionCell::has_background) {
                self.handle(at + 1, Input::BackgroundTurn);
            } else if !self.fire_timer(until) {
                return;
            }
        }
    }

    /// Advances the time to the next timer and fires it. Returns `false` if there is none up to `until`.
    fn fire_timer(&mut self, until: Mono) -> bool {
        let all =
            [self.node.deadline()].into_iter().chain(self.cells.iter().map(SessionCell::deadline));
        let due = all.zip(0..).filter_map(|(deadline, cell)| Some((deadline?.at, cell))).min();
        let Some((at, cell)) = due.filter(|timer| timer.0 <= until) else { return false };
        self.now = self.now.max(at);
        self.handle(cell, Input::DeadlineReached);
        true
    }

    /// Passes an input to the node on the next run.
    pub fn input(&self, input: Input) {
        self.inputs.borrow_mut().push_back(input);
    }

    pub fn advance(&mut self, by: Duration) {
        let until = self.now + by;
        self.run();
        while self.fire_timer(until) {
            self.run();
        }
        self.now = self.now.max(until);
    }

    fn handle(&mut self, cell: usize, input: Input) {
        let before = work::total();
        let effects: Vec<Effect> = match cell {
            0 => self.node.handle(now_at(self.now), input).collect(),
            _ => self.cells[cell - 1].handle(now_at(self.now), input).collect(),
        };
        let units = work::total() - before;
        self.longest_turn = self.longest_turn.max(units);
        if self.is_work_timed {
            self.now += Duration::from_nanos(100 * units);
        }
        let mut inputs = self.inputs.borrow_mut();
        for effect in effects {
            match effect {
                Effect::AppendLog { ticket, .. } => {
                    inputs.push_back(Input::LogPersisted { ticket });
                }
                Effect::Storage(effect) => {
                    self.jobs += usize::from(matches!(effect, StorageEffect::Work(..)));
                    inputs.extend(self.stores.perform(effect).map(Input::StorageCompleted));
                }
                Effect::SendToCell(to, batch) => {
                    self.mail.push_back((to, Input::CellMessagesReceived(batch)))
                }
                Effect::Audit(record) => self.audit.push(*record),
                Effect::AnswerClient { session, replies } => {
                    let client = &self.clients[&session];
                    client.writes.set(client.writes.get() + 1);
                    client.replies.borrow_mut().extend(replies);
                    if !client.is_stalled.get() {
                        inputs.push_back(Input::ClientDrained { session, unsent_bytes: 0 });
                    }
                }
                Effect::CloseClient { session } => self.clients[&session].closed.set(true),
                Effect::ServiceChanged(is_serving) => self.is_serving = is_serving,
                Effect::Halt(reason) => panic!("the node halts: {reason:?}"),
                Effect::Log { message, .. } => self.log.push(message),
                _ => {} // effects that a single node does not need
            }
        }
    }

    /// Returns the number of stored versions of rows in the data shard.
    pub fn row_versions(&self) -> usize {
        self.versions(Family::Data)
    }

    /// Returns the number of stored versions of index entries in the data shard.
    pub fn index_versions(&self) -> usize {
        self.versions(Family::Index)
    }

    fn versions(&self, family: Family) -> usize {
        let span = Span { start: Key::MIN, end: Key::from(vec![0xff; 8]) };
        let request =
            ReadRequest::Scan { family, span, rows_max: usize::MAX, bytes_max: usize::MAX };
        match answer(self.stores.store(ShardId(1)).unwrap(), &request) {
            Ok(ReadReply::Pairs { pairs, .. }) => pairs.len(),
            other => panic!("{other:?}"),
        }
    }

    /// Connects a client that has not sent anything yet.
    pub fn silent_client(&mut self) -> Client {
        self.client_from(ClientOrigin::default())
    }

    /// The same for a connection with these properties.
    pub fn client_from(&mut self, origin: ClientOrigin) -> Client {
        let received = Rc::new(Received::default());
        let session = SessionId(self.clients.len() as u64 + 1);
        self.clients.insert(session, Rc::clone(&received));
        self.inputs.borrow_mut().push_back(Input::ClientConnected { session, origin });
        self.run();
        Client { session, inputs: Rc::clone(&self.inputs), received }
    }

    /// Connects a client and completes its start-up.
    pub fn client(&mut self) -> Client {
        self.client_with(&[])
    }

    pub fn client_with(&mut self, parameters: &[(&str, &str)]) -> Client {
        self.client_of("", parameters)
    }

    pub fn client_of(&mut self, database: &str, parameters: &[(&str, &str)]) -> Client {
        let client = self.silent_client();
        let parameters =
            parameters.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        client.send(ClientRequest::Startup {
            user: "postgres".to_owned(),
            database: database.to_owned(),
            parameters,
        });
        self.run();
        let replies = client.take();
        assert!(
            matches!(replies.last(), Some(ClientReply::ReadyForQuery(TransactionStatus::Idle))),
            "start-up failed: {replies:?}"
        );
        client
    }

    /// Runs a simple query and returns the replies as text.
    pub fn query(&mut self, client: &Client, sql: &str) -> String {
        client.send(ClientRequest::Query(sql.to_owned()));
        self.run();
        render(&client.take())
    }

    /// A node on which a few rows take the paths of many: column blocks, workers and, with a small budget, temporary
    /// files.
    pub fn analytic(shards: u32, query_bytes: usize, workers: usize) -> Self {
        let mut config = CoreConfig { initial_shard_count: shards, ..CoreConfig::default() };
        config.tuning.sql.analytic = AnalyticSettings {
            workers,
            query_bytes,
            disk_bytes: 2 << 30,
            large_rows: 2,
            block_rows: 16,
            ..AnalyticSettings::default()
        };
        Self::with(config)
    }

    pub fn now(&self) -> Mono {
        self.now
    }

    /// Returns the number of temporary files.
    pub fn temporary_files(&self) -> usize {
        self.stores.temporary_files()
    }
}

fn now_at(mono: Mono) -> Now {
    Now { mono, wall: Wall(WALL + i64::try_from(mono.0 / 1_000).unwrap_or(i64::MAX)) }
}

pub struct Client {
    session: SessionId,
    inputs: Inputs,
    pub received: Rc<Received>,
}

impl Client {
    /// Sends a message. The node receives it on the next run.
    pub fn send(&self, request: ClientRequest) {
        let session = self.session;
        self.inputs.borrow_mut().push_back(Input::ClientRequested { session, request });
    }

    /// Lets a stalled client read again.
    pub fn resume(&self) {
        self.received.is_stalled.set(false);
        let drained = Input::ClientDrained { session: self.session, unsent_bytes: 0 };
        self.inputs.borrow_mut().push_back(drained);
    }

    pub fn disconnect(&self) {
        self.inputs.borrow_mut().push_back(Input::ClientDisconnected { session: self.session });
    }

    pub fn take(&self) -> Vec<ClientReply> {
        self.received.replies.take()
    }
}

/// Formats replies as lines: rows with `|` between columns, tags, errors, notices, and the status at the end.
pub fn render(replies: &[ClientReply]) -> String {
    let mut out = String::new();
    for reply in replies {
        match reply {
            ClientReply::DataRows(rows) => out.push_str(&row_texts(rows)),
            ClientReply::CopyData(rows) => {
                for row in rows {
                    out.push_str(&String::from_utf8_lossy(row));
                }
            }
            ClientReply::CommandComplete(tag) => out.push_str(&format!("{tag}\n")),
            ClientReply::Error(error) => out.push_str(&format!("ERROR{}\n", error_text(error))),
            ClientReply::Fatal(error) => out.push_str(&format!("FATAL{}\n", error_text(error))),
            ClientReply::Notice(severity, notice) => {
                out.push_str(&format!("{severity:?}{}\n", error_text(notice)));
            }
            ClientReply::Notification { process, notification } => {
                let Notification { channel, payload } = &**notification;
                out.push_str(&format!("{channel}({payload}) from {process}\n"));
            }
            ClientReply::EmptyQueryResponse => out.push_str("(empty)\n"),
            ClientReply::PortalSuspended => out.push_str("(suspended)\n"),
            ClientReply::ReadyForQuery(TransactionStatus::Idle) => {}
            ClientReply::ReadyForQuery(status) => out.push_str(&format!("-- {status:?}\n")),
            _ => {} // not part of the result
        }
    }
    out
}

/// Formats rows as lines.
pub fn row_texts(rows: &DataRows) -> String {
    let mut out = String::new();
    let mut start = 0;
    for end in &rows.ends {
        let end = usize::try_from(*end).unwrap();
        out.push_str(&columns(&rows.bytes[start..end]).join("|"));
        out.push('\n');
        start = end;
    }
    out
}

fn error_text(error: &SqlError) -> String {
    let mut out = format!(" {}: {}", error.state, error.message);
    if let Some(position) = error.position {
        out.push_str(&format!(" @{position}"));
    }
    for (label, text) in [("DETAIL", &error.detail), ("HINT", &error.hint)] {
        if let Some(text) = text {
            out.push_str(&format!("\n{label} {text}"));
        }
    }
    out
}

fn columns(row: &[u8]) -> Vec<String> {
    let count = u16::from_be_bytes([row[0], row[1]]);
    let mut at = 2;
    let mut values = Vec::new();
    for _ in 0..count {
        let len = i32::from_be_bytes(row[at..at + 4].try_into().unwrap());
        at += 4;
        match usize::try_from(len) {
            Err(_) => values.push(String::new()),
            Ok(len) => {
                values.push(String::from_utf8_lossy(&row[at..at + len]).into_owned());
                at += len;
            }
        }
    }
    values
}

/// Returns the reported parameters among the replies.
pub fn parameters(replies: &[ClientReply]) -> BTreeMap<String, String> {
    let reported = replies.iter().filter_map(|reply| match reply {
        ClientReply::ParameterStatus(name, value) => Some((name.clone(), value.clone())),
        _ => None,
    });
    reported.collect()
}

/// Sends a query and checks that it waits.
pub fn send_waiting(world: &mut World, client: &Client, sql: &str) {
    client.send(ClientRequest::Query(sql.to_owned()));
    world.run();
    assert_eq!(render(&client.take()), "", "{sql}: must wait");
}

/// Returns the replies since the last call.
pub fn new_replies(world: &mut World, client: &Client) -> String {
    world.run();
    render(&client.take())
}
