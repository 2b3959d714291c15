//! Checks on the peer port that a frame is meant for this node and comes from its cluster.

use std::sync::{Mutex, PoisonError};

use shardforge_core::base::format::PEER_MESSAGE;
use shardforge_core::base::id::{ClusterId, NodeId};
use shardforge_core::node::input::PeerFrame;
use shardforge_proto::peer::PROTOCOL;

/// A node's id and cluster. The cluster id is set while the node runs.
#[derive(Debug)]
pub struct Identity {
    node: NodeId,
    cluster: Mutex<ClusterId>,
}

/// Reasons to reject a frame.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Stranger {
    /// The sender uses another protocol version.
    #[error("{from} uses peer protocol {theirs}, this node uses {PROTOCOL}")]
    Protocol {
        /// The sender.
        from: NodeId,
        /// The sender's protocol version.
        theirs: u32,
    },
    /// The sender belongs to another cluster.
    #[error("{from} belongs to cluster {theirs}, and the node that it calls to {ours}")]
    Cluster {
        /// The sender.
        from: NodeId,
        /// The sender's cluster.
        theirs: ClusterId,
        /// This node's cluster.
        ours: ClusterId,
    },
    /// The frame is addressed to another node.
    #[error("{from} expects {wanted} at this address, but this is {ours}")]
    Receiver {
        /// The sender.
        from: NodeId,
        /// The node that the frame is addressed to.
        wanted: NodeId,
        /// This node.
        ours: NodeId,
    },
}

impl Identity {
    /// Creates the identity of a node that has no cluster yet.
    pub fn new(node: NodeId) -> Self {
        Self { node, cluster: Mutex::new(ClusterId::default()) }
    }

    /// The node's id.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Takes over the cluster id from a frame that this node sends.
    pub fn learn(&self, frame: &PeerFrame) {
        *self.cluster.lock().unwrap_or_else(PoisonError::into_inner) = frame.cluster;
    }

    /// Accepts or rejects a frame. If either side has no cluster yet, the frame is accepted and the core decides.
    ///
    /// # Errors
    ///
    /// The reason for the rejection. The caller must close the stream and log it.
    pub fn admit(&self, frame: &PeerFrame) -> Result<(), Stranger> {
        let from = frame.from;
        if !PEER_MESSAGE.supports(frame.protocol) {
            return Err(Stranger::Protocol { from, theirs: frame.protocol });
        }
        if frame.to != NodeId(0) && frame.to.machine_number() != self.node.machine_number() {
            return Err(Stranger::Receiver { from, wanted: frame.to, ours: self.node });
        }
        let ours = *self.cluster.lock().unwrap_or_else(PoisonError::into_inner);
        let founded = ours != ClusterId::default() && frame.cluster != ClusterId::default();
        if founded && ours != frame.cluster {
            return Err(Stranger::Cluster { from, theirs: frame.cluster, ours });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use shardforge_core::base::id::Incarnation;

    use super::*;

    fn frame(cluster: u128, to: NodeId, protocol: u32) -> PeerFrame {
        PeerFrame {
            protocol,
            cluster: ClusterId(cluster),
            from: NodeId::machine(2),
            incarnation: Incarnation(1),
            to,
            number: 1,
            messages: Vec::new(),
        }
    }

    #[test]
    fn foreign_frames_are_rejected() {
        let me = NodeId::machine(1);
        let identity = Identity::new(me);
        assert_eq!(identity.admit(&frame(9, me, PROTOCOL)), Ok(()), "may be our first cluster");
        identity.learn(&frame(7, NodeId::machine(2), PROTOCOL));
        assert_eq!(identity.admit(&frame(7, me, PROTOCOL)), Ok(()));
        assert_eq!(identity.admit(&frame(0, NodeId(0), PROTOCOL)), Ok(()), "a new node's Hello");
        assert!(matches!(identity.admit(&frame(9, me, PROTOCOL)), Err(Stranger::Cluster { .. })));
        let misled = frame(7, NodeId::machine(3), PROTOCOL);
        assert!(matches!(identity.admit(&misled), Err(Stranger::Receiver { .. })));
        let newer = frame(7, me, PROTOCOL + 1);
        assert!(matches!(identity.admit(&newer), Err(Stranger::Protocol { .. })));
    }
}
