//! Start of a node: recovers the log, raises the incarnation and opens the shards.
//!
//! # Invariants
//!
//! * A data directory always belongs to the same machine number. Its generation is set when the node joins.
//! * No message is sent before the new incarnation is durable.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::rc::Rc;

use super::bootstrap;
use super::broadcast::Questions;
use super::cells::publish::{self, PublishedState};
use super::config::{CoreConfig, Seed};
use super::copied_directory;
use super::delays::Delays;
use super::effect::{HaltReason, LogLevel};
use super::host::{self, ShardHost};
use super::identity::{self, ClusterRecord, Identity};
use super::input::DiskImage;
use super::leaders::Leaders;
use super::membership::Membership;
use super::monitor::Recovery;
use super::old_disk;
use super::outbox::Outbox;
use super::periodic;
use super::replicas::{self, LocalReplicas};
use super::salvage::Directory;
use super::shared::Shared;
use super::topology;
use super::wiring::calls::PendingCalls;
use super::wiring::pace::Pace;
use shardforge_base::codec::to_versioned;
use shardforge_base::id::{Incarnation, NodeId, STORAGE_CELL, ShardId};
use shardforge_base::rng::Rng;
use shardforge_kv::raft::RecoveredLog;
use shardforge_kv::step::StepHandle;
use shardforge_kv::step::cells::CellLinks;
use shardforge_kv::storage::log::{
    LogConfig, LogRecord, LogWriter, NODE, Recovered, RecoveredGroup, Trust, Verdict, recover,
};

/// The advice for a node that cannot continue with its data directory.
const REPLACE: &str = "start this node with an empty directory, so that it joins as a new one";

/// The recovered log of each Raft group.
pub(super) type RecoveredGroups = BTreeMap<ShardId, RecoveredGroup>;

