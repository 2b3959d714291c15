//! Client of the timestamp oracle. It sends one request at a time for all transactions of a cell.
//!
//! Transactions that ask while a request is in progress wait for the next one. So a timestamp is always granted after
//! it was asked for, and the order of timestamps agrees with real time.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;

use super::error::TxnError;
use super::router::{Repeat, Router, SendError};
use crate::knob;
use crate::replica::ports::OtherShards;
use crate::replica::request::{Grant, RequestBody, ShardResponse, TimestampBody};
use crate::step::channel::oneshot;
use shardforge_base::id::{SYSTEM_SHARD, ShardId};
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;

type Granted = Result<Grant, TxnError>;
/// Waiting callers, each with its lowest acceptable timestamp.
type Waiting = Vec<(Timestamp, oneshot::Sender<Granted>)>;

#[derive(Default)]
struct State {
    is_requesting: bool,
    waiting: Waiting,
}

/// The oracle's client in one cell.
pub struct OracleClient {
    me: Weak<Self>,
    router: Rc<Router>,
    state: RefCell<State>,
    /// The highest catalog version of all grants, and when the last one was requested.
    catalog: Cell<(u64, Mono)>,
    /// About the shortest of the recent times for a grant. Zero if the oracle is in this cell.
    round_trip: Cell<Duration>,
}

impl OracleClient {
    /// Creates a client that sends its requests through `router`.
    pub fn new(router: Rc<Router>) -> Rc<Self> {
        let (state, catalog, round_trip) = Default::default();
        Rc::new_cyclic(|me| Self { me: me.clone(), router, state, catalog, round_trip })
    }

    /// Returns a new timestamp of at least `at_least`.
    ///
    /// # Errors
    ///
    /// [`TxnError::Unavailable`] if there is none at the deadline.
    pub async fn grant(&self, at_least: Timestamp, deadline: Mono) -> Granted {
        if let Some(granted) = self.try_grant(at_least) {
            return Ok(granted);
        }
        let (sender, answer) = oneshot::channel();
        let begin = {
            let mut state = self.state.borrow_mut();
            let begin = !std::mem::replace(&mut state.is_requesting, true);
            if !begin {
                state.waiting.push((at_least, sender));
                None
            } else {
                Some(sender)
            }
        };
        if let (Some(sender), Some(me)) = (begin, self.me.upgrade()) {
            let request = Box::pin(me.clone().request_many(1, at_least));
            let batch = vec![(at_least, sender)];
            self.router.clock().spawn_detached(me.serve_waiting(batch, request));
        }
        match self.router.clock().timeout_at(deadline, answer).await {
            Ok(Ok(granted)) => granted,
            Ok(Err(_)) | Err(_) => Err(unavailable()),
        }
    }

    /// As [`Self::grant`], without waiting. Returns `None` if the oracle is on another node or a request is in
    /// progress.
    pub fn try_grant(&self, at_least: Timestamp) -> Option<Grant> {
        if self.state.borrow().is_requesting {
            return None;
        }
        let body = RequestBody::Timestamp(TimestampBody { count: 1, at_least, hold: None });
        match self.router.try_send(SYSTEM_SHARD, body) {
            Some(Ok(ShardResponse::Granted(grant))) => {
                Some(self.noted(grant, self.router.clock().now().mono))
            }
            Some(_) | None => None,
        }
    }

    /// Returns the last of some consecutive timestamps. With `hold` the oracle then delays other requests for a short time, so
    /// that a transaction that changes the catalog can commit at the newest timestamp.
    ///
    /// # Errors
    ///
    /// [`TxnError::Unavailable`] if there is none at the deadline.
    pub async fn grant_last(&self, body: TimestampBody, deadline: Mono) -> Granted {
        let others = u64::from(body.count.saturating_sub(1));
        let grant = self.request(body, deadline).await?;
        Ok(Grant { first: Timestamp(grant.first.0 + others), ..grant })
    }

