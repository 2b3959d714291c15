//! Marks: names for the steps of protocols and for rare branches. The simulator counts them, and aims faults at them.
//!
//! `mark!(CommitProposed, shard, gateway)` reports that the node has reached a step. Outside the simulator it only tests a
//! thread-local flag, and does not evaluate its arguments. A mark never changes what a node does.
//!
//! To add a mark, add a line to the list in this file. Some drawn seeds must reach it.

use std::cell::{Cell, RefCell};

use shardforge_base::id::{NodeId, ShardId};

thread_local! {
    static IS_RECORDING: Cell<bool> = const { Cell::new(false) };
    static HITS: RefCell<Vec<MarkHit>> = const { RefCell::new(Vec::new()) };
}

/// Reports a [`Mark`](crate::mark::Mark). The shard and the partner of the [`MarkHit`](crate::mark::MarkHit) may follow.
#[macro_export]
macro_rules! mark {
    ($name:ident $(, $shard:expr $(, $partner:expr)?)?) => {
        if $crate::mark::is_recording() {
            let (shard, partner) = (None$(.or(Some($shard)))?, None$($(.or(Some($partner)))?)?);
            $crate::mark::record($crate::mark::Mark::$name, shard, partner);
        }
    };
}

/// A node has passed a mark.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct MarkHit {
    /// The mark.
    pub mark: Mark,
    /// The shard of the step.
    pub shard: Option<ShardId>,
    /// The other node of the step, such as the gateway of a transaction or the sender of a snapshot.
    pub partner: Option<NodeId>,
}

/// How many runs reach a mark. The rarer a mark is, the more runs aim at it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum MarkFrequency {
    /// Most runs reach it.
    Usual,
    /// It needs a certain workload or fault.
    Occasional,
    /// It needs a fault at the right moment.
    Rare,
}

/// Whether this thread records marks.
#[inline]
pub fn is_recording() -> bool {
    IS_RECORDING.get()
}

/// Adds a hit. Only the macro calls this.
#[cold]
pub fn record(mark: Mark, shard: Option<ShardId>, partner: Option<NodeId>) {
    HITS.with_borrow_mut(|hits| hits.push(MarkHit { mark, shard, partner }));
}

/// Runs `work`, and returns the marks that it has passed, in order.
pub fn hits_of(work: impl FnOnce()) -> Vec<MarkHit> {
    // A panic in the last call leaves the flag and its hits.
    if IS_RECORDING.replace(true) {
        HITS.take();
    }
    work();
    IS_RECORDING.set(false);
    HITS.take()
}

macro_rules! marks {
    ($($name:ident, $frequency:ident: $clause:literal;)+) => {
        /// A step of a protocol, or a rare branch.
        #[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
        pub enum Mark {
            $(#[doc = concat!("Passed when ", $clause, ".")] $name,)+
        }

        impl Mark {
            /// All marks, in the order of their numbers.
            pub const ALL: &[Self] = &[$(Self::$name),+];

            /// Returns the name that the code uses.
            pub fn name(self) -> &'static str {
                [$(stringify!($name)),+][self as usize]
            }

            /// Returns a clause that describes the step.
            pub fn clause(self) -> &'static str {
                [$($clause),+][self as usize]
            }

            /// Returns how many runs reach the mark.
            pub fn frequency(self) -> MarkFrequency {
                [$(MarkFrequency::$frequency),+][self as usize]
            }
        }
    };
}

