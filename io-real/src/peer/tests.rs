//! Tests of links and the peer port over a network within the process.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use shardforge_core::base::id::{ClusterId, Incarnation, NodeId};
use shardforge_core::base::limit;
use shardforge_core::node::input::{Input, PeerFrame};
use shardforge_proto::peer::PROTOCOL;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::{mpsc, watch};

use super::{Identity, Inbound, Links, Server, Transport, direct, serve};
use crate::driver::PeerSender;
use crate::metrics::{Metrics, text};
use crate::ports::{Completions, Listener, Network};
use crate::testing::Pipe;

type NodeHandles = Arc<Mutex<BTreeMap<String, mpsc::Sender<DuplexStream>>>>;

/// A network within the process: listeners by their addresses.
#[derive(Clone, Default)]
struct Wires(NodeHandles);

struct Wire(mpsc::Receiver<DuplexStream>);

impl Network for Wires {
    type Stream = Pipe;
    type Listener = Wire;

    async fn listen(&self, address: &str) -> io::Result<Wire> {
        let (sender, receiver) = mpsc::channel(4);
        self.0.lock().unwrap().insert(address.to_owned(), sender);
        Ok(Wire(receiver))
    }

    async fn connect(&self, address: String) -> io::Result<Pipe> {
        let node_handle = self.0.lock().unwrap().get(&address).cloned();
        let node_handle = node_handle.ok_or(io::ErrorKind::ConnectionRefused)?;
        let (here, there) = duplex(1 << 16);
        node_handle.send(there).await.map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(Pipe(here))
    }
}

impl Listener for Wire {
    type Stream = Pipe;

    async fn accept(&mut self) -> io::Result<Pipe> {
        match self.0.recv().await {
            Some(stream) => Ok(Pipe(stream)),
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<String> {
        Ok("wire".into())
    }
}

const HERE: NodeId = NodeId::machine(1);
const THERE: NodeId = NodeId::machine(2);

fn frame(cluster: u128, number: u8) -> PeerFrame {
    PeerFrame {
        protocol: PROTOCOL,
        cluster: ClusterId(cluster),
        from: HERE,
        incarnation: Incarnation(1),
        to: THERE,
        number: u64::from(number),
        messages: vec![Bytes::copy_from_slice(&[number])],
    }
}

struct Receiver {
    inbound: Inbound,
    identity: Arc<Identity>,
    stop: watch::Sender<bool>,
}

async fn receiver(wires: &Wires) -> Receiver {
    let identity = Arc::new(Identity::new(THERE));
    let (server, inbound) = Server::new(Arc::clone(&identity), &Metrics::default());
    let listener = wires.listen("there:1").await.unwrap();
    let (stop, mut stopped) = watch::channel(false);
    tokio::spawn(serve(listener, server, async move {
        let _ = stopped.wait_for(|stop| *stop).await;
    }));
    Receiver { inbound, identity, stop }
}

fn sender(wires: &Wires) -> (Links<Wires>, mpsc::UnboundedReceiver<Input>) {
    sender_over(wires, Transport::default(), &Metrics::default())
}

fn sender_over(
    wires: &Wires,
    transport: Transport,
    metrics: &Metrics,
) -> (Links<Wires>, mpsc::UnboundedReceiver<Input>) {
    let (completions, completed) = Completions::channel();
    let identity = Arc::new(Identity::new(HERE));
    let mut links = Links::new(wires.clone(), identity, completions, metrics.clone())
        .upgrading(transport, None);
    links.peers_changed(vec![(THERE, "there:1".into())]);
    (links, completed)
}

async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), future).await.expect("timeout")
}

fn uses(metrics: &Metrics, transport: &str) -> bool {
    text(&metrics.registry()).contains(&format!("transport=\"{transport}\""))
}

#[tokio::test]
async fn frames_arrive_whole_and_in_order_while_a_link_changes_its_transport() {
    for (transport, name) in [(Transport::Tcp, "tcp"), (Transport::Grpc, "grpc")] {
        let wires = Wires::default();
        let metrics = Metrics::default();
        let mut receiver = receiver(&wires).await;
        let (mut links, mut lost) = sender_over(&wires, transport, &metrics);
        for first in (0..250).step_by(5) {
            (first..first + 5).for_each(|number| links.send(THERE, frame(7, number)));
            for number in first..first + 5 {
                assert_eq!(within(receiver.inbound.frames.recv()).await, Some(frame(7, number)));
            }
        }
        assert!(uses(&metrics, name) && lost.is_empty(), "{name}: {:?}", lost.try_recv());
    }
}

