//! Accounts for what a session keeps between its statements: prepared statements, portals, cursors and savepoints.
//!
//! The sizes are estimates. Each owner holds a `KeptMemory`, so its share ends when it is dropped.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Context;
use std::time::Duration;

use crate::prepared::{Portal, PortalState, Prepared, Work};
use crate::session::{End, Session};
use shardforge_base::error::SqlError;
use shardforge_base::limit;
use shardforge_execute::planned::Planned;
use shardforge_kv::knob;
use shardforge_parser::ast::Statement;
use shardforge_sql::context::objects::{KeptMemory, TREE_BYTES_PER_BYTE};
use shardforge_sql::protocol::ClientRequest;

/// A large unnamed statement loses its tree and its plan when its session has been idle for this time.
const RELEASE_AFTER: Duration = Duration::from_millis(100);

impl Prepared {
    /// Returns the estimated memory of the text, the syntax tree and the plan.
    pub(crate) fn size_bytes(&self) -> usize {
        let planned = match &self.work {
            Work::Planned(slot) => slot.borrow().as_ref().map(|plan| plan.bytes),
            Work::Empty | Work::Utility => None,
        };
        if self.is_released() {
            return self.text.len();
        }
        // The literals are in the text and in the tree. The plan has counted its copies.
        2 * self.text.len() + planned.unwrap_or(TREE_BYTES_PER_BYTE * self.text.len())
    }

    /// Whether it lacks its syntax tree and its plan. See [`Session::next_message_holding`].
    #[inline]
    fn is_released(&self) -> bool {
        self.statement.is_none() && !matches!(self.work, Work::Empty)
    }

    /// Returns the same unnamed statement with another tree or none, and without a plan.
    fn with_tree(&self, statement: Option<Rc<Statement>>) -> Rc<Self> {
        let work = match self.work {
            Work::Planned(_) => Work::Planned(RefCell::default()),
            Work::Utility => Work::Utility,
            Work::Empty => Work::Empty,
        };
        Rc::new(Self {
            text: Rc::clone(&self.text),
            statement,
            work,
            parameters: self.parameters.clone(),
            literals: self.literals.clone(),
            rules: self.rules.clone(),
            settings: None,
            fields: self.fields.clone(),
            counters: self.counters.clone(),
            line: None,
            memory: RefCell::default(),
            backoff: Default::default(),
        })
    }

    /// Keeps a plan for the next execution, unless it is larger than the last one and the session has no memory left.
    /// A statement without a name may be in the plan cache, so its plan must not grow beyond the size of an entry.
    pub(crate) fn keep_plan(&self, plan: Rc<Planned>) {
        let Work::Planned(slot) = &self.work else { return };
        let mut slot = slot.borrow_mut();
        let grown = plan.bytes.saturating_sub(slot.as_ref().map_or(0, |old| old.bytes));
        let is_small = |plan: &Rc<Planned>| plan.bytes <= knob::plan_bytes_max();
        let fits = match self.memory.borrow_mut().as_mut() {
            Some(memory) => memory.add(grown).is_ok(),
            None => is_small(&plan) || !slot.as_ref().is_some_and(is_small),
        };
        if fits {
            *slot = Some(plan);
        }
    }
}

impl Portal {
    /// Returns the estimated memory of its parameters and operators, and of its statement unless that is counted itself.
    fn size_bytes(&self) -> Result<usize, SqlError> {
        let running = match &self.state {
            PortalState::Running(cursor) => cursor.size_bytes(),
            PortalState::Declared(cursor) => cursor.enter()?.source_bytes(),
            PortalState::Fresh | PortalState::Done => 0,
        };
        let is_counted = self.prepared.memory.borrow().is_some();
        let statement = if is_counted { 0 } else { self.prepared.size_bytes() };
        let parameters: usize = self.parameters.iter().map(|value| value.size_bytes()).sum();
        Ok(statement + parameters + running)
    }
}

