//! Recognises a start from an old copy of the data directory, and stops a node whose committed entries a leader lacks.
//!
//! Each node reports a [`DiskMark`] with its heartbeats, and its peers store the newest one. After a start it asks each peer for
//! that mark. If its disk has never reached the mark, the disk is old, and the replicas recover as after a loss of entries
//! (`raft::vote_recovery`). If no peer with such a mark runs, the shards can fork (`raft::fork`).
//!
//! # Invariants
//!
//! * Until a peer's mark is checked, its Raft messages are dropped, and it gets no newer mark.
//! * An old disk is recorded durably before that check ends.
//! * A node that has found a fork takes no further part in its cluster, and does not start in it again.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::boot::{self, meta};
use super::effect::{HaltReason, LogLevel};
use super::host::ShardHost;
use super::identity::{Identity, KEY_INCARNATION, KEY_MARKS, KEY_STARTS};
use super::message::{DiskMark, PeerMessage};
use super::shared::Shared;
use super::{links, replicas};
use shardforge_base::id::{ClusterId, Incarnation, NodeId};
use shardforge_base::time::Mono;
use shardforge_kv::raft::message::{RaftMessage, RaftRequest};
use shardforge_kv::storage::log::{LogRecord, NODE, Verdict};

/// So many starts, and the marks of so many peers, fit into a node record.
const MARKS_MAX: usize = 100;
/// The marks of peers are stored at each new incarnation, and otherwise at most once in this time.
const STORE_EVERY: Duration = Duration::from_secs(5);
/// They are not stored for fewer batches. Storing adds batches, so idle nodes would keep each other writing.
const STORE_BATCHES_MIN: u64 = 8;
/// The broken end of a log may have had so many batches without a readable header.
const UNREADABLE_BATCHES: u64 = 16;
/// The alarm lasts so long after the recovery.
const ALARM: Duration = Duration::from_secs(600);
/// A node halts so long after it has recorded a fork. The other side needs that time for an election.
const WITHDRAWAL: Duration = Duration::from_secs(3);
const POLL_EVERY: Duration = Duration::from_millis(10);

/// The durable record of a node's starts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct StartHistory {
    /// The newest starts, each with its first incarnation and its last batch.
    starts: Vec<DiskMark>,
    /// Marks of earlier incarnations are too old for `starts`, or a recovery has covered them.
    checks_from: Incarnation,
    /// Whether the disk was old, and some replica has not recovered yet.
    is_recovering: bool,
    /// The cluster in which a replica has found a fork, and a sentence for the operator.
    fork: Option<(ClusterId, String)>,
}

impl StartHistory {
    /// Adds a start. The disk has the batches of the previous one up to `last_batch`.
    fn begin(&mut self, start: DiskMark, last_batch: u64) {
        if let Some(previous) = self.starts.last_mut() {
            previous.batch = last_batch;
        }
        self.starts.push(DiskMark { batch: u64::MAX, ..start });
        if MARKS_MAX < self.starts.len() {
            self.starts.remove(0);
            self.checks_from = self.checks_from.max(self.starts[0].incarnation);
        }
    }

    fn has_reached(&self, mark: DiskMark) -> bool {
        mark.incarnation < self.checks_from
            || self.starts.iter().any(|end| end.start == mark.start && mark.batch <= end.batch)
    }
}

/// The marks of this node and of its peers.
#[derive(Default)]
pub(super) struct DiskWatch {
    history: StartHistory,
    /// The random id of this start.
    start: u64,
    /// The last batch of the log that is durable.
    pub(super) durable_batch: u64,
    /// Whether the node has belonged to a cluster before this start.
    has_past: bool,
    /// The peers whose mark of this node is checked.
    checked: BTreeSet<NodeId>,
    /// Whether an old disk is being recorded.
    pub(super) is_recording: bool,
    /// Whether the record of a fork is durable, so that the node cannot return.
    has_withdrawn: bool,
    marks: BTreeMap<NodeId, DiskMark>,
    stored_marks: BTreeMap<NodeId, DiskMark>,
    stored_at: Mono,
    alarm_until: Mono,
}

impl DiskWatch {
    /// Whether the mark that a peer has of this node is checked.
    pub(super) fn has_checked(&self, peer: NodeId) -> bool {
        !self.has_past || self.checked.contains(&peer)
    }

    /// Whether the replicas may process the messages of a peer.
    pub(super) fn admits(&self, peer: NodeId) -> bool {
        self.has_checked(peer) && !self.is_recording
    }

    /// Whether a replica has found a fork, so that the node halts soon.
    pub(super) fn has_forked(&self) -> bool {
        self.history.fork.is_some()
    }

    /// Whether replicas from an old disk are recovering.
    pub(super) fn is_recovering(&self) -> bool {
        self.history.is_recovering
    }
}

