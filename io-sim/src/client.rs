//! A simulated SQL client: one connection at a time, one query at a time.

use std::collections::VecDeque;
use std::time::Duration;

use shardforge_core::base::error::SqlError;
use shardforge_core::base::id::{NodeId, SessionId};
use shardforge_core::base::time::Mono;
use shardforge_core::replica::sequencer::Notification;
use shardforge_core::sql::protocol::{ClientReply, ClientRequest, DataRows, TransactionStatus};

/// Rows of text values.
pub type Rows = Vec<Vec<Option<String>>>;

/// The result of a client's last step.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The client has connected or reconnected.
    Connected,
    /// The sleep is over.
    Awake,
    /// The query succeeded.
    Done {
        /// Rows of all statements of the query.
        rows: Rows,
        /// Command tags.
        tags: Vec<String>,
    },
    /// The query failed with an error from the server.
    Failed {
        /// The server's error.
        error: SqlError,
        /// Whether the session is in a failed transaction block, so that the client must send ROLLBACK.
        in_block: bool,
    },
    /// The connection was lost or the query timed out. It is unknown whether the query took effect.
    Lost,
}

/// The next step of a client.
#[derive(Clone, Debug, PartialEq)]
pub enum Next {
    /// Sends a simple query.
    Query(String),
    /// Waits.
    Sleep(Duration),
    /// Closes the connection and connects to the next node.
    Reconnect,
    /// Ends the script.
    Done,
}

/// The steps of a client. Called whenever the previous step has ended.
pub trait ClientScript {
    /// Returns the next step. `outcome` is the result of the previous one.
    fn next(&mut self, now: Mono, outcome: Outcome) -> Next;
    /// Returns the messages that the client sends for its query, if they are not one simple query.
    fn messages(&mut self) -> Option<Vec<ClientRequest>> {
        None
    }
    /// Sees each reply. Returns requests that reach the server at once, such as the input of a COPY.
    fn received(&mut self, _reply: &ClientReply) -> Vec<ClientRequest> {
        Vec::new()
    }
    /// Receives a notification.
    fn notified(&mut self, _notification: &Notification) {}
    /// Returns after how long the client cancels the query that it has just sent. `None`: it does not cancel.
    fn cancel_after(&self) -> Option<Duration> {
        None
    }
    /// Returns the database for the next connection.
    fn database(&self) -> String {
        "postgres".to_owned()
    }
}

impl<S: ClientScript + ?Sized> ClientScript for Box<S> {
    fn next(&mut self, now: Mono, outcome: Outcome) -> Next {
        S::next(self, now, outcome)
    }

    fn messages(&mut self) -> Option<Vec<ClientRequest>> {
        S::messages(self)
    }

    fn received(&mut self, reply: &ClientReply) -> Vec<ClientRequest> {
        S::received(self, reply)
    }

    fn notified(&mut self, notification: &Notification) {
        S::notified(self, notification);
    }

    fn cancel_after(&self) -> Option<Duration> {
        S::cancel_after(self)
    }

    fn database(&self) -> String {
        S::database(self)
    }
}

/// The state of a client's connection.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Link {
    /// Not connected; a reconnect is scheduled.
    Down,
    /// Connected; waits for the first ReadyForQuery.
    Greeting(NodeId, SessionId),
    /// Connected, without a running query.
    Idle(NodeId, SessionId),
    /// A query runs; waits for ReadyForQuery.
    Busy(NodeId, SessionId),
    /// The script has ended.
    Done,
}

/// One client of the world.
pub(crate) struct Client {
    pub(crate) script: Box<dyn ClientScript>,
    pub(crate) link: Link,
    pub(crate) targets: VecDeque<NodeId>,
    /// The parameters of its start-up message.
    pub(crate) parameters: Vec<(String, String)>,
    /// Counts queries and connections. Timeouts of earlier ones are ignored.
    pub(crate) turn: u64,
    /// Whether the connection was lost during a query, so that its outcome is unknown.
    pub(crate) lost: bool,
    /// The value of `turn` during a query of which a reply was lost.
    pub(crate) broken_turn: Option<u64>,
    pub(crate) rows: Rows,
    pub(crate) tags: Vec<String>,
    pub(crate) error: Option<SqlError>,
    /// Process id and secret key of the connection, needed for a cancel request.
    pub(crate) key: Option<(u32, u32)>,
    /// When the last reply arrives that was sent to the client.
    pub(crate) last_reply: Mono,
}

impl Client {
    pub(crate) fn new(script: Box<dyn ClientScript>, targets: VecDeque<NodeId>) -> Self {
        Self {
            script,
            link: Link::Down,
            targets,
            parameters: Vec::new(),
            turn: 0,
            lost: false,
            broken_turn: None,
            rows: Rows::new(),
            tags: Vec::new(),
            error: None,
            key: None,
            last_reply: Mono::ZERO,
        }
    }

    pub(crate) fn session(&self) -> Option<(NodeId, SessionId)> {
        match self.link {
            Link::Greeting(node, session)
            | Link::Idle(node, session)
            | Link::Busy(node, session) => Some((node, session)),
            Link::Down | Link::Done => None,
        }
    }

    /// Handles a reply of the server. Returns the query's outcome once the server is ready for the next query.
    pub(crate) fn reply(&mut self, reply: ClientReply) -> Option<Outcome> {
        match reply {
            ClientReply::DataRows(rows) => self.rows.extend(decode_rows(&rows)),
            ClientReply::CommandComplete(tag) => self.tags.push(tag),
            ClientReply::Error(error) | ClientReply::Fatal(error) => self.error = Some(error),
            ClientReply::BackendKeyData { process, secret } => self.key = Some((process, secret)),
            ClientReply::Notification { notification, .. } => self.script.notified(&notification),
            ClientReply::ReadyForQuery(status) => return Some(self.ready(status)),
            _ => {} // descriptions, settings and notices are not needed
        }
        None
    }

    fn ready(&mut self, status: TransactionStatus) -> Outcome {
        let rows = std::mem::take(&mut self.rows);
        let tags = std::mem::take(&mut self.tags);
        let error = self.error.take();
        let greeting = matches!(self.link, Link::Greeting(..));
        if let Some((node, session)) = self.session() {
            self.link = Link::Idle(node, session);
        }
        self.turn += 1;
        match error {
            _ if greeting && std::mem::take(&mut self.lost) => Outcome::Lost,
            _ if greeting => Outcome::Connected,
            Some(error) => Outcome::Failed { error, in_block: status != TransactionStatus::Idle },
            None => Outcome::Done { rows, tags },
        }
    }
}

/// Returns the values of rows in text format.
pub fn decode_rows(rows: &DataRows) -> Rows {
    let mut start = 0;
    let mut decoded = Rows::new();
    for end in &rows.ends {
        let end = *end as usize;
        decoded.push(decode_row(&rows.bytes[start..end]));
        start = end;
    }
    decoded
}

fn decode_row(mut body: &[u8]) -> Vec<Option<String>> {
    let mut take = |n: usize| {
        let (head, tail) = body.split_at(n);
        body = tail;
        head
    };
    let columns = usize::from(u16::from_be_bytes([take(1)[0], take(1)[0]]));
    let mut row = Vec::with_capacity(columns);
    for _ in 0..columns {
        let mut len = [0; 4];
        len.copy_from_slice(take(4));
        row.push(match i32::from_be_bytes(len) {
            -1 => None,
            len => {
                let len = usize::try_from(len).unwrap_or(0);
                Some(String::from_utf8_lossy(take(len)).into_owned())
            }
        });
    }
    row
}
