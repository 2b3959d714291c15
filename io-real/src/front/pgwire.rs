//! PostgreSQL connections: accepts clients, decodes their messages and passes them to the core. The driver writes the
//! replies.
//!
//! # Invariants
//!
//! - The core is informed of a client after its start-up packet, and of its end exactly once.
//! - A client that is not authenticated within [`LOGIN_DEADLINE`] is disconnected.
//! - Protocol violations are logged and answered with an error, then the connection is closed. Other clients are not
//!   affected.
//! - The session gets Terminate, the end of input and a protocol violation in order, as its last request. The
//!   connection is closed when the session has ended, so that all replies are sent. Only a broken connection aborts a
//!   running statement.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use shardforge_core::auth::origin::ClientOrigin;
use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::heap::{MemoryKind, RoleShare};
use shardforge_core::base::id::SessionId;
use shardforge_core::base::limit::HELD_BYTES_MIN;
use shardforge_core::node::cells::place_connection;
use shardforge_core::node::input::Input;
use shardforge_core::sql::protocol::{ClientReply, ClientRequest, ScramVerifier};
use shardforge_proto::pgwire::{self, Decoder, Frontend, ProtocolError};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};

pub use super::admission::Admission;
use super::admission::{Negotiated, WaitBudget};
use super::connection::{Connection, Event, Login, UNSENT_BYTES_MAX};
use super::scram::{Scram, Step};
use crate::config::is_loopback;
use crate::driver::NodeHandle;
use crate::ports::{AnyStream, ByteStream, Listener};
use crate::repeated;
use crate::security::tls::Handshake;
use crate::strangers::{Port, Visit};
use crate::stream::Examined;

/// Time limit from the connection to the end of the login.
pub const LOGIN_DEADLINE: Duration = Duration::from_secs(10);
/// A client is disconnected if it takes none of its last replies for this time.
const LINGER: Duration = Duration::from_secs(5);
/// After this pause, a client has probably sent the whole message that was refused.
const SENDING_PAUSE: Duration = Duration::from_millis(200);
/// Interval for detecting a reset by a client that is not read from.
const RESET_CHECK: Duration = Duration::from_millis(250);
/// How often a connection with large buffers checks that the node can afford them.
const BUFFERS_CHECK: Duration = Duration::from_secs(1);
/// The most messages of one client handled before other clients get their turn.
const MESSAGES_PER_TURN: usize = 64;
/// Pause before the next check whether a busy session takes more requests.
const ROOM_PAUSE: Duration = Duration::from_millis(1);
/// Number of these pauses between two checks for a reset.
const RESET_CHECK_PAUSES: u32 = 100;
/// Pause after `accept` has failed, for example because no file descriptors are free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The memory of a parameter of the start-up packet, without its text.
const PARAMETER_BYTES: usize = 128;

/// A connection on its way to a session cell. `Admission::descriptors` bounds their number.
pub type Arrival = (std::net::TcpStream, Arc<Admission>, Arc<Visit>);

/// How new connections reach the session cells. The default has none.
#[derive(Default)]
pub struct CellEntrances {
    /// A queue for each session cell.
    pub queues: Vec<mpsc::UnboundedSender<Arrival>>,
    /// The number of connections that the storage cell keeps.
    pub direct_max: usize,
}

