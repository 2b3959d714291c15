//! A node in memory that is measured. Its clock advances with the work that it counts, so a run is reproducible.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::id::{NodeId, SessionId};
use shardforge_core::base::time::{Mono, Now, Wall};
use shardforge_core::base::{limit, work};
use shardforge_core::node::effect::{Counted, Effect};
use shardforge_core::node::input::Input;
use shardforge_core::node::{CoreConfig, Node, Seed};
use shardforge_core::sql::protocol::{ClientReply, ClientRequest};
use shardforge_core::storage::memory::MemoryStores;

use super::grammar::Request;

/// 2024-03-01 12:00:00 UTC.
const WALL: i64 = 1_709_294_400_000_000;
const NANOSECONDS_PER_UNIT: u64 = 100;
/// The time between two cancel requests.
const CANCEL_EVERY: Duration = Duration::from_millis(20);
/// The time for the start of the node, and for the start or the end of a session.
const TIMEOUT: Duration = Duration::from_secs(8);
/// What a client sends for COPY FROM.
const COPY_ROWS: &str =
    "7\t1e400\tx\tt\tinfinity\t[[1]]\t{1,2}\n8\t\\N\t\\\\\tf\t2024-02-29\t{}\t{}\n";
/// Bytes of the replies to one statement that are kept as text.
const KEPT_BYTES: usize = 1 << 16;

/// The sentence that describes a failed check.
pub(crate) type Checked<T> = Result<T, String>;

/// What the node may use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Units of work in one step, during which no other session runs.
    pub(crate) step_units: u64,
    /// Allocations in one step. They reveal work that is not counted.
    pub(crate) step_allocations: u64,
    /// Units of work and time of a statement after it was cancelled. A session can wait for 5 s after many denials.
    pub(crate) cancelled_units: u64,
    pub(crate) cancelled_time: Duration,
    /// The allocator's peak for the whole node, and its growth in one step. The server checks its count only between steps.
    pub(crate) memory_bytes: u64,
    pub(crate) step_bytes: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            step_units: 4 * limit::CALL_UNITS_MAX,
            step_allocations: 8_000_000,
            cancelled_units: 5 * limit::CALL_UNITS_MAX,
            cancelled_time: Duration::from_secs(6),
            memory_bytes: 4 * limit::QUERY_MEMORY_MAX as u64,
            step_bytes: limit::STATEMENT_HEAP_MAX as u64,
        }
    }
}

/// The replies to a statement.
#[derive(Debug, Default)]
pub(crate) struct Answer {
    /// The first bytes of its rows, notices and errors.
    pub(crate) text: String,
    pub(crate) error: Option<SqlError>,
    /// The first of the node's canaries that any reply has contained.
    pub(crate) canary: Option<&'static [u8]>,
}

#[derive(Default)]
struct Connection {
    key: Option<(u32, u32)>,
    is_ready: bool,
    is_closed: bool,
    answer: Answer,
}

pub(crate) struct MeasuredNode {
    node: Node,
    stores: MemoryStores,
    now: Mono,
    inputs: VecDeque<Input>,
    connections: BTreeMap<SessionId, Connection>,
    is_serving: bool,
    held_bytes: i64,
    canaries: &'static [&'static [u8]],
    pub(crate) limits: Limits,
    /// All units of work so far.
    pub(crate) units: u64,
    /// The errors 42501 that clients have received, and the denials in the audit log.
    pub(crate) denials_sent: u64,
    pub(crate) denials_audited: u64,
}

