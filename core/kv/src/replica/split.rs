//! A replica's part in a split: the leader retires its shard, and a child hides the rows of its sibling.
//!
//! # Invariants
//!
//! * A leader serves nothing after it has proposed the retirement. A later leader applies it before it could serve.
//! * The first leader of a child takes a new `low_water`, so the child's writes are above all reads of the parent.

use std::future::Future;

use super::command::Part;
use super::error::ReplicaError;
use super::machine::Retirement;
use super::proposer::Tail;
use super::replica::Replica;
use crate::mvcc::read::hide_others;
use crate::shard::split::{CommitSample, Split};
use crate::storage::port::{ReadReply, ReadRequest, StorageError};
use shardforge_base::id::NodeId;

impl Replica {
    /// Stops serving, and keeps the locks for the children. `me` is this node. The wait is short. The future must not be
    /// dropped, or else this leader neither serves nor retires in its term.
    pub async fn resign_for_split(&self, me: NodeId) {
        let resigned = self.resign(me).await;
        if let Some(locks) = resigned {
            self.handover.bequeathed.replace(locks);
        }
    }

    /// Retires the shard after [`Self::resign_for_split`]. After an error, call both again while this node leads.
    ///
    /// # Errors
    ///
    /// Those of a proposal.
    pub async fn retire(&self, split: Split) -> Result<(), ReplicaError> {
        let term = self.handover.bequeathed.borrow().0;
        if self.led_term() != Some(term) {
            return Err(self.not_leader());
        }
        crate::mark!(RetirementProposed, self.shard());
        self.propose(term, Part::Retire(split), Tail::default()).await
    }

    /// Returns the split that has retired the shard.
    pub(super) fn retired(&self) -> Option<Split> {
        self.ports.machine.retirement().map(|retirement| retirement.split)
    }

    /// Passes the volatile state of this retired replica to the new replica of a child, which has `term`. The child
    /// uses the locks only if it leads the next term.
    pub fn bequeath(&self, retirement: &Retirement, child: &Self, term: u64) {
        let (retired_in, locks) = &*self.handover.bequeathed.borrow();
        if *retired_in == retirement.at.term {
            child.inherit(term, locks.clone());
        }
        if let Some(closed) = self.closed_timestamp() {
            child.note_closed(closed, retirement.at.index);
        }
    }

    /// Returns the commits of this leader since the last call.
    pub fn take_commits(&self) -> CommitSample {
        std::mem::take(&mut self.leader.borrow_mut().commits)
    }

    /// Reads from the store, which fixes its state at the time of the call. The reply has no rows of other shards.
    pub(super) fn read_store(
        &self,
        request: ReadRequest,
    ) -> impl Future<Output = Result<ReadReply, StorageError>> + use<> {
        let hashes = self.ports.machine.untrimmed_hashes();
        let filter = hashes.map(|hashes| (hashes, keys_of(&request).to_vec()));
        let reply = self.ports.store.read(request);
        async move {
            let mut reply = reply.await?;
            if let Some((hashes, keys)) = filter {
                hide_others(hashes, &keys, &mut reply);
            }
            Ok(reply)
        }
    }
}

fn keys_of(request: &ReadRequest) -> &[bytes::Bytes] {
    match request {
        ReadRequest::VersionsAt { keys, .. } => keys,
        ReadRequest::Filtered(read) => keys_of(&read.request),
        _ => &[], // its reply contains the keys
    }
}
