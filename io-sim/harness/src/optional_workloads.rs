//! Extra workloads. Each seed draws some of them, so that a single run stays short.
//!
//! The choice has a random stream of its own, so that the standard part of a seed does not depend on it.

mod checks;
mod clients;

use std::collections::BTreeSet;

use shardforge_core::base::rng::Rng;

pub use clients::Setting;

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
    /// Statements with long computations, and a session that holds much memory.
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
    /// Generated tables, statements and schema changes, which a model checks.
    Model,
    /// As `Model`, but the writers move on to new keys and other tables. Their rows are read much later.
    Archive,
    /// No clients of its own. All clients share some hundred transactions, in bursts around the faults.
    Bursts,
    /// No clients of its own. Only some of the standard clients run, or none.
    Few,
    /// No clients of its own. Timeouts and sizes differ from those of production.
    Limits,
    /// No clients of its own. Single shards, kinds of messages and stores fail, and faults aim at the marks of the core.
    Parts,
    /// Optimistic locks with `xmin`, WHERE CURRENT OF, and a stored row type that changes.
    Stamps,
    /// Copies of a database that has the collation of a language.
    Templates,
    /// Definitions that are created again from their printed texts, and another `client_encoding`.
    Definitions,
    /// No clients of its own. The cluster has one node, and only the faults that a single copy survives.
    Single,
    /// No clients of its own. Each node has two to four cells.
    Cells,
    /// A consumer of a replication slot, a subscription, and a continuous backup.
    Changes,
    /// No clients of its own. Links and machines have lasting conditions, under which the cluster must make progress.
    Lasting,
    /// A queue with SKIP LOCKED.
    Queue,
    /// Transactions that lock their rows in one order.
    Ordered,
    /// Bookings under an exclusion constraint and a deferred key.
    Bookings,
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
    /// As `Drawn`, and these workloads too.
    DrawnWith(BTreeSet<Extra>),
}

impl Extras {
    /// Parses `none`, `drawn`, or a list of workloads like `schema,heap`, which may begin with `drawn`. Returns `None` for other names.
    pub fn parse(text: &str) -> Option<Self> {
        let named = |name: &str| {
            let is_named = |extra: &Extra| format!("{extra:?}").eq_ignore_ascii_case(name);
            Extra::ALL.iter().copied().find(is_named)
        };
        let listed = |names: &str| names.split(',').map(named).collect::<Option<_>>();
        match text {
            "none" => Some(Self::None),
            "drawn" => Some(Self::Drawn),
            names => match names.strip_prefix("drawn,") {
                Some(added) => listed(added).map(Self::DrawnWith),
                None => listed(names).map(Self::These),
            },
        }
    }

    /// Returns the extra workloads of a seed.
    pub fn of(&self, seed: u64) -> BTreeSet<Extra> {
        match self {
            Self::None => BTreeSet::new(),
            Self::These(extras) => extras.clone(),
            Self::DrawnWith(added) => draw(seed, added),
            Self::Drawn => draw(seed, &BTreeSet::new()),
        }
    }
}

/// Returns the `added` workloads, and the drawn ones that fit with them and with each other.
fn draw(seed: u64, added: &BTreeSet<Extra>) -> BTreeSet<Extra> {
    let mut rng = Rng::stream(seed, "extra workloads");
    let is_drawn = |extra: &Extra| match extra.own_stream() {
        Some(name) => Rng::stream(seed, name).chance(extra.probability()),
        None => rng.chance(extra.probability()),
    };
    let mut drawn: BTreeSet<Extra> = Extra::ALL.iter().copied().filter(is_drawn).collect();
    if Extra::NOT_LASTING.iter().any(|extra| added.contains(extra)) {
        drawn.remove(&Extra::Lasting);
    }
    if drawn.contains(&Extra::Lasting) || added.contains(&Extra::Lasting) {
        drawn.retain(|extra| !Extra::NOT_LASTING.contains(extra));
    }
    if drawn.contains(&Extra::Large) {
        drawn.remove(&Extra::Backups);
        drawn.remove(&Extra::Changes);
    }
    if drawn.contains(&Extra::Topology) {
        drawn.remove(&Extra::Single);
    }
    if drawn.contains(&Extra::Few) && !drawn.contains(&Extra::Archive) {
        drawn.insert(Extra::Model); // each run has writers
    }
    &drawn | added
}

impl Extra {
    /// All extra workloads.
    pub const ALL: &[Self] = &[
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
        Self::Model,
        Self::Archive,
        Self::Bursts,
        Self::Few,
        Self::Limits,
        Self::Parts,
        Self::Stamps,
        Self::Templates,
        Self::Definitions,
        Self::Single,
        Self::Cells,
        Self::Changes,
        Self::Lasting,
        Self::Queue,
        Self::Ordered,
        Self::Bookings,
    ];

    /// The workloads that are not drawn together with [`Self::Lasting`]. They change leaders or timeouts, or need a fast machine
    /// for their amount of work.
    const NOT_LASTING: &[Self] =
        &[Self::Topology, Self::Splits, Self::Limits, Self::Single, Self::Large, Self::Heavy];

    /// Returns the name of the random stream that decides whether a seed has this workload. The first five workloads share
    /// one. Newer ones have their own, so that older seeds stay as they are.
    fn own_stream(self) -> Option<&'static str> {
        match self {
            Self::Schema | Self::Numbers | Self::Heap | Self::Large | Self::Heavy => None,
            Self::Model => Some("model"),
            Self::Archive => Some("archive"),
            Self::Bursts => Some("bursts"),
            Self::Few => Some("few clients"),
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
            Self::Stamps => Some("row stamps"),
            Self::Templates => Some("templates"),
            Self::Definitions => Some("printed definitions"),
            Self::Cells => Some("session cells"),
            Self::Changes => Some("recorded changes"),
            Self::Single => Some("one node"),
            Self::Lasting => Some("lasting"),
            Self::Limits => Some("limits"),
            Self::Parts => Some("faults of parts"),
            Self::Vectors => Some("vector indexes"),
            Self::Queue => Some("queue"),
            Self::Ordered => Some("ordered locks"),
            Self::Bookings => Some("bookings"),
        }
    }

    /// Returns the probability that a seed has this workload.
    fn probability(self) -> f64 {
        match self {
            Self::Cells => 0.4,
            Self::Single => 0.08,
            Self::Lasting => 0.1,
            Self::Limits => 0.75,
            Self::Parts => 0.6,
            Self::Bursts => 0.98,
            Self::Few => 0.75,
            Self::Shards | Self::Model => 0.5,
            Self::Splits | Self::Spills | Self::Archive => 0.3,
            Self::Schema | Self::Topology | Self::TwoPhase | Self::Analytics => 0.2,
            Self::Numbers | Self::Locks | Self::Notify | Self::References | Self::Stale => 0.12,
            Self::Large
            | Self::Heavy
            | Self::Routines
            | Self::Api
            | Self::Online
            | Self::Changes => 0.1,
            Self::Queue | Self::Ordered | Self::Bookings => 0.07,
            Self::Backups | Self::Dependents | Self::Operators | Self::Partitions => 0.07,
            Self::Heap | Self::Savepoints | Self::Upserts | Self::Roles => 0.05,
            Self::Light | Self::Tpcc | Self::Vectors | Self::Blobs => 0.05,
            Self::Stamps | Self::Templates | Self::Definitions => 0.05,
        }
    }
}
