//! The calls of operators and their events survive their messages.

use std::time::Duration;

use prost::Message;
use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::format::ClusterVersion;
use shardforge_core::base::id::{ClusterId, NodeId, ShardId};
use shardforge_core::base::key::HashRange;
use shardforge_core::node::admin::CallEvent::{Answer, Progress};
use shardforge_core::node::admin::{
    CallEvent, CancelRemoval, ClusterStatus, Drain, Finalize, GetStatus, Init, InitProgress,
    Initialised, LeadShard, MergeShards, NodeStatus, OperatorCall, OperatorRequest,
    RemovalProgress, RemoveNode, ReplicaStatus, ReserveNumber, Resizing, SetFactor, SetHome,
    ShardStatus, SplitShard,
};
use shardforge_core::raft::TransferStatus;
use shardforge_core::shard::merge::Merge;
use shardforge_core::shard::split::Split;
use shardforge_core::shard::topology::{Home, Survival};
use shardforge_core::shard::topology::{NodeState, Replicas};
use shardforge_core::sql::context::server::ConfiguredKey;
use shardforge_proto::admin::{event_from_wire, event_to_wire, request_from_wire, request_to_wire};
use shardforge_proto::v1::admin_event::Event;
use shardforge_proto::v1::admin_request::Call;
use shardforge_proto::{fuzz, v1};

/// Node 3 after it has lost its disk.
const SECOND: NodeId = NodeId(NodeId::machine(3).0 + 1);
const PARTS: [(ShardId, HashRange); 2] = [
    (ShardId(2), HashRange { first: 5, last: 99 }),
    (ShardId(3), HashRange { first: 100, last: u16::MAX }),
];

/// Also runs the fuzz target on each message, and on each change of one of its bytes.
fn survives<C: OperatorCall>(call: C, event: CallEvent<C::Progress, C::Answer>) {
    let request: OperatorRequest = call.into();
    let event = C::pack(event);
    let call = request_to_wire(&request).expect("the call has a message");
    assert_eq!(request_from_wire(call.clone()).as_ref(), Ok(&request));
    let wire = event_to_wire(&call, event.clone()).expect("the event has a message");
    assert_eq!(event_from_wire(&request, wire.clone()), Ok(event));
    let encoded = [
        v1::AdminRequest { call: Some(call) }.encode_to_vec(),
        v1::AdminEvent { event: Some(wire) }.encode_to_vec(),
    ];
    for mut bytes in encoded {
        for at in 0..bytes.len() {
            for mask in [0x01, 0x80, 0x81] {
                bytes[at] ^= mask;
                fuzz::api_request(&bytes);
            }
        }
    }
}

fn status() -> ClusterStatus {
    let replica = |node, left_bytes| ReplicaStatus {
        node,
        role: "leader".into(),
        match_index: 7,
        applied_index: 6,
        lag_entries: 1,
        snapshot: Some(TransferStatus { sent_bytes: 0, left_bytes }),
    };
    let shard = |leader, resizing| ShardStatus {
        id: ShardId(1),
        resizing,
        leader,
        term: 4,
        replicas: vec![replica(SECOND, Some(0)), replica(NodeId::machine(3), None)],
        bytes: Some(0),
        moving_to: Some(Replicas {
            voters: [SECOND].into(),
            learners: [NodeId::machine(1)].into(),
        }),
    };
    let node = NodeStatus {
        id: SECOND,
        peer_addr: "a:1".into(),
        sql_addr: "a:2".into(),
        live: true,
        last_seen_ms: 9,
        insecure: true,
        state: NodeState::Leaving,
        region: "west".into(),
        zone: "east".into(),
        version_max: Some(ClusterVersion(5)),
    };
    let key = ConfiguredKey {
        name: "raft.election_timeout_ms".into(),
        value: "200".into(),
        source: "default".into(),
        needs_restart: true,
        pending: Some(String::new()),
    };
    ClusterStatus {
        cluster_id: ClusterId(1 << 100),
        version: "1.2.3".into(),
        cluster_version: ClusterVersion(4),
        replication_factor: 3,
        home: Some(Home { region: "west".into(), survival: Survival::Region }),
        nodes: vec![node, NodeStatus::default()],
        shards: vec![
            shard(Some(SECOND), Resizing::Merge),
            shard(None, Resizing::Split),
            ShardStatus::default(),
        ],
        alarms: vec![(NodeId::machine(8), "of no member".into()), (SECOND, "disk".into())],
        settings: vec![key],
    }
}

