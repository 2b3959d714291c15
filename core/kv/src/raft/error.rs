//! Errors of raft groups.

use super::ports::LogError;
use shardforge_base::id::NodeId;

/// Why a proposal was not applied. After every error except [`Self::Unknown`] the command never takes effect.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ProposeError {
    /// This node is not the leader. Retry at the hinted node, or look up the leader.
    #[error("not the leader of the group")]
    NotLeader {
        /// The node that is probably the leader.
        hint: Option<NodeId>,
    },
    /// This node now leads another term than the one in which the command was evaluated. Evaluate it again.
    #[error("the term has changed")]
    TermChanged,
    /// The command exceeds the size limit of a log entry.
    #[error("a command of {bytes} bytes exceeds the size limit of a log entry")]
    TooLarge {
        /// Size of the command.
        bytes: usize,
    },
    /// Another entry was committed at its index, so the command can never be committed.
    #[error("another entry was committed in its place")]
    Lost,
    /// The command may or may not be committed.
    #[error("outcome of the proposal is unknown")]
    Unknown,
}

impl ProposeError {
    /// Whether it is certain that the command never takes effect.
    pub fn is_definite(&self) -> bool {
        match self {
            Self::NotLeader { .. } | Self::TermChanged | Self::TooLarge { .. } | Self::Lost => true,
            Self::Unknown => false,
        }
    }
}

/// Why a linearizable read barrier was not reached.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ReadError {
    /// This node is not the leader. Retry at the hinted node, or look up the leader.
    #[error("not the leader of the group")]
    NotLeader {
        /// The node that is probably the leader.
        hint: Option<NodeId>,
    },
    /// No majority of the voters replied in time.
    #[error("no majority of the group answered")]
    NoQuorum,
}

/// Why a membership change was not made.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ChangeError {
    /// This node is not the leader. Retry at the hinted node, or look up the leader.
    #[error("not the leader of the group")]
    NotLeader {
        /// The node that is probably the leader.
        hint: Option<NodeId>,
    },
    /// Another change is in progress, or the new membership is not valid.
    #[error("change of members was refused: {0}")]
    Refused(String),
    /// The change may or may not have been made.
    #[error("outcome of the change of members is unknown")]
    Unknown,
}

/// Why a group could not be opened or has stopped.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum RaftError {
    /// The settings contradict each other.
    #[error("raft settings are not usable: {0}")]
    Settings(String),
    /// The recovered state is inconsistent. The replica must be rebuilt from its peers.
    #[error("recovered state is not usable: {0}")]
    Recovered(String),
    /// The log failed. The process must stop.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The group's current state does not allow the operation.
    #[error("not allowed: {0}")]
    NotAllowed(String),
    /// The group was shut down.
    #[error("group is shut down")]
    Stopped,
}
