//! The table of formats: every record that is stored on disk or sent between nodes, with its versions.
//!
//! The types are in the modules that use them. Until the first release a type changes in place: raise the version of
//! [`DATA_DIRECTORY`] or [`PEER_MESSAGE`], and record the sample again under `core/tests/formats/`. `docs/FORMATS.md` describes the
//! formats and has the same list. Tests compare both with this table.
//!
//! Some records have no version byte of their own, because they are small and numerous.

/// A version of a whole cluster. It decides which records the nodes may write, so that the nodes of the previous
/// program can read them all. `shardforge cluster finalize` raises it.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    Eq,
    PartialEq,
    Ord,
    PartialOrd,
    serde::Serialize,
    serde::Deserialize,
)]
pub struct ClusterVersion(pub u8);

impl ClusterVersion {
    /// The nodes and replicas are those of `init`.
    pub const FIXED: Self = Self(1);
    /// Nodes join and leave, and replicas move. Adds [`TOPOLOGY`], [`REPLICA`] and version 6 of [`COMMAND`].
    pub const ELASTIC: Self = Self(2);
    /// Shards split, and followers serve stale reads. Adds [`RETIREMENT`], [`HASHES`], version 2 of [`TOPOLOGY`] and
    /// version 7 of [`COMMAND`].
    pub const SPLITS: Self = Self(3);
    /// Shards merge, and idle groups are quiet. Adds [`FREEZE`], version 2 of [`REPLICA`], version 3 of [`TOPOLOGY`] and
    /// version 8 of [`COMMAND`].
    pub const MERGES: Self = Self(4);
    /// Nodes ask each other for their API addresses.
    pub const API: Self = Self(5);
    /// Stored values of `bpchar` without a length keep their trailing blanks. Adds version 2 of [`ROW`].
    pub const PADDING: Self = Self(6);
    /// New GIN and GiST indexes have entries. Adds version 5 of [`TABLE`], and [`TERM`].
    pub const INVERTED: Self = Self(7);
    /// Partitions are tables, and large values have keys of their own. Adds version 6 of [`TABLE`] and version 3 of [`ROW`].
    pub const PARTITIONS: Self = Self(8);
    /// Tables have jobs, index entries with included values, and primary keys in secondary indexes. Adds version 7 of [`TABLE`].
    pub const JOBS: Self = Self(9);
    /// Descriptors have named properties. Adds [`PROPERTIES`].
    pub const PROPERTIES: Self = Self(10);
    /// Further properties and kinds of objects, such as collations and large objects.
    pub const COLLATIONS: Self = Self(11);
    /// Further properties, such as row types of tables in columns and the fields of intervals.
    pub const ROW_TYPES: Self = Self(12);
    /// The fences of dropped tables are removed. Adds version 9 of [`COMMAND`].
    pub const FENCE_REMOVAL: Self = Self(13);
    /// Parts of queries run on the nodes that lead the shards. Adds [`FRAGMENT`].
    pub const FRAGMENTS: Self = Self(14);
    /// Databases have publications and replication slots. Adds [`RECORDED_COMMIT`], [`RECORDED_CHANGE`] and [`SLOTS`].
    pub const PUBLICATIONS: Self = Self(15);
    /// The newest version that this program supports.
    pub const NEWEST: Self = Self::PUBLICATIONS;
}

impl std::fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// The versions of one kind of record.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Format {
    /// Its name in `docs/FORMATS.md`, and the folder of its samples.
    pub name: &'static str,
    /// The version that is written.
    pub version: u8,
    /// The oldest version that is still read.
    pub oldest: u8,
}

impl Format {
    /// Whether records of this version can be read.
    pub fn supports(self, version: impl Into<u32>) -> bool {
        (u32::from(self.oldest)..=u32::from(self.version)).contains(&version.into())
    }
}

