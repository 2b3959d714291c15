//! The errors of a call, by what may have happened to its writes.

use std::error::Error;

use prost::Message;
use shardforge_proto::api::error::ERROR_TRAILER;
use shardforge_proto::v1;
use tonic::{ConnectError, Status};

/// The failure of an operation.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ClientError {
    /// The node has refused the operation or rolled it back.
    #[error("{}: {}", .0.code, .0.message)]
    Sql(Box<v1::Error>),
    /// The node was not reached, or cannot serve now. Nothing was committed.
    #[error("no node is available: {0}")]
    Unavailable(String),
    /// The operation may or may not have committed.
    #[error("the outcome is unknown: {0}")]
    OutcomeUnknown(String),
}

impl ClientError {
    /// Returns the error of a call that cannot commit anything.
    pub(crate) fn without_commit(self) -> Self {
        match self {
            Self::OutcomeUnknown(reason) => Self::Unavailable(reason),
            other => other,
        }
    }

    /// Whether another attempt is safe and may succeed. With 08003 the node has lost the transaction, and 25006 may come from a
    /// node without a majority.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Self::Sql(error) if error.code == "25006" => error.message.ends_with("no majority"),
            Self::Sql(error) => matches!(error.code.as_str(), "40001" | "40P01" | "08003"),
            Self::Unavailable(_) => true,
            Self::OutcomeUnknown(_) => false,
        }
    }
}

impl From<Status> for ClientError {
    fn from(status: Status) -> Self {
        let trailer =
            status.metadata().get_bin(ERROR_TRAILER).and_then(|value| value.to_bytes().ok());
        let causes = || std::iter::successors(status.source(), |cause| (*cause).source());
        let reason =
            || causes().last().map_or_else(|| status.message().to_owned(), ToString::to_string);
        // The library also reports a broken connection as UNAVAILABLE, so the code alone proves nothing.
        match trailer.and_then(|bytes| v1::Error::decode(bytes).ok()) {
            Some(error) if status.code() == tonic::Code::Unavailable => {
                Self::Unavailable(error.message)
            }
            Some(error) if status.code() == tonic::Code::Unknown => {
                Self::OutcomeUnknown(error.message)
            }
            Some(error) => Self::Sql(Box::new(error)),
            None if causes().any(|cause| cause.is::<ConnectError>()) => Self::Unavailable(reason()),
            None => Self::OutcomeUnknown(reason()),
        }
    }
}
