//! The tables and the clients of the extra workloads.

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;

use shardforge_core::base::error::sqlstate::{EXCLUSION_VIOLATION, UNIQUE_VIOLATION};
use shardforge_core::base::rng::Rng;
use shardforge_io_sim::ClientScript;

use super::Extra;
use crate::history::History;
use crate::scenario::CLIENTS;
use crate::workload::analytics::AnalyticsClient;
use crate::workload::backups::BackupsClient;
use crate::workload::bulk::{self, BulkClient};
use crate::workload::changes;
use crate::workload::dependents::DependentsClient;
use crate::workload::driver::{Driver, Work};
use crate::workload::heavy::{self, HeavyComputeClient, HeavyReadClient};
use crate::workload::hoard::{self, HoardClient};
use crate::workload::large::{self, LargeClient};
use crate::workload::locks::{self, Counter};
use crate::workload::notify::{self, Caller, Listener};
use crate::workload::numbers::{self, SequenceClient, SequenceImportClient};
use crate::workload::operators::{self, AlterSystemClient, LineageClient, TableCountersClient};
use crate::workload::references::{self, ReferencesClient};
use crate::workload::rhythm::Rhythm;
use crate::workload::roles::RolesClient;
use crate::workload::routines::{self, RoutinesClient};
use crate::workload::savepoints::{self, SavepointsClient, SchemaSavepointsClient};
use crate::workload::schema::{self, Builder, Writer};
use crate::workload::scripted::{Script, ScriptedClient};
use crate::workload::stale::StaleReadClient;
use crate::workload::templates::TemplatesClient;
use crate::workload::two_phase::TwoPhaseRecoveryClient;
use crate::workload::upserts::{self, UpsertsClient};
use crate::workload::{analytics, api, blobs, contention, orphans, roles};
use crate::workload::{definitions, partitions, stamps, tpcc, vectors};

/// State that all clients of a run share.
#[derive(Clone)]
pub struct Setting {
    /// The seed.
    pub seed: u64,
    /// The transactions of all clients.
    pub history: Rc<RefCell<History>>,
    /// Set when clients must stop.
    pub stop: Rc<RefCell<bool>>,
    /// Set when the faults have ended.
    pub healed: Rc<RefCell<bool>>,
    /// Whether clients make long pauses between their transactions.
    pub is_light: bool,
    /// The bursts in which clients work. `None`: they work all the time.
    pub rhythm: Option<Rc<Rhythm>>,
}

impl Setting {
    /// Creates the state of a new run.
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            history: Rc::default(),
            stop: Rc::default(),
            healed: Rc::default(),
            is_light: false,
            rhythm: None,
        }
    }

    /// Creates a client that runs a workload until `stop` is set.
    pub fn client<W: Work + 'static>(
        &self,
        client: usize,
        work: W,
        stop: &Rc<RefCell<bool>>,
    ) -> Box<dyn ClientScript> {
        let history = Rc::clone(&self.history);
        let driver = Driver::new(self.seed, client, work, history, Rc::clone(stop))
            .with_rhythm(self.rhythm.clone());
        Box::new(if self.is_light { driver.with_long_pauses() } else { driver })
    }

    fn clients<W: Work + Default + 'static>(
        &self,
        first: usize,
        count: usize,
    ) -> Vec<Box<dyn ClientScript>> {
        self.numbered(first, (0..count).map(|_| W::default()))
    }

    fn schema_clients<B: Work + Default + 'static>(
        &self,
        first: usize,
        tables: Range<u32>,
    ) -> Vec<Box<dyn ClientScript>> {
        // A schema change after the faults have ended could repair damage that a fault has left. So half of the seeds stop them before.
        let end =
            if Rng::stream(self.seed, "builders").chance(0.5) { &self.healed } else { &self.stop };
        let builders = (first..first + BUILDERS).map(|n| self.client(n, B::default(), end));
        let writer = |n| self.client(n, Writer::new(n, tables.clone()), &self.stop);
        builders.chain((first + BUILDERS..).take(WRITERS).map(writer)).collect()
    }

    fn numbered<W: Work + 'static>(
        &self,
        first: usize,
        works: impl IntoIterator<Item = W>,
    ) -> Vec<Box<dyn ClientScript>> {
        (first..).zip(works).map(|(n, work)| self.client(n, work, &self.stop)).collect()
    }

    fn scripted(&self, first: usize, script: Script) -> Vec<Box<dyn ClientScript>> {
        self.numbered(first, [script; 4].map(ScriptedClient::new))
    }
}