marks! {
    // Elections and the log
    PreVoteAsked, Usual: "a replica asks for a pre-vote";
    VoteAsked, Usual: "a candidate asks for a vote";
    VoteWritten, Usual: "a vote is written";
    VoteAnswered, Usual: "a voter answers a candidate";
    VoteRefused, Rare: "the vote gate refuses a candidate";
    LeaderElected, Usual: "a leader has applied its first entry";
    LogTruncated, Occasional: "conflicting entries are removed";
    LogPurged, Usual: "a log is purged";
    LogBehindStore, Rare: "a log ends before its store";
    ProposalInDoubt, Occasional: "a former leader has an open proposal";
    GroupWoken, Usual: "a quiet group wakes up";
    FollowerProbed, Rare: "a silent follower is probed";
    StoreFlushed, Usual: "a store is flushed";
    SegmentsRetired, Occasional: "log segments are removed";
    EntriesRewritten, Occasional: "old entries are copied to a new segment";
    // Restarts
    NodeBooted, Occasional: "a node has read its log";
    IncarnationDurable, Occasional: "a node starts to send";
    PromiseRecorded, Occasional: "the longest promise of a node is durable";
    FrameRelayed, Usual: "a frame is sent through a third node";
    TornTailFound, Rare: "a log has a torn tail";
    LogDamageFound, Rare: "a log is damaged";
    TrustRestored, Occasional: "a replica may vote again";
    NodeDeclaredDead, Occasional: "a node is declared dead";
    IncarnationRenewed, Occasional: "a node outlives the verdict on it";
    // Transfers of the leadership
    LeaderResigned, Occasional: "a leader stops serving";
    TransferBegun, Occasional: "a leader names its successor";
    TransferReceived, Occasional: "a follower receives a transfer";
    LocksInherited, Occasional: "a successor receives locks";
    // Snapshots and repairs
    SnapshotOpened, Occasional: "a leader opens a snapshot";
    SnapshotAccepted, Occasional: "a follower accepts a snapshot";
    SnapshotChunkStaged, Occasional: "a chunk is staged";
    SnapshotChunkFailed, Rare: "a chunk cannot be staged";
    SnapshotComplete, Occasional: "all chunks have arrived";
    SnapshotWritten, Occasional: "a snapshot is written and not flushed";
    SnapshotInstalled, Occasional: "a snapshot is installed";
    SnapshotInstallFailed, Rare: "an installation fails";
    SnapshotTimedOut, Occasional: "the receiver of a snapshot is silent";
    StoreUnusable, Rare: "a replica starts without its store";
    StoreRebuilt, Rare: "a store is rebuilt from the log";
    RepairBegun, Occasional: "a repair begins";
    RepairStaged, Occasional: "the copy for a repair is staged";
    RepairReplayed, Rare: "entries are applied to a copy";
    RepairEnded, Occasional: "a repair ends";
    RepairFailed, Rare: "a repair fails";
    ScrubBegun, Occasional: "a scrub begins";
    // Timestamps
    OracleOpened, Usual: "a new oracle proposes its limit";
    OracleExtended, Usual: "the oracle raises its limit";
    OracleHeld, Usual: "the oracle waits for a catalog change";
    TimestampClosed, Usual: "a timestamp is closed";
    // Commits in one shard
    CommitProposed, Usual: "a commit is proposed";
    CommitApplied, Usual: "a leader has applied a commit";
    CommitRefused, Usual: "a commit is refused";
    CommitRepeated, Rare: "a commit finds its earlier attempt";
    LostLockFound, Rare: "a commit has lost a lock";
    CommitPushed, Usual: "a commit needs a later timestamp";
    CommitUnanswered, Occasional: "a commit gets no answer";
    CommitFound, Rare: "an unanswered commit has succeeded";
    OutcomeAsked, Usual: "a shard is asked for an outcome";
    OutcomeAwaited, Rare: "a question for an outcome meets a proposal";
    WaitReported, Usual: "a wait for a lock is reported";
    // Commits in several shards, and their recovery
    PrepareProposed, Usual: "a part of a commit is proposed";
    PrepareApplied, Usual: "a part of a commit is prepared";
    IntentMet, Occasional: "a commit waits for an intent";
    PartsCommitted, Usual: "all parts are prepared";
    PartsAborted, Occasional: "a part is refused";
    PartInDoubt, Occasional: "a coordinator asks for a part";
    PartsUnknown, Rare: "a coordinator gives up without an outcome";
    SettleProposed, Usual: "an outcome is proposed";
    RecoveryBegun, Occasional: "a shard searches for an outcome";
    RecoveryDecided, Occasional: "a shard has found an outcome";
    RecordsRemoved, Usual: "records of commits are removed";
    // Spilled and prepared transactions
    SpillProposed, Occasional: "a transaction spills";
    SpillAppended, Occasional: "a batch of new rows is proposed";
    SpillRepeated, Rare: "a batch arrives again";
    SpillUndone, Occasional: "batches are rolled back";
    MarkerChecked, Occasional: "a spilled transaction ends";
    SpillAbandoned, Rare: "a batch has lost its coordinator";
    SpillAborted, Occasional: "a spilled transaction is aborted";
    SpillPurged, Occasional: "an aborted batch is removed";
    GuardsProposed, Occasional: "locks are made durable";
    TransactionDetached, Occasional: "PREPARE TRANSACTION commits";
    DetachedFinished, Occasional: "a prepared transaction is finished";
    // Fragments of queries
    FragmentSent, Occasional: "a page of a fragment is requested";
    FragmentServed, Occasional: "a page of a fragment is computed";
    FragmentResumed, Occasional: "a fragment needs a further page";
    FragmentTakenOver, Occasional: "a node reads the rows of a failed fragment";
    // Overload
    StartHeld, Occasional: "a new transaction waits for admission";
    WriteHeld, Occasional: "a large write waits for earlier ones";
    // Statements at a node that does not lead
    TimestampKept, Occasional: "a statement takes no new timestamp";
    CopyRead, Occasional: "a transaction reads a leased copy of a table";
    CatalogLeaseOutwaited, Occasional: "the oracle waits for the end of a catalog lease whose holder does not answer";
    LeaseConfirmed, Occasional: "a catalog lease confirms a query in place of its grant";
    LeasesRecalled, Occasional: "a commit waits for the recall of read leases";
    LockedBeside, Occasional: "a lock is requested beside a timestamp";
    LocksGivenBack, Occasional: "a transaction gives back locks that it has not used";
    // Old versions
    ThresholdRaised, Occasional: "a threshold is proposed";
    VersionsCollected, Occasional: "old versions are removed";
    PlaceRemoved, Occasional: "a dropped table loses its rows";
    // Sequences and notifications
    SequenceReserving, Occasional: "a block of a sequence is written";
    SequenceReserved, Occasional: "a block of a sequence is committed";
    SequenceSet, Occasional: "a sequence is set";
    ObjectsReserving, Occasional: "numbers for objects are reserved";
    NotifyReserved, Occasional: "a notification gets its position";
    NotifyPublished, Occasional: "a notification is published";
    NotifyExpired, Rare: "the position of a notification expires";
    NotifyRepeated, Rare: "a notification goes to a new leader";
    // Schema changes
    FenceProposed, Occasional: "a schema change places a fence";
    FencesPlaced, Occasional: "all shards have a fence";
    FillProposed, Occasional: "a schema change writes rows";
    CatalogProposed, Occasional: "a schema change commits";
    FenceAbandoned, Occasional: "a leader finds a fence without an owner";
    IndexLoaded, Occasional: "an online build has loaded the entries of a snapshot";
    IndexBatchFilled, Occasional: "an online build handles changed rows";
    IndexPhaseEnded, Occasional: "an online build ends a phase";
    // Splits and merges
    RetirementProposed, Occasional: "a shard retires";
    ChildCopied, Occasional: "a store is copied for a child";
    ChildCopyFailed, Rare: "a store cannot be copied";
    ChildLogBegun, Occasional: "a child has a log and no vote";
    ChildOpened, Occasional: "the vote of a child is durable";
    SplitCompleting, Occasional: "a majority has both children";
    ChildTrimmed, Occasional: "a child has only its own rows";
    RequestForwarded, Occasional: "a request names a retired shard";
    FreezeProposed, Occasional: "a shard freezes";
    MergeConcluding, Occasional: "a merge is decided or cancelled";
    ThawProposed, Rare: "a shard thaws";
    MergeCopied, Occasional: "the rows of two shards are copied";
    MergeCompleted, Occasional: "a merge is complete";
    // Members, moves and upgrades
    TopologyProposed, Occasional: "a topology is proposed";
    JoinAnswered, Occasional: "a member answers an applicant";
    JoinStored, Occasional: "a new node has stored its id";
    MembersProposed, Occasional: "new members are proposed";
    MembersChanged, Occasional: "new members are committed";
    JointMembersFound, Rare: "a leader finds a joint membership";
    MoveSettling, Occasional: "a move ends";
    ReplicaCreating, Occasional: "a new replica writes its vote";
    ReplicaCreated, Occasional: "the vote of a new replica is durable";
    TombstoneWritten, Occasional: "a replica writes its tombstone";
    TombstoneDurable, Occasional: "only the store of a replica is left";
    StoreLeftOver, Rare: "a start finds the store of a removed replica";
    ChildLeftOver, Rare: "a start finds an unfinished child";
    DrainBegun, Occasional: "a node begins to stop";
    VersionProposed, Rare: "a new cluster version is proposed";
    VersionAdopted, Occasional: "a node stores a cluster version";
}
