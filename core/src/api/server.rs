//! The running calls of a node.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use futures_util::task::AtomicWaker;

use super::budget::RoleBudget;
use super::bulk::LoadPiece;
use super::call::RunningCall;
use super::message::{ApiAnswer, ApiEvent, ApiRequest};
use super::parked::ParkedSessions;
use super::transfer::Intake;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::Token;
use shardforge_base::limit;
use shardforge_session::instance::Instance;

/// The large results that all calls are collecting.
const RESULTS_BYTES_MAX: usize = 1 << 30;

/// What other tasks change in a running call.
#[derive(Default)]
pub(super) struct CallControl {
    /// The role and the query id, after the login.
    pub(super) name: RefCell<Option<(u32, String)>>,
    /// Why the call must stop.
    pub(super) stop: RefCell<Option<SqlError>>,
    /// Whether the caller is gone.
    pub(super) is_abandoned: Cell<bool>,
    /// The events that the shell has not confirmed.
    pub(super) unconfirmed: Cell<usize>,
    /// Set from the first request for rows until the end of a load.
    pub(super) intake: RefCell<Option<Intake>>,
    pub(super) waker: AtomicWaker,
}

impl CallControl {
    /// Stops the call. An earlier reason stays.
    pub(super) fn interrupt(&self, reason: SqlError) {
        self.stop.borrow_mut().get_or_insert(reason);
        self.waker.wake();
    }
}

/// The API of a node.
pub(crate) struct ApiServer {
    pub(super) emit: Box<dyn Fn(Token, ApiEvent)>,
    pub(super) parked: Rc<ParkedSessions>,
    pub(super) results: RefCell<RoleBudget<RESULTS_BYTES_MAX>>,
    calls: RefCell<BTreeMap<Token, Rc<CallControl>>>,
}

impl ApiServer {
    /// Creates the API. It passes all events to `emit`.
    pub(crate) fn new(emit: impl Fn(Token, ApiEvent) + 'static) -> Rc<Self> {
        Rc::new(Self {
            emit: Box::new(emit),
            parked: Rc::default(),
            results: RefCell::default(),
            calls: RefCell::default(),
        })
    }

    /// Starts a call. It gets exactly one answer. `instance` is `None` while the node starts.
    pub(crate) fn request(
        self: &Rc<Self>,
        instance: Option<Rc<Instance>>,
        token: Token,
        request: ApiRequest,
    ) {
        let refuse = |state, message| self.answer(token, Err(SqlError::new(state, message)));
        let Some(instance) = instance else {
            return refuse(sqlstate::CANNOT_CONNECT_NOW, "the database system is starting up");
        };
        if limit::CONNECTIONS_MAX <= self.calls.borrow().len() {
            return refuse(sqlstate::TOO_MANY_CONNECTIONS, "sorry, too many calls already");
        }
        let server = Rc::clone(self);
        let control = Rc::new(CallControl::default());
        self.calls.borrow_mut().insert(token, Rc::clone(&control));
        instance.services.clock.clone().spawn_detached(async move {
            let answer = RunningCall::perform(&server, &instance, token, &control, request).await;
            server.answer(token, answer);
        });
    }

    fn answer(&self, token: Token, answer: Result<ApiAnswer, SqlError>) {
        self.calls.borrow_mut().remove(&token);
        (self.emit)(token, ApiEvent::Answer(answer));
    }

    /// Notes that the caller has taken one event.
    pub(crate) fn drained(&self, token: Token) {
        if let Some(control) = self.calls.borrow().get(&token) {
            control.unconfirmed.update(|count| count.saturating_sub(1));
            control.waker.wake();
        }
    }

    /// Passes a piece to a load. Drops it if the call has ended.
    pub(crate) fn feed(&self, token: Token, piece: LoadPiece) {
        if let Some(control) = self.calls.borrow().get(&token) {
            control.feed(piece);
        }
    }

    /// Cancels a call whose caller is gone, and rolls its transaction back.
    pub(crate) fn abandon(&self, token: Token) {
        if let Some(control) = self.calls.borrow().get(&token) {
            control.is_abandoned.set(true);
            control.interrupt(cancelled("the end of its call"));
        }
    }

    /// Cancels the calls with this role and query id. Returns whether there are any.
    pub(super) fn cancel(&self, name: &(u32, String)) -> bool {
        let calls = self.calls.borrow();
        let named: Vec<_> =
            calls.values().filter(|call| call.name.borrow().as_ref() == Some(name)).collect();
        named.iter().for_each(|call| call.interrupt(cancelled("user request")));
        !named.is_empty()
    }
}

pub(super) fn cancelled(reason: &str) -> SqlError {
    SqlError::new(sqlstate::QUERY_CANCELED, format!("canceling statement due to {reason}"))
}
