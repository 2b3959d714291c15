//! Tests of how connections end: clients over real TCP and a scripted session.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use shardforge_core::auth::origin::ClientOrigin;
use shardforge_core::base::id::SessionId;
use shardforge_core::node::admin::{OperatorEvent, OperatorRequest};
use shardforge_core::node::input::Input;
use shardforge_core::sql::protocol::{ClientReply, ClientRequest, DataRows, TransactionStatus};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::LocalSet;
use tokio::time::{sleep, timeout};

use super::{Connection, Sessions, pgwire};
use crate::driver::NodeHandle;
use crate::metrics::Metrics;

const SESSION: SessionId = SessionId(1);
const QUERY: &[u8] = b"Q\0\0\0\x0dSELECT 1\0";
const TERMINATE: &[u8] = b"X\0\0\0\x04";
const INVALID: &[u8] = b"\x01\xff\xff\xff\xff";

/// A node with one session, whose replies are sent by the test.
struct Scripted {
    sessions: RefCell<Sessions>,
    requests: RefCell<Vec<ClientRequest>>,
    has_room: Cell<bool>,
    closed: Cell<bool>,
    metrics: Metrics,
}

impl Scripted {
    fn new() -> Rc<Self> {
        Rc::new(Self {
            sessions: RefCell::default(),
            requests: RefCell::default(),
            has_room: Cell::new(true),
            closed: Cell::new(false),
            metrics: Metrics::default(),
        })
    }

    fn answer(&self, replies: &[ClientReply]) {
        let mut sessions = self.sessions.borrow_mut();
        sessions.answer(SESSION, replies);
        sessions.flush(|_| {});
    }
}

impl NodeHandle for Scripted {
    fn give(&self, input: Input) {
        let requests = match input {
            Input::ClientRequested { request, .. } => vec![request],
            Input::ClientPipelined { requests, .. } => requests,
            _ => return, // not about the session
        };
        if matches!(requests[0], ClientRequest::Startup { .. }) {
            self.answer(&[ClientReply::AuthenticationOk]);
        }
        self.requests.borrow_mut().extend(requests);
    }
    fn open_session(&self, connection: Rc<Connection>, _: ClientOrigin) -> SessionId {
        self.sessions.borrow_mut().insert(SESSION, connection);
        SESSION
    }
    fn close_session(&self, session: SessionId) {
        self.sessions.borrow_mut().remove(session);
        self.closed.set(true);
    }
    fn wants_input(&self, _: SessionId) -> bool {
        self.has_room.get()
    }
    fn ask(&self, _: OperatorRequest) -> mpsc::UnboundedReceiver<OperatorEvent> {
        mpsc::unbounded_channel().1
    }
    fn serving(&self) -> watch::Receiver<bool> {
        watch::channel(true).1
    }
    fn metrics(&self) -> &Metrics {
        &self.metrics
    }
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let reached = async {
        while !condition() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    assert!(timeout(Duration::from_secs(5), reached).await.is_ok(), "{what}");
}

/// Connects a client and logs it in.
async fn client(node_handle: &Rc<Scripted>) -> TcpStream {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (stopper, stop) = watch::channel(false);
    let served: Rc<dyn NodeHandle> = Rc::clone(node_handle) as _;
    tokio::task::spawn_local(async move {
        pgwire::serve(listener, served, pgwire::Admission::default(), Default::default(), stop)
            .await;
        drop(stopper);
    });
    let mut client = TcpStream::connect(address).await.unwrap();
    client.write_all(b"\0\0\0\x10\0\x03\0\0user\0a\0\0").await.unwrap();
    let mut ok = [0; 9];
    client.read_exact(&mut ok).await.unwrap();
    assert_eq!(&ok, b"R\0\0\0\x08\0\0\0\0");
    client
}

fn local<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(LocalSet::new().run_until(test))
}

/// Replies of a statement with one large row.
fn large_answer() -> Vec<ClientReply> {
    let row = Bytes::from(vec![7; 20 << 20]);
    vec![
        ClientReply::DataRows(DataRows { ends: vec![row.len() as u32], bytes: row }),
        ClientReply::CommandComplete("SELECT 1".into()),
        ClientReply::ReadyForQuery(TransactionStatus::Idle),
    ]
}

#[test]
fn the_last_statement_is_answered_for_each_kind_of_ending() {
    let endings = [
        ("Terminate", TERMINATE, false, ClientRequest::Terminate),
        ("a closed sending side", b"", true, ClientRequest::Terminate),
        ("Terminate and a closed sending side", TERMINATE, true, ClientRequest::Terminate),
        ("a protocol violation", INVALID, false, ClientRequest::Flush),
    ];
    for (what, bytes, closes, last) in endings {
        local(async {
            let node_handle = Scripted::new();
            let mut client = client(&node_handle).await;
            client.write_all(&[QUERY, bytes].concat()).await.unwrap();
            if closes {
                client.shutdown().await.unwrap();
            }
            until(what, || 3 <= node_handle.requests.borrow().len()).await;
            let requests = node_handle.requests.borrow().clone();
            assert_eq!(requests[1], ClientRequest::Query("SELECT 1".into()), "{what}");
            match &requests[2] {
                ClientRequest::ProtocolViolation(_) => assert_eq!(last, ClientRequest::Flush),
                request => assert_eq!(*request, last, "{what}"),
            }
            sleep(Duration::from_millis(20)).await;
            node_handle.answer(&large_answer());
            node_handle.sessions.borrow_mut().close(SESSION);
            let mut answers = Vec::new();
            client.read_to_end(&mut answers).await.unwrap();
            assert_eq!(answers.len(), (20 << 20) + 5 + 14 + 6, "{what}");
            assert!(answers.ends_with(b"Z\0\0\0\x05I"), "{what}");
            drop(client);
            until(what, || node_handle.closed.get()).await;
            assert_eq!(
                node_handle.requests.borrow().len(),
                3,
                "{what}: the last request is given once"
            );
        });
    }
}

#[test]
fn a_reset_ends_the_session_in_every_state() {
    let states = [
        ("during a statement", &b""[..], false, true),
        ("after Terminate", TERMINATE, false, true),
        ("after the end of its requests", b"", true, true),
        ("while the session has no room", QUERY, false, false),
    ];
    for (what, bytes, closes, has_room) in states {
        local(async {
            let node_handle = Scripted::new();
            let mut client = client(&node_handle).await;
            client.write_all(QUERY).await.unwrap();
            until(what, || 2 <= node_handle.requests.borrow().len()).await;
            node_handle.has_room.set(has_room);
            client.write_all(bytes).await.unwrap();
            if closes {
                client.shutdown().await.unwrap();
            }
            sleep(Duration::from_millis(20)).await;
            assert!(!node_handle.closed.get(), "{what}: the statement runs");
            client.set_zero_linger().unwrap();
            drop(client);
            let ended = timeout(Duration::from_secs(2), until(what, || node_handle.closed.get()));
            assert!(ended.await.is_ok(), "{what}");
        });
    }
}