impl MeasuredNode {
    /// Starts a node. It searches all replies for `canaries`.
    pub(crate) fn start(canaries: &'static [&'static [u8]]) -> Checked<Self> {
        shardforge_core::probe::enable_invariants();
        let mut config = CoreConfig { single_node: true, ..CoreConfig::default() };
        config.tuning.sql.default_isolation = Some("serializable".to_owned());
        let now = Now { mono: Mono::ZERO, wall: Wall(WALL) };
        let mut node = Self {
            node: Node::new(NodeId::machine(1), config, Seed(7), now),
            stores: MemoryStores::default(),
            now: Mono::ZERO,
            inputs: VecDeque::from([Input::Booted(Default::default())]),
            connections: BTreeMap::new(),
            is_serving: false,
            held_bytes: 0,
            canaries,
            limits: Limits::default(),
            units: 0,
            denials_sent: 0,
            denials_audited: 0,
        };
        node.run_until(TIMEOUT, |node| node.is_serving)?;
        Ok(node)
    }

    /// Logs a role in. Returns `None` if it is refused.
    pub(crate) fn log_in(&mut self, role: &str) -> Checked<Option<SessionId>> {
        let session = self.connect();
        let database = "postgres".to_owned();
        let user = role.to_owned();
        self.send(session, ClientRequest::Startup { user, database, parameters: Vec::new() });
        self.run_until(TIMEOUT, |node| node.has_answered(session))?;
        Ok(self.is_open(session).then_some(session))
    }

    /// Ends a session, and waits for the end of its work.
    pub(crate) fn log_out(&mut self, session: SessionId) -> Checked<()> {
        self.send(session, ClientRequest::Terminate);
        match self.run_until(TIMEOUT, |node| !node.is_open(session))? {
            true => Ok(()),
            false => Err("a session does not end".to_owned()),
        }
    }

    pub(crate) fn is_open(&self, session: SessionId) -> bool {
        !self.connections[&session].is_closed
    }

    /// Runs a statement. Cancels it after `timeout`.
    pub(crate) fn run(
        &mut self,
        session: SessionId,
        request: &Request,
        timeout: Duration,
    ) -> Checked<Answer> {
        let connection = self.connections.get_mut(&session).expect("it has connected");
        connection.is_ready = false;
        let key = connection.key;
        messages(request).into_iter().for_each(|message| self.send(session, message));
        let mut is_done = self.run_until(timeout, |node| node.has_answered(session))?;
        let units = self.units;
        let deadline = self.now + self.limits.cancelled_time;
        while let Some((process, secret)) = key.filter(|_| !is_done) {
            let canceller = self.connect();
            self.send(canceller, ClientRequest::Cancel { process, secret });
            is_done = self.run_until(CANCEL_EVERY, |node| node.has_answered(session))?;
            if self.limits.cancelled_units < self.units - units || deadline < self.now {
                return Err("a cancelled statement does not end".to_owned());
            }
        }
        let connection = self.connections.get_mut(&session).expect("it has connected");
        Ok(std::mem::take(&mut connection.answer))
    }

    fn connect(&mut self) -> SessionId {
        let session = SessionId(self.connections.len() as u64 + 1);
        self.connections.insert(session, Connection::default());
        self.inputs.push_back(Input::ClientConnected { session, origin: Default::default() });
        session
    }

    fn send(&mut self, session: SessionId, request: ClientRequest) {
        self.inputs.push_back(Input::ClientRequested { session, request });
    }

    fn has_answered(&self, session: SessionId) -> bool {
        self.connections[&session].is_ready || !self.is_open(session)
    }

    /// Runs the node until a condition holds. Returns `false` after the timeout.
    fn run_until(&mut self, timeout: Duration, is_done: impl Fn(&Self) -> bool) -> Checked<bool> {
        let end = self.now + timeout;
        while !is_done(self) && self.now < end {
            let due = self.node.deadline().map_or(end, |deadline| deadline.at.min(end));
            let input = match self.inputs.pop_front() {
                Some(input) => input,
                None if self.now < due && self.node.has_background() => Input::BackgroundTurn,
                None => {
                    self.now = self.now.max(due);
                    Input::DeadlineReached
                }
            };
            self.step(input)?;
        }
        Ok(is_done(self))
    }

    /// Passes one input to the node, performs its effects, and checks the limits.
    fn step(&mut self, input: Input) -> Checked<()> {
        let wall = Wall(WALL + i64::try_from(self.now.0 / 1_000).expect("the time is small"));
        let now = Now { mono: self.now, wall };
        let before = work::total();
        let mut result = Ok(());
        let mut units = 0;
        let memory = allocation_counter::measure(|| {
            let effects: Vec<Effect> = self.node.handle(now, input).collect();
            units = work::total().wrapping_sub(before);
            result = effects.into_iter().try_for_each(|effect| self.perform(effect));
        });
        let all_units = work::total().wrapping_sub(before);
        self.units += all_units;
        self.now += Duration::from_nanos((all_units + 1) * NANOSECONDS_PER_UNIT);
        let peak = memory.bytes_max.saturating_add_signed(self.held_bytes);
        self.held_bytes += memory.bytes_current;
        let Limits { step_units, step_allocations, memory_bytes, step_bytes, .. } = self.limits;
        for (used, most, what) in [
            (units, step_units, "units of work in one step"),
            (memory.count_total, step_allocations, "allocations in one step"),
            (peak, memory_bytes, "bytes of memory"),
            (memory.bytes_max, step_bytes, "bytes in one step"),
        ] {
            if most < used {
                return Err(format!("the node has used {used} {what}"));
            }
        }
        result
    }

    /// Performs an effect. Fails for those that report a defect.
    pub(crate) fn perform(&mut self, effect: Effect) -> Checked<()> {
        match effect {
            Effect::AppendLog { ticket, .. } => {
                self.inputs.push_back(Input::LogPersisted { ticket });
            }
            Effect::Storage(effect) => {
                self.inputs.extend(self.stores.perform(effect).map(Input::StorageCompleted));
            }
            Effect::AnswerClient { session, replies } => {
                replies.into_iter().try_for_each(|reply| self.receive(session, reply))?;
                self.inputs.push_back(Input::ClientDrained { session, unsent_bytes: 0 });
            }
            Effect::CloseClient { session } => {
                self.connections.entry(session).or_default().is_closed = true;
                self.inputs.push_back(Input::ClientDisconnected { session });
            }
            Effect::ServiceChanged(is_serving) => self.is_serving = is_serving,
            Effect::Audit(record) => {
                self.denials_audited += if record.event == "denied" { record.count } else { 0 };
                if self.canary_in(format!("{record:?}").as_bytes()).is_some() {
                    return Err(format!("the audit log contains a value: {record:?}"));
                }
            }
            Effect::Halt(reason) => return Err(format!("the node halts: {reason:?}")),
            Effect::Count(Counted::Alarms(family, 1..)) => {
                return Err(format!("the node raises an alarm: {family:?}"));
            }
            _ => {} // log lines, and effects that a single node does not need
        }
        Ok(())
    }

    fn canary_in(&self, bytes: &[u8]) -> Option<&'static [u8]> {
        let is_in = |canary: &&[u8]| memchr::memmem::find(bytes, canary).is_some();
        self.canaries.iter().copied().find(is_in)
    }

    fn receive(&mut self, session: SessionId, reply: ClientReply) -> Checked<()> {
        let mut error = None;
        let mut key = None;
        let mut is_ready = false;
        let bytes = match reply {
            ClientReply::DataRows(rows) => rows.bytes.to_vec(),
            ClientReply::CopyData(rows) => rows.concat(),
            ClientReply::Error(sql_error) | ClientReply::Fatal(sql_error) => {
                // RAISE can choose any SQLSTATE.
                if sql_error.state.as_str().starts_with("XX") && !sql_error.is_raised {
                    return Err(format!("an internal error: {sql_error}"));
                }
                self.denials_sent += u64::from(sql_error.state == sqlstate::INSUFFICIENT_PRIVILEGE);
                format!("{:?}", error.insert(sql_error)).into_bytes()
            }
            ClientReply::CopyInResponse(..) => {
                self.send(session, ClientRequest::CopyData(COPY_ROWS.into()));
                self.send(session, ClientRequest::CopyDone);
                Vec::new()
            }
            ClientReply::BackendKeyData { process, secret } => {
                key = Some((process, secret));
                Vec::new()
            }
            ClientReply::ReadyForQuery(_) => {
                is_ready = true;
                Vec::new()
            }
            other => format!("{other:?}").into_bytes(),
        };
        let canary = self.canary_in(&bytes);
        let connection = self.connections.entry(session).or_default();
        connection.key = connection.key.or(key);
        connection.is_ready |= is_ready;
        let answer = &mut connection.answer;
        answer.canary = answer.canary.or(canary);
        answer.error = answer.error.take().or(error);
        let space = KEPT_BYTES.saturating_sub(answer.text.len());
        answer.text += &String::from_utf8_lossy(&bytes[..bytes.len().min(space)]);
        Ok(())
    }
}

fn messages(request: &Request) -> Vec<ClientRequest> {
    let sql = request.sql.clone();
    let unnamed = String::new;
    if !request.is_extended {
        return vec![ClientRequest::Query(sql)];
    }
    let rows_max = if sql.starts_with("select") { 2 } else { 0 };
    vec![
        ClientRequest::Parse { name: unnamed(), sql, parameter_types: Vec::new() },
        ClientRequest::Bind {
            portal: unnamed(),
            statement: unnamed(),
            parameter_formats: Vec::new(),
            parameters: Vec::new(),
            result_formats: vec![1],
        },
        ClientRequest::DescribePortal(unnamed()),
        ClientRequest::Execute { portal: unnamed(), rows_max },
        ClientRequest::Sync,
    ]
}
