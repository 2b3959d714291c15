//! Families of errors, the problems of a node, and their recovery strategies.

use shardforge_base::error::SqlState;
use shardforge_base::id::{NodeId, ShardId};

/// The part of the database that has failed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum ErrorFamily {
    /// A shard has no usable leader.
    Consensus,
    /// A disk is full, slow or damaged.
    Storage,
    /// A statement is invalid, too large or cancelled.
    Query,
    /// A connection has failed.
    Network,
    /// A transaction was aborted, or its outcome is unknown.
    Transaction,
    /// A setting is invalid.
    Configuration,
    /// A login or an access was denied.
    Security,
}

impl ErrorFamily {
    /// The family of an error that a client receives.
    pub fn of(state: SqlState) -> Self {
        match &state.0 {
            b"57P03" => Self::Consensus,
            b"53100" | b"XX001" | b"XX002" => Self::Storage,
            [b'0', b'8', ..] => Self::Network,
            [b'4', b'0', ..] | [b'2', b'5', ..] | b"55P03" | b"72000" => Self::Transaction,
            b"53300" | b"55P02" => Self::Configuration,
            [b'2', b'8', ..] | b"42501" => Self::Security,
            _ => Self::Query,
        }
    }

    /// The label in metrics and log lines.
    pub fn name(self) -> &'static str {
        match self {
            Self::Consensus => "consensus",
            Self::Storage => "storage",
            Self::Query => "query",
            Self::Network => "network",
            Self::Transaction => "transaction",
            Self::Configuration => "configuration",
            Self::Security => "security",
        }
    }
}

/// A lasting problem, as one node sees it.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum Problem {
    /// The disk has passed the first watermark.
    DiskLow,
    /// The disk has passed the second watermark.
    DiskFull,
    /// Too few replicas have free space.
    WritesRefused,
    /// The log has not been synced for a long time.
    DiskStalled,
    /// The node or its disk is much slower than a peer.
    Slow,
    /// Syncs or reads take far longer than on a usual disk.
    SlowDisk,
    /// The round trip to this node is longer than between continents.
    SlowLink(NodeId),
    /// Messages for this node pass through a third one.
    CutLink(NodeId),
    /// A shard holds one election after the other.
    Elections,
    /// The leader of the system shard does not answer, or that of another shard is out of reach.
    NoLeader,
    /// The store of this replica is damaged.
    Damaged(ShardId),
    /// The replicas have different checksums, and none is that of a majority.
    Diverged(ShardId),
    /// This node leads the shard, and another replica should.
    UnfitLeader(ShardId),
    /// No route to this node works.
    Unreachable(NodeId),
    /// This node has started from an old copy of its disk.
    OldDisk,
    /// Most replicas are unreachable.
    NoQuorum,
    /// The last change of the configuration was refused.
    InvalidConfiguration,
    /// The clock of this node does not agree with a majority.
    WrongClock,
    /// The clock of this node has jumped recently.
    ClockStep,
    /// Timestamps are far from the clocks of the majority.
    TimestampOffset,
    /// A statement has panicked recently.
    StatementPanic,
    /// The node has been short of memory recently.
    Memory,
    /// A job has failed without its client, or the node runs no jobs.
    Job,
    /// The shard is too large, and one hash has nearly all its bytes.
    Indivisible(ShardId),
    /// The link to this node uses gRPC although QUIC is configured.
    Fallback(NodeId),
    /// A replication slot lags, or a subscription has stopped.
    Replication,
}

/// What a node does about a problem.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum RecoveryStrategy {
    /// Transfer the leadership.
    Failover(ShardId),
    /// Copy the store from another replica.
    Restore(ShardId),
    /// Purge the log and compact the stores, if a disk is full or was so recently.
    Reclaim,
    /// Stop the node.
    Stop,
    /// Raise an alarm, and wait for the network or the operator.
    Wait,
}

/// A problem with its context. It never contains statements or values of rows.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{}: {context}", self.family().name())]
pub struct DatabaseError {
    /// Identifies the error while it lasts.
    pub problem: Problem,
    /// A sentence for the operator.
    pub context: String,
}

impl DatabaseError {
    /// The part that has failed.
    pub fn family(&self) -> ErrorFamily {
        match self.problem {
            Problem::DiskLow
            | Problem::DiskFull
            | Problem::WritesRefused
            | Problem::DiskStalled
            | Problem::SlowDisk
            | Problem::Damaged(_)
            | Problem::OldDisk
            | Problem::Indivisible(_)
            | Problem::Diverged(_) => ErrorFamily::Storage,
            Problem::Slow
            | Problem::Elections
            | Problem::NoLeader
            | Problem::UnfitLeader(_)
            | Problem::NoQuorum => ErrorFamily::Consensus,
            Problem::Unreachable(_)
            | Problem::SlowLink(_)
            | Problem::CutLink(_)
            | Problem::Fallback(_)
            | Problem::Replication => ErrorFamily::Network,
            Problem::InvalidConfiguration
            | Problem::WrongClock
            | Problem::ClockStep
            | Problem::TimestampOffset => ErrorFamily::Configuration,
            Problem::StatementPanic | Problem::Memory | Problem::Job => ErrorFamily::Query,
        }
    }

    /// What the node does about it.
    pub fn recovery_strategy(&self) -> RecoveryStrategy {
        match self.problem {
            Problem::UnfitLeader(shard) => RecoveryStrategy::Failover(shard),
            Problem::Damaged(shard) => RecoveryStrategy::Restore(shard),
            Problem::DiskLow | Problem::DiskFull => RecoveryStrategy::Reclaim,
            Problem::DiskStalled => RecoveryStrategy::Stop,
            Problem::WritesRefused
            | Problem::Slow
            | Problem::SlowDisk
            | Problem::SlowLink(_)
            | Problem::CutLink(_)
            | Problem::Elections
            | Problem::NoLeader
            | Problem::WrongClock
            | Problem::ClockStep
            | Problem::TimestampOffset
            | Problem::OldDisk
            | Problem::Diverged(_)
            | Problem::Unreachable(_)
            | Problem::Fallback(_)
            | Problem::NoQuorum
            | Problem::Replication
            | Problem::Indivisible(_)
            | Problem::StatementPanic
            | Problem::Memory
            | Problem::Job
            | Problem::InvalidConfiguration => RecoveryStrategy::Wait,
        }
    }

    /// Whether the strategy is applied again while the problem lasts.
    pub fn should_retry(&self) -> bool {
        !matches!(self.recovery_strategy(), RecoveryStrategy::Stop | RecoveryStrategy::Wait)
    }
}