/// The number of clients that change the schema of the small tables, and of clients that write to them.
const BUILDERS: usize = 2;
const WRITERS: usize = 3;
/// The number of clients that notify, and of clients that listen.
const CALLERS: usize = 3;
const LISTENERS: usize = 4;
/// Client numbers reserved for each workload.
const NUMBERS: usize = 10;

impl Extra {
    /// Returns the number of the workload's first client. Random streams and keys depend on it.
    pub(crate) fn first_client(self) -> usize {
        CLIENTS + NUMBERS * self as usize
    }

    /// Returns the statements that create the workload's tables.
    pub fn schema(self) -> Vec<String> {
        match self {
            Self::Schema => schema::TABLES.map(schema::create).collect(),
            Self::Numbers => vec![numbers::schema()],
            Self::Online => schema::ONLINE.map(schema::create).collect(),
            Self::Heap => schema::HEAPS.map(schema::create).collect(),
            Self::Large => vec![large::schema()],
            Self::Heavy => [heavy::schema(), vec![hoard::schema()]].concat(),
            Self::Spills => bulk::schema(),
            Self::Savepoints => savepoints::schema(),
            Self::Locks => vec![locks::schema()],
            Self::Notify => notify::schema(),
            Self::Upserts => upserts::schema(),
            Self::References => [references::schema(), orphans::schema()].concat(),
            Self::Blobs => blobs::schema(),
            Self::Changes => changes::schema(),
            Self::Routines => routines::schema(),
            Self::Partitions => partitions::schema(),
            Self::Tpcc => tpcc::schema(),
            Self::Stamps => stamps::schema(),
            Self::Definitions => definitions::schema(),
            Self::Vectors => vectors::schema(),
            Self::Api => vec![api::SCHEMA.to_owned()],
            Self::Operators => operators::schema(),
            Self::Roles => roles::schema(),
            Self::Analytics => analytics::schema(),
            Self::Queue => contention::queue_schema(),
            Self::Ordered => contention::tills_schema(),
            Self::Bookings => contention::stays_schema(),
            _ => Vec::new(),
        }
    }

