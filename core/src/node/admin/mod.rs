//! Calls from operators: one file for each, with its request, its progress reports, its answer and its handler.
//!
//! To add a call, write its file and add a line to the list in `call.rs`. The type of a request determines the types
//! of its answer and progress ([`OperatorCall`]), so a caller never receives the answer of another call. The shells
//! transport all calls in the same way. A call over the network also needs its messages in the crate `shardforge-proto`.

mod call;
mod cluster;
mod compact;
mod drain;
mod hand_over;
mod home;
mod init;
mod layout;
mod lead;
mod merge;
mod remove;
mod salvage;
mod split;
mod status;
mod superuser;

pub use call::{CallEvent, NoProgress, OperatorCall, OperatorEvent, OperatorRequest};
pub(super) use call::{handle, refused};
pub use cluster::{Finalize, ReserveNumber, SetFactor};
pub use compact::Compact;
pub(super) use drain::stop;
pub use drain::{Drain, DrainProgress};
pub use hand_over::HandOver;
pub use home::SetHome;
pub(super) use home::misplaced_voters;
pub use init::{Init, InitProgress, Initialised};
pub use layout::{ClusterLayout, GetLayout, GetPulse, Pulse};
pub use lead::LeadShard;
pub use merge::MergeShards;
pub use remove::{CancelRemoval, RemovalProgress, RemoveNode};
pub use salvage::{Salvage, TakeInventory};
pub use split::SplitShard;
pub(super) use status::known_status;
pub use status::{ClusterStatus, GetStatus, NodeStatus, ReplicaStatus, Resizing, ShardStatus};
pub use superuser::RestoreSuperuser;