/// Accepts clients until `stop` is true. Open connections stay open.
pub async fn serve<L: Listener>(
    mut listener: L,
    node_handle: Rc<dyn NodeHandle>,
    admission: Admission,
    cells: CellEntrances,
    mut stop: watch::Receiver<bool>,
) {
    // Each connection holds a clone, so a reference count is the number of connections of a cell.
    let open = Vec::from_iter((0..=cells.queues.len()).map(|_| Arc::new(admission.clone())));
    let counts = || open.iter().map(|cell_admission| Arc::strong_count(cell_admission) - 1);
    let mut wait_budget = WaitBudget::default();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            _ = stop.wait_for(|stop| *stop) => return,
        };
        let stream = match accepted {
            Ok(stream) => stream,
            Err(error) => {
                repeated::warn("cannot accept a client", "", error);
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        node_handle.metrics().connections.inc();
        let visit = admission
            .enter(Port::Sql, || counts().sum(), &stream.peer_name(), &mut wait_budget)
            .await;
        let cell = place_connection(&Vec::from_iter(counts()), cells.direct_max).0;
        let place = Arc::clone(&open[cell]);
        if cell == 0 {
            spawn_client(stream, &node_handle, place, &visit);
            continue;
        }
        match L::detach(stream) {
            // This fails only if the cell has ended, and the node then halts.
            Ok(stream) => _ = cells.queues[cell - 1].send((stream, place, visit)),
            Err(error) => repeated::warn("cannot accept a client", "", error),
        }
    }
}

/// Serves the connections that [`serve`] passes to a session cell.
pub async fn serve_arrivals(
    mut arrivals: mpsc::UnboundedReceiver<Arrival>,
    cell: Rc<dyn NodeHandle>,
) {
    while let Some((stream, place, visit)) = arrivals.recv().await {
        match tokio::net::TcpStream::from_std(stream) {
            Ok(stream) => spawn_client(stream, &cell, place, &visit),
            Err(error) => repeated::warn("cannot accept a client", "", error),
        }
    }
}

fn spawn_client(
    stream: impl ByteStream,
    node_handle: &Rc<dyn NodeHandle>,
    admission: Arc<Admission>,
    visit: &Arc<Visit>,
) {
    let stream = Examined::metered(stream, visit);
    let client = admit(stream, Rc::clone(node_handle), admission, Arc::clone(visit));
    visit.runs_in(tokio::task::spawn_local(client).abort_handle());
}

async fn admit(
    stream: AnyStream,
    node_handle: Rc<dyn NodeHandle>,
    admission: Arc<Admission>,
    visit: Arc<Visit>,
) {
    let client = stream.peer_name();
    let deadline = Instant::now() + admission.login_timeout;
    // In a box, so that an idle connection does not keep the memory of its handshake.
    match timeout_at(deadline, Box::pin(admission.negotiate(stream)))
        .await
        .unwrap_or_else(|_| Err("login timed out".into()))
    {
        Ok(Some(negotiated)) => {
            Client::new(negotiated, node_handle, admission, visit).run(deadline).await
        }
        Ok(None) => {}
        Err(reason) => {
            node_handle.metrics().connections_refused.inc();
            repeated::warn("client refused", &client, reason);
        }
    }
}

struct Client {
    /// Its references count the open connections.
    admission: Arc<Admission>,
    node_handle: Rc<dyn NodeHandle>,
    visit: Arc<Visit>,
    connection: Rc<Connection>,
    name: String,
    local_name: String,
    user: String,
    decoder: Decoder,
    buffer: BytesMut,
    session: Option<OpenSession>,
    scram: Option<Scram>,
    /// The session has received its last request.
    done: bool,
    /// A message after the login was refused. The client may still be sending it.
    has_refused: bool,
    /// `None` without TLS.
    handshake: Option<Handshake>,
}

/// The next step after decoding some messages.
enum Then {
    /// Wait for more bytes: the next message is incomplete.
    Wait,
    /// Decode further messages.
    GoOn,
    /// Nothing: the last message was Terminate.
    End,
    /// Report a protocol violation.
    BreakOff(ProtocolError),
}

/// Reports the end of the session to the core when it is dropped.
struct OpenSession {
    node_handle: Rc<dyn NodeHandle>,
    id: SessionId,
}

impl Drop for OpenSession {
    fn drop(&mut self) {
        self.node_handle.close_session(self.id);
    }
}

