//! Extra workloads. Each seed draws some of them, so that a single run stays short.
//!
//! The choice has a random stream of its own, so that the standard part of a seed does not depend on it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use shardforge_core::base::rng::Rng;
use shardforge_io_sim::{ClientScript, Rows, World};

use crate::checker::{
    locks as locks_check, notify as notify_check, numbers as numbers_check, tables,
    upserts as upserts_check,
};
use crate::finding::{Checker, Judge, Violation};
use crate::history::{History, Look, Span, TxnOutcome};
use crate::retry::{ATTEMPT, retry};
use crate::scenario::{CLIENTS, id};
use crate::workload::analytics::AnalyticsClient;
use crate::workload::backups::BackupsClient;
use crate::workload::bulk::{self, BulkClient};
use crate::workload::dependents::DependentsClient;
use crate::workload::driver::{Driver, Work};
use crate::workload::heavy::{self, HeavyComputeClient, HeavyReadClient};
use crate::workload::large::{self, LargeClient};
use crate::workload::locks::{self, Counter};
use crate::workload::notify::{self, Caller, Listener};
use crate::workload::numbers::{self, SequenceClient, SequenceImportClient};
use crate::workload::operators::{self, AlterSystemClient, LineageClient, TableCountersClient};
use crate::workload::references::{self, ReferencesClient};
use crate::workload::roles::RolesClient;
use crate::workload::routines::{self, RoutinesClient};
use crate::workload::savepoints::{self, SavepointsClient, SchemaSavepointsClient};
use crate::workload::schema::{self, Builder, Writer};
use crate::workload::scripted::{Script, ScriptedClient};
use crate::workload::stale::StaleReadClient;
use crate::workload::two_phase::TwoPhaseRecoveryClient;
use crate::workload::upserts::{self, UpsertsClient};
use crate::workload::{analytics, api, blobs, orphans, roles};
use crate::workload::{partitions, tpcc, vectors};

/// An extra workload.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum Extra {
    /// Schema changes during writes to the same tables.
    Schema,
    /// A sequence that clients of all nodes draw from while another client sets it.
    Numbers,
    /// Tables without a primary key.
    Heap,
    /// Rows of up to 8 MiB, in a cluster that sends many snapshots.
    Large,
    /// Statements with long computations.
    Heavy,
    /// No clients of its own. The data is divided into several shards, so that most transactions write in more than one.
    Shards,
    /// Writes that are undone with savepoints.
    Savepoints,
    /// Counters that clients increment under advisory locks.
    Locks,
    /// Notifications within transactions, and listeners on all nodes.
    Notify,
    /// Counters and claims with INSERT … ON CONFLICT.
    Upserts,
    /// Rows that refer to others with foreign keys.
    References,
    /// Statements that change all rows of a table. Write buffers are so small that other workloads spill too.
    Spills,
    /// Some commits of the standard workloads and of `References` have two phases.
    TwoPhase,
    /// Functions, triggers, MERGE, changes in WITH and partial indexes.
    Routines,
    /// Backups, and a restore. It is not drawn together with large rows.
    Backups,
    /// Privileges and policies.
    Roles,
    /// Column blocks, workers, temporary files and appended batches.
    Analytics,
    /// No clients of its own. Nodes join, leave, are upgraded and lose their disks, and replicas move.
    Topology,
    /// No clients of its own. Shards split.
    Splits,
    /// Stale reads of the standard tables.
    Stale,
    /// No clients of its own. All clients make long pauses, so that groups become quiet and a run is cheap.
    Light,
    /// Objects are dropped while new definitions refer to them.
    Dependents,
    /// Half of the standard clients use the API, and others send batches through it.
    Api,
    /// ALTER SYSTEM, the lineage of tables, and the counters of rows.
    Operators,
    /// Indexes that are built and replaced while their tables are written.
    Online,
    /// Partitions that come and go, and rows with large values.
    Partitions,
    /// TPC-C with its consistency conditions.
    Tpcc,
    /// Searches in a vector index, beside changes of its table.
    Vectors,
    /// Large objects.
    Blobs,
}

/// The extra workloads and faults of a run.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Extras {
    /// No extra workloads or faults.
    None,
    /// Workloads and faults drawn from the seed.
    Drawn,
    /// These workloads, and faults drawn from the seed.
    These(BTreeSet<Extra>),
}

