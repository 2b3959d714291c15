//! Services that all statements of a cell share: transactions, clock, catalog cache and the list of
//! clients.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::LocalBoxFuture;

use super::activity::Activity;
use super::common::CommonServices;
use super::routines::Routines;
use super::server::{AnalyticSettings, KeyOverrides, NodeServices, ServerSettings, key_overrides};
use super::telemetry::Telemetry;
use crate::protocol::{ClientReply, ClientRequest};
use crate::store::cache::CatalogCache;
use shardforge_base::auth::origin::TlsRule;
use shardforge_base::auth::secret::ClusterSecret;
use shardforge_base::border::{self, PanicSite};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::format::ClusterVersion;
use shardforge_base::heap::{HeapAccount, HeapMeter};
use shardforge_base::id::{ClusterId, Incarnation, NodeId};
use shardforge_base::rng::SecretRng;
use shardforge_base::{limit, stack, work};
use shardforge_kv::knob;
use shardforge_kv::step::StepHandle;
use shardforge_kv::storage::compute::{ComputeJob, WorkerRequest};
use shardforge_kv::txn::notify::Notifier;
use shardforge_kv::txn::source::TxnSource;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_value::expr::clear_regex_cache;

/// Parsing a text of this length can take a millisecond.
pub(super) const LONG_TEXT_BYTES: usize = 8 << 10;

/// Configuration of a node's SQL server.
pub struct InstanceConfig {
    /// The node.
    pub node: NodeId,
    /// The node's incarnation. Together with the node it makes generated row ids unique.
    pub incarnation: Incarnation,
    /// Whether clients are accepted without authentication.
    pub insecure: bool,
    /// The clients that must use TLS.
    pub tls_rule: TlsRule,
    /// Seed for cancel keys and `random()`.
    pub seed: u64,
    /// Whether a panic in a statement ends only its session.
    pub contains_panics: bool,
    /// The count of allocated memory, if the shell has one.
    pub heap: Option<Arc<dyn HeapMeter>>,
    /// Size of the node's row cache.
    pub row_cache_bytes: usize,
    /// The first settings.
    pub server: ServerSettings,
    /// The newest cluster version that the node supports.
    pub version_max: ClusterVersion,
    /// The node.
    pub node_services: Rc<dyn NodeServices>,
    /// The cluster.
    pub cluster: ClusterId,
    /// Signs tokens, and determines the salts of unknown roles.
    pub cluster_secret: ClusterSecret,
    /// Makes the numbers from `seed` unpredictable.
    pub secret: [u8; 32],
    /// The same for all cells of the node.
    pub common: Arc<CommonServices>,
}

/// A connected client.
pub struct ClientInfo {
    /// The role that has logged in.
    pub role: u32,
    pub database: String,
    pub application: String,
    /// The key of its cancel requests.
    pub secret: u32,
    pub activity: Rc<Activity>,
    pub signal: Rc<dyn SessionSignal>,
}

/// The services of a cell.
pub struct Services {
    pub config: InstanceConfig,
    pub source: Rc<TxnSource>,
    pub clock: StepHandle,
    pub routines: &'static dyn Routines,
    pub common: Arc<CommonServices>,
    pub catalog: Rc<CatalogCache>,
    pub notifier: Rc<Notifier>,
    pub rng: RefCell<SecretRng>,
    /// By process number.
    pub clients: RefCell<BTreeMap<u32, ClientInfo>>,
    /// The current settings.
    pub server: Rc<RefCell<ServerSettings>>,
    /// The values of ALTER SYSTEM that they contain, and the version of their catalog.
    overrides: RefCell<(Option<u64>, KeyOverrides)>,
    pub telemetry: Telemetry,
    /// The pages of fragments that it is computing for other nodes.
    pub served_pages: Cell<usize>,
    /// A sentence for each lagging slot and each stopped subscription, if this node leads the system shard.
    pub replication_alarms: RefCell<Vec<String>>,
    /// A sentence for each abandoned job, if this node leads the system shard.
    pub job_alarms: RefCell<Vec<String>>,
    /// Whether a task starts the workers of subscriptions.
    pub is_supervising: Cell<bool>,
    /// Opens sessions in this cell.
    pub opener: OnceCell<SessionOpener>,
}

