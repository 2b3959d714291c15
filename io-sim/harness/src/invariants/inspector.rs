//! Connects the model with the nodes: passes their steps to its checks, and decides when a whole replica is compared.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::rc::Rc;

use shardforge_core::base::id::{NodeId, ShardId, TxnId};
use shardforge_core::base::key::{Key, Span};
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::node::Node;
use shardforge_core::raft::message::{LogEnd, RaftReply, RaftRequest, VoteAsk};
use shardforge_core::raft::{ApplyAnswer, ApplyEntry, RaftMessage};
use shardforge_core::replica::machine::Machine;
use shardforge_core::replica::replica::Replica;
use shardforge_core::replica::request::{
    CommitOutcome, GetBody, LockBody, LockMode, RequestBody as Request, ShardResponse as Response,
    SpillBody, StaleRead,
};
use shardforge_core::shard::placement::{NodeReports, Policy};
use shardforge_core::shard::topology::Topology;
use shardforge_core::storage::port::Family;
use shardforge_core::txn::inspector::{CommitReport, Inspector, RequestArrival};
use shardforge_io_sim::World;
use shardforge_io_sim::host::Host;

use super::model::{Model, Verdict, ensure};
use super::reads::Origin;
use super::stores::applied_index;
use crate::checker::converged::pairs_of;
use crate::finding::{Checker, Reporter, Violation};

/// Each input of a node pays for the comparison of so many versions. So the share of these checks in a run is constant.
const VERSIONS_PER_INPUT: usize = 4;
/// The cost of comparing an empty replica, and that of loading a pair of its state, in versions.
const REPLICA_COST: usize = 200;
const PAIR_COST: usize = 10;
/// A lock table with more keys is checked only together with its whole replica.
const LOCKS_CHECKED_MAX: usize = 32;

/// The model, and its first violation. No check runs after that, because the model may be incomplete.
#[derive(Default)]
struct Shared {
    model: RefCell<Model>,
    violation: RefCell<Option<Violation>>,
}

/// The inspector of one process.
#[derive(Default)]
struct Process {
    shared: Rc<Shared>,
    machine: NodeId,
    /// The replicas that have loaded their state since their last comparison.
    loaded: RefCell<BTreeSet<ShardId>>,
    /// The stores whose failed writes the last input has reported.
    failed: RefCell<Vec<ShardId>>,
    /// The ends of their logs with which replicas have taken part in elections in the last input.
    log_ends: RefCell<Vec<(ShardId, u64)>>,
    /// The replica that was last compared in its turn, and the part of its cost that is not paid yet.
    turn: Cell<(ShardId, usize)>,
}

/// Checks all nodes of a world from now on. The cluster must not be initialized yet.
pub fn watch(world: &mut World, reporter: &Reporter) {
    let reporter = reporter.clone();
    let shared = Rc::<Shared>::default();
    let mut processes = BTreeMap::<NodeId, (u64, Rc<Process>)>::new();
    world.observe(Box::new(move |hosts, id| {
        let Some((host, node)) = hosts.get(&id).and_then(|host| Some((host, host.node.as_ref()?)))
        else {
            return;
        };
        let (life, process) = processes.entry(id).or_default();
        if std::mem::replace(life, host.life) != host.life {
            *process =
                Rc::new(Process { shared: Rc::clone(&shared), machine: id, ..Process::default() });
            node.set_inspector(process.clone());
            host.cells.iter().for_each(|cell| cell.set_inspector(process.clone()));
            // Such a process repeats the numbers of requests until a peer has answered it.
            if host.old_disk_life == Some(host.life) {
                shared.model.borrow_mut().last_requests.remove(&host.member);
            }
            let is_elsewhere = |txn: &TxnId| txn.node.machine_number() != id.machine_number();
            shared.model.borrow_mut().snapshots.retain(|txn, _| is_elsewhere(txn));
        }
        process.after_input(host, node);
        if let Some(Violation { checker, what }) = &*shared.violation.borrow() {
            reporter.expect(false, *checker, || what.clone());
        }
    }));
}

