//! Members of the cluster, and the conditions for creating one.
//!
//! Before `init` a node has only the addresses of `--join`. It sends `Hello` to each until a node answers. `init`
//! creates a cluster record and stores it durably on the founder, then on every member. A node with the record
//! belongs to the cluster. The founder then initialises the Raft groups, also if it has restarted in between.
//!
//! # Invariants
//!
//! * A node accepts one cluster record, and only if it belongs to no cluster.
//! * The members of a record have different ids, and none belonged to a cluster when it was created.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::boot::meta;
use super::config::CoreConfig;
use super::identity::{ClusterRecord, Identity, KEY_PEERS};
use super::links::PeerLink;
use super::message::Hello;
use super::window::ReplayWindow;
use shardforge_base::auth::secret::ClusterSecret;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::format::ClusterVersion;
use shardforge_base::id::{ClusterId, NodeId};
use shardforge_base::time::Mono;
use shardforge_kv::knob;
use shardforge_kv::recovery::breaker::CircuitBreaker;
use shardforge_kv::shard::topology::{FACTOR_MAX, Member, NodeState, Topology};
use shardforge_kv::storage::log::LogRecord;
use shardforge_sql::protocol::ScramVerifier;

/// Size of the record with the members' addresses. The log stores node records of at most 4 KiB.
const PEERS_BYTES_MAX: usize = 4_000;
/// Upper bound for the size of a member in that record, without its addresses.
const MEMBER_BYTES: usize = 10;

/// The state of another node. Except for `member` it is lost in a restart.
#[derive(Clone, Debug, Default)]
pub(super) struct Peer {
    pub(super) member: Member,
    /// Its last `Hello`.
    pub(super) hello: Option<Hello>,
    /// Since when it is a member for this process.
    pub(super) known_since: Mono,
    /// The revision of the topology in its last heartbeat.
    pub(super) revision: u64,
    /// The time of its last message.
    pub(super) heard: Option<Mono>,
    /// The numbers of its frames, to detect duplicates.
    pub(super) window: ReplayWindow,
    /// Number of frames sent to it.
    pub(super) sent: u64,
    pub(super) breaker: CircuitBreaker,
    pub(super) link: PeerLink,
}

/// This node's view of the cluster and its members.
pub(super) struct Membership {
    pub(super) me: NodeId,
    pub(super) my_member: Member,
    pub(super) cluster: Option<ClusterRecord>,
    /// The cluster whose record is being stored. No other record is accepted meanwhile.
    pub(super) accepting: Option<ClusterId>,
    pub(super) peers: BTreeMap<NodeId, Peer>,
    /// A description of two nodes with the same id, if there are any. It prevents `init`.
    duplicate_id: Option<String>,
    /// Members that have stored the cluster record. Used by the founder only.
    pub(super) founded: BTreeSet<NodeId>,
    /// The newest cluster version that is stored.
    pub(super) version: ClusterVersion,
    /// The random id of the data directory.
    pub(super) directory: u64,
    /// Since when the cluster refuses to admit this node.
    pub(super) refused_since: Option<Mono>,
    /// The stored peer address of this member if it has got another one, until `twin` has asked it.
    pub(super) former_address: Option<String>,
    /// The addresses that are stored.
    stored: BTreeMap<NodeId, Member>,
    version_max: ClusterVersion,
    join: Vec<String>,
}

impl Peer {
    /// Returns the time since its last message, or since it has become known.
    pub(super) fn silence(&self, now: Mono) -> Duration {
        now.since(self.heard.unwrap_or(self.known_since))
    }
}

