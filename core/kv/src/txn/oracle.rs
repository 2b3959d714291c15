//! Client of the timestamp oracle. It sends the requests for all transactions of a cell: one at a time, or a few to a distant oracle.
//!
//! Transactions that ask while a request is in progress wait for the next one. So a timestamp is always granted after
//! it was asked for, and the order of timestamps agrees with real time.
//!
//! Some requests also ask for a catalog lease (`replica::catalog_lease`).

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;

use super::error::TxnError;
use super::router::{Repeat, Router, SendError};
use super::source::NodeTransactions;
use crate::knob;
use crate::replica::ports::OtherShards;
use crate::replica::request::{GetBody, Grant, RequestBody, ShardResponse, TimestampBody};
use crate::step::channel::oneshot;
use shardforge_base::id::{NodeId, SYSTEM_SHARD, ShardId};
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;

type Granted = Result<Grant, TxnError>;
/// A timestamp that is on its way.
pub(super) type PendingGrant = LocalBoxFuture<'static, Granted>;
/// Waiting callers, each with its lowest acceptable timestamp.
type Waiting = Vec<(Timestamp, oneshot::Sender<Granted>)>;

#[derive(Default)]
struct State {
    /// The tasks that send requests.
    requests: u32,
    /// Whether one of them has not taken its first callers yet.
    is_next_planned: bool,
    waiting: Waiting,
}

/// A lease is renewed after one part in so many of its time.
const RENEWAL_SHARE: u32 = 3;

/// The start of a request. A catalog lease in its response begins then.
#[derive(Clone, Copy)]
pub(super) struct RequestStart {
    at: Mono,
    /// The revocations that the node had received. A further one ends the lease, also if it overtakes the response.
    revocations: u64,
}

/// The oracle's client in one cell.
pub struct OracleClient {
    me: Weak<Self>,
    router: Rc<Router>,
    state: RefCell<State>,
    common: Arc<NodeTransactions>,
    /// The highest catalog version of all grants.
    catalog_version: Cell<u64>,
    lease: Cell<Option<RequestStart>>,
    /// Until when a task renews the lease without transactions. `None` if that task does not run.
    lease_wanted_until: Cell<Option<Mono>>,
    /// About the shortest of the recent times for a grant. Zero if the oracle is in this cell.
    round_trip: Cell<Duration>,
    /// The highest timestamp of all grants and commits.
    newest: Cell<Timestamp>,
    /// The highest lease epoch of all grants, and their highest timestamp.
    lease_epoch: Cell<(u64, Timestamp)>,
}

impl OracleClient {
    /// Creates a client that sends its requests through `router`.
    pub fn new(router: Rc<Router>, common: Arc<NodeTransactions>) -> Rc<Self> {
        let (state, catalog_version, round_trip, newest, lease_epoch) = Default::default();
        Rc::new_cyclic(|me| Self {
            me: me.clone(),
            router,
            state,
            common,
            catalog_version,
            lease: Cell::default(),
            lease_wanted_until: Cell::default(),
            round_trip,
            newest,
            lease_epoch,
        })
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
        self.request_grant(at_least, deadline).await
    }

    /// As [`Self::grant`]. The request is on its way before the result is polled.
    pub(super) fn request_grant(
        &self,
        at_least: Timestamp,
        deadline: Mono,
    ) -> impl Future<Output = Granted> + use<> {
        let (sender, answer) = oneshot::channel();
        let clock = self.router.clock().clone();
        let pause = {
            let state = &mut *self.state.borrow_mut();
            state.waiting.push((at_least, sender));
            let pause = self.pause_before_request(state);
            state.requests += u32::from(pause.is_some());
            state.is_next_planned |= pause.is_some();
            pause
        };
        if let Some((pause, me)) = pause.zip(self.me.upgrade()) {
            clock.spawn_detached(me.serve_waiting(pause));
        }
        async move {
            match clock.timeout_at(deadline, answer).await {
                Ok(Ok(granted)) => granted,
                Ok(Err(_)) | Err(_) => Err(unavailable()),
            }
        }
    }

    /// Returns when a further request starts, or `None` if a new caller must wait for one that is planned or in progress.
    fn pause_before_request(&self, state: &State) -> Option<Duration> {
        let round_trip = self.round_trip.get();
        let requests_max = knob::oracle_requests_max();
        match state.requests {
            _ if state.is_next_planned => None,
            0 => Some(Duration::ZERO),
            count if count < requests_max && knob::oracle_far() <= round_trip => {
                Some(round_trip / requests_max)
            }
            _ => None, // a response follows soon
        }
    }