/// Declares the formats and the list of all of them.
macro_rules! formats {
    ($($(#[$doc:meta])+ $name:ident: $text:literal, version $version:literal, oldest $oldest:literal;)+) => {
        $($(#[$doc])+ pub const $name: Format = Format { name: $text, version: $version, oldest: $oldest };)+
        /// All formats.
        pub const ALL: &[Format] = &[$($name),+];
    };
}

formats! {
    /// The data directory as a whole. Programs refuse a directory or a backup with another version, so raise it whenever a
    /// stored record changes.
    DATA_DIRECTORY: "data-directory", version 10, oldest 10;
    /// A batch of the log: `storage::log`.
    LOG_BATCH: "log-batch", version 1, oldest 1;
    /// A copy of the vote file: `storage::log`.
    VOTE_FILE: "vote-file", version 1, oldest 1;

    /// The id of the node that owns the data directory.
    NODE_ID: "node-id", version 1, oldest 1;
    /// The number of the node's last start.
    INCARNATION: "incarnation", version 1, oldest 1;
    /// The cluster as `init` has created it: `node::identity::ClusterRecord`.
    CLUSTER: "cluster", version 2, oldest 2;
    /// The newest cluster version that the node has used.
    CLUSTER_VERSION: "cluster-version", version 1, oldest 1;
    /// The addresses of the other nodes.
    PEERS: "peers", version 1, oldest 1;

    /// The vote of a node in a group: `raft::Ballot`.
    VOTE: "vote", version 1, oldest 1;
    /// Follows the vote of a replica whose group has changed its members: `raft::ReplicaRecord`.
    REPLICA: "replica", version 2, oldest 1;
    /// The nodes of the cluster and the replicas of its shards: `shard::topology`.
    TOPOLOGY: "topology", version 3, oldest 1;
    /// The members of a group in a log entry: `raft::Membership`.
    MEMBERSHIP: "membership", version 1, oldest 1;
    /// A shard's command in a log entry: `replica::command`.
    COMMAND: "command", version 9, oldest 2;

    /// The position of the last applied log entry, in a shard's store.
    APPLIED_POSITION: "applied-position", version 1, oldest 1;
    /// The members of a group in a shard's store: `raft::StoredMembership`.
    STORED_MEMBERSHIP: "stored-membership", version 1, oldest 1;
    /// The limit up to which the oracle may grant timestamps.
    ORACLE_LIMIT: "oracle-limit", version 1, oldest 1;
    /// The periods of the oracle: `replica::periods::ClockHistory`.
    CLOCK_HISTORY: "clock-history", version 1, oldest 1;
    /// The fence of a table: `replica::machine::Fence`.
    FENCE: "fence", version 1, oldest 1;
    /// The last incarnation of a node that was declared dead.
    DEAD_NODE: "dead-node", version 1, oldest 1;
    /// A transaction that is prepared in a shard: `replica::intent::PreparedPart`.
    PREPARED: "prepared", version 1, oldest 1;
    /// The timestamp up to which a shard's old row versions may be removed.
    THRESHOLD: "threshold", version 1, oldest 1;
    /// The split of a shard, in its store: `replica::machine::Retirement`.
    RETIREMENT: "retirement", version 1, oldest 1;
    /// The merge for which a shard is frozen, in its store: `replica::machine::Freeze`.
    FREEZE: "freeze", version 1, oldest 1;
    /// The hashes of a shard that a split or a merge has created, and whether its store still contains rows of other hashes.
    HASHES: "hashes", version 1, oldest 1;
    /// A transaction that has written to a shard before its commit: `replica::spill::SpillRecord`.
    SPILL: "spill", version 1, oldest 1;
    /// The transaction of a batch of provisional versions, and whether the batch is aborted.
    SPILL_BATCH: "spill-batch", version 1, oldest 1;
    /// The keys of such a batch.
    SPILL_KEYS: "spill-keys", version 1, oldest 1;

    /// A stored version of a key, without a version byte: `mvcc::version`.
    ROW_VERSION: "row-version", version 1, oldest 1;
    /// A row, without a version byte: `value::codec`.
    ROW: "row", version 3, oldest 1;
    /// The key of a row or of an index entry, without a version byte: `value::codec`.
    ROW_KEY: "row-key", version 1, oldest 1;
    /// The terms of a value in an inverted index, without a version byte: `value::terms`.
    TERM: "term", version 1, oldest 1;

    /// The keys of the system tables. The catalog contains this number, and an older one is upgraded before the
    /// first node accepts SQL: `sql::store::upgrade`.
    CATALOG: "catalog", version 3, oldest 1;
    /// The descriptor of a database.
    DATABASE: "database", version 1, oldest 1;
    /// The descriptor of a table.
    TABLE: "table", version 7, oldest 1;
    /// The descriptor of a sequence.
    SEQUENCE: "sequence", version 2, oldest 1;
    /// The descriptor of a schema.
    SCHEMA: "schema", version 1, oldest 1;
    /// The descriptor of a user-defined type.
    TYPE: "type", version 3, oldest 1;
    /// The descriptor of a view.
    VIEW: "view", version 2, oldest 1;
    /// A comment on an object.
    COMMENT: "comment", version 1, oldest 1;
    /// An extension that was created in a database.
    EXTENSION: "extension", version 1, oldest 1;
    /// A function or procedure: `planner::catalog::routine`.
    ROUTINE: "routine", version 2, oldest 1;
    /// The default of a setting for a database or role.
    DEFAULT_SETTING: "default-setting", version 1, oldest 1;
    /// A transaction of PREPARE TRANSACTION: `sql::store::two_phase`.
    PREPARED_TRANSACTION: "prepared-transaction", version 2, oldest 1;
    /// A role: `auth::principal`.
    ROLE: "role", version 2, oldest 1;
    /// The privileges and policies of an object.
    PROTECTION: "protection", version 2, oldest 1;
    /// The statistics of a table.
    STATISTICS: "statistics", version 1, oldest 1;
    /// The sources of a copied table. Earlier programs do not read its system table.
    LINEAGE: "lineage", version 1, oldest 1;
    /// The owner, the privileges and the size of a large object: `sql::store::large_object`.
    LARGE_OBJECT: "large-object", version 1, oldest 1;
    /// A descriptor with named properties: `planner::catalog::property`.
    PROPERTIES: "properties", version 1, oldest 1;
    /// A transaction in the change log: `txn::change_log`.
    RECORDED_COMMIT: "recorded-commit", version 1, oldest 1;
    /// An entry of such a transaction: `sql::replication::record`.
    RECORDED_CHANGE: "recorded-change", version 1, oldest 1;
    /// The replication slots of the cluster: `sql::replication::slots`.
    SLOTS: "slots", version 1, oldest 1;
    /// The position of a subscription: `sql::replication::subscriber::progress`.
    SUBSCRIPTION: "subscription", version 1, oldest 1;

    /// A chunk of a snapshot: `storage::chunk`. Chunks are sent, and stored until the snapshot is installed.
    SNAPSHOT_CHUNK: "snapshot-chunk", version 2, oldest 2;
    /// Rows of a backup.
    BACKUP_BLOCK: "backup-block", version 1, oldest 1;
    /// A part of a query for another node, or its output: `value::vector::wire`.
    FRAGMENT: "fragment", version 1, oldest 1;
    /// A message between nodes: `node::message`. Nodes whose versions differ by more than this do not communicate.
    PEER_MESSAGE: "peer-message", version 9, oldest 9;
}
