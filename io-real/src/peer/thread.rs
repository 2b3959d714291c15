//! Passes the frames of the storage cell to links that run in another thread. See `docs/decisions/1510-network-thread.md`.
//!
//! The frames of several turns travel as one batch, so that they share one wake of that thread.

use std::sync::Arc;

use shardforge_core::base::id::NodeId;
use shardforge_core::base::limit;
use shardforge_core::node::input::{Input, PeerFrame};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::driver::PeerSender;
use crate::metrics::Metrics;
use crate::ports::Completions;

/// The most batches that wait for the thread. It waits for nothing else, so only a thread without a processor has many.
const BATCHES_MAX: usize = 1_024;
/// The most bytes in the frames that wait for the thread.
const BYTES_MAX: usize = 4 * limit::PEER_FRAME_BYTES_MAX;

/// A call of [`PeerSender`].
enum Order {
    /// The permit has the bytes of the frame.
    Send(NodeId, PeerFrame, OwnedSemaphorePermit),
    Probe(String, PeerFrame),
    PeersChanged(Vec<(NodeId, String)>),
}

/// Links in another thread.
pub struct RemoteLinks {
    orders: Vec<Order>,
    batches: mpsc::Sender<Vec<Order>>,
    free_bytes: Arc<Semaphore>,
    completions: Completions,
    metrics: Metrics,
}

impl RemoteLinks {
    /// Moves links to a task of a runtime. It ends after this value is dropped.
    pub fn new(
        mut links: impl PeerSender + Send + 'static,
        runtime: &Handle,
        completions: Completions,
        metrics: Metrics,
    ) -> Self {
        let (batches, mut arrived) = mpsc::channel::<Vec<Order>>(BATCHES_MAX);
        runtime.spawn(async move {
            while let Some(batch) = arrived.recv().await {
                for order in batch {
                    match order {
                        Order::Send(to, frame, _permit) => links.send(to, frame),
                        Order::Probe(address, frame) => links.probe(&address, frame),
                        Order::PeersChanged(peers) => links.peers_changed(peers),
                    }
                }
            }
        });
        let free_bytes = Arc::new(Semaphore::new(BYTES_MAX));
        Self { orders: Vec::new(), batches, free_bytes, completions, metrics }
    }

    fn lost(&self, to: NodeId) {
        self.metrics.peer_frames_lost.inc();
        self.completions.send(Input::PeerMessageFailed(to));
    }
}

impl PeerSender for RemoteLinks {
    fn send(&mut self, to: NodeId, frame: PeerFrame) {
        let bytes = frame.messages.iter().map(bytes::Bytes::len).sum::<usize>();
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        match Arc::clone(&self.free_bytes).try_acquire_many_owned(bytes) {
            Ok(permit) => self.orders.push(Order::Send(to, frame, permit)),
            Err(_) => self.lost(to),
        }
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
                Order::Send(to, ..) => self.lost(to),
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

    const PEER: NodeId = NodeId::machine(2);

    fn frame(number: u64) -> PeerFrame {
        PeerFrame {
            protocol: 1,
            cluster: ClusterId(1),
            from: NodeId::machine(1),
            incarnation: Incarnation(1),
            to: PEER,
            number,
            messages: Vec::new(),
        }
    }

    #[tokio::test]
    async fn a_full_queue_reports_its_lost_frames_and_keeps_new_addresses() {
        let (recorder, mut recorded) = mpsc::unbounded_channel();
        let (completions, mut completed) = Completions::channel();
        let mut links = RemoteLinks::new(
            Recorder(recorder),
            &Handle::current(),
            completions,
            Metrics::default(),
        );
        for number in 1..=BATCHES_MAX as u64 {
            links.send(PEER, frame(number));
            links.flush();
        }
        links.peers_changed(Vec::new());
        links.send(PEER, frame(9_000));
        links.flush();
        assert!(matches!(completed.try_recv(), Ok(Input::PeerMessageFailed(PEER))));
        assert_eq!(links.metrics.peer_frames_lost.get(), 1);

        for number in 1..=BATCHES_MAX as u64 {
            assert_eq!(recorded.recv().await, Some(number));
        }
        links.probe("there", frame(9_001));
        links.flush();
        assert_eq!([recorded.recv().await, recorded.recv().await], [Some(0), Some(9_001)]);
    }

    #[tokio::test]
    async fn large_frames_fill_the_queue_until_the_thread_takes_them() {
        let (recorder, mut recorded) = mpsc::unbounded_channel();
        let (completions, _completed) = Completions::channel();
        let mut links = RemoteLinks::new(
            Recorder(recorder),
            &Handle::current(),
            completions,
            Metrics::default(),
        );
        let message = bytes::Bytes::from(vec![0; BYTES_MAX / 2]);
        let large = |number| PeerFrame { messages: vec![message.clone()], ..frame(number) };
        (1..=3).for_each(|number| links.send(PEER, large(number)));
        links.flush();
        assert_eq!([recorded.recv().await, recorded.recv().await], [Some(1), Some(2)]);
        links.send(PEER, large(4));
        links.flush();
        assert_eq!(recorded.recv().await, Some(4));
        assert_eq!(links.metrics.peer_frames_lost.get(), 1);
    }
}