    /// As [`Self::grant`], without waiting. Returns `None` if the oracle is on another node or a request is in
    /// progress.
    pub fn try_grant(&self, at_least: Timestamp) -> Option<Grant> {
        if 0 < self.state.borrow().requests {
            return None;
        }
        let asked = self.asked_now();
        let body =
            TimestampBody { at_least, lease_for: self.lease_for(asked), ..TimestampBody::ONE };
        match self.router.try_send(SYSTEM_SHARD, RequestBody::Timestamp(body)) {
            Some(Ok(ShardResponse::Granted(grant))) => Some(self.noted(grant, asked)),
            Some(_) | None => None,
        }
    }

    /// Returns the last of some consecutive timestamps. With `hold` the oracle then delays other requests for a short time, so
    /// that a transaction that changes the catalog can commit at the newest timestamp. The oracle's shard then tries `lock`, and
    /// the result has that response if it has succeeded.
    ///
    /// # Errors
    ///
    /// [`TxnError::Unavailable`] if there is none at the deadline.
    pub async fn grant_last(
        &self,
        body: TimestampBody,
        lock: Option<GetBody>,
        deadline: Mono,
    ) -> Result<(Grant, Option<Box<ShardResponse>>), TxnError> {
        let others = u64::from(body.count.saturating_sub(1));
        let (grant, locked) = self.request(body, lock, deadline).await?;
        if body.hold.is_some() {
            self.common.revocations.add(1);
        }
        Ok((Grant { first: Timestamp(grant.first.0 + others), ..grant }, locked))
    }

    async fn request(
        &self,
        body: TimestampBody,
        lock: Option<GetBody>,
        deadline: Mono,
    ) -> Result<(Grant, Option<Box<ShardResponse>>), TxnError> {
        let others = u64::from(body.count.saturating_sub(1));
        let asked = self.asked_now();
        let body = TimestampBody { lease_for: self.lease_for(asked), ..body };
        let body = match lock {
            Some(lock) => RequestBody::HoldAndLock(Box::new((body, lock))),
            None => RequestBody::Timestamp(body),
        };
        let (grant, locked) =
            match self.router.send(SYSTEM_SHARD, body, Repeat::Freely, deadline).await {
                Ok(ShardResponse::Granted(grant)) => (grant, None),
                Ok(ShardResponse::Begun(grant, locked)) => (grant, locked),
                Ok(_) => {
                    let what = "unexpected response from the timestamp oracle";
                    return Err(TxnError::Unavailable(what.to_owned()));
                }
                Err(SendError::Refused(error)) => return Err(TxnError::from_refusal(error)),
                Err(SendError::Unavailable | SendError::Lost) => return Err(unavailable()),
            };
        let last = Timestamp(grant.first.0 + others);
        self.lease_epoch.update(|known| known.max((grant.lease_epoch, last)));
        Ok((self.noted(grant, asked), locked))
    }

    /// Sends requests after a pause, until no caller waits.
    async fn serve_waiting(self: Rc<Self>, pause: Duration) {
        if !pause.is_zero() {
            self.router.clock().sleep(pause).await;
        }
        self.state.borrow_mut().is_next_planned = false;
        loop {
            let batch: Waiting = {
                let mut state = self.state.borrow_mut();
                state.waiting.retain(|(_, sender)| !sender.is_closed());
                let len = state.waiting.len().min(knob::timestamp_batch_max());
                if len == 0 {
                    state.requests -= 1;
                    return;
                }
                state.waiting.drain(..len).collect()
            };
            let count = u32::try_from(batch.len()).unwrap_or(u32::MAX);
            let at_least = batch.iter().map(|(floor, _)| *floor).max().unwrap_or_default();
            let deadline = self.router.clock().now().mono + knob::timestamp_timeout();
            let body = TimestampBody { count, at_least, ..TimestampBody::ONE };
            let granted = self.request(body, None, deadline).await.map(|(grant, _)| grant);
            for (number, (_, sender)) in (0u64..).zip(batch) {
                let numbered =
                    |grant: Grant| Grant { first: Timestamp(grant.first.0 + number), ..grant };
                let _ = sender.send(granted.clone().map(numbered));
            }
        }
    }
}

impl OracleClient {
    pub(super) fn asked_now(&self) -> RequestStart {
        RequestStart {
            at: self.router.clock().now().mono,
            revocations: self.common.revocations.get(),
        }
    }

    /// Whether the cell has a lease that is younger than `age` and was not revoked.
    fn has_lease_within(&self, age: Duration, now: RequestStart) -> bool {
        self.lease
            .get()
            .is_some_and(|lease| lease.revocations == now.revocations && now.at < lease.at + age)
    }