/// Returns the record of a new start with a random id. `last_batch` is the end of the recovered log.
///
/// # Errors
///
/// If a replica has found a fork before.
pub(super) fn begin(
    shared: &Shared,
    identity: &Identity,
    start: u64,
    last_batch: u64,
    verdict: &Verdict,
) -> Result<LogRecord, HaltReason> {
    let mut history = identity.history.clone();
    if let Some((cluster, reason)) = history.fork.take()
        && cluster == shared.membership.borrow().cluster_id()
    {
        return Err(HaltReason::DataDirectory(reason));
    }
    // The log has reported this loss, so it is no sign of an old disk.
    let lost_batches = match verdict {
        Verdict::Clean | Verdict::AbsentTail => 0,
        Verdict::TornTail(torn) => torn.batches + UNREADABLE_BATCHES,
        Verdict::Damaged(_) => UNREADABLE_BATCHES,
    };
    history.begin(
        DiskMark { incarnation: shared.incarnation.get(), batch: 0, start },
        last_batch + lost_batches,
    );
    let record = meta(KEY_STARTS, &history);
    shared.disk_watch.replace(DiskWatch {
        history,
        start,
        has_past: identity.cluster.is_some(),
        marks: identity.marks.clone(),
        stored_marks: identity.marks.clone(),
        ..DiskWatch::default()
    });
    Ok(record)
}

/// Sends this node's mark to a peer. Asks for the earlier one instead while that is not checked.
pub(super) fn exchange(shared: &Shared, peer: NodeId) {
    let watch = shared.disk_watch.borrow();
    if watch.has_checked(peer) {
        let mark = DiskMark {
            incarnation: shared.incarnation.get(),
            batch: watch.durable_batch,
            start: watch.start,
        };
        shared.send(peer, &PeerMessage::MarkReached(mark));
    } else if !watch.is_recording {
        shared.send(peer, &PeerMessage::MarkWanted { start: watch.start });
    }
}

/// Keeps the mark of a peer, and stores all marks if that is due.
pub(super) fn keep(shared: &Shared, peer: NodeId, mark: DiskMark) {
    let mut watch = shared.disk_watch.borrow_mut();
    let newest = watch.marks.entry(peer).or_insert(mark);
    *newest = mark.max(*newest);
    store_marks(shared, &mut watch);
}

fn store_marks(shared: &Shared, watch: &mut DiskWatch) {
    let now = shared.step.now().mono;
    let is_due = watch.marks.iter().take(MARKS_MAX).any(|(peer, mark)| {
        watch.stored_marks.get(peer).is_none_or(|stored| {
            let has_advanced = STORE_BATCHES_MIN <= mark.batch.saturating_sub(stored.batch);
            stored.incarnation < mark.incarnation
                || (has_advanced && watch.stored_at + STORE_EVERY <= now)
        })
    });
    if is_due {
        watch.marks.retain(|peer, _| shared.membership.borrow().peers.contains_key(peer));
        watch.stored_marks = watch.marks.clone().into_iter().take(MARKS_MAX).collect();
        watch.stored_at = now;
        shared.outbox.append(NODE, [meta(KEY_MARKS, &watch.stored_marks)], None);
    }
}

/// Sends a peer the newest mark that it has reported.
pub(super) fn answer(shared: &Shared, peer: NodeId, start: u64) {
    let mark = shared.disk_watch.borrow().marks.get(&peer).copied();
    let incarnation =
        shared.membership.borrow().peers.get(&peer).map(|state| state.window.incarnation());
    shared.send(
        peer,
        &PeerMessage::MarkKnown { start, mark, incarnation: incarnation.unwrap_or_default() },
    );
}

/// Checks the mark and the incarnation that a peer has of this node. Begins the recovery if the disk is behind them.
pub(super) fn check(
    shared: &Rc<Shared>,
    peer: NodeId,
    start: u64,
    mark: Option<DiskMark>,
    incarnation: Incarnation,
) {
    let mut watch = shared.disk_watch.borrow_mut();
    if start != watch.start || watch.has_checked(peer) || watch.is_recording {
        return;
    }
    if incarnation <= shared.incarnation.get()
        && mark.is_none_or(|mark| watch.history.has_reached(mark))
    {
        watch.checked.insert(peer);
        drop(watch);
        return exchange(shared, peer);
    }
    watch.is_recording = true;
    let message = format!(
        "old disk: {peer} has a later state of this node on record; recovering from peers, voting disabled"
    );
    shared.log(LogLevel::Warn, message);
    let used = mark.map_or(incarnation, |mark| mark.incarnation.max(incarnation));
    shared.step.spawn_detached(recover(Rc::clone(shared), used));
}