#[test]
fn each_call_and_event_survives_its_message() {
    let init = || Init { timeout: Duration::from_millis(1_500), ..Init::default() };
    survives(init(), Progress(InitProgress::Waiting(vec!["n2:7432".into()])));
    survives(init(), Progress(InitProgress::Created));
    let password_file = Some("p".into());
    let sql_addr = "a:2".into();
    survives(init(), Answer(Ok(Initialised { cluster_id: ClusterId(7), password_file, sql_addr })));
    survives(GetStatus, Answer(Ok(status())));
    survives(GetStatus, Answer(Ok(ClusterStatus::default())));
    let remove = RemoveNode { machine: 3, timeout: Duration::from_secs(5) };
    survives(remove, Progress(RemovalProgress { total: 4, left: 1, obstacle: Some("n1".into()) }));
    survives(remove, Answer(Ok(SECOND)));
    survives(CancelRemoval(3), Answer(Ok(SECOND)));
    survives(Finalize { without: vec![2, 9] }, Answer(Ok(ClusterVersion(5))));
    survives(SetFactor(5), Answer(Ok(())));
    survives(
        SetHome(Some(Home { region: "east".to_owned(), survival: Survival::Region })),
        Answer(Ok(())),
    );
    survives(SetHome(None), Answer(Ok(())));
    survives(LeadShard { shard: ShardId(2), machine: 3 }, Answer(Ok(())));
    survives(ReserveNumber, Answer(Ok(4)));
    let split = Split { parent: ShardId(1), children: PARTS };
    survives(SplitShard { shard: ShardId(1), border: Some(100) }, Answer(Ok(split)));
    let merge = Merge { parents: PARTS, child: ShardId(4) };
    survives(MergeShards([ShardId(3), ShardId(2)]), Answer(Ok(merge)));
}

#[test]
fn a_refusal_ends_the_call_with_its_error() {
    let call = request_to_wire(&SetFactor(0).into());
    let error = SqlError::new(sqlstate::OBJECT_IN_USE, "no");
    let event = SetFactor::pack(Answer(Err(error.clone())));
    assert_eq!(call.and_then(|call| event_to_wire(&call, event)), Err(error));
}

#[test]
fn a_node_cannot_be_drained_over_the_network() {
    assert!(request_to_wire(&Drain.into()).is_err());
}

#[test]
fn the_timeout_and_the_id_of_init_are_sent() {
    let timeout = Duration::from_secs(30);
    let init = Init { timeout, cluster_id: ClusterId(7), superuser: None };
    let decoded = request_to_wire(&init.clone().into()).and_then(request_from_wire);
    assert_eq!(decoded, Ok(init.into()));
}

#[test]
fn a_removal_without_patience_does_not_get_the_default() {
    let sent = request_to_wire(&RemoveNode { machine: 1, timeout: Duration::ZERO }.into());
    assert_eq!(sent, Ok(Call::Leave(v1::LeaveClusterRequest { node_id: 1, wait_seconds: 1 })));
}

#[test]
fn foreign_answers_and_large_numbers_are_refused() {
    assert!(event_from_wire(&GetStatus.into(), Event::ReservedNumber(1)).is_err());
    let remove = RemoveNode { machine: 1, timeout: Duration::ZERO }.into();
    for (node_id, generation) in [(1 << 24, 0), (1, 256)] {
        let left = Event::Leave(v1::LeaveClusterResponse { node_id, generation });
        assert!(event_from_wire(&remove, left).is_err());
    }
}
