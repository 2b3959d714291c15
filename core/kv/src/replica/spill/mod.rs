//! Spilled transactions: transactions that write to their shards before they commit.
//!
//! A transaction spills if its writes do not fit into its buffer, and for PREPARE TRANSACTION. It sends batches of
//! provisional versions (`storage::provisional`). Other transactions read the older versions of these keys without
//! waiting. They wait if they lock or write one of the keys.
//!
//! The transaction ends with an ordinary commit of one key in each shard, its [`Marker`]. So the commit protocol and its
//! recovery are those of all other transactions, and their cost does not depend on the number of rows. A reader that has
//! skipped a pending version also reads the marker. This moves the commit above the read, or makes the read wait for it.
//!
//! Not here: which writes are sent when (`txn::spill`). Decision 0200 has the reasons.

mod marker;
mod read;
mod state;
mod watch;
mod write;

pub use marker::{MARKERS, Marker};
pub(super) use read::NewestOrPending;
pub use state::{SpillChange, SpillPhase, SpillRecord};
pub(super) use state::{Spills, table_of};
pub(super) use watch::SpillWatch;