impl Extras {
    /// Parses `none`, `drawn`, or a list of workloads like `schema,heap`. Returns `None` for other names.
    pub fn parse(text: &str) -> Option<Self> {
        let named = |name: &str| {
            let is_named = |extra: &Extra| format!("{extra:?}").eq_ignore_ascii_case(name);
            Extra::ALL.into_iter().find(is_named)
        };
        match text {
            "none" => Some(Self::None),
            "drawn" => Some(Self::Drawn),
            names => names.split(',').map(named).collect::<Option<_>>().map(Self::These),
        }
    }

    /// Returns the extra workloads of a seed.
    pub fn of(&self, seed: u64) -> BTreeSet<Extra> {
        match self {
            Self::None => BTreeSet::new(),
            Self::These(extras) => extras.clone(),
            Self::Drawn => {
                let mut rng = Rng::stream(seed, "extra workloads");
                let is_drawn = |extra: &Extra| match extra.own_stream() {
                    Some(name) => Rng::stream(seed, name).chance(extra.probability()),
                    None => rng.chance(extra.probability()),
                };
                let mut drawn: BTreeSet<Extra> = Extra::ALL.into_iter().filter(is_drawn).collect();
                if drawn.contains(&Extra::Large) {
                    drawn.remove(&Extra::Backups);
                }
                drawn
            }
        }
    }
}