impl Services {
    /// Returns the kinds of state that a node without clients does not have, and whether this one has each.
    pub fn leftovers(&self) -> [(&'static str, bool); 3] {
        [
            ("sessions", !self.common.sessions.lock().by_process.is_empty()),
            ("reserved memory", 0 < self.common.reserved_bytes.get()),
            ("pages of fragments", 0 < self.served_pages.get()),
        ]
    }

    pub fn new(
        config: InstanceConfig,
        source: Rc<TxnSource>,
        clock: StepHandle,
        routines: &'static dyn Routines,
    ) -> Self {
        let rng = SecretRng::new(&config.secret, config.seed);
        let catalog = Rc::new(CatalogCache::default());
        source.definitions.get_or_init(|| catalog.clone());
        Self {
            server: Rc::new(RefCell::new(config.server.clone())),
            common: Arc::clone(&config.common),
            config,
            notifier: Notifier::new(Rc::clone(&source)),
            source,
            clock,
            routines,
            catalog,
            overrides: RefCell::default(),
            telemetry: Telemetry::default(),
            served_pages: Cell::new(0),
            replication_alarms: RefCell::default(),
            job_alarms: RefCell::default(),
            opener: OnceCell::new(),
            is_supervising: Cell::new(false),
            rng: RefCell::new(rng),
            clients: RefCell::default(),
        }
    }

    /// Passes the keys that ALTER SYSTEM has set to the node, unless it has those of a newer catalog. The catalog must
    /// be a committed one.
    pub fn adopt_overrides(&self, catalog: &Catalog) {
        let version = Some(catalog.version());
        if version <= self.overrides.borrow().0 {
            return;
        }
        let new = key_overrides(catalog);
        let has_changed = new != self.overrides.borrow().1;
        self.use_overrides(version, new.clone());
        if has_changed {
            self.source
                .cells
                .broadcast(move |services: Rc<Self>| services.use_overrides(version, new));
        }
    }

    /// Loads each catalog that another cell has loaded. So an idle cell has the node's newest roles when the majority is lost. Never ends.
    pub async fn follow_other_cells(self: Rc<Self>) {
        loop {
            self.clock.sleep(knob::health_every()).await;
            let held = self
                .catalog
                .newest()
                .inspect(|catalog| self.adopt_overrides(catalog))
                .map_or(0, |catalog| catalog.version());
            let is_behind = {
                let mut newest = self.common.catalog_version.lock();
                *newest = held.max(*newest);
                held < *newest
            };
            if is_behind {
                // After a failure, the next round tries again.
                let _ = self.contained(pin!(self.catalog.refresh(&self.source))).await;
            }
        }
    }

    fn use_overrides(&self, version: Option<u64>, new: KeyOverrides) {
        if self.overrides.borrow().0 < version {
            self.overrides.replace((version, new.clone()));
            self.config.node_services.set_overrides(new);
        }
    }

    /// Returns a new result of `txid_current`. It consists of the time and the last 10 bits of the node's id.
    pub fn next_transaction_number(&self) -> i64 {
        let mut last = self.common.numbered_at.lock();
        *last = self.clock.now().wall.0.max(*last + 1);
        *last << 10 | i64::from(self.config.node.0 % 1_024)
    }

    /// Returns 64 random bits.
    pub fn random(&self) -> u64 {
        self.rng.borrow_mut().next_u64()
    }

    /// Returns a new row id for a table without a primary key. It is unique in the cluster, and ids of one node are
    /// ascending.
    pub fn next_rowid(&self) -> (i64, i64) {
        self.next_rowids(1)
    }

    /// Returns the first of so many row ids. The others have the following second parts.
    pub fn next_rowids(&self, count: usize) -> (i64, i64) {
        let counter = self.common.rowids.add(count as u64);
        let incarnation = self.config.incarnation.0 & 0xffff_ffff;
        let high = (u64::from(self.config.node.0) << 32 | incarnation) as i64;
        (high, counter as i64)
    }

    pub fn analytic(&self) -> AnalyticSettings {
        self.server.borrow().analytic
    }

    /// Pauses if the task has used up its time slice.
    #[inline]
    pub async fn pause_if_spent(&self) {
        if work::is_slice_spent() {
            self.clock.pause().await;
        }
    }

    /// Parses a text. The parser cannot pause, so a worker parses a long one.
    pub async fn parsed<T: Send + 'static>(
        &self,
        text: &str,
        parse: impl FnOnce(&str) -> Result<T, SqlError> + Send + 'static,
    ) -> Result<T, SqlError> {
        if !(LONG_TEXT_BYTES..=limit::STATEMENT_BYTES_MAX).contains(&text.len()) {
            return parse(text);
        }
        let text = text.to_owned();
        let Some(heap) = self.config.heap.clone() else {
            return self.compute(move || parse(&text)).await;
        };
        // A parser cannot pause. So it gets only as many tokens as fit the free memory.
        let within = move |bytes: usize| {
            let tokens_max = (bytes / limit::TOKEN_MEMORY_BYTES).max(LONG_TEXT_BYTES);
            shardforge_parser::with_tokens_max(tokens_max, || parse(&text))
        };
        self.compute(move || heap.roles().parsing(heap.free(), within)).await
    }