impl Client {
    fn new(
        Negotiated { stream, received, handshake }: Negotiated,
        node_handle: Rc<dyn NodeHandle>,
        admission: Arc<Admission>,
        visit: Arc<Visit>,
    ) -> Self {
        let name = stream.peer_name();
        Self {
            node_handle,
            local_name: stream.local_name().unwrap_or_default(),
            connection: Rc::new(Connection::new(stream)),
            name,
            user: String::new(),
            decoder: Decoder::default(),
            buffer: received,
            handshake,
            session: None,
            scram: None,
            done: false,
            has_refused: false,
            admission,
            visit,
        }
    }

    async fn run(mut self, deadline: Instant) {
        if self.log_in(deadline).await {
            self.converse().await;
        }
        // The session has ended, or the connection is broken.
        self.session = None;
        if self.has_refused {
            // If the stream ends while libpq sends, it reports only that, and not the error before it.
            let _ =
                tokio::time::timeout(LINGER, self.connection.discard_input(SENDING_PAUSE)).await;
        }
        self.connection.finish(LINGER).await;
    }

    /// Runs the login. Returns whether it succeeded. The deadline is for the client, so it moves while the session works.
    async fn log_in(&mut self, mut deadline: Instant) -> bool {
        loop {
            // Act on the state of the login, which the session's replies change.
            match self.connection.login() {
                Login::Done => {
                    self.visit.end();
                    self.decoder.authenticated();
                    self.decoder.message_bytes_max = Some(self.admission.message_bytes_max);
                    return true;
                }
                Login::Scram(verifier) if self.scram.is_none() => {
                    self.ask_for_proof(verifier);
                }
                Login::Scram(_) | Login::Proved(_) | Login::Undecided => {}
            }
            // While the session checks the start-up packet or the proof, no message may be decoded.
            let undecided = self.session.is_some() && self.scram.is_none();
            if !undecided && !self.buffer.is_empty() {
                match self.decoder.decode(&mut self.buffer) {
                    Ok(None) => {}
                    Ok(Some(frontend)) => {
                        if self.take_login(frontend) {
                            continue;
                        }
                        return false;
                    }
                    Err(error) => {
                        self.break_off(error);
                        return false;
                    }
                }
            }
            // Wait for more bytes, or for the next decision of the session.
            let began = Instant::now();
            let next = self.connection.event(&mut self.buffer, !undecided);
            let event = if undecided { Ok(next.await) } else { timeout_at(deadline, next).await };
            if undecided {
                deadline += began.elapsed();
            }
            let Ok(event) = event else {
                self.refuse(SqlError::new(sqlstate::INVALID_AUTHORIZATION, "login timed out"));
                return false;
            };
            match event {
                Event::Read | Event::LoginChanged | Event::Drained(_) | Event::Backlogged => {}
                Event::Finished | Event::Ended | Event::Closed => return false,
            }
        }
    }

    /// Handles a message of the login. Returns whether the login goes on.
    fn take_login(&mut self, frontend: Frontend) -> bool {
        match frontend {
            Frontend::EncryptionWanted => {
                self.connection.append(|out| out.extend_from_slice(b"N"));
                self.connection.flush();
                true
            }
            Frontend::Cancel(request) => {
                self.open_session();
                self.request(request);
                false
            }
            Frontend::Startup { request, negotiate } => {
                if let Some(options) = negotiate {
                    self.connection.append(|out| pgwire::negotiate_version(&options, out));
                }
                if let ClientRequest::Startup { user, parameters, .. } = &request {
                    self.visit.charge(parameters.len() * PARAMETER_BYTES);
                    self.user.clone_from(user);
                }
                if let Err(error) = self.admission.check_login(&self.visit) {
                    self.refuse(error);
                    return false;
                }
                self.open_session();
                self.request(request);
                true
            }
            Frontend::Sasl(message) => self.take_proof(&message),
            // The decoder returns requests only after `authenticated`.
            Frontend::Request(_) => false,
        }
    }

    fn ask_for_proof(&mut self, verifier: ScramVerifier) {
        let binding = self.handshake.as_mut().and_then(|handshake| handshake.binding.take());
        self.connection.append(|out| pgwire::sasl_offer(binding.is_some(), out));
        self.connection.flush();
        self.scram.insert(Scram::new(verifier)).binding = binding;
    }

