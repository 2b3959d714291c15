//! Nodes whose logs, stores and network are in memory, so that only the core is measured.

use std::collections::VecDeque;
use std::hint::black_box;
use std::time::Duration;

use bytes::Bytes;
use shardforge_core::base::id::{ClusterId, NodeId, SessionId, ShardId, Token};
use shardforge_core::base::time::{Mono, Now};
use shardforge_core::node::admin::Init;
use shardforge_core::node::effect::Effect;
use shardforge_core::node::input::Input;
use shardforge_core::node::{CoreConfig, Node, Seed};
use shardforge_core::sql::protocol::{ClientReply, ClientRequest};
use shardforge_core::storage::memory::MemoryStores;
use shardforge_core::storage::port::StorageEffect;

const SESSION: SessionId = SessionId(1);
/// The simulated time between two inputs from outside, in nanoseconds.
const TICK_NS: u64 = 10_000;

struct Member {
    node: Node,
    stores: MemoryStores,
    is_serving: bool,
}

/// A serving cluster with one client. The client is connected to the leader of the last shard.
pub(crate) struct Server {
    members: Vec<Member>,
    /// The position of the client's node in `members`.
    gateway: usize,
    now: Now,
    inputs: VecDeque<(usize, Input)>,
    effects: Vec<Effect>,
    replies: Vec<ClientReply>,
    /// Whether the work of the core runs inside [`counted`].
    pub(crate) is_counting: bool,
    /// The shard whose store has received the last write.
    pub(crate) last_written: Option<ShardId>,
}

/// Runs `step`. Callgrind counts the instructions inside the function of this name.
#[inline(never)]
fn counted(step: &mut dyn FnMut()) {
    step();
    black_box(());
}

fn run(is_counting: bool, step: &mut dyn FnMut()) {
    if is_counting { counted(step) } else { step() }
}

impl Server {
    /// Starts a cluster with this many nodes and data shards, and connects the client.
    pub(crate) fn start(nodes: u32, shards: u32) -> Self {
        let member = |number: u32| {
            let mut config = CoreConfig {
                single_node: nodes == 1,
                peer_addr: number.to_string(),
                join: (1..=nodes).filter(|_| 1 < nodes).map(|peer| peer.to_string()).collect(),
                initial_shard_count: shards,
                ..CoreConfig::default()
            };
            config.tuning.sql.default_isolation = Some("serializable".to_owned());
            let seed = Seed(u64::from(number));
            let node = Node::new(NodeId::machine(number), config, seed, Now::default());
            Member { node, stores: MemoryStores::default(), is_serving: false }
        };
        let mut server = Self {
            members: (1..=nodes).map(member).collect(),
            gateway: 0,
            now: Now::default(),
            inputs: VecDeque::new(),
            effects: Vec::new(),
            replies: Vec::new(),
            is_counting: false,
            last_written: None,
        };
        server.boot();
        let leads = |member: &Member| member.node.is_serving(ShardId(shards));
        server.gateway = server.members.iter().position(leads).expect("the shard has a leader");
        server.input(Input::ClientConnected { origin: Default::default(), session: SESSION });
        server.send(vec![ClientRequest::Startup {
            user: "postgres".to_owned(),
            database: "postgres".to_owned(),
            parameters: Vec::new(),
        }]);
        server
    }

    fn boot(&mut self) {
        for at in 0..self.members.len() {
            self.inputs.push_back((at, Input::Booted(Default::default())));
        }
        self.wait(Duration::from_millis(100));
        if 1 < self.members.len() {
            let timeout = Duration::from_secs(60);
            let request = Init { timeout, cluster_id: ClusterId(7), superuser: None }.into();
            self.input(Input::OperatorRequested { token: Token(1), request });
        }
        self.wait(Duration::from_secs(3));
        assert!(self.members.iter().all(|member| member.is_serving), "a node does not serve");
    }

    /// Lets simulated time pass, in steps of a millisecond.
    pub(crate) fn wait(&mut self, duration: Duration) {
        for _ in 0..duration.as_millis() {
            self.now.mono = Mono(self.now.mono.0 + 1_000_000);
            self.idle_input();
        }
    }

    /// Prepares a named statement.
    pub(crate) fn prepare(&mut self, name: &str, sql: &str) {
        let name = name.to_owned();
        let sql = sql.to_owned();
        let parse = ClientRequest::Parse { name, sql, parameter_types: Vec::new() };
        self.send(vec![parse, ClientRequest::Sync]);
    }