impl Session {
    /// Returns the estimated memory of the unnamed statement and of the unnamed portal. They have no quota.
    #[inline]
    pub(crate) fn unnamed_bytes(&self) -> usize {
        let portal = self.portals.unnamed.as_ref().and_then(|portal| portal.size_bytes().ok());
        portal.unwrap_or(0)
            + self.statements.unnamed.as_ref().map_or(0, |prepared| prepared.size_bytes())
    }

    /// Waits for a message while the unnamed statement or portal is large. A shortage of memory ends the session.
    ///
    /// Few clients run that statement again, and a pool would keep one in each connection. So only its text outlasts a pause.
    pub(crate) async fn next_message_holding(&mut self) -> Result<ClientRequest, End> {
        let whole_bytes = self.unnamed_bytes();
        let may_release = !self.in_extended_batch && !self.is_of_call;
        let whole = self.statements.get_mut("").filter(|_| may_release).map(|prepared| {
            let released = prepared.with_tree(None);
            std::mem::replace(prepared, released)
        });
        let whole = RefCell::new(whole);
        let released_bytes = self.unnamed_bytes();
        // The estimate can be far too high, so it must not reach the limit of a statement.
        let bytes = || match *whole.borrow() {
            Some(_) => whole_bytes.min(limit::SESSION_MEMORY_MAX),
            None => released_bytes.min(limit::SESSION_MEMORY_MAX),
        };

        let inbox = Rc::clone(&self.inbox);
        let mut pause = pin!(self.services.clock.sleep(RELEASE_AFTER));
        let result = {
            let mut next = pin!(self.next_message_in_time());
            let limited = |task: &mut Context<'_>| {
                let is_short = inbox.heap.is_short();
                whole.borrow_mut().take_if(|_| is_short || pause.as_mut().poll(task).is_ready());
                inbox.heap.poll(task, bytes, |task| next.as_mut().poll(task).map(Ok))
            };
            poll_fn(limited).await
        };
        inbox.heap.restart();
        if let Some(whole) = whole.take() {
            self.statements.unnamed = Some(whole);
        }
        result.map_err(End::Fatal)?
    }

    /// Whether the unnamed statement must be parsed again before a Bind.
    #[inline]
    pub(crate) fn has_released_statement(&self) -> bool {
        self.statements.unnamed.as_ref().is_some_and(|prepared| prepared.is_released())
    }

    /// Gives the unnamed statement its syntax tree back. Its execution plans it again.
    ///
    /// # Errors
    ///
    /// 53200 if the node has no memory for the tree, and 57014 if the client cancels.
    pub(crate) async fn restore_statement(&mut self) -> Result<(), SqlError> {
        let released = self.prepared("")?;
        let parsed = self.parsed(&released.text, shardforge_parser::parse_one).await?;
        let tree = parsed.map(|parsed| Rc::new(parsed.statement));
        self.statements.insert(String::new(), released.with_tree(tree));
        Ok(())
    }

    /// Reserves memory of the session until the result is dropped.
    ///
    /// # Errors
    ///
    /// 53200 if the session keeps too much.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<KeptMemory, SqlError> {
        let mut memory = KeptMemory::new(&self.objects);
        memory.add(bytes).map(|()| memory)
    }

    /// Accounts for a named portal after it was created or has run. The unnamed one is part of the running statement,
    /// so a session without memory can still send DEALLOCATE or CLOSE.
    ///
    /// # Errors
    ///
    /// 53200 if the session keeps too much. The portal is closed then.
    pub(crate) fn account_portal(&mut self, name: &str) -> Result<(), SqlError> {
        if name.is_empty() {
            return Ok(());
        }
        let Some(portal) = self.portals.get_mut(name) else { return Ok(()) };
        // Its line of `pg_cursors` has a copy of the name.
        let bytes = 2 * name.len() + portal.size_bytes()?;
        let memory = portal.memory.get_or_insert_with(|| KeptMemory::new(&self.objects));
        memory.remove(memory.bytes());
        let added = memory.add(bytes);
        if added.is_err() {
            self.portals.remove(name);
        }
        added
    }
}
