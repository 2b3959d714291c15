//! The SQL server of a cell: its sessions, its plan cache and the shared services.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;

use crate::cache::PlanCache;
use crate::inbox::SessionHandle;
use crate::login::{Identified, Logins};
use crate::ports::ReplySink;
use crate::routine::Interpreter;
use crate::session::Session;
use shardforge_base::auth::origin::ClientOrigin;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::NodeId;
use shardforge_base::limit;
use shardforge_ddl::table::analyze::keep_statistics;
use shardforge_kv::step::StepHandle;
use shardforge_kv::step::channel::watch;
use shardforge_kv::txn::source::TxnSource;
use shardforge_sql::context::activity::Activity;
use shardforge_sql::context::activity::{InterruptOrder, InterruptionProof, SessionView};
use shardforge_sql::context::common::{ListedSession, SessionList};
use shardforge_sql::context::services::{ClientInfo, InstanceConfig, Services};
use shardforge_sql::context::temporary::{process_of, schema_of};
use shardforge_sql::protocol::ClientRequest;

/// Bits of a process number for the machine and for the session's counter. Clients expect a positive `int4`.
pub const MACHINE_BITS: u32 = 11;
const COUNTER_BITS: u32 = 20;

/// Whether a process number belongs to a node.
pub fn is_process_of(process: u32, node: NodeId) -> bool {
    process >> COUNTER_BITS == node.machine_number() % (1 << MACHINE_BITS)
}

/// The SQL server of a cell.
pub struct Instance {
    pub services: Rc<Services>,
    pub(crate) plans: RefCell<PlanCache>,
    pub(crate) logins: Logins,
    refusal: watch::Sender<Option<SqlError>>,
    /// The sessions of this cell, by process number.
    connected: RefCell<BTreeMap<u32, SessionHandle>>,
}

/// How a client reaches its session.
pub enum Entrance {
    /// By PostgreSQL's protocol. The client has yet to log in.
    Connection(ClientOrigin),
    /// By a call of the API.
    Call(Identified),
}

impl std::fmt::Debug for Instance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Instance({}, {} sessions)",
            self.services.config.node,
            self.connected.borrow().len()
        )
    }
}

impl Instance {
    /// Creates an instance. It refuses clients until [`Instance::accept`] is called.
    pub fn new(config: InstanceConfig, source: Rc<TxnSource>, clock: StepHandle) -> Rc<Self> {
        let starting =
            SqlError::new(sqlstate::CANNOT_CONNECT_NOW, "the database system is starting up");
        let instance = Rc::new(Self {
            services: Rc::new(Services::new(config, source, clock, &Interpreter)),
            plans: RefCell::default(),
            logins: Logins::new(),
            refusal: watch::channel(Some(starting)).0,
            connected: RefCell::default(),
        });
        instance
            .services
            .opener
            .get_or_init(|| super::internal_session::opener(Rc::downgrade(&instance)));
        instance.services.source.cells.register(&instance);
        instance.services.source.cells.register(&instance.services);
        if instance.services.source.cells.has_others() {
            instance
                .services
                .clock
                .spawn_detached(Rc::clone(&instance.services).follow_other_cells());
        }
        instance
    }

    fn in_all_cells(&self, work: impl Fn(&Self) + Clone + Send + 'static) {
        work(self);
        self.services.source.cells.broadcast(move |instance: Rc<Self>| work(&instance));
    }

    /// Lets the node accept clients from now on.
    pub fn accept(&self) {
        self.in_all_cells(|instance| {
            instance.refusal.send_if_modified(|refusal| refusal.take().is_some());
        });
    }

    /// Lets the node refuse new clients with this error from now on: 57P03 without a majority, 57P01 during shutdown.
    pub fn refuse(&self, why: SqlError) {
        self.in_all_cells(move |instance| {
            instance.refusal.send_if_modified(|refusal| refusal.replace(why.clone()).is_none());
        });
    }

    /// Ends every session of the node when it has been idle between two transactions for `idle_max`, or gets an empty query there.
    pub fn retire_sessions(&self, idle_max: Duration) {
        self.in_all_cells(move |instance| {
            instance.connected.borrow().values().for_each(|handle| handle.retire(idle_max))
        });
    }

    /// Ends every session of the node as soon as it is idle, also within a transaction.
    pub fn stop_sessions(&self) {
        self.in_all_cells(|instance| {
            instance.connected.borrow().values().for_each(SessionHandle::stop)
        });
    }

    /// Returns the number of the node's sessions that have completed their start-up.
    pub fn session_count(&self) -> usize {
        self.services.common.sessions.lock().by_process.len()
    }

    /// Creates the session of a new client. Returns its handle and its task.
    ///
    /// The crate that polls a future compiles it. Without the box, the caller would compile all statements once more.
    pub fn connect(
        self: &Rc<Self>,
        entrance: Entrance,
        sink: Rc<dyn ReplySink>,
    ) -> (SessionHandle, LocalBoxFuture<'static, ()>) {
        let handle = SessionHandle::new(&self.services);
        let session = Session::new(Rc::clone(self), handle.clone(), sink);
        (handle, Box::pin(session.run(Box::new(entrance))))
    }

