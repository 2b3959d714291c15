//! Services that all statements of a node share: transactions, clock, catalog cache, sequences and the list of
//! clients.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use futures_util::future::LocalBoxFuture;

use super::activity::Activity;
use super::column_cache::ColumnCache;
use super::file_space::FileSpace;
use super::server::{AnalyticSettings, NodeServices, ServerSettings};
use crate::base::buggify::Faults;
use crate::base::error::{SqlError, sqlstate};
use crate::base::id::{Incarnation, NodeId};
use crate::base::rng::SecretRng;
use crate::sql::catalog::cache::CatalogCache;
use crate::sql::catalog::numbers::Numbers;
use crate::sql::catalog::statistics::StatisticsCache;
use crate::step::StepHandle;
use crate::storage::compute::{ComputeJob, WorkerRequest};
use crate::txn::notify::Notifier;
use crate::txn::source::TxnSource;

/// Configuration of a node's SQL server.
pub struct InstanceConfig {
    /// The node.
    pub node: NodeId,
    /// The node's incarnation. Together with the node it makes generated row ids unique.
    pub incarnation: Incarnation,
    /// Whether clients are accepted without authentication.
    pub insecure: bool,
    /// Seed for cancel keys, mock verifiers and `random()`.
    pub seed: u64,
    /// Planted bugs, for tests of the tests.
    pub faults: Faults,
    /// The first settings.
    pub server: ServerSettings,
    /// The node.
    pub node_services: Rc<dyn NodeServices>,
    /// The same on all nodes and after a restart, so that an unknown role always gets the same salt.
    pub cluster_secret: u64,
    /// Makes those numbers unpredictable.
    pub secret: [u8; 32],
}

/// A connected client.
pub(crate) struct ClientInfo {
    pub(crate) user: String,
    pub(crate) database: String,
    pub(crate) application: String,
    pub(crate) activity: Rc<Activity>,
    pub(crate) signal: Rc<dyn SessionSignal>,
}

/// The services of a node.
pub(crate) struct Services {
    pub(crate) config: InstanceConfig,
    pub(crate) source: Rc<TxnSource>,
    pub(crate) clock: StepHandle,
    pub(crate) catalog: CatalogCache,
    pub(crate) numbers: Numbers,
    pub(crate) notifier: Rc<Notifier>,
    pub(crate) rng: RefCell<SecretRng>,
    /// By process number.
    pub(crate) clients: RefCell<BTreeMap<u32, ClientInfo>>,
    rowids: Cell<u64>,
    /// The current settings.
    pub(crate) server: Rc<RefCell<ServerSettings>>,
    pub(crate) statistics: Rc<StatisticsCache>,
    pub(crate) columns: RefCell<ColumnCache>,
    /// Memory that operators which can spill have reserved, in bytes.
    pub(crate) reserved_bytes: Cell<usize>,
    pub(crate) temporary: FileSpace,
}

impl Services {
    pub(crate) fn new(config: InstanceConfig, source: Rc<TxnSource>, clock: StepHandle) -> Self {
        let rng = SecretRng::new(&config.secret, config.seed);
        // A restored table has row ids that a node of the same id and incarnation has drawn, at an earlier time.
        let rowids = Cell::new(clock.now().wall.unix_ms() << 18);
        Self {
            server: Rc::new(RefCell::new(config.server.clone())),
            config,
            notifier: Notifier::new(Rc::clone(&source)),
            source,
            clock,
            catalog: CatalogCache::default(),
            numbers: Numbers::default(),
            statistics: Rc::default(),
            columns: RefCell::default(),
            reserved_bytes: Cell::new(0),
            temporary: FileSpace::default(),
            rng: RefCell::new(rng),
            clients: RefCell::default(),
            rowids,
        }
    }

    /// Returns 64 random bits.
    pub(crate) fn random(&self) -> u64 {
        self.rng.borrow_mut().next_u64()
    }

    /// Returns a new row id for a table without a primary key. It is unique in the cluster, and ids of one node are
    /// ascending.
    pub(crate) fn next_rowid(&self) -> (i64, i64) {
        self.next_rowids(1)
    }

    /// Returns the first of so many row ids. The others have the following second parts.
    pub(crate) fn next_rowids(&self, count: usize) -> (i64, i64) {
        let counter = self.rowids.get();
        self.rowids.set(counter + count as u64);
        let incarnation = self.config.incarnation.0 & 0xffff_ffff;
        let high = (u64::from(self.config.node.0) << 32 | incarnation) as i64;
        (high, counter as i64)
    }

    pub(crate) fn analytic(&self) -> AnalyticSettings {
        self.server.borrow().analytic
    }

    /// Starts a job on a worker thread at once. Dropping the future cancels it, unless it has begun.
    pub(crate) fn compute<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, SqlError> + Send + 'static,
    ) -> LocalBoxFuture<'static, Result<T, SqlError>> {
        let (job, output) = ComputeJob::new(job);
        let reply = self.config.node_services.work(WorkerRequest::Compute(job));
        Box::pin(async move {
            reply.await.ok().and_then(|_| output.into_result()).unwrap_or_else(|| {
                Err(SqlError::new(sqlstate::INTERNAL_ERROR, "a worker thread failed"))
            })
        })
    }
}

/// Lets one session interrupt another one.
pub(crate) trait SessionSignal: std::fmt::Debug {
    /// Cancels the running statement. With `terminate`, the session then ends with 57P01.
    fn interrupt(&self, terminate: bool);
}
