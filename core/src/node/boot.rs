//! Start of a node: recovers the log, raises the incarnation and opens the shards.
//!
//! # Invariants
//!
//! * A data directory always belongs to the same node id.
//! * No message is sent before the new incarnation is durable.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use super::admin::StatusRequests;
use super::config::{CoreConfig, Seed};
use super::duties;
use super::effect::{HaltReason, LogLevel};
use super::found;
use super::host::{self, ShardHost};
use super::identity::{self, ClusterRecord, Identity};
use super::input::DiskImage;
use super::membership::Membership;
use super::monitor::Recovery;
use super::outbox::Outbox;
use super::shared::Shared;
use super::wiring::calls::{NodeCalls, PendingCalls};
use crate::base::codec::to_versioned;
use crate::base::format::Format;
use crate::base::id::{Incarnation, NodeId, ShardId};
use crate::base::rng::Rng;
use crate::raft::RecoveredLog;
use crate::shard::cache::ShardCache;
use crate::shard::map::ShardMap;
use crate::step::StepHandle;
use crate::storage::log::{
    LogConfig, LogRecord, LogWriter, NODE, Recovered, RecoveredGroup, Trust, Verdict, recover,
};
use crate::txn::oracle::OracleClient;
use crate::txn::router::Router;
use crate::txn::source::{TxnConfig, TxnSource};

/// The recovered log of each Raft group.
pub(super) type RecoveredGroups = BTreeMap<ShardId, RecoveredGroup>;

/// Creates the shared state of a node before its start.
pub(super) fn shared(me: NodeId, config: CoreConfig, seed: Seed, step: StepHandle) -> Rc<Shared> {
    let membership = Membership::new(me, &config, &Identity::default());
    Rc::new(Shared {
        me,
        incarnation: Cell::default(),
        outbox: Outbox::default(),
        step,
        rng: RefCell::new(Rng::stream(seed.0, "node")),
        membership: RefCell::new(membership),
        hosts: RefCell::default(),
        calls: PendingCalls::default(),
        status_requests: StatusRequests::default(),
        txns: RefCell::default(),
        instance: RefCell::default(),
        awake: Cell::new(false),
        serving: Cell::new(false),
        draining: Cell::new(false),
        halted: Cell::new(false),
        audit_backlog: Cell::new(false),
        tuning: RefCell::new(config.tuning.clone()),
        recovery: Recovery::new(),
        config,
    })
}

/// Recovers the log, checks the node's records and starts a new incarnation. Returns the log writer.
///
/// # Errors
///
/// If the node cannot run with this data directory. Nothing has been written to it then.
pub(super) fn boot(
    shared: &Rc<Shared>,
    image: DiskImage,
    seed: Seed,
) -> Result<LogWriter, HaltReason> {
    let fresh_log_id = Rng::stream(seed.0, "log").next_u64();
    let Recovered { groups, node_meta, verdict, resume } =
        recover(&image.segments, &image.vote_files, fresh_log_id, &shared.config.faults);
    drop(image);
    log_verdict(shared, &verdict);
    let identity = Identity::from_records(&node_meta).map_err(|error| {
        HaltReason::DataDirectory(format!("cannot read the node record: {error}"))
    })?;
    if let Some(owner) = identity.node.filter(|owner| *owner != shared.me) {
        let me = shared.me;
        let reason = format!("the data directory belongs to {owner}, but this node is {me}");
        return Err(HaltReason::DataDirectory(reason));
    }
    if identity.node.is_none() && !groups.is_empty() {
        let reason = "the node records are lost: replace this node by one with a new id";
        return Err(HaltReason::DataDirectory(reason.to_owned()));
    }
    let map = identity.cluster.as_ref().map(ClusterRecord::shard_map);
    for (shard, group) in &groups {
        let replicas =
            map.as_ref().and_then(|map| map.shard(*shard)).map_or(0, |d| d.replicas.len());
        if let Some(reason) = unrecoverable(&group.trust, replicas) {
            return Err(HaltReason::DataDirectory(format!("{shard}: {reason}")));
        }
    }
    shared.incarnation.set(Incarnation(identity.incarnation.0 + 1));
    *shared.membership.borrow_mut() = Membership::new(shared.me, &shared.config, &identity);
    let mut records = Vec::new();
    if identity.node.is_none() {
        records.push(meta(identity::KEY_NODE, &shared.me));
    }
    records.push(meta(identity::KEY_INCARNATION, &shared.incarnation.get()));
    let waking = Rc::clone(shared);
    let wake = Box::new(move || {
        waking.awake.set(true);
        let task = start(Rc::clone(&waking), groups);
        waking.step.spawn_detached(task);
    });
    shared.outbox.append(NODE, records, Some(wake));
    let config = LogConfig { segment_bytes: shared.config.segment_bytes, ..LogConfig::default() };
    Ok(LogWriter::resume(resume, config))
}

/// Creates a log record with a node's own data.
pub(super) fn meta<T: serde::Serialize>((key, format): (u8, Format), value: &T) -> LogRecord {
    LogRecord::NodeMeta { key, bytes: to_versioned(format, value) }
}

/// Logs a warning if the recovered log was damaged.
fn log_verdict(shared: &Shared, verdict: &Verdict) {
    let message = match verdict {
        Verdict::Clean | Verdict::AbsentTail => return,
        Verdict::TornTail(torn) => {
            let batches = torn.batches;
            format!("torn log tail: {batches} batches above the durable mark removed")
        }
        Verdict::Damaged(groups) if groups.is_empty() => {
            "a node record was damaged; its copy was used".to_owned()
        }
        Verdict::Damaged(groups) => {
            let groups: Vec<String> = groups.iter().map(ToString::to_string).collect();
            let groups = groups.join(", ");
            format!(
                "log damaged below the durable mark ({groups}): acknowledged entries may be missing"
            )
        }
    };
    shared.log(LogLevel::Warn, message);
}

