//! Stops the node in order: sessions end, stores are flushed, then the node halts.
//!
//! A session ends at the moment that disturbs its client least. See `docs/decisions/1182-planned-restarts.md`.

use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use super::super::effect::{HaltReason, LogLevel};
use super::super::shared::Shared;
use super::call::{Reply, refused};
use crate::node::cells::publish;
use crate::node::{monitor, topology};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::time::Mono;
use shardforge_kv::knob;
use shardforge_kv::shard::topology::{NodeState, Topology};
use shardforge_kv::txn::source::TxnSource;
use shardforge_session::instance::Instance;

/// Interval of the progress reports.
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// A connection that is idle for this time is probably in a pool. Pools that skip their test after a recent use test it again by then.
const POOLED_AFTER: Duration = Duration::from_secs(1);
/// Time in which the sessions with unfinished transactions roll them back, and release their locks.
const ROLLBACK_WAIT: Duration = Duration::from_millis(500);
/// Time in which a removed node answers a call for its own removal.
const LAST_ANSWERS: Duration = Duration::from_millis(500);

/// A way to end sessions, and the time that they get for it.
type SessionStep = (fn(&Instance), Duration);

/// Stops the node. The answer is followed by `Effect::Halt`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Drain;

/// What a node that drains is waiting for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DrainProgress {
    /// The end of this number of sessions.
    Sessions(usize),
    /// The flush of this number of stores.
    Stores(usize),
}

impl fmt::Display for DrainProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sessions(count) => write!(f, "open sessions: {count}"),
            Self::Stores(count) => write!(f, "stores to flush: {count}"),
        }
    }
}

impl Drain {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        if !begin(shared) {
            return reply.answer(Err(refused("the node is already draining")));
        }
        let shared = Rc::clone(shared);
        shared.step.clone().spawn_detached(async move {
            drain(&shared, |progress| reply.progress(progress)).await;
            reply.answer(Ok(()));
            shared.halt(HaltReason::Drained);
        });
    }
}

/// Drains a node that has no replica left, records that it is removed, and halts it. Does nothing if it is draining already.
pub(in super::super) fn stop(shared: &Rc<Shared>, reason: HaltReason) {
    if begin(shared) {
        let shared = Rc::clone(shared);
        shared.step.clone().spawn_detached(async move {
            drain(&shared, |_| ()).await;
            shared.step.sleep(LAST_ANSWERS).await;
            let remove = |topology: &mut Topology| {
                topology.set_state(shared.me(), NodeState::Removed);
                Ok(())
            };
            // After a failure the other nodes do this, because this one becomes silent.
            let _ = topology::edit(&shared, remove).await;
            shared.halt(reason);
        });
    }
}

/// Refuses new clients. Returns `false` if that was done before.
fn begin(shared: &Shared) -> bool {
    if shared.draining.replace(true) {
        return false;
    }
    if let Some(instance) = &*shared.instance.borrow() {
        let message = "the database system is shutting down";
        instance.refuse(SqlError::new(sqlstate::ADMIN_SHUTDOWN, message));
    }
    publish::service(shared, false);
    // The node may halt before its next heartbeat. With its last report, the others would hand their shards back to it.
    if shared.membership.borrow().cluster.is_some() {
        monitor::send_report(shared);
    }
    true
}

async fn drain(shared: &Rc<Shared>, on_progress: impl Fn(DrainProgress)) {
    shardforge_kv::mark!(DrainBegun);
    let mut reported = shared.step.now().mono;
    let mut report = |now: Mono, progress| {
        if REPORT_EVERY <= now.since(reported) {
            reported = now;
            on_progress(progress);
        }
    };

    // End the sessions that pools hold, then those between two transactions, then all. Each step has a time limit.
    let steps: [SessionStep; 3] = [
        (|instance| instance.retire_sessions(POOLED_AFTER), shared.config.drain_pool_wait),
        (|instance| instance.retire_sessions(Duration::ZERO), knob::drain_sessions_wait()),
        (Instance::stop_sessions, ROLLBACK_WAIT),
    ];
    for (end_sessions, wait) in steps {
        let Some(instance) = shared.instance.borrow().clone() else { break };
        end_sessions(&instance);
        let until = shared.step.now().mono + wait;
        while 0 < instance.session_count() && shared.step.now().mono < until {
            report(shared.step.now().mono, DrainProgress::Sessions(instance.session_count()));
            shared.step.sleep(Duration::from_millis(10)).await;
        }
    }
    if shared.txns.borrow().is_some() {
        // The audit records of the last sessions may still be in their cells. A stalled cell loses them.
        let barrier = shared.cells.ask_all(async |_: Rc<TxnSource>| ());
        let _ = shared.step.timeout(knob::broadcast_wait(), barrier).await;
    }

    // Transfer the leaderships, and wait a limited time until other nodes have them.
    let hosts = shared.all_hosts();
    let mut leaving: Vec<_> =
        hosts.iter().filter(|host| monitor::fail_over(shared, host).is_some()).collect();
    let until = shared.step.now().mono + knob::drain_transfer_wait();
    while !leaving.is_empty() && shared.step.now().mono < until {
        shared.step.sleep(Duration::from_millis(10)).await;
        leaving.retain(|host| host.group.leader().is_none_or(|leader| leader == shared.me()));
    }

    // Flush the stores.
    for (flushed, host) in hosts.iter().enumerate() {
        report(shared.step.now().mono, DrainProgress::Stores(hosts.len() - flushed));
        host.flush().await;
    }
    shared.log(LogLevel::Info, "drained".to_owned());
}