    /// Runs a prepared statement with the messages that libpq sends. Returns the number of replies.
    pub(crate) fn execute(&mut self, statement: &str, parameters: &[u32]) -> usize {
        let value = |number: &u32| Some(Bytes::from(number.to_string()));
        self.send(vec![
            ClientRequest::Bind {
                portal: String::new(),
                statement: statement.to_owned(),
                parameter_formats: Vec::new(),
                parameters: parameters.iter().map(value).collect(),
                result_formats: vec![0],
            },
            ClientRequest::DescribePortal(String::new()),
            ClientRequest::Execute { portal: String::new(), rows_max: 0 },
            ClientRequest::Sync,
        ])
    }

    /// Runs a simple query. Returns the number of replies.
    pub(crate) fn query(&mut self, sql: &str) -> usize {
        self.input(Input::ClientRequested {
            session: SESSION,
            request: ClientRequest::Query(sql.to_owned()),
        });
        self.until_ready()
    }

    /// Sends requests together and waits for ReadyForQuery. Returns the number of replies.
    ///
    /// # Panics
    ///
    /// If a reply is an error, or if the node does not answer.
    pub(crate) fn send(&mut self, requests: Vec<ClientRequest>) -> usize {
        self.input(Input::ClientPipelined { session: SESSION, requests });
        self.until_ready()
    }

    /// Gives the client's node an input without a request, 10 µs after the previous one.
    pub(crate) fn idle_input(&mut self) {
        let background = self.members[self.gateway].node.has_background();
        self.input(if background { Input::BackgroundTurn } else { Input::DeadlineReached });
    }

    fn until_ready(&mut self) -> usize {
        for _ in 0..1_000_000 {
            let ready = |reply: &ClientReply| matches!(reply, ClientReply::ReadyForQuery(..));
            if self.replies.iter().any(ready) {
                let failed = |reply: &ClientReply| matches!(reply, ClientReply::Error(..));
                let error = self.replies.iter().find(|reply| failed(reply));
                assert!(error.is_none(), "{error:?}");
                return self.replies.drain(..).count();
            }
            self.idle_input();
        }
        panic!("no answer")
    }

    /// Passes an input to the client's node, and to the other nodes the inputs that are due. Then passes all inputs
    /// that follow from their effects.
    fn input(&mut self, input: Input) {
        self.now.mono = Mono(self.now.mono.0 + TICK_NS);
        self.inputs.push_back((self.gateway, input));
        for (at, Member { node, .. }) in self.members.iter().enumerate() {
            if at == self.gateway {
                continue;
            } else if node.has_background() {
                self.inputs.push_back((at, Input::BackgroundTurn));
            } else if node.deadline().is_some_and(|deadline| deadline.at <= self.now.mono) {
                self.inputs.push_back((at, Input::DeadlineReached));
            }
        }
        let mut effects = std::mem::take(&mut self.effects);
        while let Some((at, input)) = self.inputs.pop_front() {
            let node = &mut self.members[at].node;
            let mut input = Some(input);
            run(self.is_counting, &mut || {
                effects.extend(node.handle(self.now, input.take().expect("the step runs once")));
            });
            effects.drain(..).for_each(|effect| self.perform(at, effect));
        }
        self.effects = effects;
    }

    fn perform(&mut self, at: usize, effect: Effect) {
        let input = match effect {
            Effect::AppendLog { ticket, .. } => Input::LogPersisted { ticket },
            Effect::Storage(effect) => return self.perform_storage(at, effect),
            Effect::AnswerClient { session, replies } => {
                self.replies.extend(replies);
                Input::ClientDrained { session, unsent_bytes: 0 }
            }
            Effect::SendPeerMessage { to, frame } => {
                let to = to.machine_number() as usize - 1;
                return self.inputs.push_back((to, Input::PeerMessageReceived(frame)));
            }
            Effect::ProbePeer { address, frame } => {
                let to = address.parse::<usize>().expect("an address is a node's number") - 1;
                return self.inputs.push_back((to, Input::PeerMessageReceived(frame)));
            }
            Effect::ServiceChanged(is_serving) => {
                self.members[at].is_serving = is_serving;
                return;
            }
            Effect::Halt(reason) => panic!("the node halts: {reason:?}"),
            _ => return, // log lines, metrics and audit records
        };
        self.inputs.push_back((at, input));
    }

    /// The jobs of workers are counted. The store in memory is not, because the server uses RocksDB.
    fn perform_storage(&mut self, at: usize, effect: StorageEffect) {
        if let StorageEffect::Write(shard, _) = &effect {
            self.last_written = Some(*shard);
        }
        let is_counting = self.is_counting && matches!(effect, StorageEffect::Work(..));
        let stores = &mut self.members[at].stores;
        let mut effect = Some(effect);
        let mut event = None;
        run(is_counting, &mut || event = effect.take().and_then(|effect| stores.perform(effect)));
        self.inputs.extend(event.map(|event| (at, Input::StorageCompleted(event))));
    }
}
