//! A session whose statements a test sends one by one.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_core::base::time::Mono;
use shardforge_core::sql::protocol::{ClientReply, ClientRequest};
use shardforge_io_sim::{ClientScript, Next, Outcome, World};

#[derive(Default)]
struct State {
    database: Option<&'static str>,
    query: Option<String>,
    /// Rows as `a|b`, separated by commas, or an SQLSTATE.
    answer: Option<String>,
    key: (u32, u32),
    /// The key of a cancel request that is sent during the start-up.
    cancel: Option<(u32, u32)>,
}

#[derive(Clone, Default)]
pub(crate) struct Puppet(Rc<RefCell<State>>);

impl ClientScript for Puppet {
    fn database(&self) -> String {
        self.0.borrow().database.unwrap_or("postgres").to_owned()
    }

    fn next(&mut self, _: Mono, outcome: Outcome) -> Next {
        let mut state = self.0.borrow_mut();
        let line = |row: Vec<Option<String>>| Vec::from_iter(row.into_iter().flatten()).join("|");
        match outcome {
            Outcome::Connected => {
                state.answer = state.answer.take().or(Some("connected".to_owned()))
            }
            Outcome::Done { rows, .. } => {
                state.answer = Some(Vec::from_iter(rows.into_iter().map(line)).join(","))
            }
            Outcome::Failed { error, .. } => state.answer = Some(error.state.to_string()),
            Outcome::Lost => state.answer = state.answer.take().or(Some("lost".to_owned())),
            Outcome::Awake => {}
        }
        state.query.take().map_or(Next::Sleep(Duration::from_millis(2)), Next::Query)
    }

    fn received(&mut self, reply: &ClientReply) -> Vec<ClientRequest> {
        let mut state = self.0.borrow_mut();
        match reply {
            ClientReply::BackendKeyData { process, secret } => state.key = (*process, *secret),
            ClientReply::Fatal(error) => state.answer = Some(error.state.to_string()),
            _ => {}
        }
        Vec::from_iter(
            state.cancel.take().map(|(process, secret)| ClientRequest::Cancel { process, secret }),
        )
    }
}

impl Puppet {
    /// Connects to a machine. Returns `connected` or the SQLSTATE of the refusal too.
    pub(crate) fn log_in(
        world: &mut World,
        machine: u32,
        parameters: &[(&str, &str)],
    ) -> (Self, String) {
        let puppet = Self::default();
        world.add_client_at(NodeId::machine(machine), parameters, Box::new(puppet.clone()));
        let answer = puppet.answer(world);
        (puppet, answer)
    }

    pub(crate) fn at(world: &mut World, machine: u32) -> Self {
        let (puppet, answer) = Self::log_in(world, machine, &[]);
        assert_eq!(answer, "connected");
        puppet
    }

    pub(crate) fn in_database(world: &mut World, machine: u32, database: &'static str) -> Self {
        let puppet = Self::default();
        puppet.0.borrow_mut().database = Some(database);
        world.add_client_at(NodeId::machine(machine), &[], Box::new(puppet.clone()));
        assert_eq!(puppet.answer(world), "connected");
        puppet
    }

    /// Sends a statement, and lets it begin.
    pub(crate) fn send(&self, world: &mut World, sql: &str) {
        self.0.borrow_mut().query = Some(sql.to_owned());
        world.run_for(Duration::from_millis(5));
    }

    /// Whether the statement has no answer after half a second.
    pub(crate) fn waits(&self, world: &mut World) -> bool {
        world.run_for(Duration::from_millis(500));
        self.0.borrow().answer.is_none()
    }

    pub(crate) fn answer(&self, world: &mut World) -> String {
        for _ in 0..4_000 {
            if let Some(answer) = self.0.borrow_mut().answer.take() {
                return answer;
            }
            world.run_for(Duration::from_millis(5));
        }
        panic!("a session gets no answer");
    }

    pub(crate) fn ask(&self, world: &mut World, sql: &str) -> String {
        self.send(world, sql);
        self.answer(world)
    }

    /// Runs a statement that returns no rows.
    #[track_caller]
    pub(crate) fn run(&self, world: &mut World, sql: &str) {
        assert_eq!(self.ask(world, sql), "", "{sql}");
    }

    /// Sends a cancel request for this session to a machine. `flipped` are wrong bits of its secret.
    pub(crate) fn cancel_at(&self, world: &mut World, machine: u32, flipped: u32) {
        let (process, secret) = self.0.borrow().key;
        let other = Self::default();
        other.0.borrow_mut().cancel = Some((process, secret ^ flipped));
        world.add_client_at(NodeId::machine(machine), &[], Box::new(other));
    }
}