    /// Handles a SCRAM message. Returns whether the login goes on.
    fn take_proof(&mut self, message: &[u8]) -> bool {
        let Some(scram) = &mut self.scram else { return false };
        let (login, result) = match scram.handle(message) {
            Ok(Step::Continue(data)) => {
                self.connection.append(|out| pgwire::sasl_continue(&data, out));
                self.connection.flush();
                return true;
            }
            Ok(Step::Final(data)) => (Login::Proved(data), ClientRequest::Authenticated),
            Err(_) => (Login::Undecided, ClientRequest::AuthenticationFailed),
        };
        // As after the start-up packet, nothing is read until the session has answered.
        self.scram = None;
        self.connection.set_login(login);
        self.request(result);
        true
    }

    /// Passes requests to the session until it has ended or the connection is broken.
    async fn converse(&mut self) {
        let share = RoleShare::default();
        self.admission.memory.roles.enter(&share, &self.user, MemoryKind::Transient);
        let mut longest_bytes = 0;
        loop {
            longest_bytes = longest_bytes.max(self.buffer.len());
            self.take_requests().await;
            // The rest of a buffer keeps all of its block.
            if HELD_BYTES_MIN.max(2 * self.buffer.len()) < longest_bytes {
                self.buffer = self.buffer[..].into();
                longest_bytes = 0;
            }
            let buffered_bytes = self.buffer.len() + self.connection.unsent_bytes();
            let role_bytes = share.resize(buffered_bytes);
            if let Err(error) = self.admission.check_memory(buffered_bytes, role_bytes) {
                return self.drop_buffers(error);
            }
            let held = self.buffer.len();
            let event = if buffered_bytes <= HELD_BYTES_MIN {
                self.next_event().await
            } else {
                // The memory may become scarce while the client is silent.
                let next = tokio::time::timeout(BUFFERS_CHECK, self.next_event()).await;
                next.unwrap_or(Event::Backlogged)
            };
            match event {
                Event::Read => {
                    let received = self.buffer.len().saturating_sub(held);
                    self.node_handle.metrics().client_received_bytes.inc_by(received as u64);
                }
                Event::Finished if self.done => {}
                Event::Finished => {
                    self.done = true;
                    self.request(ClientRequest::Terminate);
                }
                Event::Drained(unsent_bytes) => self.drained(unsent_bytes),
                Event::LoginChanged | Event::Backlogged => {}
                Event::Ended | Event::Closed => return,
            }
        }
    }

    /// Frees both buffers before the connection ends. The client gets the error unless a reply is cut off.
    fn drop_buffers(&mut self, error: SqlError) {
        self.buffer = BytesMut::new();
        self.has_refused = true;
        if UNSENT_BYTES_MAX < self.connection.unsent_bytes() {
            self.connection.abandon();
        }
        self.refuse(error);
    }

    /// Passes all received requests to the session.
    async fn take_requests(&mut self) {
        while !self.done && !self.buffer.is_empty() && self.wait_for_room().await {
            let (requests, then) = self.decode_some();
            let full = MESSAGES_PER_TURN <= requests.len();
            self.give(requests);
            match then {
                Then::Wait => return,
                Then::GoOn if full => tokio::task::yield_now().await,
                Then::GoOn => {}
                Then::End => self.done = true,
                Then::BreakOff(error) => {
                    (self.done, self.has_refused) = (true, true);
                    self.break_off(error);
                }
            }
        }
        if self.done {
            // Discard everything after the last request. The client is still read from, to detect a reset.
            self.buffer.clear();
        }
    }

    /// Waits for the next event. After the client has closed its sending side, this checks for a reset at an
    /// interval.
    async fn next_event(&mut self) -> Event {
        while self.connection.is_finished() {
            let event = self.connection.event(&mut self.buffer, false);
            match tokio::time::timeout(RESET_CHECK, event).await {
                Ok(event) => return event,
                Err(_) if self.connection.is_broken() => return Event::Ended,
                Err(_) => {}
            }
        }
        self.connection.event(&mut self.buffer, true).await
    }

