//! Passes the frames of the storage cell to links that run in another thread. See `docs/decisions/1510-network-thread.md`.
//!
//! The frames of several turns travel as one batch, so that they share one wake of that thread.

use shardforge_core::base::id::NodeId;
use shardforge_core::node::input::{Input, PeerFrame};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::driver::PeerSender;
use crate::ports::Completions;

/// The most batches that wait for the thread. It waits for nothing else, so only a thread without a processor has many.
const BATCHES_MAX: usize = 1_024;

/// A call of [`PeerSender`].
enum Order {
    Send(NodeId, PeerFrame),
    Probe(String, PeerFrame),
    PeersChanged(Vec<(NodeId, String)>),
}

/// Links in another thread.
pub struct RemoteLinks {
    orders: Vec<Order>,
    batches: mpsc::Sender<Vec<Order>>,
    completions: Completions,
}

impl RemoteLinks {
    /// Moves links to a task of a runtime. It ends after this value is dropped.
    pub fn new(
        mut links: impl PeerSender + Send + 'static,
        runtime: &Handle,
        completions: Completions,
    ) -> Self {
        let (batches, mut arrived) = mpsc::channel::<Vec<Order>>(BATCHES_MAX);
        runtime.spawn(async move {
            while let Some(batch) = arrived.recv().await {
                for order in batch {
                    match order {
                        Order::Send(to, frame) => links.send(to, frame),
                        Order::Probe(address, frame) => links.probe(&address, frame),
                        Order::PeersChanged(peers) => links.peers_changed(peers),
                    }
                }
            }
        });
        Self { orders: Vec::new(), batches, completions }
    }
}

impl PeerSender for RemoteLinks {
    fn send(&mut self, to: NodeId, frame: PeerFrame) {
        self.orders.push(Order::Send(to, frame));
    }

    fn probe(&mut self, address: &str, frame: PeerFrame) {
        self.orders.push(Order::Probe(address.to_owned(), frame));
    }

    fn peers_changed(&mut self, peers: Vec<(NodeId, String)>) {
        self.orders.push(Order::PeersChanged(peers));
    }

    /// If the queue is full, the frames are lost. New addresses wait for the next call.
    fn flush(&mut self) {
        if self.orders.is_empty() {
            return;
        }
        let Err(refused) = self.batches.try_send(std::mem::take(&mut self.orders)) else { return };
        for order in refused.into_inner() {
            match order {
                Order::Send(to, _) => self.completions.send(Input::PeerMessageFailed(to)),
                Order::Probe(..) => {} // the core sends another one
                Order::PeersChanged(_) => self.orders = vec![order],
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use shardforge_core::base::id::{ClusterId, Incarnation};

    use super::*;

    /// Reports the number of each frame, and 0 for new addresses.
    struct Recorder(mpsc::UnboundedSender<u64>);

    impl PeerSender for Recorder {
        fn send(&mut self, _: NodeId, frame: PeerFrame) {
            self.0.send(frame.number).unwrap();
        }

        fn probe(&mut self, _: &str, frame: PeerFrame) {
            self.0.send(frame.number).unwrap();
        }

        fn peers_changed(&mut self, _: Vec<(NodeId, String)>) {
            self.0.send(0).unwrap();
        }
    }

    #[tokio::test]
    async fn a_full_queue_reports_its_lost_frames_and_keeps_new_addresses() {
        let (recorder, mut recorded) = mpsc::unbounded_channel();
        let (completions, mut completed) = Completions::channel();
        let mut links = RemoteLinks::new(Recorder(recorder), &Handle::current(), completions);
        let to = NodeId::machine(2);
        let frame = |number| PeerFrame {
            protocol: 1,
            cluster: ClusterId(1),
            from: NodeId::machine(1),
            incarnation: Incarnation(1),
            to,
            number,
            messages: Vec::new(),
        };
        for number in 1..=BATCHES_MAX as u64 {
            links.send(to, frame(number));
            links.flush();
        }
        links.peers_changed(Vec::new());
        links.send(to, frame(9_000));
        links.flush();
        assert!(matches!(completed.try_recv(), Ok(Input::PeerMessageFailed(node)) if node == to));

        for number in 1..=BATCHES_MAX as u64 {
            assert_eq!(recorded.recv().await, Some(number));
        }
        links.probe("there", frame(9_001));
        links.flush();
        assert_eq!([recorded.recv().await, recorded.recv().await], [Some(0), Some(9_001)]);
    }
}
