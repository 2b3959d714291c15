//! What backups need from a leader: the versions between two timestamps, and a horizon that waits for them.

use bytes::Bytes;

use super::error::ReplicaError;
use super::read::stored;
use super::replica::Replica;
use super::request::{HistoryBody, ShardResponse};
use super::reservation::ReadTarget;
use crate::mvcc::read::expect_rows;
use crate::mvcc::version;
use crate::storage::port::{Family, ReadRequest};
use crate::storage::provisional::BatchReader;
use shardforge_base::id::TxnId;
use shardforge_base::key::Key;
use shardforge_base::timestamp::Timestamp;

/// A row in the system table of replication slots. All versions after its timestamp (8 bytes, big-endian) remain.
pub const KEPT_HISTORY: Key = Key(Bytes::from_static(&[0, 0, 0, 19, 0, 0, 0, 0, 1]));

impl Replica {
    pub(super) async fn history(&self, body: &HistoryBody) -> Result<ShardResponse, ReplicaError> {
        let HistoryBody { family, ref span, after, up_to, includes_older } = *body;
        let term = self.enter().await?;
        let all = HistoryBody::all_tables();
        self.admit_read(term, ReadTarget::Span(&all), up_to, TxnId::default()).await?;
        self.leader.borrow_mut().tscache.raise_span(&all, up_to, None);
        self.wait_for_span(term, &all, up_to).await?;
        let request = ReadRequest::History {
            family,
            span: span.clone(),
            after: if includes_older { Timestamp::ZERO } else { after },
            up_to,
        };
        let (reply, _) =
            self.read_filtered(term, request, BatchReader::of(TxnId::default()), up_to).await?;
        self.check_age(after.min(up_to).next())?;
        let (rows, resume, _) = expect_rows(reply);
        let rows = rows.into_iter().map(|(key, version)| (Key(key), stored(version))).collect();
        Ok(ShardResponse::Rows { rows, tokens: Vec::new(), resume })
    }

    /// Returns the timestamp of [`KEPT_HISTORY`], or the highest one without that row.
    pub(super) async fn kept_history(&self, term: u64) -> Result<Timestamp, ReplicaError> {
        let commits = self.ports.machine.commits();
        if let Some((_, kept)) =
            self.leader.borrow().reports.kept.filter(|cached| cached.0 == commits)
        {
            return Ok(kept);
        }
        let found = self
            .newest_of_keys(term, Family::Data, &[KEPT_HISTORY], Timestamp::MAX)
            .await?
            .pop()
            .flatten();
        let bytes = found.and_then(|stored_version| {
            version::split(&stored_version.value).ok()?.1.try_into().ok()
        });
        let kept = bytes.map(u64::from_be_bytes).map_or(Timestamp::MAX, Timestamp);
        self.leader.borrow_mut().reports.kept = Some((commits, kept));
        Ok(kept)
    }
}