/// State that all clients of a run share.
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
        let driver = Driver::new(self.seed, client, work, history, Rc::clone(stop));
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
    /// All extra workloads.
    pub const ALL: [Self; 29] = [
        Self::Schema,
        Self::Numbers,
        Self::Heap,
        Self::Large,
        Self::Heavy,
        Self::Shards,
        Self::Savepoints,
        Self::Locks,
        Self::Notify,
        Self::Upserts,
        Self::References,
        Self::Spills,
        Self::TwoPhase,
        Self::Routines,
        Self::Backups,
        Self::Roles,
        Self::Analytics,
        Self::Topology,
        Self::Splits,
        Self::Stale,
        Self::Light,
        Self::Dependents,
        Self::Api,
        Self::Operators,
        Self::Online,
        Self::Partitions,
        Self::Tpcc,
        Self::Vectors,
        Self::Blobs,
    ];

    /// Returns the name of the random stream that decides whether a seed has this workload. The first five workloads share
    /// one. Newer ones have their own, so that older seeds stay as they are.
    fn own_stream(self) -> Option<&'static str> {
        match self {
            Self::Schema | Self::Numbers | Self::Heap | Self::Large | Self::Heavy => None,
            Self::Shards => Some("shards"),
            Self::Savepoints => Some("savepoints"),
            Self::Locks => Some("advisory locks"),
            Self::Notify => Some("notifications"),
            Self::Upserts => Some("upserts"),
            Self::References => Some("references"),
            Self::Spills => Some("spills"),
            Self::TwoPhase => Some("two phases"),
            Self::Routines => Some("routines"),
            Self::Backups => Some("backups"),
            Self::Roles => Some("roles"),
            Self::Analytics => Some("analytics"),
            Self::Topology => Some("topology"),
            Self::Splits => Some("splits of shards"),
            Self::Stale => Some("stale reads"),
            Self::Light => Some("light load"),
            Self::Dependents => Some("dependent objects"),
            Self::Api => Some("api"),
            Self::Operators => Some("operators"),
            Self::Blobs => Some("large objects"),
            Self::Online => Some("online builds"),
            Self::Partitions => Some("partitioned tables"),
            Self::Tpcc => Some("tpcc"),
            Self::Vectors => Some("vector indexes"),
        }
    }

    /// Returns the probability that a seed has this workload.
    fn probability(self) -> f64 {
        match self {
            Self::Schema | Self::Shards => 0.5,
            Self::Topology | Self::Light | Self::Dependents | Self::Operators | Self::Online => 0.2,
            Self::Blobs => 0.1,
            Self::Splits | Self::Stale | Self::Api => 0.3,
            Self::Partitions | Self::Tpcc => 0.2,
            Self::Vectors => 0.1,
            Self::Numbers | Self::Heap | Self::Backups | Self::Large | Self::Heavy => 0.25,
            Self::Savepoints | Self::Locks | Self::Roles | Self::Notify | Self::Routines => 0.25,
            Self::Upserts | Self::References | Self::Analytics | Self::Spills | Self::TwoPhase => {
                0.25
            }
        }
    }

    /// Returns the number of the workload's first client. Random streams and keys depend on it.
    fn first_client(self) -> usize {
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
            Self::Heavy => heavy::schema(),
            Self::Spills => bulk::schema(),
            Self::Backups
            | Self::TwoPhase
            | Self::Shards
            | Self::Topology
            | Self::Splits
            | Self::Light
            | Self::Dependents
            | Self::Stale => Vec::new(),
            Self::Savepoints => savepoints::schema(),
            Self::Locks => vec![locks::schema()],
            Self::Notify => notify::schema(),
            Self::Upserts => upserts::schema(),
            Self::References => [references::schema(), orphans::schema()].concat(),
            Self::Blobs => blobs::schema(),
            Self::Routines => routines::schema(),
            Self::Partitions => partitions::schema(),
            Self::Tpcc => tpcc::schema(),
            Self::Vectors => vectors::schema(),
            Self::Api => vec![api::SCHEMA.to_owned()],
            Self::Operators => operators::schema(),
            Self::Roles => roles::schema(),
            Self::Analytics => analytics::schema(),
        }
    }

    /// Creates the workload's clients.
    pub fn clients(self, setting: &Setting) -> Vec<Box<dyn ClientScript>> {
        let (first, stop) = (self.first_client(), &setting.stop);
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
                (first + 1..first + 3).map(auditor).chain([cruncher]).collect()
            }
            Self::Spills => setting.clients::<BulkClient>(first, 3),
            Self::TwoPhase => {
                let (history, stop) = (Rc::clone(&setting.history), Rc::clone(stop));
                vec![Box::new(TwoPhaseRecoveryClient { history, stop, rounds_left: 40 })]
            }
            Self::Roles => setting.clients::<RolesClient>(first, 3),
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
            Self::Shards | Self::Topology | Self::Splits | Self::Light => Vec::new(),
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
            Self::Partitions => setting.scripted(first, partitions::transaction),
            Self::Tpcc => setting.scripted(first, tpcc::transaction),
            Self::Vectors => setting.scripted(first, vectors::transaction),
            Self::Routines => setting.numbered(first, (first..first + 5).map(RoutinesClient::new)),
        }
    }

    /// Reads the final state of the workload's tables, and checks the history of its clients.
    ///
    /// # Errors
    ///
    /// The first violation of a checker that is not muted.
    pub fn check(
        self,
        judge: &Judge,
        world: &mut World,
        history: &History,
    ) -> Result<(), Violation> {
        match self {
            Self::Schema => check_tables(judge, world, history, schema::TABLES),
            Self::Numbers => judge.hear(numbers_check::check(&history.numbers)),
            Self::Online => check_builds(judge, world, history),
            Self::Heap => check_tables(judge, world, history, schema::HEAPS),
            Self::Savepoints => check_tables(judge, world, history, savepoints::TABLES),
            Self::Large => check_large(judge, world, history),
            Self::Locks => judge.hear(locks_check::check(&history.increments)),
            Self::Notify => {
                let rows = retry(world, &[notify::read_all()])?;
                let committed = rows.iter().map(|row| id(row)).collect();
                judge.hear(notify_check::check(&history.calls, &committed))
            }
            Self::Upserts => {
                let (counts, claims) = upserts::read_all();
                let mut counters = BTreeMap::new();
                for query in counts {
                    counters.extend(numbers_by_id(&retry(world, &[query])?));
                }
                let owners = numbers_by_id(&retry(world, &[claims])?);
                judge.hear(upserts_check::check(&history.upserts, &counters, &owners))
            }
            Self::References => {
                let mut last = retry(world, &[references::orphans()])?;
                last.extend(retry(world, &[orphans::AUDIT.to_owned()])?);
                judge.admit(
                    history.orphans.is_empty() && last.is_empty(),
                    Checker::References,
                    || format!("{}; at the end {last:?}", history.orphans.join("; ")),
                )
            }
            Self::Roles | Self::Heavy | Self::Stale | Self::Dependents | Self::Operators => judge
                .admit(history.wrong_answers.is_empty(), Checker::Answers, || {
                    history.wrong_answers.join("; ")
                }),
            Self::Spills => check_audits(judge, world, history, bulk::WAYS.map(bulk::audit)),
            Self::Api => check_audits(judge, world, history, [api::AUDIT.to_owned()])
                .and_then(|()| judge.hear(api::check_idle(world))),
            Self::Analytics => check_audits(judge, world, history, analytics::audits()),
            Self::Backups => {
                judge.hear(history.backup.as_ref().map_or(Ok(()), BackupsClient::check))
            }
            Self::Blobs => check_audits(judge, world, history, blobs::AUDITS.map(String::from)),
            Self::Partitions => {
                check_audits(judge, world, history, partitions::AUDITS.map(String::from))
            }
            Self::Tpcc => check_audits(judge, world, history, tpcc::audits()),
            Self::Vectors => check_audits(judge, world, history, [vectors::audit("[3,4]", 4)]),
            Self::Routines => check_routines(judge, world, history),
            Self::Shards | Self::TwoPhase | Self::Topology | Self::Splits | Self::Light => Ok(()),
        }
    }
}

