//! The table of formats: every record that is stored on disk or sent between nodes, with its versions.
//!
//! The types are in the modules that use them. Until the first release every record has version 1 and changes in place: raise
//! [`DATA_DIRECTORY`], and record the sample again under `core/tests/formats/`. `docs/internals/formats.md` describes the formats and has the
//! same list. Tests compare both with this table.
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
    /// The version of the first release.
    pub const FIRST: Self = Self(1);
    /// The newest version that this program supports, unless a test chooses [`Self::TEST`].
    pub const NEWEST: Self = Self::FIRST;
    /// The target of the tests of rolling upgrades. It adds the field `TableDescriptor::upgrade_test` and the command
    /// `Part::UpgradeTest`.
    pub const TEST: Self = Self(Self::NEWEST.0 + 1);
}

impl std::fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// The versions of one kind of record.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Format {
    /// Its name in `docs/internals/formats.md`, and the folder of its samples.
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
    /// The marker of a data directory or a backup as a whole. Programs refuse any other marker, so raise it whenever a record
    /// changes in place.
    DATA_DIRECTORY: "data-directory", version 15, oldest 15;
    /// A batch of the log: `storage::log`.
    LOG_BATCH: "log-batch", version 1, oldest 1;
    /// A copy of the vote file: `storage::log`.
    VOTE_FILE: "vote-file", version 1, oldest 1;

    /// The id of the node that owns the data directory.
    NODE_ID: "node-id", version 1, oldest 1;
    /// The number of the node's last start.
    INCARNATION: "incarnation", version 1, oldest 1;
    /// The cluster as `init` has created it: `node::identity::ClusterRecord`.
    CLUSTER: "cluster", version 1, oldest 1;
    /// The newest cluster version that the node has used.
    CLUSTER_VERSION: "cluster-version", version 1, oldest 1;
    /// The addresses of the other nodes.
    PEERS: "peers", version 1, oldest 1;

    /// The vote of a node in a group: `raft::Ballot`.
    VOTE: "vote", version 1, oldest 1;
    /// Follows the vote of a replica whose group has changed its members: `raft::ReplicaRecord`.
    REPLICA: "replica", version 1, oldest 1;
    /// The nodes of the cluster and the replicas of its shards: `shard::topology`.
    TOPOLOGY: "topology", version 1, oldest 1;
    /// The members of a group in a log entry: `raft::Membership`.
    MEMBERSHIP: "membership", version 1, oldest 1;
    /// A shard's command in a log entry: `replica::command`.
    COMMAND: "command", version 1, oldest 1;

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
    ROW: "row", version 1, oldest 1;
    /// The key of a row or of an index entry, without a version byte: `value::codec`.
    ROW_KEY: "row-key", version 1, oldest 1;
    /// The terms of a value in an inverted index, without a version byte: `value::inverted`.
    TERM: "term", version 1, oldest 1;

    /// The keys of the system tables, without a version byte: `planner::catalog::system_table`.
    CATALOG: "catalog", version 1, oldest 1;
    /// The descriptor of a database.
    DATABASE: "database", version 1, oldest 1;
    /// The descriptor of a table.
    TABLE: "table", version 1, oldest 1;
    /// The descriptor of a sequence.
    SEQUENCE: "sequence", version 1, oldest 1;
    /// The descriptor of a schema.
    SCHEMA: "schema", version 1, oldest 1;
    /// The descriptor of a user-defined type.
    TYPE: "type", version 1, oldest 1;
    /// The descriptor of a view.
    VIEW: "view", version 1, oldest 1;
    /// A comment on an object.
    COMMENT: "comment", version 1, oldest 1;
    /// An extension that was created in a database.
    EXTENSION: "extension", version 1, oldest 1;
    /// A function or procedure: `planner::catalog::routine`.
    ROUTINE: "routine", version 1, oldest 1;
    /// An operator: `planner::catalog::operator`.
    OPERATOR: "operator", version 1, oldest 1;
    /// A cast: `planner::catalog::cast`.
    CAST: "cast", version 1, oldest 1;
    /// A collation: `planner::catalog::collation`.
    COLLATION: "collation", version 1, oldest 1;
    /// A text search configuration: `planner::catalog::text_search`.
    TEXT_CONFIGURATION: "text-configuration", version 1, oldest 1;
    /// A text search dictionary: `planner::catalog::text_search`.
    TEXT_DICTIONARY: "text-dictionary", version 1, oldest 1;
    /// A publication: `planner::catalog::publication`.
    PUBLICATION: "publication", version 1, oldest 1;
    /// The default of a setting for a database or role.
    DEFAULT_SETTING: "default-setting", version 1, oldest 1;
    /// A transaction of PREPARE TRANSACTION: `sql::store::two_phase`.
    PREPARED_TRANSACTION: "prepared-transaction", version 1, oldest 1;
    /// A role: `auth::principal`.
    ROLE: "role", version 1, oldest 1;
    /// The privileges and policies of an object.
    PROTECTION: "protection", version 1, oldest 1;
    /// The statistics of a table.
    STATISTICS: "statistics", version 1, oldest 1;
    /// The sources of a copied table.
    LINEAGE: "lineage", version 1, oldest 1;
    /// The owner, the privileges and the size of a large object: `sql::store::large_object`.
    LARGE_OBJECT: "large-object", version 1, oldest 1;
    /// A transaction in the change log: `txn::change_log`.
    RECORDED_COMMIT: "recorded-commit", version 1, oldest 1;
    /// An entry of such a transaction: `sql::replication::record`.
    RECORDED_CHANGE: "recorded-change", version 1, oldest 1;
    /// The replication slots of the cluster: `sql::replication::slots`.
    SLOTS: "slots", version 1, oldest 1;
    /// The position of a subscription: `sql::replication::subscriber::progress`.
    SUBSCRIPTION: "subscription", version 1, oldest 1;

    /// A chunk of a snapshot: `storage::chunk`. Chunks are sent, and stored until the snapshot is installed.
    SNAPSHOT_CHUNK: "snapshot-chunk", version 1, oldest 1;
    /// Rows of a backup.
    BACKUP_BLOCK: "backup-block", version 1, oldest 1;
    /// A part of a query for another node, or its output: `value::columnar::wire`.
    FRAGMENT: "fragment", version 1, oldest 1;
    /// A message between nodes: `node::message`. A node refuses the frames of an unsupported version.
    PEER_MESSAGE: "peer-message", version 1, oldest 1;
}