impl Membership {
    pub(super) fn new(me: NodeId, config: &CoreConfig, identity: &Identity, now: Mono) -> Self {
        let my_member = Member {
            peer_addr: config.peer_addr.clone(),
            sql_addr: config.sql_addr.clone(),
            insecure: config.insecure,
        };

        // Begin with the stored members.
        let mut peers = BTreeMap::new();
        for (id, member) in &identity.peers {
            if *id != me {
                let peer = Peer { member: member.clone(), known_since: now, ..Peer::default() };
                peers.insert(*id, peer);
            }
        }

        // Detect whether the address of this node has changed since it was stored.
        let former_address =
            identity.peers.get(&me).map(|member| member.peer_addr.clone()).filter(|former| {
                !peers.is_empty() && !former.is_empty() && *former != my_member.peer_addr
            });
        Self {
            me,
            my_member,
            former_address,
            cluster: identity.cluster.clone(),
            accepting: None,
            peers,
            duplicate_id: None,
            founded: BTreeSet::new(),
            version: identity.version,
            directory: 0,
            refused_since: None,
            stored: identity.peers.clone(),
            version_max: config.version_max,
            join: config.join.clone(),
        }
    }

    /// Returns the cluster's id. Zero before `init`.
    pub(super) fn cluster_id(&self) -> ClusterId {
        self.cluster.as_ref().map(|cluster| cluster.id).unwrap_or_default()
    }

    /// Creates this node's `Hello`.
    pub(super) fn hello(&self, answer_wanted: bool, has_served: bool) -> Hello {
        Hello {
            member: self.my_member.clone(),
            cluster: self.cluster_id(),
            empty: self.cluster.is_none(),
            answer_wanted,
            has_served,
            version_max: self.version_max,
        }
    }

    /// Returns the addresses of `--join` from which no `Hello` has arrived. A member of a cluster needs them only
    /// while no other member has answered.
    pub(super) fn unknown_addresses(&self) -> Vec<String> {
        let is_lost = self.peers.values().all(|peer| peer.heard.is_none());
        if self.cluster.is_some() && !is_lost {
            return Vec::new();
        }
        let answered = |address: &String| {
            *address == self.my_member.peer_addr
                || self.peers.values().any(|peer| peer.member.peer_addr == *address)
        };
        self.join.iter().filter(|address| !answered(address)).cloned().collect()
    }

    /// Returns the nodes that should get a `Hello`.
    pub(super) fn to_greet(&self, now: Mono) -> Vec<NodeId> {
        let is_alone =
            self.peers.values().all(|peer| knob::live_silence_max() <= peer.silence(now));
        let is_due = |hello: &Hello| if self.cluster.is_some() { is_alone } else { !hello.empty };
        let due = self.peers.iter().filter(|(_, peer)| peer.hello.as_ref().is_none_or(is_due));
        due.map(|(id, _)| *id).collect()
    }

    /// Processes a `Hello`. Returns whether the sender's addresses have changed.
    pub(super) fn handle_hello(&mut self, now: Mono, from: NodeId, hello: &Hello) -> bool {
        if from == self.me {
            if hello.member.peer_addr != self.my_member.peer_addr {
                self.duplicate_id = Some(format!(
                    "the node at {} has this node's id {from}",
                    hello.member.peer_addr
                ));
            }
            return false;
        }
        if self.cluster.is_some() && (hello.empty || !self.peers.contains_key(&from)) {
            return false;
        }
        let peer = self.peers.entry(from).or_default();
        let moved = peer.hello.is_some() && peer.member.peer_addr != hello.member.peer_addr;
        if moved && self.cluster.is_none() {
            self.duplicate_id = Some(format!(
                "the nodes at {} and {} both have the id {from}",
                peer.member.peer_addr, hello.member.peer_addr
            ));
        }
        let changed = peer.member != hello.member;
        peer.member = hello.member.clone();
        peer.hello = Some(hello.clone());
        peer.heard = Some(now);
        changed
    }

    /// Returns the addresses of the other nodes.
    pub(super) fn addresses(&self) -> Vec<(NodeId, String)> {
        self.peers.iter().map(|(id, peer)| (*id, peer.member.peer_addr.clone())).collect()
    }