/// Returns the numbers in the second column by the one in the first.
fn numbers_by_id(rows: &Rows) -> BTreeMap<u64, i64> {
    let number = |row: &[Option<String>]| row.get(1)?.as_ref()?.parse().ok();
    rows.iter().filter_map(|row| Some((id(row), number(row)?))).collect()
}

/// Checks that every small table accepts writes and that its indexes agree with the table.
fn check_tables(
    judge: &Judge,
    world: &mut World,
    history: &History,
    numbers: Range<u32>,
) -> Result<(), Violation> {
    let mut seen = history.tables.clone();
    for table in numbers {
        let values = format!("({ATTEMPT}, {ATTEMPT}, 1000 + {ATTEMPT})");
        let insert = format!("INSERT INTO small{table} VALUES {values}");
        let delete = format!("DELETE FROM small{table} WHERE 1000 <= c + 0");
        let written = retry(world, &[schema::create(table), insert, delete]);
        judge.admit(written.is_ok(), Checker::Fences, || {
            format!("table {table} takes no writes: {written:?}")
        })?;
        // Dropping the index that the query used makes the next query use another one.
        for index in schema::indexes(table) {
            for column in ["b", "c"] {
                let [by_index, by_table] = schema::both_ways(table, column);
                let began = world.now();
                let read = [retry(world, &[by_index])?, retry(world, &[by_table])?];
                let span = Span { client: 0, began, ended: world.now() };
                match schema::compare(&read) {
                    Ok(rows) => seen.looks.push(Look { table, span, only: None, rows }),
                    Err(what) => {
                        let what = format!("at the end, table {table} by column {column}: {what}");
                        seen.disagreements.push(what);
                    }
                }
            }
            retry(world, &[format!("DROP INDEX IF EXISTS {index}")])?;
        }
    }
    judge.hear(tables::check(&seen))
}

/// Checks that all builds end within half a minute, and then their tables.
fn check_builds(judge: &Judge, world: &mut World, history: &History) -> Result<(), Violation> {
    let running = "SELECT index_relid::regclass, phase FROM pg_stat_progress_create_index";
    for _ in 0..30 {
        if retry(world, &[running.to_owned()])?.is_empty() {
            break;
        }
        world.run_for(std::time::Duration::from_secs(1));
    }
    check_audits(judge, world, history, [running, schema::ONLINE_AUDIT].map(str::to_owned))?;
    check_tables(judge, world, history, schema::ONLINE)
}

/// Checks that no audit has a row, and that each committed transfer has written its receipt once.
fn check_routines(judge: &Judge, world: &mut World, history: &History) -> Result<(), Violation> {
    check_audits(judge, world, history, routines::audits())?;
    let counts = numbers_by_id(&retry(world, &[routines::RECEIPTS.to_owned()])?);
    for (id, fate) in &history.receipts {
        let count = counts.get(id).copied().unwrap_or(0);
        let what = || format!("receipt {id} is {fate:?} and has {count} rows");
        let (min, max) =
            (i64::from(*fate == TxnOutcome::Committed), i64::from(*fate != TxnOutcome::Aborted));
        judge.admit(min <= count, Checker::AcknowledgedWrites, what)?;
        judge.admit(count <= max, Checker::OnlyCommittedWrites, what)?;
    }
    Ok(())
}

/// Checks that all acknowledged large rows are there and have the right length.
fn check_large(judge: &Judge, world: &mut World, history: &History) -> Result<(), Violation> {
    let mut seen = history.tables.clone();
    let began = world.now();
    let rows = retry(world, &[large::read_all()])?;
    let span = Span { client: 0, began, ended: world.now() };
    match schema::by_id(&rows) {
        Ok(rows) => seen.looks.push(Look { table: large::TABLE, span, only: None, rows }),
        Err(what) => seen.disagreements.push(what),
    }
    judge.hear(tables::check(&seen))
}

/// Checks that no client has had a wrong answer, and that some queries return no rows.
fn check_audits(
    judge: &Judge,
    world: &mut World,
    history: &History,
    audits: impl IntoIterator<Item = String>,
) -> Result<(), Violation> {
    let mut wrong = history.wrong_answers.clone();
    for audit in audits {
        wrong.extend(retry(world, &[audit])?.iter().map(|row| format!("at the end {row:?}")));
    }
    judge.admit(wrong.is_empty(), Checker::Answers, || wrong.join("; "))
}
