//! The values in the samples of the records about a node and its cluster.

use std::collections::BTreeMap;

use bytes::Bytes;
use shardforge_core::auth::secret::ClusterSecret;
use shardforge_core::base::format::{self, ClusterVersion};
use shardforge_core::base::id::{ClusterId, Incarnation, NodeId, ShardId};
use shardforge_core::base::key::HashRange;
use shardforge_core::node::identity::ClusterRecord;
use shardforge_core::raft::{Ballot, ReplicaRecord, StoredMembership};
use shardforge_core::replica::machine::Freeze;
use shardforge_core::replica::machine::Retirement;
use shardforge_core::shard::merge::{Merge, Merges};
use shardforge_core::shard::split::Split;
use shardforge_core::shard::topology::{
    Home, Member, MoveReason, NodeRecord, NodeState, Replicas, ShardRecord, Survival, Topology,
};
use shardforge_core::sql::protocol::ScramVerifier;
use shardforge_core::storage::log::LogPosition;

use crate::Case;
use crate::values::{case, membership, versioned};

fn members() -> BTreeMap<NodeId, Member> {
    let member = |machine: u32| Member {
        peer_addr: format!("10.0.0.{machine}:7432"),
        sql_addr: format!("10.0.0.{machine}:5432"),
        insecure: machine == 2,
    };
    (1..=3).map(|machine| (NodeId::machine(machine), member(machine))).collect()
}

fn cluster() -> ClusterRecord {
    ClusterRecord {
        id: ClusterId(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef),
        founder: NodeId::machine(1),
        members: members(),
        voters: (1..=3).map(NodeId::machine).collect(),
        data_shards: 4,
        superuser: Some(ScramVerifier {
            salt: Bytes::from_static(b"salt"),
            iterations: 4_096,
            stored_key: Bytes::from_static(&[1; 32]),
            server_key: Bytes::from_static(&[2; 32]),
        }),
        version: ClusterVersion::FIRST,
        factor: 5,
        secret: ClusterSecret::new(&[3; 32], ClusterId(4)),
    }
}

pub fn topology() -> Topology {
    let states = [NodeState::Active, NodeState::Removed, NodeState::Joining];
    let nodes = members().into_iter().zip(states).map(|((id, member), state)| {
        (
            id,
            NodeRecord {
                member,
                region: "east".to_owned(),
                zone: "a".to_owned(),
                state,
                directory: 77,
            },
        )
    });
    let [voters, learners] = [1, 3].map(|machine| [NodeId::machine(machine)].into());
    let settled = Replicas { voters, learners };
    let mut topology = Topology {
        revision: 9,
        version: ClusterVersion::FIRST,
        factor: 3,
        home: Some(Home { region: "east".to_owned(), survival: Survival::Region }),
        nodes: nodes.collect(),
        shards: [(ShardId(1), ShardRecord { settled: settled.clone(), moving: None })].into(),
        reserved: (5, 4),
        splits: Vec::new(),
        merges: Default::default(),
    };
    topology.begin_move(
        ShardId(1),
        Replicas { voters: settled.all(), ..Replicas::default() },
        MoveReason::Bytes,
    );
    topology
}

fn resized_topology() -> Topology {
    let mut topology = topology();
    topology.splits = vec![split()];
    topology.merges = Merges {
        last_child: ShardId(4),
        proposed: Some(merge()),
        decided: vec![merge()],
        obstacle: "late".to_owned(),
    };
    topology
}

pub fn merge() -> Merge {
    Merge { parents: split().children, child: ShardId(4) }
}

pub fn split() -> Split {
    let [low, high] = HashRange::ALL.divided(1_000).unwrap();
    Split { parent: ShardId(1), children: [(ShardId(2), low), (ShardId(3), high)] }
}

fn replica() -> (Ballot, ReplicaRecord) {
    let position = Some(LogPosition { term: 3, index: 1_000 });
    let members = Some(StoredMembership { position, membership: membership() });
    let since_term = 2;
    let vote = Ballot { term: 3, node: NodeId::machine(2), committed: true };
    let term_starts = Vec::from_iter(position);
    (vote, ReplicaRecord { since: 900, is_removed: true, members, since_term, term_starts })
}

pub fn cases() -> [Case; 10] {
    [
        versioned(format::NODE_ID, NodeId::machine(2)),
        versioned(format::INCARNATION, Incarnation(300)),
        versioned(format::CLUSTER, cluster()),
        versioned(format::CLUSTER_VERSION, ClusterVersion::FIRST),
        versioned(format::PEERS, members()),
        case(
            format::TOPOLOGY,
            resized_topology(),
            |topology| topology.encode().to_vec(),
            Topology::decode,
        ),
        versioned(
            format::RETIREMENT,
            Retirement {
                split: split(),
                at: LogPosition { term: 3, index: 1_000 },
                members: membership(),
            },
        ),
        versioned(
            format::FREEZE,
            Freeze {
                merge: merge(),
                at: LogPosition { term: 3, index: 1_000 },
                members: membership(),
            },
        ),
        versioned(format::HASHES, (split().children[1].1, true)),
        case(
            format::REPLICA,
            replica(),
            |pair| pair.1.with_vote(pair.0).to_vec(),
            ReplicaRecord::from_vote,
        ),
    ]
}