impl Process {
    /// Runs a check. Its violation ends the run after the input, so that no task of the node is unwound.
    fn check(&self, subject: impl Display, check: impl FnOnce(&mut Model) -> Verdict) {
        if self.shared.violation.borrow().is_none()
            && let Err(Violation { checker, what }) = check(&mut self.shared.model.borrow_mut())
        {
            let what = format!("{subject} on {}: {what}", self.machine);
            self.shared.violation.replace(Some(Violation { checker, what }));
        }
    }

    fn after_input(&self, host: &Host, node: &Node) {
        self.check("the time", |model| {
            let granted = model.granted();
            model.time.observe(host, granted)
        });

        // A store must not be used after a failed write.
        for shard in self.failed.take() {
            self.check(shard, |_| {
                ensure!(
                    !node.uses_store(shard),
                    StoredState,
                    "the store is used after a failed write"
                );
                Ok(())
            });
        }

        // A replica must not take part in an election with a log that ends before its creation.
        for (shard, end) in self.log_ends.take() {
            let status = node.raft_status().into_iter().find(|(id, _)| *id == shard);
            let since = status.map_or(0, |(_, status)| status.since);
            self.check(shard, |_| {
                ensure!(
                    since <= end,
                    Recovery,
                    "a replica for index {since} offers a log up to {end} in an election"
                );
                Ok(())
            });
        }

        // Compare each newly loaded store with the model as soon as the node uses it.
        for shard in self.loaded.borrow_mut().extract_if(.., |shard| node.uses_store(*shard)) {
            self.check(shard, |model| compare(model, host, node, shard, &mut 0));
        }

        // Compare the other replicas in turn. The cost of one comparison determines the delay before the next.
        let (mut shard, mut cost) = self.turn.get();
        if cost == 0 {
            (shard, cost) =
                (host.stores.ids().find(|id| shard < *id).unwrap_or_default(), REPLICA_COST);
            self.check(shard, |model| compare(model, host, node, shard, &mut cost));
        }
        self.turn.set((shard, cost.saturating_sub(VERSIONS_PER_INPUT)));
    }
}

/// Compares a whole replica with the model.
fn compare(model: &mut Model, host: &Host, node: &Node, id: ShardId, cost: &mut usize) -> Verdict {
    let replica = node.replica(id).filter(|_| node.uses_store(id));
    let Some((replica, store)) = replica.zip(host.stores.store(id).ok()) else { return Ok(()) };
    let shard = model.shard(id);
    shard.hashes = shard.hashes.or_else(|| node.hashes(id));
    shard.closed = replica.closed_timestamp().unwrap_or_default().max(shard.closed);
    let pairs = pairs_of(store, Family::Meta);
    *cost += PAIR_COST * pairs.len() + replica.lock_table().len();
    let stored = Machine::load(id, &pairs)
        .map_err(|error| Violation::new(Checker::StoredState, error.to_string()))?;
    shard.check_store(store, &stored, cost)?;
    // The store lags until a failed write is reported.
    if stored.applied_position() == replica.machine().applied_position() {
        let part = replica.machine().difference(&stored);
        ensure!(
            part.is_none(),
            StoredState,
            "a restart would change the {}",
            part.unwrap_or_default()
        );
    }
    model.check_caches(&replica, cost)?;
    check_locks(&replica)
}

fn check_locks(replica: &Replica) -> Verdict {
    replica
        .lock_table()
        .inconsistency()
        .map_or(Ok(()), |what| Err(Violation::new(Checker::Locks, what)))
}