/// Distrusts all replicas, and begins an incarnation after the `used` one. The peer's next answer then passes the check.
async fn recover(shared: Rc<Shared>, used: Incarnation) {
    while !shared.replicas.are_open.get() {
        shared.step.sleep(POLL_EVERY).await;
    }
    let used = used.max(shared.incarnation.get());
    let next = Incarnation(used.0.saturating_add(1));
    shared.disk_watch.borrow_mut().history.is_recovering = true;
    for host in shared.all_hosts() {
        host.group.distrust(next);
        boot::log_end_of_recovery(&shared, &host);
    }
    // The vote file may be durable before the records of the replicas. So the mark is covered only in a second step.
    let history = meta(KEY_STARTS, &shared.disk_watch.borrow().history);
    shared.persist(NODE, vec![history]).await;
    shared.disk_watch.borrow_mut().history.checks_from = next;
    let history = meta(KEY_STARTS, &shared.disk_watch.borrow().history);
    shared.persist(NODE, vec![history, meta(KEY_INCARNATION, &next)]).await;
    boot::use_incarnation(&shared, next);
    shared.all_hosts().iter().for_each(|host| host.replica.coordinator_dead(shared.me(), used));
    shared.disk_watch.borrow_mut().is_recording = false;
}

/// Does the periodic work, and returns the text of the alarm if there is one.
pub(super) fn examine(shared: &Rc<Shared>) -> Option<String> {
    let hosts = shared.all_hosts();
    for host in &hosts {
        host.group.record_commit();
        stop_at_fork(shared, host);
    }
    let now = shared.step.now().mono;
    let mut watch = shared.disk_watch.borrow_mut();
    store_marks(shared, &mut watch);
    if watch.history.is_recovering {
        watch.alarm_until = now + ALARM;
        // The children of a shard that was split or merged may have existed on the lost disk too.
        let has_recovered = |host: &Rc<ShardHost>| {
            host.group.is_trusted() && shared.topology().shards.contains_key(&host.shard)
        };
        if watch.is_recording || !shared.serving.get() || !hosts.iter().all(has_recovered) {
            return Some(
                "this node has started from an old disk, and needs the other replicas to recover"
                    .to_owned(),
            );
        }
        watch.history.is_recovering = false;
        shared.outbox.append(NODE, [meta(KEY_STARTS, &watch.history)], None);
    }
    (now < watch.alarm_until)
        .then(|| "this node has started from an old disk, and votes again".to_owned())
}

/// Records the fork that a replica has found, and halts the node after its withdrawal.
fn stop_at_fork(shared: &Rc<Shared>, host: &ShardHost) {
    let history = &mut shared.disk_watch.borrow_mut().history;
    let Some((peer, entry)) = host.group.fork().filter(|_| history.fork.is_none()) else {
        return;
    };
    let reason = format!(
        "{}: {peer} lacks the committed entry {entry}, probably because a node has started from an old disk. \
         Keep this directory, it may have the last copy of acknowledged writes: see the guide \"Recover from an old disk\"",
        host.shard
    );
    history.fork = Some((shared.membership.borrow().cluster_id(), reason.clone()));
    let node = Rc::clone(shared);
    let record = meta(KEY_STARTS, history);
    shared.step.spawn_detached(async move {
        node.persist(NODE, vec![record]).await;
        node.disk_watch.borrow_mut().has_withdrawn = true;
        node.step.sleep(WITHDRAWAL).await;
        node.halt(HaltReason::DataDirectory(reason));
    });
}

/// Handles a message after a fork. A peer from an old disk votes only if no voter has a longer log, and this node never returns.
/// So it reports empty logs and no mark, once its record of the fork is durable.
pub(super) fn answer_after_fork(shared: &Shared, from: NodeId, message: &PeerMessage) {
    match *message {
        PeerMessage::Ping(incarnation, sent) => links::answer(shared, from, incarnation, sent),
        _ if !shared.disk_watch.borrow().has_withdrawn => {}
        PeerMessage::MarkWanted { start } => {
            let incarnation = Incarnation::default();
            shared.send(from, &PeerMessage::MarkKnown { start, mark: None, incarnation });
        }
        PeerMessage::Raft(shard, RaftMessage::Request { id, request: RaftRequest::LogEnd }) => {
            replicas::report_empty_log(shared, from, shard, id);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_has_reached_only_the_marks_of_its_own_starts() {
        let mark =
            |number, start, batch| DiskMark { incarnation: Incarnation(number), batch, start };
        let mut history = StartHistory::default();
        (1..=200).for_each(|number| history.begin(mark(number, number, 0), 10 * number));
        assert!(history.has_reached(mark(199, 199, 2_000)));
        assert!(!history.has_reached(mark(199, 199, 2_001)), "a copy of a running node");
        assert!(!history.has_reached(mark(150, 7_777, 0)), "further starts hide no lost one");
        assert!(history.has_reached(mark(100, 100, 1_000)), "the start is no longer stored");
    }
}