    /// Returns this node if a request should renew the lease.
    fn lease_for(&self, now: RequestStart) -> Option<NodeId> {
        (!self.has_lease_within(knob::catalog_lease() / RENEWAL_SHARE, now))
            .then(|| self.router.node())
    }

    /// Whether the catalog version and the lease epoch of [`Self::newest`] are the present ones.
    pub(super) fn has_lease(&self) -> bool {
        self.has_lease_within(knob::catalog_lease(), self.asked_now())
    }

    /// Renews the lease for some time, so that the next statement finds one. A lease from too far away would arrive after its end.
    pub(super) fn keep_lease(&self) {
        let clock = self.router.clock();
        if self.round_trip.get() < knob::catalog_lease()
            && self
                .lease_wanted_until
                .replace(Some(clock.now().mono + knob::catalog_lease_idle()))
                .is_none()
            && let Some(me) = self.me.upgrade()
        {
            clock.spawn_detached(me.renew_lease());
        }
    }

    async fn renew_lease(self: Rc<Self>) {
        let clock = self.router.clock();
        while self.lease_wanted_until.get().is_some_and(|until| clock.now().mono < until) {
            let now = self.asked_now();
            if self.lease_for(now).is_some() {
                // After a failure, statements ask the oracle themselves.
                let _ = self.grant(Timestamp::ZERO, now.at + knob::catalog_lease()).await;
            }
            clock.sleep_until(now.at + knob::catalog_lease() / RENEWAL_SHARE).await;
        }
        self.lease_wanted_until.set(None);
    }

    /// Returns the newest catalog version, or `None` if the cell has no lease.
    pub fn leased_catalog_version(&self) -> Option<u64> {
        self.has_lease().then(|| self.catalog_version.get())
    }

    /// Returns a catalog version that contains every committed change.
    pub async fn catalog_version(&self, deadline: Mono) -> Result<u64, TxnError> {
        match self.leased_catalog_version() {
            Some(version) => Ok(version),
            None => Ok(self.grant(Timestamp::ZERO, deadline).await?.catalog_version),
        }
    }

    /// Keeps the versions and the lease of a grant.
    pub(super) fn noted(&self, grant: Grant, asked: RequestStart) -> Grant {
        self.note_granted(grant.first);
        self.lease_epoch.update(|known| known.max((grant.lease_epoch, grant.first)));
        self.catalog_version.update(|known| known.max(grant.catalog_version));
        if grant.has_lease && self.lease.get().is_none_or(|lease| lease.at <= asked.at) {
            self.lease.set(Some(asked));
        }
        let taken = self.router.clock().now().mono.since(asked.at);
        self.round_trip
            .update(|known| if known.is_zero() { taken } else { taken.min(known + known / 8) });
        grant
    }

    /// Records a timestamp that the oracle has granted.
    pub(super) fn note_granted(&self, at: Timestamp) {
        self.newest.update(|known| known.max(at));
    }

    /// Returns the highest timestamp that this cell has seen, with the highest catalog version and lease epoch.
    pub(super) fn newest(&self) -> Grant {
        let lease_epoch = self.lease_epoch.get().0;
        Grant {
            first: self.newest.get(),
            catalog_version: self.catalog_version.get(),
            lease_epoch,
            has_lease: false,
        }
    }

    /// Returns the highest lease epoch that this cell has seen, and a timestamp up to which no later one has begun.
    pub(super) fn lease_epoch(&self) -> (u64, Timestamp) {
        self.lease_epoch.get()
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
    fn recall_leases(&self, epoch: u64) -> LocalBoxFuture<'static, Result<Timestamp, ()>> {
        let router = Rc::clone(&self.router);
        Box::pin(async move {
            let deadline = router.clock().now().mono + knob::timestamp_first_timeout();
            match router
                .send(SYSTEM_SHARD, RequestBody::RecallLeases(epoch), Repeat::Freely, deadline)
                .await
            {
                Ok(ShardResponse::Granted(grant)) => Ok(grant.first),
                Ok(_) | Err(_) => Err(()),
            }
        })
    }

    fn revoke_lease_of(&self, node: NodeId) -> LocalBoxFuture<'static, bool> {
        let router = Rc::clone(&self.router);
        Box::pin(async move {
            let answer =
                router.ask_replica(node, SYSTEM_SHARD, RequestBody::RevokeCatalogLease).await;
            answer == Some(Ok(ShardResponse::Done))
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