/// Creates the shared state of a node before its start.
pub(super) fn shared(me: NodeId, config: CoreConfig, seed: Seed, step: StepHandle) -> Rc<Shared> {
    let membership = Membership::new(me, &config, &Identity::default(), step.now().mono);
    Rc::new(Shared {
        id: Cell::new(me),
        incarnation: Cell::default(),
        outbox: Outbox::default(),
        snapshot_pace: Rc::new(Pace::new(step.clone(), config.tuning.snapshot_bytes_per_s)),
        cells: CellLinks::new(STORAGE_CELL, config.cells, step.clone()),
        published: PublishedState::default(),
        step,
        rng: RefCell::new(Rng::stream(seed.0, "node")),
        membership: RefCell::new(membership),
        hosts: RefCell::default(),
        calls: PendingCalls::default(),
        status_requests: Questions::default(),
        address_requests: Questions::default(),
        session_requests: Questions::default(),
        txns: RefCell::default(),
        instance: Rc::default(),
        awake: Cell::new(false),
        serving: Cell::new(false),
        draining: Cell::new(false),
        halted: Cell::new(false),
        audit_backlog: Cell::new(false),
        segments: RefCell::default(),
        configured: RefCell::new(config.tuning.clone()),
        overrides: RefCell::default(),
        tuning: RefCell::new(config.tuning.clone()),
        recovery: Recovery::new(),
        disk_watch: RefCell::default(),
        topology: RefCell::default(),
        replicas: LocalReplicas::default(),
        leaders: Leaders::default(),
        delays: Delays::default(),
        offline: RefCell::default(),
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
    // Recover the log, and check that the data directory belongs to this node.
    let fresh_log_id = Rng::stream(seed.0, "log").next_u64();
    let Recovered { groups, node_meta, verdict, resume } =
        recover(&image.segments, &image.vote_files, fresh_log_id);
    let stores = image.stores.clone();
    drop(image);
    log_verdict(shared, &verdict);
    let identity = Identity::from_records(&node_meta).map_err(|error| {
        HaltReason::DataDirectory(format!("cannot read the node record: {error}"))
    })?;
    check_identity(shared, &identity, &groups).map_err(HaltReason::DataDirectory)?;

    // Set up the identity, the log writer and the members in memory.
    shared.id.set(identity.node.unwrap_or(shared.me()));
    shared.incarnation.set(Incarnation(identity.incarnation.0 + 1));
    let config = LogConfig { segment_bytes: shared.config.segment_bytes, ..LogConfig::default() };
    let log = LogWriter::resume(resume, config);
    let mut membership =
        Membership::new(shared.me(), &shared.config, &identity, shared.step.now().mono);
    membership.directory = log.id();
    *shared.membership.borrow_mut() = membership;
    shared.delays.begin(shared.step.now().mono, identity.promise);

    // An offline node only keeps the contents of its directory, and starts no shard.
    if shared.config.is_offline {
        shared.offline.replace(Some(Rc::new(Directory { groups, stores })));
        return Ok(log);
    }

    // Check the address and the age of the disk. Then complete interrupted removals and drop unfinished stores.
    check_peer_address(shared, &identity).map_err(HaltReason::DataDirectory)?;
    let start_id = Rng::stream(seed.0, "start").next_u64();
    let history = old_disk::begin(shared, &identity, start_id, log.durable(), &verdict)?;
    let groups = replicas::without_removed(shared, groups, &stores);
    replicas::drop_unfinished(shared, &identity, &groups, &stores);

    // Write the new incarnation. The node starts only when that record is durable.
    let mut records = vec![history];
    if identity.node.is_none() {
        records.push(meta(identity::KEY_NODE, &shared.me()));
    }
    records.push(meta(identity::KEY_INCARNATION, &shared.incarnation.get()));
    let waking = Rc::clone(shared);
    let wake = Box::new(move || {
        waking.awake.set(true);
        shardforge_kv::mark!(IncarnationDurable);
        let task = start(Rc::clone(&waking), groups);
        waking.step.spawn_detached(task);
    });
    shared.outbox.append(NODE, records, Some(wake));
    shardforge_kv::mark!(NodeBooted);
    Ok(log)
}

/// Checks that this program can run this node with the data directory. The error is a sentence for the operator.
fn check_identity(
    shared: &Shared,
    identity: &Identity,
    groups: &RecoveredGroups,
) -> Result<(), String> {
    let me = shared.me();
    match identity.node {
        Some(owner) if owner.machine_number() != me.machine_number() => {
            return Err(format!("the data directory belongs to {owner}, but this node is {me}"));
        }
        None if !groups.is_empty() => {
            return Err(format!("the node records are lost: {REPLACE}"));
        }
        Some(_) | None => {}
    }
    topology::check_version(shared, identity.version)?;
    for (shard, group) in groups.iter().filter(|(_, group)| group.trust != Trust::Whole) {
        let log = RecoveredLog::from_group(group).map_err(|error| format!("{shard}: {error}"))?;
        let is_alone = is_sole_voter(identity.node.unwrap_or(me), identity.cluster.as_ref(), &log);
        if let Some(reason) = unrecoverable(&group.trust, is_alone) {
            return Err(format!("{shard}: {reason}"));
        }
    }
    Ok(())
}

/// Checks that the other members can reach this node. The error is a sentence for the operator.
fn check_peer_address(shared: &Shared, identity: &Identity) -> Result<(), String> {
    let others = shared.membership.borrow().peers.len();
    if identity.cluster.is_none() || others == 0 || !shared.config.peer_addr.is_empty() {
        return Ok(());
    }
    Err(format!(
        "this node is one of {} members: start it with --peer-addr and the certificates of its cluster",
        others + 1
    ))
}

/// Whether no other node votes in the group of a recovered log.
fn is_sole_voter(me: NodeId, cluster: Option<&ClusterRecord>, log: &RecoveredLog) -> bool {
    // The first entries of a new replica may be from a time in which an earlier replica of this node was alone.
    let last = log.entries.last().map(|entry| entry.position).or(log.purged);
    let is_new = log.record.is_removed || last.map_or(0, |at| at.index) < log.record.since;
    match log.members() {
        _ if is_new => false,
        Some(members) => members.is_sole_voter(me),
        None => cluster.is_none_or(|cluster| cluster.voters == [me]),
    }
}

/// Creates a log record with a node's own data.
pub(super) fn meta<T: serde::Serialize>(
    identity::MetaKey { key, format }: identity::MetaKey,
    value: &T,
) -> LogRecord {
    LogRecord::NodeMeta { key, bytes: to_versioned(format, value) }
}

/// Logs a warning if the recovered log was damaged.
fn log_verdict(shared: &Shared, verdict: &Verdict) {
    let message = match verdict {
        Verdict::Clean | Verdict::AbsentTail => return,
        Verdict::TornTail(torn) => {
            shardforge_kv::mark!(TornTailFound);
            let batches = torn.batches;
            format!("torn log tail: {batches} batches above the durable mark removed")
        }
        Verdict::Damaged(groups) if groups.is_empty() => {
            "a node record was damaged; its copy was used".to_owned()
        }
        Verdict::Damaged(groups) => {
            shardforge_kv::mark!(LogDamageFound);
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
    copied_directory::search(&shared).await;
    shared.publish_addresses();
    periodic::start(&shared);
    let cluster = shared.membership.borrow().cluster.clone();
    if let Some(cluster) = cluster {
        open_shards(&shared, groups).await;
        if cluster.founder == shared.me() {
            bootstrap::finish(&shared).await;
        }
        bootstrap::check_join(&shared).await;
        bootstrap::serve(&shared).await;
    } else if shared.config.single_node {
        if !shared.config.founding_wait.is_zero() {
            shared.step.sleep(shared.config.founding_wait).await;
        }
        bootstrap::create_single_node(&shared).await;
    }
}

/// Opens this node's replicas: those with a vote in the log, and those that `init` has given it. Halts the node if one
/// cannot be opened.
pub(super) async fn open_shards(shared: &Rc<Shared>, mut groups: RecoveredGroups) {
    let Some(cluster) = shared.membership.borrow().cluster.clone() else { return };
    let map = cluster.shard_map();
    *shared.txns.borrow_mut() = Some(publish::start_transactions(shared, map.clone()));
    topology::adopt(shared, Rc::new(cluster.topology()));
    let shards: BTreeSet<ShardId> = map.first_shards().chain(groups.keys().copied()).collect();
    for shard in shards {
        let group = groups.remove(&shard).unwrap_or_default();
        let is_initial = map.shard(shard).is_some()
            && cluster.voters.contains(&shared.me())
            && !shared.replicas.is_removed(shard);
        if group.vote.is_none() && !is_initial {
            continue;
        }
        let opened = match raft_state(shared, shard, &group, &cluster) {
            Ok(log) => host::open(shared, shard, log, None).await,
            Err(reason) => Err(reason),
        };
        match opened {
            Ok(host) => log_end_of_recovery(shared, &host),
            Err(reason) => return shared.halt(reason),
        }
        topology::follow_system_shard(shared);
    }
    shared.replicas.are_open.set(true);
}

/// Logs when a replica has its lost log entries again. Until then the shard may not survive the loss of another node.
pub(super) fn log_end_of_recovery(shared: &Rc<Shared>, host: &Rc<ShardHost>) {
    if host.group.is_trusted() {
        return;
    }
    let group = host.group.clone();
    let weak = Rc::downgrade(shared);
    let shard = host.shard;
    shared.step.spawn_detached(async move {
        group.made_whole().await;
        if let Some(shared) = weak.upgrade() {
            shared.log(LogLevel::Info, format!("{shard}: recovery complete, voting enabled"));
        }
    });
}

/// Converts a recovered log for its Raft group. A group that lost entries does not vote until it has them again.
///
/// The only replica of a shard continues without the entries of a torn log tail, because no other replica has them.
fn raft_state(
    shared: &Shared,
    shard: ShardId,
    group: &RecoveredGroup,
    cluster: &ClusterRecord,
) -> Result<RecoveredLog, HaltReason> {
    let damaged = |reason: String| HaltReason::DataDirectory(format!("{shard}: {reason}"));
    let mut log = RecoveredLog::from_group(group).map_err(|error| damaged(error.to_string()))?;
    match &group.trust {
        Trust::Whole => {}
        Trust::Torn { lost_to, .. } if is_sole_voter(shared.me(), Some(cluster), &log) => {
            let lost = lost_to.map_or("unknown".to_owned(), |index| index.to_string());
            let message =
                format!("{shard}: entries up to index {lost} removed with the torn log tail");
            shared.log(LogLevel::Warn, message);
            let last = group.entries.last().map(|entry| entry.position).or(group.purged);
            shared.outbox.append(shard, [LogRecord::Trusted { last }], None);
            log.suspect = false;
        }
        Trust::Torn { .. } | Trust::Damaged { .. } => {
            let message = format!(
                "{shard}: log entries lost on disk; recovering from peers, voting disabled"
            );
            shared.log(LogLevel::Warn, message);
        }
    }
    Ok(log)
}

/// Returns the reason why a replica cannot recover from other replicas. `None` if it can.
fn unrecoverable(trust: &Trust, is_alone: bool) -> Option<String> {
    match trust {
        Trust::Damaged { .. } if is_alone => Some(
            "acknowledged entries are lost, and there is no other replica: restore the disk".into(),
        ),
        Trust::Torn { vote_lost: true, .. } | Trust::Damaged { vote_lost: true, .. }
            if !is_alone =>
        {
            Some(format!("both copies of the vote are lost: {REPLACE}"))
        }
        Trust::Whole | Trust::Torn { .. } | Trust::Damaged { .. } => None,
    }
}

/// Starts a new incarnation without a restart. Needed after other nodes have declared this incarnation dead, for
/// example because the process was stopped for a while. New transactions belong to the new incarnation.
pub(super) fn begin_incarnation(shared: &Rc<Shared>) {
    if shared.disk_watch.borrow().is_recording {
        return; // a later incarnation is about to begin
    }
    shardforge_kv::mark!(IncarnationRenewed);
    let next = Incarnation(shared.incarnation.get().0 + 1);
    let waking = Rc::clone(shared);
    let wake = Box::new(move || use_incarnation(&waking, next));
    shared.outbox.append(NODE, [meta(identity::KEY_INCARNATION, &next)], Some(wake));
}

/// Gives new messages and transactions an incarnation that has become durable.
pub(super) fn use_incarnation(shared: &Shared, incarnation: Incarnation) {
    shared.incarnation.set(incarnation);
    if let Some(source) = &*shared.txns.borrow() {
        source.begin_life(incarnation);
    }
}
