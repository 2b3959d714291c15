//! Client side of the simulated cluster: connects, sends queries, handles timeouts and runs client scripts.

use std::time::Duration;

use shardforge_core::base::id::{NodeId, SessionId};
use shardforge_core::base::rng::Rng;
use shardforge_core::node::input::Input;
use shardforge_core::sql::protocol::{ClientReply, ClientRequest};

use crate::client::{ClientScript, Link, Next, Outcome};
use crate::world::{Event, QUERY_PATIENCE, RECONNECT_AFTER, World};

/// The share of single statements that are sent with the extended protocol; see [`World::divide_messages`].
const EXTENDED_SHARE: f64 = 0.2;

/// A client only lets the server parse and describe a query that begins with this word.
const PARSE_ONLY: &str = "PARSE ";
/// This query runs the statement that the previous one has only parsed.
const BIND_ONLY: &str = "BIND";

impl World {
    /// Lets all clients send some statements as Parse, Bind, Describe, Execute and Sync, with pauses at random places.
    /// No result may depend on these pauses.
    pub fn divide_messages(&mut self) {
        self.packet_rng = Some(Rng::stream(self.seed, "packets"));
    }

    /// Adds a client that connects only to one node, with these parameters in its start-up message.
    pub fn add_client_at(
        &mut self,
        node: NodeId,
        parameters: &[(&str, &str)],
        script: Box<dyn ClientScript>,
    ) {
        self.add_client(script);
        if let Some(client) = self.clients.last_mut() {
            client.targets = [node].into();
            client.parameters = parameters
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect();
        }
    }

    fn send_together(&mut self, id: NodeId, session: SessionId, requests: Vec<ClientRequest>) {
        let life = self.hosts[&id].life;
        let delay = self.net.latency(&mut self.net_rng);
        for request in requests {
            self.after(delay, Event::Request(id, life, session, request));
        }
    }

    fn send_query(&mut self, id: NodeId, session: SessionId, sql: String) {
        if sql.starts_with(PARSE_ONLY) || sql == BIND_ONLY {
            let [parse, bind, _, execute, sync] =
                extended(sql.trim_start_matches(PARSE_ONLY).to_owned());
            let requests = match sql == BIND_ONLY {
                true => [bind, execute, sync],
                false => [parse, ClientRequest::DescribeStatement(String::new()), sync],
            };
            return self.send_together(id, session, requests.into());
        }
        // COPY would need a second Sync.
        let is_single = !sql.contains(';')
            && !sql.get(..4).is_some_and(|word| word.eq_ignore_ascii_case("copy"));
        let is_extended =
            self.packet_rng.as_mut().is_some_and(|rng| is_single && rng.chance(EXTENDED_SHARE));
        let (true, Some(rng)) = (is_extended, &mut self.packet_rng) else {
            return self.request(id, session, ClientRequest::Query(sql));
        };
        let pauses =
            [(); 5].map(|()| if rng.chance(0.3) { self.net.latency(rng) } else { Duration::ZERO });
        let life = self.hosts[&id].life;
        let mut delay = self.net.latency(&mut self.net_rng);
        for (request, pause) in extended(sql).into_iter().zip(pauses) {
            self.after(delay, Event::Request(id, life, session, request));
            delay += pause;
        }
    }

    pub(crate) fn connect(&mut self, number: usize) {
        let client = &mut self.clients[number];
        client.targets.rotate_left(1);
        let Some(id) = client.targets.back().copied() else { return };
        let reachable = self.net.clients_reach(id) && self.hosts[&id].is_up();
        if !reachable {
            return self.after(RECONNECT_AFTER, Event::Connect(number));
        }
        self.next_session += 1;
        let session = SessionId(self.next_session);
        client.link = Link::Greeting(id, session);
        client.turn += 1;
        client.error = None;
        client.rows.clear();
        client.tags.clear();
        let turn = client.turn;
        self.after(QUERY_PATIENCE + self.extra_patience(), Event::Patience(number, turn));
        if let Some(host) = self.hosts.get_mut(&id) {
            host.sessions.insert(session, number);
        }
        self.input(id, Input::ClientConnected { session, origin: Default::default() });
        let mut parameters = self.clients[number].parameters.clone();
        let user = parameters.extract_if(.., |(name, _)| name == "user").last();
        let request = ClientRequest::Startup {
            user: user.map_or_else(|| "postgres".to_owned(), |(_, user)| user),
            database: self.clients[number].script.database(),
            parameters,
        };
        self.request(id, session, request);
    }

    fn request(&mut self, id: NodeId, session: SessionId, request: ClientRequest) {
        let life = self.hosts[&id].life;
        let latency = self.net.latency(&mut self.net_rng);
        self.after(latency, Event::Request(id, life, session, request));
    }

    fn client_of(&self, id: NodeId, session: SessionId) -> Option<usize> {
        self.clients.iter().position(|client| client.session() == Some((id, session)))
    }