    async fn request(&self, body: TimestampBody, deadline: Mono) -> Granted {
        let body = RequestBody::Timestamp(body);
        let asked = self.router.clock().now().mono;
        match self.router.send(SYSTEM_SHARD, body, Repeat::Freely, deadline).await {
            Ok(ShardResponse::Granted(grant)) => Ok(self.noted(grant, asked)),
            Ok(_) => Err(TxnError::Unavailable(
                "unexpected response from the timestamp oracle".to_owned(),
            )),
            Err(SendError::Refused(error)) => Err(TxnError::from_refusal(error)),
            Err(SendError::Unavailable | SendError::Lost) => Err(unavailable()),
        }
    }

    async fn request_many(self: Rc<Self>, count: u32, at_least: Timestamp) -> Granted {
        let deadline = self.router.clock().now().mono + knob::timestamp_timeout();
        self.request(TimestampBody { count, at_least, hold: None }, deadline).await
    }

    /// Waits for the response to a first request, then sends further requests until no caller waits.
    async fn serve_waiting(
        self: Rc<Self>,
        mut batch: Waiting,
        request: Pin<Box<impl Future<Output = Granted>>>,
    ) {
        let mut granted = request.await;
        loop {
            for (number, (_, sender)) in (0u64..).zip(batch) {
                let _ = sender.send(
                    granted
                        .clone()
                        .map(|grant| Grant { first: Timestamp(grant.first.0 + number), ..grant }),
                );
            }
            batch = {
                let mut state = self.state.borrow_mut();
                state.waiting.retain(|(_, sender)| !sender.is_closed());
                let len = state.waiting.len().min(knob::timestamp_batch_max());
                if len == 0 {
                    state.is_requesting = false;
                    return;
                }
                state.waiting.drain(..len).collect()
            };
            let count = u32::try_from(batch.len()).unwrap_or(u32::MAX);
            let at_least = batch.iter().map(|(floor, _)| *floor).max().unwrap_or_default();
            granted = self.clone().request_many(count, at_least).await;
        }
    }
}

impl OracleClient {
    /// Returns the newest catalog version, or `None` if the last grant is too old to show it.
    pub fn leased_catalog_version(&self) -> Option<u64> {
        let (version, asked) = self.catalog.get();
        (self.router.clock().now().mono.since(asked) < knob::catalog_lease()).then_some(version)
    }

    /// Returns a catalog version that contains every change for which `TxnSource::await_catalog_leases` has returned.
    pub async fn catalog_version(&self, deadline: Mono) -> Result<u64, TxnError> {
        match self.leased_catalog_version() {
            Some(version) => Ok(version),
            None => Ok(self.grant(Timestamp::ZERO, deadline).await?.catalog_version),
        }
    }

    /// Keeps the catalog version of a grant that was requested at `asked`.
    pub(super) fn noted(&self, grant: Grant, asked: Mono) -> Grant {
        let (version, last) = self.catalog.get();
        self.catalog.set((version.max(grant.catalog_version), last.max(asked)));
        let taken = self.router.clock().now().mono.since(asked);
        self.round_trip
            .update(|known| if known.is_zero() { taken } else { taken.min(known + known / 8) });
        grant
    }

    /// Returns about how long a grant takes.
    pub(super) fn round_trip(&self) -> Duration {
        self.round_trip.get()
    }
}

fn unavailable() -> TxnError {
    TxnError::Unavailable("no timestamp from the system shard".to_owned())
}

impl OtherShards for OracleClient {
    fn timestamp(&self) -> LocalBoxFuture<'static, Result<Timestamp, ()>> {
        let me = self.me.upgrade();
        Box::pin(async move {
            let me = me.ok_or(())?;
            let deadline = me.router.clock().now().mono + knob::timestamp_first_timeout();
            let granted = me.grant(Timestamp::ZERO, deadline).await;
            granted.map(|grant| grant.first).map_err(|_| ())
        })
    }

    fn ask(
        &self,
        shard: ShardId,
        body: RequestBody,
    ) -> LocalBoxFuture<'static, Result<ShardResponse, ()>> {
        let router = Rc::clone(&self.router);
        Box::pin(async move {
            let deadline = router.clock().now().mono + knob::timestamp_timeout();
            router.send(shard, body, Repeat::Freely, deadline).await.map_err(|_| ())
        })
    }
}