    /// Makes the members of a topology the peers, and drops its removed nodes. Returns whether an address has changed.
    pub(super) fn follow(&mut self, topology: &Topology, now: Mono) -> bool {
        let before = self.members();
        self.peers.retain(|id, _| topology.state(*id) != Some(NodeState::Removed));
        for (id, record) in topology.members().filter(|(id, _)| *id != self.me) {
            let new =
                || Peer { member: record.member.clone(), known_since: now, ..Peer::default() };
            let peer = self.peers.entry(id).or_insert_with(new);
            // The stored addresses are newer than those of `init`, and a `Hello` is newer than both.
            if peer.hello.is_none() && 0 < topology.revision {
                peer.member.clone_from(&record.member);
            }
        }
        before != self.members()
    }

    /// Returns the log record with the members' addresses if they have changed. Those that do not fit are left out.
    pub(super) fn changed_peers(&mut self) -> Option<LogRecord> {
        let mut members = self.members();
        let mut bytes = 0;
        members.retain(|_, member| {
            bytes += member.peer_addr.len() + member.sql_addr.len() + MEMBER_BYTES;
            bytes <= PEERS_BYTES_MAX
        });
        if self.cluster.is_none() || members == self.stored {
            return None;
        }
        self.stored = members;
        Some(meta(KEY_PEERS, &self.stored))
    }

    /// Returns all members, including this node.
    pub(super) fn members(&self) -> BTreeMap<NodeId, Member> {
        let mut members: BTreeMap<NodeId, Member> =
            self.peers.iter().map(|(id, peer)| (*id, peer.member.clone())).collect();
        members.insert(self.me, self.my_member.clone());
        members
    }

    /// Whether this node belongs to the cluster with this id, or is storing its record.
    pub(super) fn has_cluster(&self, id: ClusterId) -> bool {
        self.cluster.as_ref().map(|cluster| cluster.id).or(self.accepting) == Some(id)
    }

    /// Creates the record of a new cluster.
    ///
    /// # Errors
    ///
    /// `None` if some nodes have not answered yet. An error if the cluster cannot be created.
    pub(super) fn decide_found(
        &self,
        id: ClusterId,
        superuser: Option<ScramVerifier>,
        config: &CoreConfig,
    ) -> Result<ClusterRecord, Option<SqlError>> {
        let refuse = |message: String| {
            Some(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
        };

        // No node may belong to a cluster already, or share its id with another node.
        if let Some(cluster) = &self.cluster {
            return Err(refuse(format!("the cluster is already initialised as {}", cluster.id)));
        }
        if let Some(cluster) = self.accepting {
            return Err(refuse(format!("the cluster is being initialised as {cluster}")));
        }
        if let Some(message) = &self.duplicate_id {
            return Err(refuse(message.clone()));
        }
        for (id, peer) in &self.peers {
            if let Some(Hello { cluster, empty: false, .. }) = peer.hello {
                let message =
                    format!("{id} at {} belongs to cluster {cluster}", peer.member.peer_addr);
                return Err(refuse(message));
            }
        }

        // All nodes must have answered.
        if !self.unknown_addresses().is_empty() || self.peers.values().any(|p| p.hello.is_none()) {
            return Err(None);
        }
        let members = self.members();
        // The founder initialises the groups, so it is one of their voters.
        let others = members.keys().copied().filter(|id| *id != self.me);
        let mut voters: Vec<NodeId> =
            [self.me].into_iter().chain(others).take(config.replication_factor.max(1)).collect();
        voters.sort_unstable();

        // The cluster begins with the newest version that all nodes support.
        let versions = self.peers.values().flat_map(|peer| &peer.hello);
        Ok(ClusterRecord {
            id,
            founder: self.me,
            members,
            voters,
            data_shards: config.initial_shard_count,
            superuser,
            version: versions.map(|hello| hello.version_max).fold(self.version_max, Ord::min),
            factor: config.replication_factor.try_into().unwrap_or(FACTOR_MAX),
            secret: ClusterSecret::new(&config.secret, id),
        })
    }
}
