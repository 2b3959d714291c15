//! Encodes the calls of operators and their events, and decodes them.

use shardforge_core::node::admin::{OperatorEvent, OperatorRequest};

use crate::v1;

/// An unknown call, or one that is not available over the network.
pub type JsonError = serde_json::Error;

/// Encodes a request.
///
/// # Errors
///
/// If the call is not available over the network.
pub fn request_to_wire(request: &OperatorRequest) -> Result<v1::AdminRequest, JsonError> {
    serde_json::to_string(request).map(|json| v1::AdminRequest { json })
}

/// Decodes a request.
///
/// # Errors
///
/// If this version does not have the call.
pub fn request_from_wire(request: &v1::AdminRequest) -> Result<OperatorRequest, JsonError> {
    serde_json::from_str(&request.json)
}

/// Encodes an event.
///
/// # Errors
///
/// If the call is not available over the network.
pub fn event_to_wire(event: &OperatorEvent) -> Result<v1::AdminEvent, JsonError> {
    serde_json::to_string(event).map(|json| v1::AdminEvent { json })
}

/// Decodes an event.
///
/// # Errors
///
/// If this version does not have the call, or another form of its answer.
pub fn event_from_wire(event: &v1::AdminEvent) -> Result<OperatorEvent, JsonError> {
    serde_json::from_str(&event.json)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use shardforge_core::base::error::{SqlError, sqlstate};
    use shardforge_core::base::id::{ClusterId, NodeId, ShardId};
    use shardforge_core::node::admin::{
        CallEvent, ClusterStatus, Drain, GetStatus, Init, InitProgress, NodeStatus, OperatorCall,
        ReplicaStatus, ShardStatus,
    };
    use shardforge_core::raft::TransferStatus;

    use super::*;

    #[test]
    fn events_survive_encoding() {
        let replica = ReplicaStatus {
            node: NodeId::machine(2),
            role: "leader".into(),
            match_index: 7,
            snapshot: Some(TransferStatus { sent_bytes: 5, left_bytes: Some(0) }),
            ..ReplicaStatus::default()
        };
        let shard = |leader| ShardStatus {
            id: ShardId(1),
            leader,
            replicas: vec![replica.clone()],
            ..ShardStatus::default()
        };
        let status = ClusterStatus {
            cluster_id: ClusterId(1 << 100),
            nodes: vec![NodeStatus {
                id: NodeId::machine(2).successor().unwrap(),
                live: true,
                ..NodeStatus::default()
            }],
            // A missing leader must not be decoded as node 0.
            shards: vec![shard(Some(NodeId::machine(2))), shard(None)],
            ..ClusterStatus::default()
        };
        let refusal = SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, "no");
        for event in [
            GetStatus::pack(CallEvent::Answer(Ok(status))),
            Init::pack(CallEvent::Answer(Err(refusal))),
            Init::pack(CallEvent::Progress(InitProgress::Waiting(vec!["n2:7432".into()]))),
        ] {
            let decoded = event_to_wire(&event).and_then(|wire| event_from_wire(&wire));
            assert_eq!(decoded.ok(), Some(event));
        }
    }

    #[test]
    fn fields_of_other_versions_are_accepted() {
        let json = r#"{"GetStatus":{"Answer":{"Ok":{"nodes":[{"id":3,"colour":"red"}]}}}}"#;
        let event = event_from_wire(&v1::AdminEvent { json: json.into() });
        let node = NodeStatus { id: NodeId::machine(3), ..NodeStatus::default() };
        let status = ClusterStatus { nodes: vec![node], ..ClusterStatus::default() };
        assert_eq!(event.ok(), Some(GetStatus::pack(CallEvent::Answer(Ok(status)))));
    }

    #[test]
    fn a_node_cannot_be_drained_over_the_network() {
        assert!(request_to_wire(&Drain.into()).is_err());
        assert!(request_from_wire(&v1::AdminRequest { json: r#""Drain""#.into() }).is_err());
    }

    #[test]
    fn only_the_timeout_of_init_is_sent() {
        let timeout = Duration::from_secs(30);
        let init = Init { timeout, cluster_id: ClusterId(7), superuser: None };
        let decoded = request_to_wire(&init.into()).and_then(|wire| request_from_wire(&wire));
        assert_eq!(decoded.ok(), Some(Init { timeout, ..Init::default() }.into()));
    }
}