async fn start(shared: Rc<Shared>, groups: RecoveredGroups) {
    shared.publish_addresses();
    duties::start(&shared);
    let cluster = shared.membership.borrow().cluster.clone();
    if let Some(cluster) = cluster {
        open_shards(&shared, groups).await;
        if cluster.founder == shared.me {
            found::finish(&shared).await;
        }
        found::serve(&shared).await;
    } else if shared.config.single_node {
        found::create_single_node(&shared).await;
    }
}

/// Opens this node's replicas of all shards. Halts the node if one cannot be opened.
pub(super) async fn open_shards(shared: &Rc<Shared>, mut groups: RecoveredGroups) {
    let Some(cluster) = shared.membership.borrow().cluster.clone() else { return };
    *shared.txns.borrow_mut() = Some(transactions(shared, cluster.shard_map()));
    for descriptor in cluster.shard_map().shards() {
        if !descriptor.replicas.contains(&shared.me) {
            continue;
        }
        let group = groups.remove(&descriptor.id).unwrap_or_default();
        let opened = match raft_state(shared, descriptor.id, &group, &descriptor.replicas) {
            Ok(log) => host::open(shared, descriptor, log).await,
            Err(reason) => Err(reason),
        };
        match opened {
            Ok(host) => {
                log_end_of_recovery(shared, &host);
                shared.hosts.borrow_mut().insert(descriptor.id, host);
            }
            Err(reason) => return shared.halt(reason),
        }
    }
}

/// Logs when a replica has its lost log entries again. Until then the shard may not survive the loss of another node.
fn log_end_of_recovery(shared: &Rc<Shared>, host: &Rc<ShardHost>) {
    if host.group.is_trusted() {
        return;
    }
    let (group, weak, shard) = (host.group.clone(), Rc::downgrade(shared), host.shard);
    shared.step.spawn_detached(async move {
        group.made_whole().await;
        if let Some(shared) = weak.upgrade() {
            shared.log(LogLevel::Info, format!("{shard}: recovery complete, voting enabled"));
        }
    });
}

/// Creates the source of this node's transactions.
fn transactions(shared: &Rc<Shared>, map: ShardMap) -> Rc<TxnSource> {
    let calls = Rc::new(NodeCalls(Rc::downgrade(shared)));
    let cache = Rc::new(ShardCache::new(map));
    let router = Rc::new(Router::new(shared.me, calls, shared.step.clone(), cache));
    let oracle = OracleClient::new(Rc::clone(&router));
    let config = TxnConfig {
        spill_bytes: shared.config.spill_bytes,
        faults: shared.config.faults.clone(),
        ..TxnConfig::default()
    };
    TxnSource::new(shared.me, shared.incarnation.get(), router, oracle, config)
}

/// Converts a recovered log for its Raft group. A group that lost entries does not vote until it has them again.
///
/// The only replica of a shard continues without the entries of a torn log tail, because no other replica has them.
fn raft_state(
    shared: &Shared,
    shard: ShardId,
    group: &RecoveredGroup,
    replicas: &[NodeId],
) -> Result<RecoveredLog, HaltReason> {
    let damaged = |reason: String| HaltReason::DataDirectory(format!("{shard}: {reason}"));
    match &group.trust {
        Trust::Whole => {}
        Trust::Torn { lost_to, .. } if replicas.len() == 1 => {
            let lost = lost_to.map_or("unknown".to_owned(), |index| index.to_string());
            let message =
                format!("{shard}: entries up to index {lost} removed with the torn log tail");
            shared.log(LogLevel::Warn, message);
            shared.outbox.append(shard, [LogRecord::Trusted], None);
            let trusted = RecoveredGroup { trust: Trust::Whole, ..group.clone() };
            return RecoveredLog::from_group(&trusted).map_err(|error| damaged(error.to_string()));
        }
        Trust::Torn { .. } | Trust::Damaged { .. } => {
            let message = format!(
                "{shard}: log entries lost on disk; recovering from peers, voting disabled"
            );
            shared.log(LogLevel::Warn, message);
        }
    }
    RecoveredLog::from_group(group).map_err(|error| damaged(error.to_string()))
}

/// Returns the reason why a replica cannot recover from other replicas. `None` if it can.
fn unrecoverable(trust: &Trust, replicas: usize) -> Option<&'static str> {
    match trust {
        Trust::Damaged { .. } if replicas <= 1 => {
            Some("acknowledged entries are lost, and there is no other replica: restore the disk")
        }
        Trust::Torn { vote_lost: true, .. } | Trust::Damaged { vote_lost: true, .. }
            if 1 < replicas =>
        {
            Some("both copies of the vote are lost: replace this node by one with a new id")
        }
        Trust::Whole | Trust::Torn { .. } | Trust::Damaged { .. } => None,
    }
}

/// Starts a new incarnation without a restart. Needed after other nodes have declared this incarnation dead, for
/// example because the process was stopped for a while. New transactions belong to the new incarnation.
pub(super) fn begin_incarnation(shared: &Rc<Shared>) {
    let next = Incarnation(shared.incarnation.get().0 + 1);
    let waking = Rc::clone(shared);
    let wake = Box::new(move || {
        waking.incarnation.set(next);
        if let Some(source) = &*waking.txns.borrow() {
            source.begin_life(next);
        }
    });
    shared.outbox.append(NODE, [meta(identity::KEY_INCARNATION, &next)], Some(wake));
}