/// Passes connections on. It breaks each one that has this number or a later one, as a proxy for HTTP/2 would.
async fn proxy(wires: Wires, mut listener: Wire, broken_from: usize) {
    for number in 0..=usize::MAX {
        let mut client = listener.accept().await.unwrap().0;
        if number < broken_from {
            let mut server = wires.connect("there:1".into()).await.unwrap().0;
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut server).await },
            );
        }
    }
}

#[tokio::test]
async fn a_link_stays_with_grpc_if_no_direct_connection_is_possible() {
    let wires = Wires::default();
    let metrics = Metrics::default();
    let mut receiver = receiver(&wires).await;
    tokio::spawn(proxy(wires.clone(), wires.listen("proxy:1").await.unwrap(), 1));
    let (mut links, lost) = sender_over(&wires, Transport::Tcp, &metrics);
    links.peers_changed(vec![(THERE, "proxy:1".into())]);
    for number in 0..50 {
        links.send(THERE, frame(7, number));
        assert_eq!(within(receiver.inbound.frames.recv()).await, Some(frame(7, number)));
    }
    assert!(uses(&metrics, "grpc") && lost.is_empty());
}

#[tokio::test]
async fn a_direct_link_survives_a_pause_and_reports_a_refusal() {
    let wires = Wires::default();
    let metrics = Metrics::default();
    let receiver = receiver(&wires).await;
    let (mut links, mut lost) = sender_over(&wires, Transport::Tcp, &metrics);
    links.send(THERE, frame(7, 1));
    tokio::time::sleep(Duration::from_secs(7)).await;
    assert!(uses(&metrics, "tcp") && lost.is_empty());
    receiver.identity.learn(&frame(8, 0));
    links.send(THERE, frame(7, 2));
    assert!(matches!(within(lost.recv()).await, Some(Input::PeerMessageFailed(THERE))));
}

#[tokio::test]
async fn both_ends_of_a_direct_connection_give_up_a_silent_peer() {
    let wires = Wires::default();
    let _receiver = receiver(&wires).await;
    let (here, mut there) = duplex(1 << 16);
    there.write_u8(0).await.unwrap();
    let stream = crate::stream::Examined::new(Box::new(Pipe(here)), None);
    let sender = direct::DirectSender::greet(stream).await.unwrap();
    let sending = tokio::spawn(sender.send_all(futures_util::stream::pending(), || async { None }));
    for (sent, reason) in
        [(&[][..], "silent"), (&[255; 4], "exceeds"), (&[0, 0, 0, 1, 7], "decoded")]
    {
        let mut pipe = wires.connect("there:1".into()).await.unwrap().0;
        let mut answer = Vec::new();
        pipe.write_all(&[&direct::PREFACE[..], sent].concat()).await.unwrap();
        within(pipe.read_to_end(&mut answer)).await.unwrap();
        assert!(String::from_utf8_lossy(&answer).contains(reason), "{answer:?}");
    }
    let status = within(sending).await.unwrap().err().unwrap();
    assert_eq!(status.message(), super::links::NO_ANSWER);
}

/// Passes connections on. After a change of `cuts`, the earlier ones stay open and pass nothing.
async fn stalling_proxy(wires: Wires, mut listener: Wire, cuts: watch::Sender<u32>) {
    loop {
        let mut client = listener.accept().await.unwrap().0;
        let mut server = wires.connect("there:1".into()).await.unwrap().0;
        let mut cut = cuts.subscribe();
        tokio::spawn(async move {
            tokio::select! {
                _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
                _ = cut.changed() => std::future::pending().await,
            }
        });
    }
}