fn check_read(
    model: &mut Model,
    origin: Origin,
    request: &Request,
    response: &Response,
) -> Verdict {
    match (request, response) {
        (
            Request::Get(body) | Request::Stale(StaleRead::Get(body)),
            Response::Versions { versions, .. },
        ) => model.check_get(origin, body, versions),
        (Request::Lock(body), Response::Locks(answers)) => model.check_locks(origin, body, answers),
        (Request::BeginAndGet { read, target, .. }, Response::Begun(grant, Some(response))) => {
            let read = GetBody { at: grant.first, ..read.clone() };
            let request = match *target {
                Some(target) => Request::Lock(LockBody::new(read, target)),
                None => Request::Get(read),
            };
            check_read(model, origin, &request, response)
        }
        (
            Request::Scan(body) | Request::Stale(StaleRead::Scan(body)),
            Response::Rows { rows, resume, .. },
        ) => {
            let rows = rows
                .iter()
                .map(|(key, version)| (&key.0[..], (Some(version.at), &version.value[..])));
            match body.reverse {
                true => model.check_scan(origin, body, resume.as_ref(), rows.rev()),
                false => model.check_scan(origin, body, resume.as_ref(), rows),
            }
        }
        (
            Request::Block(body) | Request::Stale(StaleRead::Block(body)),
            Response::Block(rows, next),
        ) => {
            let rest = next.clone().map(|start| Span { start, ..body.span.clone() });
            let rows = rows.iter().map(|(key, value)| (key, (None, value)));
            model.check_scan(origin, body, rest.as_ref(), rows)
        }
        (Request::Refresh(body), Response::Refreshed(true)) => model.check_refresh(origin.0, body),
        (Request::WriteTimes(body), Response::WriteTimes(parts)) => {
            model.check_write_times(origin.0, body, |key| {
                let part = parts[..parts.partition_point(|(first, _)| first <= key)].last();
                part.map_or(Timestamp::ZERO, |(_, at)| *at)
            })
        }
        (Request::WrittenKeys(body), Response::WrittenKeys(from, keys)) => {
            model.check_write_times(origin.0, body, |key| listed(keys, key).max(*from))
        }
        (Request::WrittenSince(body_and_since), Response::WrittenKeys(from, keys)) => {
            let from = body_and_since.1.previous().max(*from);
            model.check_write_times(origin.0, &body_and_since.0, |key| listed(keys, key).max(from))
        }
        _ => Ok(()), // no read, or a refused one
    }
}

fn listed(keys: &[(Key, Timestamp)], key: &Key) -> Timestamp {
    keys.binary_search_by(|(listed_key, _)| listed_key.cmp(key))
        .map_or(Timestamp::ZERO, |at| keys[at].1)
}

impl Inspector for Process {
    fn arrived(&self, replica: &Replica) -> RequestArrival {
        let granted = self.shared.model.borrow().granted();
        RequestArrival { applied: applied_index(replica.machine()), granted }
    }

    fn served(
        &self,
        replica: &Replica,
        arrival: RequestArrival,
        request: &Request,
        response: &Response,
    ) {
        let id = replica.shard();

        // Compare the response with the model.
        self.check(id, |model| match (request, response) {
            (
                Request::Commit(body) | Request::Spill(SpillBody::Write { batch: body, .. }),
                Response::Commit(CommitOutcome::Done(at)),
            ) => model.check_writes(id, body, *at),
            (Request::Resolve(body), Response::Resolved(None)) => {
                let last = body.tried.iter().copied().max().unwrap_or_default();
                model.promise(id, Span::point(body.key.clone()), last, None);
                Ok(())
            }
            (Request::Timestamp(body), Response::Granted(grant)) => {
                model.check_grant(body, *grant, arrival.granted)
            }
            (_, Response::Horizon(horizon)) => {
                model.time.check_expiry(horizon.expired)?;
                model.check_horizon(replica, horizon.unused)
            }
            (Request::Release { txn }, _) => {
                ensure!(replica.lock_table().held_count(*txn) == 0, Locks, "{txn} keeps its locks");
                ensure!(
                    replica.lock_table().has_ended(*txn),
                    Locks,
                    "{txn} can lock after its end"
                );
                Ok(())
            }
            (Request::Beat(body), _) => {
                let is_watched = replica.last_heard().iter().any(|contact| contact.0 == body.node);
                ensure!(is_watched, Topology, "the silence of {} would go unnoticed", body.node);
                Ok(())
            }
            _ => check_read(model, (id, arrival.applied), request, response),
        });

        // Then check that the replica protects what was read, and that its lock table is consistent.
        self.check(id, |model| model.check_protection(replica, request));
        let is_lockless = matches!(
            request,
            Request::Timestamp(_) | Request::Get(GetBody { lock: LockMode::None, .. })
        );
        if !is_lockless && replica.lock_table().len() <= LOCKS_CHECKED_MAX {
            self.check(id, |_| check_locks(replica));
        }
    }

