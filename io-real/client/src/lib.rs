//! A client for `DatabaseService` that keeps working while nodes restart or fail.
//!
//! [`ConnectionManager`] has a pool of two connections for each node. It finds the nodes from any one address, checks their
//! health each second, and sends a call to the less busy of two random healthy ones.
//!
//! ```no_run
//! # async fn example() -> Result<(), shardforge_client::ClientError> {
//! use shardforge_client::{ClientConfig, ConnectionManager};
//!
//! let manager = ConnectionManager::connect(ClientConfig::new(["127.0.0.1:8432"], "postgres", "secret")).await?;
//! manager.execute("INSERT INTO visits VALUES ($1)", &["home".into()]).await?;
//! println!("{:?}", manager.query("SELECT count(*) FROM visits", &[]).await?.rows);
//! # Ok(())
//! # }
//! ```
//!
//! [`Operator`] sends the calls of operators to the peer port or the API port, over the same kind of connection.
//!
//! # Invariants
//!
//! - A write is repeated only if it has certainly not committed. Otherwise the error is [`ClientError::OutcomeUnknown`].

#![forbid(unsafe_code)]

mod bulk;
mod config;
mod error;
mod manager;
mod operator;
mod pool;

pub use bulk::BulkCall;
pub use config::{ClientConfig, Dialer, Socket, crypto_provider};
pub use error::ClientError;
pub use manager::{ConnectionManager, Intent, Transaction};
pub use operator::Operator;
pub use pool::{Authorization, Connection};
pub use shardforge_proto::v1;