    /// Returns a latency with which a reply does not overtake earlier ones of its connection.
    pub(crate) fn in_order(
        &mut self,
        id: NodeId,
        session: SessionId,
        latency: Duration,
    ) -> Duration {
        let number = self.hosts.get(&id).and_then(|host| host.sessions.get(&session));
        let Some(client) = number.and_then(|number| self.clients.get_mut(*number)) else {
            return latency;
        };
        client.last_reply = client.last_reply.max(self.now + latency);
        client.last_reply.since(self.now)
    }

    pub(crate) fn replies(&mut self, id: NodeId, session: SessionId, replies: Vec<ClientReply>) {
        let Some(number) = self.client_of(id, session) else { return };
        let client = &mut self.clients[number];
        if !self.net.clients_reach(id) || client.broken_turn == Some(client.turn) {
            // A stream has no gaps, so the later replies to this query are lost too.
            client.broken_turn = matches!(client.link, Link::Busy(..)).then_some(client.turn);
            return; // the client notices it by its timeout
        }
        for reply in replies {
            for request in self.clients[number].script.received(&reply) {
                self.after(
                    Duration::ZERO,
                    Event::Request(id, self.hosts[&id].life, session, request),
                );
            }
            if let Some(outcome) = self.clients[number].reply(reply) {
                self.advance(number, outcome);
            }
        }
    }

    pub(crate) fn closed(&mut self, id: NodeId, session: SessionId) {
        if let Some(host) = self.hosts.get_mut(&id) {
            host.sessions.remove(&session);
        }
        if let Some(number) = self.client_of(id, session) {
            self.drop_link(number);
        }
    }

    fn drop_link(&mut self, number: usize) {
        let client = &mut self.clients[number];
        client.lost |= matches!(client.link, Link::Busy(..));
        client.link = Link::Down;
        client.turn += 1;
        self.after(RECONNECT_AFTER, Event::Connect(number));
    }

    pub(crate) fn out_of_patience(&mut self, number: usize, turn: u64) {
        if self.clients[number].turn == turn {
            self.hang_up(number);
        }
    }

    fn hang_up(&mut self, number: usize) {
        if let Some((id, session)) = self.clients[number].session() {
            if let Some(host) = self.hosts.get_mut(&id) {
                host.sessions.remove(&session);
            }
            self.drop_link(number);
            self.input(id, Input::ClientDisconnected { session });
        }
    }

    /// Sends a cancel request for a client's query over a second connection. Does nothing if the query has
    /// ended.
    pub(crate) fn cancel(&mut self, number: usize, turn: u64) {
        let client = &self.clients[number];
        let (Link::Busy(id, _), Some((process, secret))) = (&client.link, client.key) else {
            return;
        };
        let id = *id;
        if client.turn != turn || !self.net.clients_reach(id) {
            return;
        }
        self.next_session += 1;
        let session = SessionId(self.next_session);
        self.input(id, Input::ClientConnected { session, origin: Default::default() });
        self.request(id, session, ClientRequest::Cancel { process, secret });
    }

    /// Performs the next step of a client's script.
    pub(crate) fn advance(&mut self, number: usize, outcome: Outcome) {
        let now = self.now();
        let next = self.clients[number].script.next(now, outcome);
        self.note_client(number, &next);
        let client = &mut self.clients[number];
        client.turn += 1;
        let turn = client.turn;
        match (next, client.session()) {
            (Next::Query(sql), Some((id, session))) => {
                client.link = Link::Busy(id, session);
                self.after(QUERY_PATIENCE + self.extra_patience(), Event::Patience(number, turn));
                if let Some(delay) = self.clients[number].script.cancel_after() {
                    self.after(delay, Event::Cancel(number, turn));
                }
                match self.clients[number].script.messages() {
                    Some(requests) => self.send_together(id, session, requests),
                    None => self.send_query(id, session, sql),
                }
            }
            (Next::Sleep(time), Some(_)) => self.after(time, Event::ClientWakes(number, turn)),
            (Next::Reconnect, Some(_)) => self.hang_up(number),
            (Next::Done, session) => {
                client.link = Link::Done;
                if let Some((id, session)) = session {
                    self.input(id, Input::ClientDisconnected { session });
                }
            }
            (Next::Query(_) | Next::Sleep(_) | Next::Reconnect, None) => {}
        }
    }
}

/// Returns the messages with which libpq runs a statement without parameters.
fn extended(sql: String) -> [ClientRequest; 5] {
    let bind = ClientRequest::Bind {
        portal: String::new(),
        statement: String::new(),
        parameter_formats: Vec::new(),
        parameters: Vec::new(),
        result_formats: Vec::new(),
    };
    [
        ClientRequest::Parse { name: String::new(), sql, parameter_types: Vec::new() },
        bind,
        ClientRequest::DescribePortal(String::new()),
        ClientRequest::Execute { portal: String::new(), rows_max: 0 },
        ClientRequest::Sync,
    ]
}
