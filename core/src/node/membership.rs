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

use super::config::CoreConfig;
use super::identity::{ClusterRecord, Identity, Member};
use super::message::Hello;
use super::window::ReplayWindow;
use crate::base::error::{SqlError, sqlstate};
use crate::base::id::{ClusterId, NodeId};
use crate::base::time::Mono;
use crate::recovery::breaker::CircuitBreaker;
use crate::sql::protocol::ScramVerifier;

/// The state of another node. Except for `member` it is lost in a restart.
#[derive(Clone, Debug, Default)]
pub(super) struct Peer {
    pub(super) member: Member,
    /// The cluster in its last `Hello`, and whether it belonged to none. `None` until a `Hello` arrives.
    pub(super) hello: Option<(ClusterId, bool)>,
    /// The time of its last message.
    pub(super) heard: Option<Mono>,
    /// The numbers of its frames, to detect duplicates.
    pub(super) window: ReplayWindow,
    /// Number of frames sent to it.
    pub(super) sent: u64,
    pub(super) breaker: CircuitBreaker,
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
    join: Vec<String>,
}

impl Membership {
    pub(super) fn new(me: NodeId, config: &CoreConfig, identity: &Identity) -> Self {
        let my_member = Member {
            peer_addr: config.peer_addr.clone(),
            sql_addr: config.sql_addr.clone(),
            insecure: config.insecure,
        };
        let mut peers = BTreeMap::new();
        for (id, member) in &identity.peers {
            if *id != me {
                let peer = Peer { member: member.clone(), ..Peer::default() };
                peers.insert(*id, peer);
            }
        }
        Self {
            me,
            my_member,
            cluster: identity.cluster.clone(),
            accepting: None,
            peers,
            duplicate_id: None,
            founded: BTreeSet::new(),
            join: config.join.clone(),
        }
    }

    /// Returns the cluster's id. Zero before `init`.
    pub(super) fn cluster_id(&self) -> ClusterId {
        self.cluster.as_ref().map(|cluster| cluster.id).unwrap_or_default()
    }

    /// Creates this node's `Hello`.
    pub(super) fn hello(&self, answer_wanted: bool) -> Hello {
        Hello {
            member: self.my_member.clone(),
            cluster: self.cluster_id(),
            empty: self.cluster.is_none(),
            answer_wanted,
        }
    }

    /// Returns the addresses of `--join` from which no `Hello` has arrived. Empty if this node belongs to a cluster.
    pub(super) fn unknown_addresses(&self) -> Vec<String> {
        if self.cluster.is_some() {
            return Vec::new();
        }
        let answered = |address: &String| {
            *address == self.my_member.peer_addr
                || self.peers.values().any(|peer| peer.member.peer_addr == *address)
        };
        self.join.iter().filter(|address| !answered(address)).cloned().collect()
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
        if self.cluster.as_ref().is_some_and(|cluster| !cluster.members.contains_key(&from)) {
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
        peer.hello = Some((hello.cluster, hello.empty));
        peer.heard = Some(now);
        changed
    }

    /// Returns the addresses of the other nodes.
    pub(super) fn addresses(&self) -> Vec<(NodeId, String)> {
        self.peers.iter().map(|(id, peer)| (*id, peer.member.peer_addr.clone())).collect()
    }

    /// Returns all members, including this node.
    pub(super) fn members(&self) -> BTreeMap<NodeId, Member> {
        let mut members: BTreeMap<NodeId, Member> =
            self.peers.iter().map(|(id, peer)| (*id, peer.member.clone())).collect();
        members.insert(self.me, self.my_member.clone());
        members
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
            if let Some((cluster, false)) = peer.hello {
                let message =
                    format!("{id} at {} belongs to cluster {cluster}", peer.member.peer_addr);
                return Err(refuse(message));
            }
        }
        if !self.unknown_addresses().is_empty() || self.peers.values().any(|p| p.hello.is_none()) {
            return Err(None);
        }
        let members = self.members();
        let voters: Vec<NodeId> =
            members.keys().copied().take(config.replication_factor.max(1)).collect();
        let data_shards = config.initial_shard_count;
        Ok(ClusterRecord { id, founder: self.me, members, voters, data_shards, superuser })
    }
}
