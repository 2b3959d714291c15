//! Serves requests and passes them with their responses to the node's inspector.
//!
//! A read without a request is passed as the `Get` or `Scan` that it replaces.

use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;

use shardforge_base::key::{Key, Span};
use shardforge_base::routing::IndexRef;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::replica::error::ReplicaError;
use shardforge_kv::replica::range_cache::RowRef;
use shardforge_kv::replica::replica::Replica;
use shardforge_kv::replica::request::{
    GetBody, KeyRead, LockMode, RequestBody, ScanBody, ShardRequest, ShardResponse, SpanRead,
    StoredVersion, Wait,
};
use shardforge_kv::txn::inspector::Inspector;

type Answer = Result<ShardResponse, ReplicaError>;

/// Passes on the response of `serving`, which must not have been polled.
#[cold]
pub(super) fn serve(
    inspector: Rc<dyn Inspector>,
    replica: Rc<Replica>,
    request: Rc<ShardRequest>,
    serving: LocalBoxFuture<'static, Answer>,
) -> LocalBoxFuture<'static, Answer> {
    Box::pin(async move {
        let arrival = inspector.arrived(&replica);
        let body = match &request.body {
            RequestBody::Early(read) => read,
            body => body,
        };
        serving.await.inspect(|response| inspector.served(&replica, arrival, body, response))
    })
}

/// As [`Replica::try_serve`].
#[cold]
pub(super) fn try_serve(
    inspector: &dyn Inspector,
    replica: &Replica,
    request: &ShardRequest,
) -> Option<Answer> {
    let arrival = inspector.arrived(replica);
    let answer = replica.try_serve(request)?;
    Some(answer.inspect(|response| inspector.served(replica, arrival, &request.body, response)))
}

/// As [`Replica::try_read`].
#[cold]
pub(super) fn try_read(
    inspector: &dyn Inspector,
    replica: &Replica,
    read: &KeyRead<'_>,
) -> Option<Option<StoredVersion>> {
    let version = replica.try_read(read)?;
    let request = RequestBody::Get(GetBody {
        txn: read.reader,
        index_ref: IndexRef::default(),
        keys: vec![read.key.clone()],
        at: read.at,
        last_batch: Timestamp::MAX,
        lock: LockMode::None,
        wait: Wait::No,
    });
    let response = ShardResponse::Versions { versions: vec![version.clone()], tokens: Vec::new() };
    inspector.served(replica, inspector.arrived(replica), &request, &response);
    Some(version)
}

/// As [`Replica::try_scan`].
#[cold]
pub(super) fn try_scan(
    inspector: &dyn Inspector,
    replica: &Replica,
    read: &SpanRead<'_>,
    visit: &mut dyn FnMut(RowRef<'_>),
) -> Option<Option<Span>> {
    let mut rows = Vec::new();
    let resume = replica.try_scan(read, &mut |row| {
        let value = Bytes::copy_from_slice(row.value);
        rows.push((Key::from(row.key.to_vec()), StoredVersion { at: row.at, value }));
        visit(row);
    })?;
    let request = RequestBody::Scan(ScanBody {
        txn: read.reader,
        index_ref: IndexRef::default(),
        span: read.span.clone(),
        at: read.at,
        last_batch: Timestamp::MAX,
        reverse: read.reverse,
        rows_max: u32::MAX,
        lock: LockMode::None,
        only_reads: true,
    });
    let response = ShardResponse::Rows { rows, tokens: Vec::new(), resume: resume.clone() };
    inspector.served(replica, inspector.arrived(replica), &request, &response);
    Some(resume)
}
