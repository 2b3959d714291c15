//! Sends fragments of queries to the nodes that lead their shards. See `docs/decisions/1060-fragments.md`.

use std::rc::Rc;

use super::error::TxnError;
use super::source::TxnSource;
use super::transaction::{Phase, Transaction};
use super::types::{CommandNumber, Isolation, TxnOptions};
use crate::knob;
use crate::replica::request::{FragmentBody, FragmentPage, RequestBody, ShardResponse};
use crate::step::TaskHandle;
use shardforge_base::id::{NodeId, ShardId};
use shardforge_base::key::{HashRange, Span};
use shardforge_base::routing::{IndexRef, Route};
use shardforge_base::timestamp::Timestamp;

/// Consecutive pages of a fragment.
#[derive(Debug, Default)]
pub struct FetchedPages {
    /// The pages.
    pub pages: Vec<FragmentPage>,
    /// Whether no other node has returned the next page. The caller then reads the further rows itself.
    pub has_failed: bool,
}

/// Fetches pages while its owner does other work. Dropping it cancels the request.
pub struct PageFetch(TaskHandle<FetchedPages>);

impl PageFetch {
    /// Waits for the pages.
    pub async fn finish(mut self) -> FetchedPages {
        (&mut self.0).await.unwrap_or(FetchedPages { pages: Vec::new(), has_failed: true })
    }
}

impl Drop for PageFetch {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl TxnSource {
    /// Returns the node that is known to lead all shards with some hashes of a table, and the first of these shards.
    pub fn common_leader(&self, table: IndexRef, hashes: HashRange) -> Option<(NodeId, ShardId)> {
        let cache = self.router.cache();
        let map = self.router.cache().map();
        let has_rows = |shard: &ShardId| {
            map.hashes(*shard).is_none_or(|shard_hashes| shard_hashes.overlaps(hashes))
        };
        let mut shards = map.route(table, Route::All).into_iter().filter(has_rows);
        let first = shards.next()?;
        let leader = cache.leader(first)?;
        shards.all(|shard| cache.leader(shard) == Some(leader)).then_some((leader, first))
    }

    /// Starts to fetch pages, until their output has `wanted_bytes` bytes or the table ends.
    pub fn fetch_pages(self: &Rc<Self>, mut body: FragmentBody, wanted_bytes: usize) -> PageFetch {
        let source = Rc::clone(self);
        PageFetch(self.router.clock().spawn(async move {
            let mut pages = Vec::new();
            let mut bytes = 0;
            while bytes < wanted_bytes && pages.len() < knob::fragment_pages_max() {
                let Some(page) = source.fetch_page(&body).await else {
                    return FetchedPages { pages, has_failed: true };
                };
                bytes += page.output.len();
                let resume = page.resume.clone();
                pages.push(page);
                let Some(resume) = resume else { break };
                body.from = resume;
            }
            FetchedPages { pages, has_failed: false }
        }))
    }

    /// Asks the leader, and once more if the shard has another one after a failure.
    /// Returns `None` if no other node leads all the shards, if no page arrives, or if the page does not advance beyond `body.from`.
    async fn fetch_page(&self, body: &FragmentBody) -> Option<FragmentPage> {
        let mut failed = self.node;
        for _ in 0..2 {
            let (node, shard) = self
                .common_leader(body.index_ref, body.hashes)
                .filter(|(node, _)| ![self.node, failed].contains(node))?;
            crate::mark!(FragmentSent, shard, node);
            let request = RequestBody::Fragment(Box::new(body.clone()));
            if let Some(Ok(ShardResponse::Fragment(Some(page)))) =
                self.router.ask_replica(node, shard, request).await
            {
                return page.resume.as_ref().is_none_or(|key| body.from < *key).then_some(*page);
            }
            failed = node;
        }
        None
    }

    /// Returns the reader for a request of another node.
    pub fn fragment_reader(self: &Rc<Self>, body: &FragmentBody) -> FragmentReader {
        let isolation = Isolation::RepeatableRead;
        let options = TxnOptions { isolation, read_only: true, ..TxnOptions::default() };
        let txn = Transaction::new(Rc::clone(self), body.txn, options);
        txn.state.borrow_mut().at = body.at;
        txn.state.borrow_mut().start = body.at;
        FragmentReader(txn)
    }
}

/// Reads under the id of another node's transaction, so that its reads do not push the commit of that transaction.
/// It may outlast that commit, and then finds the rows of the commit at its own timestamp.
pub struct FragmentReader(pub Transaction);

impl Drop for FragmentReader {
    fn drop(&mut self) {
        // Only the other node ends the transaction.
        self.0.state.borrow_mut().phase = Phase::Ended;
    }
}

impl Transaction {
    /// Records that other nodes read a span for a command. Returns the timestamp at which they must read.
    ///
    /// # Errors
    ///
    /// As [`Self::begin_statement`].
    pub async fn delegate_read(
        &self,
        index_ref: IndexRef,
        span: &Span,
        command: CommandNumber,
    ) -> Result<Timestamp, TxnError> {
        let at = self.read_point(command).await?.at;
        for (shard, _) in self.shard_hashes(index_ref) {
            self.count_read(shard, true);
            if !self.options.read_only {
                self.state.borrow_mut().reads.note(shard, index_ref, span.clone(), at);
            }
        }
        Ok(at)
    }
}
