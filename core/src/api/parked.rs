//! The sessions of open transactions and cursors, between two calls.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::message::UNKNOWN_ID;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_base::time::Mono;
use shardforge_session::internal_session::InternalSession;
use shardforge_sql::context::services::Services;

const SWEEP_EVERY: Duration = Duration::from_millis(500);

/// A session with an open transaction block.
pub(super) struct ParkedSession {
    /// The machine number and 128 random bits, such as `n2-1f…`.
    pub(super) id: String,
    pub(super) internal_session: InternalSession,
    /// Whether the transaction exists only for one cursor.
    pub(super) is_of_cursor: bool,
    /// The number of portals so far.
    pub(super) portals: Cell<u32>,
    role: u32,
    idle_since: Cell<Mono>,
}

/// The parked sessions by their ids. A session with a further reference is in use by a call.
#[derive(Default)]
pub(super) struct ParkedSessions {
    sessions: RefCell<BTreeMap<String, Rc<ParkedSession>>>,
    is_swept: Cell<bool>,
}

impl ParkedSessions {
    /// Gives a session an id.
    pub(super) fn add(
        self: &Rc<Self>,
        services: &Rc<Services>,
        role: u32,
        internal_session: InternalSession,
        is_of_cursor: bool,
    ) -> Rc<ParkedSession> {
        let machine = services.config.node.machine_number();
        let [high, low] = [services.random(), services.random()];
        let id = format!("n{machine}-{high:016x}{low:016x}");
        let idle_since = Cell::new(services.clock.now().mono);
        let session = Rc::new(ParkedSession {
            id,
            internal_session,
            is_of_cursor,
            portals: Cell::new(0),
            role,
            idle_since,
        });
        let mut sessions = self.sessions.borrow_mut();
        // A session that has ended stays for its last error, and does not count as a connection.
        if 2 * limit::SESSIONS_MAX <= sessions.len() {
            sessions.retain(|_, session| !session.internal_session.has_ended());
        }
        sessions.insert(session.id.clone(), Rc::clone(&session));
        if !self.is_swept.replace(true) {
            services.clock.spawn_detached(Rc::clone(self).sweep(Rc::clone(services)));
        }
        session
    }

    /// Returns a session for one call. Fails with [`UNKNOWN_ID`], or with 55006 during another call.
    pub(super) fn take(
        &self,
        services: &Services,
        role: u32,
        id: &str,
    ) -> Result<Rc<ParkedSession>, SqlError> {
        match self.sessions.borrow().get(id).filter(|session| session.role == role) {
            Some(session) if Rc::strong_count(session) == 1 => Ok(Rc::clone(session)),
            Some(_) => Err(SqlError::new(
                sqlstate::OBJECT_IN_USE,
                "another call of this transaction is running",
            )),
            None => Err(unknown_id(services, id)),
        }
    }

    /// Ends the use by a call. Unless the session is kept, its transaction is rolled back.
    pub(super) fn release(&self, session: &ParkedSession, now: Mono, is_kept: bool) {
        session.idle_since.set(now);
        if !is_kept {
            self.sessions.borrow_mut().remove(&session.id);
        }
    }

    /// Removes idle sessions until none is left.
    async fn sweep(self: Rc<Self>, services: Rc<Services>) {
        while !self.sessions.borrow().is_empty() {
            services.clock.sleep(SWEEP_EVERY).await;
            let limit = services.server.borrow().api_idle_timeout;
            let now = services.clock.now().mono;
            self.sessions.borrow_mut().retain(|_, session| {
                1 < Rc::strong_count(session) || now.since(session.idle_since.get()) < limit
            });
        }
        self.is_swept.set(false);
    }
}

pub(super) fn unknown_id(services: &Services, id: &str) -> SqlError {
    let machine = id.strip_prefix('n').and_then(|rest| rest.split_once('-')?.0.parse::<u32>().ok());
    let hint = match machine.filter(|machine| *machine != services.config.node.machine_number()) {
        Some(machine) => format!("Send the call to node {machine}. The topology has its address."),
        None => format!(
            "It has ended, has been idle for {} s, or belongs to another role.",
            services.server.borrow().api_idle_timeout.as_secs()
        ),
    };
    SqlError::new(UNKNOWN_ID, "the transaction or cursor does not exist on this node").hint(hint)
}