    fn applied(&self, machine: &Machine, entries: &[ApplyEntry], answers: &[ApplyAnswer]) {
        self.check(machine.shard(), |model| model.applied(machine, entries, answers));
    }

    fn closed(&self, replica: &Replica, at: Timestamp, index: u64) {
        self.check(replica.shard(), |model| {
            let shard = model.shard(replica.shard());
            let applied = applied_index(replica.machine());
            shard
                .closings
                .entry(at)
                .and_modify(|closing_index| *closing_index = index.min(*closing_index))
                .or_insert(index);
            let used = replica.closed_timestamp().unwrap_or_default();
            let needed = shard.closings.get(&used).copied().unwrap_or(0);
            ensure!(
                needed <= applied || model.inherits_closed(replica.shard(), used),
                ClosedTimestamps,
                "{used} is closed from entry {needed}, and used at entry {applied}"
            );
            Ok(())
        });
    }

    fn loaded(&self, shard: ShardId) {
        self.loaded.borrow_mut().insert(shard);
    }

    fn write_failed(&self, shard: ShardId) {
        self.failed.borrow_mut().push(shard);
    }

    fn placed(&self, topologies: [&Topology; 2], reports: &NodeReports, policy: &Policy) {
        self.check("placement", |_| super::placement::check(topologies, reports, policy));
    }

    fn asked(&self, node: NodeId, number: u64) {
        self.check("a request", |model| {
            let last = model.last_requests.insert(node, number).unwrap_or(0);
            ensure!(last < number, Monotonicity, "its number {number} follows {last}");
            Ok(())
        });
    }

    fn sent(&self, shard: ShardId, message: &RaftMessage) {
        if let RaftMessage::Request {
            request: RaftRequest::Vote(VoteAsk { last_log, .. }), ..
        }
        | RaftMessage::Reply {
            reply: RaftReply::Voted { granted: true, last_log, .. }, ..
        }
        | RaftMessage::Reply { reply: RaftReply::LogEnd(LogEnd { last_log, .. }), .. } = message
        {
            self.log_ends.borrow_mut().push((shard, last_log.map_or(0, |at| at.index)));
        }
    }

    fn began(&self, txn: TxnId, at: Timestamp) {
        self.check(txn, |model| {
            let same = model.snapshots.iter().find(|(_, other)| **other == at);
            ensure!(same.is_none(), Timestamps, "it begins at the timestamp of {same:?}");
            let unused = model.unused_by.get(&txn.node).copied().unwrap_or_default();
            ensure!(unused < at, OldVersions, "it begins at {at}, and {unused} counts as unused");
            model.snapshots.insert(txn, at);
            Ok(())
        });
    }

    fn ended(&self, txn: TxnId) {
        self.shared.model.borrow_mut().snapshots.remove(&txn);
    }

    fn reported(&self, report: &CommitReport<'_>) {
        self.check("a commit", |model| model.check_report(report));
    }

    fn reserved(&self, counter: &Key, first: i64, end: i64) {
        self.check("a block", |model| model.check_block(counter, first, end));
    }
}