    /// Decodes received messages, at most [`MESSAGES_PER_TURN`].
    fn decode_some(&mut self) -> (Vec<ClientRequest>, Then) {
        let mut requests = Vec::new();
        while requests.len() < MESSAGES_PER_TURN {
            match self.decoder.decode(&mut self.buffer) {
                Ok(None) => return (requests, Then::Wait),
                Ok(Some(Frontend::Request(request))) => {
                    let is_last = request == ClientRequest::Terminate;
                    requests.push(request);
                    if is_last {
                        return (requests, Then::End);
                    }
                }
                Ok(Some(_)) => {
                    // The decoder returns only requests after `authenticated`.
                    requests.push(ClientRequest::Terminate);
                    return (requests, Then::End);
                }
                Err(error) => return (requests, Then::BreakOff(error)),
            }
        }
        (requests, Then::GoOn)
    }

    /// Waits while the session has enough requests. Returns false if the connection is closing or broken.
    async fn wait_for_room(&self) -> bool {
        let Some(session) = &self.session else { return false };
        let mut pauses = 0u32;
        while !self.connection.is_closing() && !self.node_handle.wants_input(session.id) {
            // This happens only if the client sends faster than the session works, for example with COPY.
            tokio::time::sleep(ROOM_PAUSE).await;
            pauses += 1;
            if pauses.is_multiple_of(RESET_CHECK_PAUSES) && self.connection.is_broken() {
                return false;
            }
        }
        !self.connection.is_closing()
    }

    fn drained(&self, unsent_bytes: usize) {
        if let Some(session) = &self.session {
            self.node_handle.give(Input::ClientDrained { session: session.id, unsent_bytes });
        }
    }

    fn open_session(&mut self) {
        let origin = ClientOrigin {
            address: self.name.clone(),
            server: self.local_name.clone(),
            is_local: is_loopback(&self.name),
            tls: self.handshake.as_ref().map(|handshake| handshake.cipher.clone()),
            identity: self.handshake.as_ref().and_then(|handshake| handshake.identity.clone()),
        };
        let id = self.node_handle.open_session(Rc::clone(&self.connection), origin);
        self.session = Some(OpenSession { node_handle: Rc::clone(&self.node_handle), id });
    }

    /// Passes requests to the session. Several are passed as one input, so that the replies need one write.
    fn give(&self, mut requests: Vec<ClientRequest>) {
        let Some(session) = &self.session else { return };
        let session = session.id;
        match (requests.pop(), requests.is_empty()) {
            (None, _) => {}
            (Some(request), true) => {
                self.node_handle.give(Input::ClientRequested { session, request })
            }
            (Some(last), false) => {
                requests.push(last);
                self.node_handle.give(Input::ClientPipelined { session, requests });
            }
        }
    }

    fn request(&self, request: ClientRequest) {
        if let Some(session) = &self.session {
            self.node_handle.give(Input::ClientRequested { session: session.id, request });
        }
    }

    /// Reports a protocol violation to the session, or to the client if it is not logged in.
    fn break_off(&mut self, error: ProtocolError) {
        self.node_handle.metrics().connections_refused.inc();
        repeated::warn("client disconnected: protocol violation", &self.name, &error);
        if self.connection.login() == Login::Done {
            self.request(ClientRequest::ProtocolViolation(error.message));
        } else {
            self.send_fatal(SqlError::new(error.state, error.message));
        }
    }

    fn refuse(&mut self, error: SqlError) {
        self.node_handle.metrics().connections_refused.inc();
        repeated::warn(
            "client refused",
            &self.name,
            format!("{} for user {:?}", error.message, self.user),
        );
        self.send_fatal(error);
    }

    fn send_fatal(&self, error: SqlError) {
        self.connection.append(|out| pgwire::encode(&ClientReply::Fatal(error), out));
        self.connection.flush();
    }
}