    /// Returns the sessions of this node, as far as they fit into a message.
    pub async fn sessions(&self) -> Vec<SessionView> {
        let mut sessions = self.services.own_sessions().await;
        let mut left = limit::PEER_FRAME_BYTES_MAX / 2;
        sessions
            .retain(|session| left.checked_sub(session.bytes()).map(|rest| left = rest).is_some());
        sessions
    }

    /// Passes a client's message to its session. A cancel request goes to the session that it names, on any node.
    #[inline]
    pub fn request(&self, handle: &SessionHandle, request: ClientRequest) {
        match request {
            ClientRequest::Cancel { process, secret } => {
                let interruption =
                    InterruptOrder { process, proof: InterruptionProof::Secret(secret) };
                self.services.interrupt_here(interruption);
                self.services.config.node_services.interrupt_elsewhere(interruption);
                handle.disconnected();
            }
            other => handle.request(other),
        }
    }

    /// Returns the error for new clients, as soon as there is one.
    pub(crate) async fn refusal(&self) -> SqlError {
        let mut refusal = self.refusal.subscribe();
        loop {
            if let Some(error) = refusal.borrow_and_update().clone() {
                return error;
            }
            // The sender is a part of this instance, so it is not dropped.
            let _ = refusal.changed().await;
        }
    }

    /// Adds a session to the locked list of the node. Returns its process number and the secret of its cancel requests.
    pub(crate) fn register(
        &self,
        list: &mut SessionList,
        handle: &SessionHandle,
        role: u32,
        database: &str,
        activity: Rc<Activity>,
    ) -> Result<(u32, u32), SqlError> {
        if limit::SESSIONS_MAX <= list.by_process.len() {
            let message = "sorry, too many clients already";
            return Err(SqlError::new(sqlstate::TOO_MANY_CONNECTIONS, message));
        }
        let process = self.next_process(list);
        let secret = (self.services.random() >> 32) as u32;
        let cell = self.services.source.cells.me();
        list.by_process.insert(
            process,
            ListedSession { cell, role, database: database.to_owned(), queue_usage: None },
        );
        self.connected.borrow_mut().insert(process, handle.clone());
        let client = ClientInfo {
            role,
            database: database.to_owned(),
            application: String::new(),
            secret,
            activity,
            signal: Rc::new(handle.clone()),
        };
        self.services.clients.borrow_mut().insert(process, client);
        Ok((process, secret))
    }

    /// Drops the temporary objects that ended sessions of this machine have left, after a crash for example. `others` are the other
    /// members of the cluster, which may share its process numbers.
    ///
    /// Returns whether some may remain. Only the next call shows whether a drop has succeeded.
    pub async fn drop_abandoned_schemas(self: &Rc<Self>, others: &[NodeId]) -> bool {
        let Ok(catalog) = self.services.catalog.refresh(&self.services.source).await else {
            return true;
        };
        let mut has_found = false;
        let is_own = |process: &u32| {
            is_process_of(*process, self.services.config.node)
                && !others.iter().any(|node| is_process_of(*process, *node))
        };
        for database in catalog.databases() {
            for schema in catalog.schemas(database.oid) {
                let Some(process) = process_of(&schema.name).filter(is_own) else { continue };
                match &mut *self.services.common.sessions.lock() {
                    list if list.by_process.contains_key(&process) => continue,
                    list => list.swept = Some(process),
                }
                let sql = format!(
                    "SET lock_timeout = '1s'; SET statement_timeout = '1min'; DROP SCHEMA IF EXISTS {} CASCADE",
                    schema_of(process)
                );
                // After a failure, the next call finds the schema again.
                let _ = self.run_maintenance(None, database.name.clone(), sql).await;
                self.services.common.sessions.lock().swept = None;
                has_found = true;
            }
        }
        has_found
    }

    /// Whether an ended process still has temporary objects. A new session with its number would keep them from being dropped.
    fn has_remains(&self, process: u32) -> bool {
        let name = schema_of(process);
        self.services.catalog.newest().is_some_and(|catalog| {
            catalog.databases().any(|database| catalog.has_schema(database.oid, &name))
        })
    }

    /// Returns a process number that no session of this node has. Its upper bits are the machine number, so that
    /// sessions of different nodes have different numbers. Clients compare them with the numbers in notifications.
    /// Machines whose numbers differ by a multiple of 2,048 share their process numbers.
    fn next_process(&self, list: &mut SessionList) -> u32 {
        let machine = self.services.config.node.machine_number() % (1 << MACHINE_BITS);
        loop {
            // From 1, because 0 is no process.
            let count = list.next_count % (1 << COUNTER_BITS);
            list.next_count = count + 1;
            let process = machine << COUNTER_BITS | count;
            let is_used = list.by_process.contains_key(&process) || list.swept == Some(process);
            if count != 0 && !is_used && !self.has_remains(process) {
                return process;
            }
        }
    }

    pub(crate) fn deregister(&self, process: u32) {
        self.services.common.sessions.lock().by_process.remove(&process);
        self.connected.borrow_mut().remove(&process);
        self.services.clients.borrow_mut().remove(&process);
    }

    pub(crate) fn set_application(&self, process: u32, application: &str) {
        if let Some(client) = self.services.clients.borrow_mut().get_mut(&process) {
            client.application = application.to_owned();
        }
    }

    /// Returns the task that keeps the statistics of tables current. It never ends.
    pub fn background_task(&self) -> LocalBoxFuture<'static, ()> {
        Box::pin(keep_statistics(Rc::clone(&self.services)))
    }
}