    /// Starts a job on a worker thread at once. Dropping the future cancels it, unless it has begun. A panic of the
    /// job continues in the task that awaits it.
    pub fn compute<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, SqlError> + Send + 'static,
    ) -> LocalBoxFuture<'static, Result<T, SqlError>> {
        let contains_panics = self.config.contains_panics;
        let account = HeapAccount::current();
        let (job, output) = ComputeJob::new(move || {
            let job = || {
                PanicSite::Worker.pass();
                account.charging(|| stack::measured(job))
            };
            if contains_panics { border::catch(job) } else { Some(job()) }
        });
        let reply = self.config.node_services.work(WorkerRequest::Compute(job));
        Box::pin(async move {
            match reply.await.ok().and_then(|_| output.into_result()) {
                Some(Some(result)) => result,
                Some(None) => std::panic::resume_unwind(Box::new("a job has panicked")),
                None => Err(SqlError::new(sqlstate::INTERNAL_ERROR, "a worker thread failed")),
            }
        })
    }

    /// Runs statements within the border (see `base::border`), and measures their stack from here. Returns `None` after
    /// a panic. The shared caches are dropped then, because they may be half changed.
    pub async fn contained<F: Future>(&self, mut work: Pin<&mut F>) -> Option<F::Output> {
        let output = poll_fn(|task| {
            let mut poll = || stack::measured(|| work.as_mut().poll(task));
            let polled =
                if self.config.contains_panics { border::catch(poll) } else { Some(poll()) };
            polled.map_or(Poll::Ready(None), |polled| polled.map(Some))
        })
        .await;
        if output.is_none() {
            self.catalog.clear();
            self.common.columns.replace(Default::default());
            self.common.vectors.clear();
            let mut panics = self.common.panics.lock();
            *panics = (panics.0 + 1, self.clock.now().mono);
            clear_regex_cache();
        }
        output
    }
}

/// Lets one session interrupt another one.
pub trait SessionSignal: std::fmt::Debug {
    /// Cancels the running statement. With `terminate`, the session then ends with 57P01.
    fn interrupt(&self, terminate: bool);
}

/// The client's end of a session, in this node or at another server. Dropping it ends the session.
pub trait SessionLink {
    fn request(&self, request: ClientRequest);
    /// Returns the next reply, or `None` after the end of the session.
    fn poll_next(&mut self, task: &mut Context<'_>) -> Poll<Option<ClientReply>>;
}

/// Starts a session of the role with an OID, in a database and with start-up parameters.
pub type SessionOpener =
    Box<dyn Fn(u32, &str, &[(&str, &str)]) -> Result<Box<dyn SessionLink>, SqlError>>;
