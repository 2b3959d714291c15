//! The open sessions of a cell and their unsent replies.
//!
//! # Invariants
//!
//! - Nothing is written to a removed session.
//! - A session whose statement continues after a write (a large result, COPY) gets `ClientDrained` whenever the
//!   socket has taken bytes. Other sessions get it only after [`REPORT_BYTES`]: most replies are short, and handling
//!   an input would cost more than it gains.

use std::rc::Rc;

use bytes::BytesMut;
use shardforge_core::base::id::SessionId;
use shardforge_core::base::map::FixedMap;
use shardforge_core::node::input::Input;
use shardforge_core::sql::protocol::ClientReply;
use shardforge_core::value::codec::encoding::Encoding;
use shardforge_proto::pgwire;

use super::connection::{Connection, Login};
use crate::metrics::Metrics;

/// A quarter of the unsent bytes at which the core pauses a session.
const REPORT_BYTES: usize = 64 << 10;

struct Session {
    connection: Rc<Connection>,
    /// The last reply did not end the statement, so the session may wait for the socket.
    streaming: bool,
    /// Bytes of replies since the last `ClientDrained`, counted as the core counts them.
    unreported_bytes: usize,
    dirty: bool,
    /// The last reported `client_encoding`.
    encoding: Encoding,
}

/// The open sessions of a cell.
#[derive(Default)]
pub struct Sessions {
    open: FixedMap<SessionId, Session>,
    dirty: Vec<SessionId>,
    metrics: Metrics,
}

impl Sessions {
    /// Creates an empty set.
    pub fn new(metrics: Metrics) -> Self {
        Self { metrics, ..Self::default() }
    }

    /// Number of open sessions.
    pub fn len(&self) -> usize {
        self.open.len()
    }

    /// Whether no session is open.
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Adds a session.
    pub fn insert(&mut self, id: SessionId, connection: Rc<Connection>) {
        self.open.insert(
            id,
            Session {
                connection,
                streaming: false,
                unreported_bytes: 0,
                dirty: false,
                encoding: Encoding::UTF8,
            },
        );
        self.metrics.sessions.inc();
    }

    /// Removes a session.
    pub fn remove(&mut self, id: SessionId) {
        self.metrics.sessions.dec_by(self.open.remove(&id).is_some().into());
    }

    /// Appends replies. The next [`Self::flush`] sends them.
    pub fn answer(&mut self, id: SessionId, replies: &[ClientReply]) {
        let Some(session) = self.open.get_mut(&id) else { return };
        for reply in replies {
            session.unreported_bytes += reply.size_bytes();
            // Track the state of the login and whether a result is in progress, and then encode the reply.
            match reply {
                ClientReply::AuthenticationScram(verifier) => {
                    session.connection.set_login(Login::Scram(verifier.clone()));
                    // The connection's task chooses the mechanisms.
                    continue;
                }
                ClientReply::AuthenticationOk => {
                    if let Login::Proved(last) = session.connection.login() {
                        session.connection.append(|out| pgwire::sasl_final(&last, out));
                    }
                    session.connection.set_login(Login::Done);
                }
                ClientReply::ReadyForQuery(_) => session.streaming = false,
                ClientReply::DataRows(_)
                | ClientReply::CopyData(_)
                | ClientReply::CopyOutResponse(..)
                | ClientReply::CopyBothResponse
                | ClientReply::RowDescription(_) => session.streaming = true,
                ClientReply::CommandComplete(_)
                | ClientReply::PortalSuspended
                | ClientReply::Error(_) => session.streaming = false,
                ClientReply::ParameterStatus(..)
                | ClientReply::BackendKeyData { .. }
                | ClientReply::NoData
                | ClientReply::FunctionResult(_)
                | ClientReply::ParameterDescription(_)
                | ClientReply::EmptyQueryResponse
                | ClientReply::ParseComplete
                | ClientReply::BindComplete
                | ClientReply::CloseComplete
                | ClientReply::Fatal(_)
                | ClientReply::Notice(..)
                | ClientReply::Notification { .. }
                | ClientReply::CopyInResponse(..)
                | ClientReply::CopyDone => {}
            }
            let encoding = &mut session.encoding;
            session
                .connection
                .append(|out: &mut BytesMut| pgwire::encode_for(reply, encoding, out));
        }

        // List the session once for the next flush.
        if !session.dirty {
            session.dirty = true;
            self.dirty.push(id);
        }
    }

    /// Whether [`Self::flush`] has replies to send.
    pub fn has_answers(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Sends the replies so far and closes the session's connection.
    pub fn close(&mut self, id: SessionId) {
        if let Some(session) = self.open.get_mut(&id) {
            session.connection.flush();
            session.connection.close();
        }
    }

    /// Sends all replies with one write for each session. Passes `ClientDrained` inputs to `drained`.
    pub fn flush(&mut self, mut drained: impl FnMut(Input)) {
        for id in self.dirty.drain(..) {
            let Some(session) = self.open.get_mut(&id) else { continue };
            session.dirty = false;
            let sent = session.connection.flush();
            if 0 < sent {
                self.metrics.client_writes.inc();
                self.metrics.client_sent_bytes.inc_by(sent as u64);
                if session.streaming || REPORT_BYTES <= session.unreported_bytes {
                    session.unreported_bytes = 0;
                    let unsent_bytes = session.connection.unsent_bytes();
                    drained(Input::ClientDrained { session: id, unsent_bytes });
                }
            }
        }
    }

    /// Sends as many replies as possible without waiting and closes all connections.
    pub fn close_all(&mut self) {
        for session in self.open.values() {
            session.connection.flush();
            session.connection.close();
        }
    }
}