#[tokio::test]
async fn a_new_direct_connection_replaces_a_stalled_one_while_the_link_stays_up() {
    let wires = Wires::default();
    let metrics = Metrics::default();
    let mut receiver = receiver(&wires).await;
    let cuts = watch::Sender::new(0);
    let listener = wires.listen("proxy:1").await.unwrap();
    tokio::spawn(stalling_proxy(wires.clone(), listener, cuts.clone()));
    let (mut links, mut lost) = sender_over(&wires, Transport::Tcp, &metrics);
    links.peers_changed(vec![(THERE, "proxy:1".into())]);
    while !uses(&metrics, "tcp") {
        links.send(THERE, frame(7, 1));
        assert_eq!(within(receiver.inbound.frames.recv()).await, Some(frame(7, 1)));
    }

    cuts.send_replace(1);
    assert!(matches!(within(lost.recv()).await, Some(Input::PeerMessageFailed(THERE))));
    assert!(uses(&metrics, "tcp"), "the link was given up");
    links.send(THERE, frame(7, 2));
    assert_eq!(within(receiver.inbound.frames.recv()).await, Some(frame(7, 2)));
}

#[tokio::test]
async fn lost_frames_are_reported_and_the_link_reconnects() {
    let wires = Wires::default();
    let (mut links, mut lost) = sender(&wires);
    links.send(THERE, frame(7, 1));
    let failed = within(lost.recv()).await;
    assert!(matches!(failed, Some(Input::PeerMessageFailed(THERE))), "{failed:?}");
    // The address of this node is unknown.
    links.send(NodeId::machine(9), frame(7, 1));
    let mut receiver = receiver(&wires).await;
    let arrived = within(async {
        loop {
            links.send(THERE, frame(7, 2));
            let wait =
                tokio::time::timeout(Duration::from_millis(100), receiver.inbound.frames.recv());
            if let Ok(frame) = wait.await {
                return frame;
            }
        }
    });
    assert_eq!(arrived.await, Some(frame(7, 2)));
    receiver.stop.send_replace(true);
}

#[tokio::test]
async fn a_frame_of_another_cluster_ends_its_stream() {
    let wires = Wires::default();
    let receiver = receiver(&wires).await;
    receiver.identity.learn(&frame(8, 0));
    let (mut links, mut lost) = sender(&wires);
    links.send(THERE, frame(7, 1));
    let failed = within(lost.recv()).await;
    assert!(matches!(failed, Some(Input::PeerMessageFailed(THERE))), "{failed:?}");
    assert_eq!(receiver.inbound.frames.len(), 1, "the core does not see the stranger");
}

#[tokio::test]
async fn garbage_on_the_peer_port_is_closed() {
    let wires = Wires::default();
    let mut receiver = receiver(&wires).await;
    let mut pipe = wires.connect("there:1".into()).await.unwrap().0;
    pipe.write_all(&[b'x'; 100]).await.unwrap();
    let mut answer = Vec::new();
    // The connection must end, with or without an error.
    let _ = within(pipe.read_to_end(&mut answer)).await;
    assert!(answer.is_empty(), "{answer:?}");
    // A connection that sends nothing is closed after a timeout.
    let mut silent = wires.connect("there:1".into()).await.unwrap().0;
    let _ = within(silent.read_to_end(&mut answer)).await;
    let (mut links, _lost) = sender(&wires);
    links.send(THERE, frame(7, 3));
    assert_eq!(within(receiver.inbound.frames.recv()).await, Some(frame(7, 3)));
}

/// Frames that the node has not taken yet are bounded in bytes, too.
#[tokio::test]
async fn few_bytes_wait_for_a_stalled_node() {
    let wires = Wires::default();
    let mut receiver = receiver(&wires).await;
    let (mut links, _lost) = sender(&wires);
    let large = Bytes::from(vec![7; limit::PEER_FRAME_BYTES_MAX / 2]);
    for number in 1..=8 {
        links.send(THERE, PeerFrame { messages: vec![large.clone()], ..frame(7, number) });
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    tokio::time::sleep(Duration::from_millis(500)).await;
    let waiting = receiver.inbound.frames.len();
    assert!((1..4).contains(&waiting), "{waiting} frames of 16 MiB wait");
    for number in 1..=4 {
        let next = within(receiver.inbound.frames.recv()).await.map(|frame| frame.number);
        assert_eq!(next, Some(number));
    }
}