    /// Creates the workload's clients.
    pub fn clients(self, setting: &Setting) -> Vec<Box<dyn ClientScript>> {
        let first = self.first_client();
        let stop = &setting.stop;
        match self {
            Self::Schema => setting.schema_clients::<Builder>(first, schema::TABLES),
            Self::Online => setting.schema_clients::<schema::OnlineBuilder>(first, schema::ONLINE),
            Self::Numbers => {
                let buyer = |n| setting.client(n, SequenceClient::new(n), stop);
                let importer = setting.client(first, SequenceImportClient::default(), stop);
                (first + 1..first + 4).map(buyer).chain([importer]).collect()
            }
            Self::Heap => {
                setting.numbered(first, [first, first + 1].map(|n| Writer::new(n, schema::HEAPS)))
            }
            Self::Large => setting.numbered(first, (first..first + 2).map(LargeClient::new)),
            Self::Heavy => {
                let auditor = |n| setting.client(n, HeavyReadClient::default(), stop);
                let cruncher = setting.client(first, HeavyComputeClient::default(), stop);
                let hoarder = setting.client(first + 3, HoardClient::default(), stop);
                (first + 1..first + 3).map(auditor).chain([cruncher, hoarder]).collect()
            }
            Self::Spills => setting.clients::<BulkClient>(first, 3),
            Self::TwoPhase => {
                let history = Rc::clone(&setting.history);
                let stop = Rc::clone(stop);
                vec![Box::new(TwoPhaseRecoveryClient { history, stop, rounds_left: 40 })]
            }
            Self::Roles => {
                let mut clients = setting.clients::<RolesClient>(first, 3);
                clients.extend(setting.scripted(first + 3, roles::run_code_of_tenants));
                clients
            }
            Self::Dependents => setting.numbered(first, DependentsClient::pair(setting.seed)),
            Self::Operators => {
                let mut clients = setting.numbered(first, AlterSystemClient::team());
                clients.extend(setting.clients::<LineageClient>(first + 3, 2));
                clients.extend(setting.clients::<TableCountersClient>(first + 5, 1));
                clients
            }
            Self::Analytics => setting.clients::<AnalyticsClient>(first, 4),
            Self::Backups => vec![setting.client(first, BackupsClient::default(), &setting.healed)],
            Self::Api => setting.numbered(first, (first..first + 3).map(api::ApiClient::new)),
            Self::Stale => setting.clients::<StaleReadClient>(first, 3),
            Self::Savepoints => {
                let writer = |n| Writer::new(n, savepoints::TABLES);
                let work = |n| SavepointsClient::new(setting.seed, n, writer(n));
                let schema = setting.client(first + 3, SchemaSavepointsClient::default(), stop);
                let writers = (first..first + 3).map(|n| setting.client(n, work(n), stop));
                writers.chain([schema]).collect()
            }
            Self::Locks => setting.clients::<Counter>(first, 5),
            Self::Notify => {
                let caller = |n| setting.client(n, Caller::new(n), stop);
                let listener = |n| -> Box<dyn ClientScript> {
                    let history = Rc::clone(&setting.history);
                    Box::new(Listener::new(setting.seed, n, history, Rc::clone(stop)))
                };
                let listeners = (first + CALLERS..first + CALLERS + LISTENERS).map(listener);
                (first..first + CALLERS).map(caller).chain(listeners).collect()
            }
            Self::Upserts => setting.numbered(first, (first..first + 5).map(UpsertsClient::new)),
            Self::References => {
                let (remover, adopter) = orphans::pair();
                let slow = [
                    setting.client(first + 5, remover, stop),
                    setting.client(first + 6, adopter, stop),
                ];
                let client = |n| setting.client(n, ReferencesClient::new(n), stop);
                (first..first + 5).map(client).chain(slow).collect()
            }
            Self::Blobs => setting.scripted(first, blobs::transaction),
            Self::Changes => {
                changes::clients(setting.scripted(first, changes::transaction), setting)
            }
            Self::Partitions => {
                let client =
                    |_| ScriptedClient::allowing(partitions::transaction, partitions::ERRORS);
                setting.numbered(first, (0..4).map(client))
            }
            Self::Stamps => setting.scripted(first, stamps::transaction),
            Self::Definitions => setting.scripted(first, definitions::transaction),
            Self::Templates => vec![Box::new(TemplatesClient::new(setting))],
            Self::Tpcc => setting.scripted(first, tpcc::transaction),
            Self::Vectors => setting.scripted(first, vectors::transaction),
            Self::Routines => setting.numbered(first, (first..first + 5).map(RoutinesClient::new)),
            Self::Queue => setting.scripted(first, contention::queue_transaction),
            Self::Ordered => {
                let client = |_| ScriptedClient::ordered(contention::tills_transaction);
                setting.numbered(first, (0..5).map(client))
            }
            Self::Bookings => {
                let conflicts = &[EXCLUSION_VIOLATION, UNIQUE_VIOLATION];
                let client = |_| ScriptedClient::allowing(contention::stays_transaction, conflicts);
                setting.numbered(first, (0..6).map(client))
            }
            _ => Vec::new(),
        }
    }
}
