//! The simulated network: delivers encoded messages after a random latency.
//!
//! Frames between nodes can be lost, duplicated and reordered, as `shardforge_io_sim::net` decides. A client connection keeps its order and ends
//! with the node's process.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::BytesMut;
use madsim::time::timeout;
use prost::Message;
use shardforge_core::base::id::{NodeId, SessionId};
use shardforge_core::base::map::stable_hash;
use shardforge_core::base::time::Mono;
use shardforge_core::node::input::{Input, PeerFrame};
use shardforge_core::sql::protocol::ClientReply;
use shardforge_proto::pgwire::{Decoder, Frontend, encode};
use shardforge_proto::{peer, v1};

use crate::mailbox::Mailbox;
use crate::world::World;

enum Parcel {
    Frame {
        to: NodeId,
        bytes: Vec<u8>,
    },
    ToServer {
        connection: Rc<Connection>,
        bytes: Vec<u8>,
    },
    /// Bytes for the client. `None`: the server has closed the connection.
    ToClient {
        connection: Rc<Connection>,
        bytes: Option<Vec<u8>>,
    },
    /// The client has closed the connection.
    Gone {
        connection: Rc<Connection>,
    },
}

/// Messages in transit, by arrival time.
#[derive(Default)]
pub(crate) struct Wire {
    parcels: RefCell<BTreeMap<(Mono, u64), Parcel>>,
    sent: Cell<u64>,
    news: Mailbox<()>,
}

/// A client's connection to one incarnation of a node.
pub struct Connection {
    pub(crate) node: NodeId,
    pub(crate) session: SessionId,
    decoder: RefCell<Decoder>,
    unread: RefCell<BytesMut>,
    /// The latest arrival time in each direction. Later bytes do not arrive earlier, so they keep their order.
    latest: [Cell<Mono>; 2],
    heard: Mailbox<Option<Vec<u8>>>,
}

impl Connection {
    pub(crate) fn new(node: NodeId, session: SessionId) -> Self {
        Self {
            node,
            session,
            decoder: RefCell::default(),
            unread: RefCell::default(),
            latest: [Cell::new(Mono::ZERO), Cell::new(Mono::ZERO)],
            heard: Mailbox::default(),
        }
    }

    /// Ends the connection because the server's process has ended.
    pub(crate) fn hung_up(&self) {
        self.heard.put(None);
    }

    /// Waits for the next bytes from the server. Returns `None` once the connection is lost.
    pub async fn receive(&self) -> Option<Vec<u8>> {
        self.heard.next().await
    }

    /// Sends bytes to the server.
    pub fn send(self: &Rc<Self>, world: &World, bytes: Vec<u8>) {
        let at = self.in_order(0, world);
        world.wire().post(at, Parcel::ToServer { connection: Rc::clone(self), bytes });
    }

    /// Closes the connection. The server is notified after the usual latency.
    pub fn close(self: &Rc<Self>, world: &World) {
        let at = self.in_order(0, world);
        world.wire().post(at, Parcel::Gone { connection: Rc::clone(self) });
    }

    fn in_order(&self, direction: usize, world: &World) -> Mono {
        let latest = &self.latest[direction];
        latest.set(latest.get().max(world.now() + world.latency()));
        latest.get()
    }
}

impl Wire {
    fn post(&self, at: Mono, parcel: Parcel) {
        self.sent.set(self.sent.get() + 1);
        self.parcels.borrow_mut().insert((at, self.sent.get()), parcel);
        self.news.put(());
    }

    pub(crate) fn send_frame(&self, world: &World, from: NodeId, to: NodeId, frame: PeerFrame) {
        let bytes = peer::to_wire(frame).encode_to_vec();
        let arrivals = world.arrivals(from, to);
        let hash = stable_hash(&bytes);
        world.note(format_args!("{from} > {to} {} {hash:016x} {}", bytes.len(), arrivals.len()));
        for latency in arrivals {
            let at = world.now() + latency;
            self.post(at, Parcel::Frame { to, bytes: bytes.clone() });
        }
    }

    pub(crate) fn answer(
        &self,
        world: &World,
        connection: &Rc<Connection>,
        replies: &[ClientReply],
    ) {
        let mut bytes = BytesMut::new();
        replies.iter().for_each(|reply| encode(reply, &mut bytes));
        let session = connection.session;
        let hash = stable_hash(&bytes);
        world.note(format_args!("{session} < {} {hash:016x}", bytes.len()));
        let at = connection.in_order(1, world);
        let connection = Rc::clone(connection);
        self.post(at, Parcel::ToClient { connection, bytes: Some(bytes.to_vec()) });
    }

    pub(crate) fn close(&self, world: &World, connection: &Rc<Connection>) {
        let at = connection.in_order(1, world);
        let connection = Rc::clone(connection);
        self.post(at, Parcel::ToClient { connection, bytes: None });
    }

    /// Delivers messages forever.
    pub(crate) async fn run(world: Rc<World>) {
        let wire = world.wire();
        loop {
            let first = wire.parcels.borrow().first_key_value().map(|((at, _), _)| *at);
            match first {
                None => wire.news.next().await,
                Some(at) if world.now() < at => {
                    // Continue when the first message is due, or when an earlier one was sent.
                    let _ = timeout(at.since(world.now()), wire.news.next()).await;
                }
                Some(_) => {
                    let parcel = wire.parcels.borrow_mut().pop_first();
                    parcel.into_iter().for_each(|(_, parcel)| deliver(&world, parcel));
                }
            }
        }
    }
}

fn deliver(world: &World, parcel: Parcel) {
    match parcel {
        Parcel::Frame { to, bytes } => {
            let frame = v1::Frame::decode(&bytes[..]).map(peer::from_wire);
            let Ok(Ok(frame)) = frame else { panic!("a node sent an invalid frame: {frame:?}") };
            if let Some(process) = world.process(to) {
                process.inbox.put(Input::PeerMessageReceived(frame));
            }
        }
        Parcel::ToServer { connection, bytes } => {
            if let Some(process) = world.process(connection.node)
                && process.connections.borrow().contains_key(&connection.session)
            {
                let inputs = requests(&connection, &bytes);
                inputs.into_iter().for_each(|input| process.inbox.put(input));
            }
        }
        Parcel::ToClient { connection, bytes } => connection.heard.put(bytes),
        Parcel::Gone { connection } => {
            let session = connection.session;
            if let Some(process) = world.process(connection.node)
                && process.connections.borrow_mut().remove(&session).is_some()
            {
                process.inbox.put(Input::ClientDisconnected { session });
            }
        }
    }
}

/// Decodes the requests in a client's bytes. Incomplete ones stay buffered.
fn requests(connection: &Connection, bytes: &[u8]) -> Vec<Input> {
    let mut unread = connection.unread.borrow_mut();
    unread.extend_from_slice(bytes);
    let mut decoder = connection.decoder.borrow_mut();
    let mut inputs = Vec::new();
    loop {
        let request = match decoder.decode(&mut unread) {
            Ok(None) => return inputs,
            Ok(Some(Frontend::Startup { request, .. })) => {
                decoder.authenticated();
                request
            }
            Ok(Some(Frontend::Request(request))) => request,
            other => panic!("unexpected bytes from a client: {other:?}"),
        };
        inputs.push(Input::ClientRequested { session: connection.session, request });
    }
}
