//! Draws the cluster and the fault plan of a run from its seed.

use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_core::base::rng::Rng;
use shardforge_core::sql::context::server::AnalyticSettings;
use shardforge_io_sim::aimed::{FaultAction, FaultTarget};
use shardforge_io_sim::degradation::Degradation;
use shardforge_io_sim::{Cluster, Fault, FaultClass, FaultPlan};

use crate::optional_workloads::{Extra, Extras};
use crate::scenario::{Run, SAFETY_PHASE};
use crate::workload::{analytics, api, splits, topology};

/// Returns the cluster and the faults of a run.
pub(crate) fn make(run: &Run) -> (Cluster, FaultPlan) {
    let mut rng = Rng::stream(run.seed, "scenario");
    let nodes = run.nodes.unwrap_or(3 + 2 * u32::from(rng.chance(0.15)));
    let mut cluster = Cluster::of(nodes);
    cluster.config.lease_reads = rng.chance(0.8);
    // The row cache hides the bugs that need a read which waits for the store.
    if Rng::stream(run.seed, "row cache").chance(0.5) {
        cluster.config.row_cache_bytes = 0;
    } else if Rng::stream(run.seed, "small row cache").chance(0.3) {
        cluster.config.row_cache_bytes = 64 << 10;
    }
    // With a short log, a node that was down for a while needs a snapshot.
    let mut log = Rng::stream(run.seed, "log");
    cluster.config.log_keep_entries = [5, 50, 1_000][log.below(3) as usize];
    cluster.config.tuning.log_flush_entries = [50, 500, 100_000][log.below(3) as usize];
    cluster.config.tuning.sql.prepared_transactions_max = 20_000;
    cluster.config.tuning.sql.api_idle_timeout = api::idle_timeout(run.seed);
    cluster.config.tuning.sql.traced_per_million =
        Rng::stream(run.seed, "traces").chance(0.2).then_some(100_000);
    // In some runs, old row versions are removed soon.
    let mut versions = Rng::stream(run.seed, "old versions");
    if versions.chance(0.4) {
        cluster.config.versions_ttl =
            Duration::from_millis([0, 300, 3_000][versions.below(3) as usize]);
        cluster.config.versions_min = versions.between(1, 50);
    }
    let spare = if changes_topology(run) { topology::SPARE_MACHINES - 1 } else { 0 };
    let ids: Vec<NodeId> = (1..=nodes + spare).map(NodeId::machine).collect();
    let mut plan = FaultPlan::draw(&mut rng, &ids, SAFETY_PHASE);
    if run.extras != Extras::None {
        add_extras(run, &ids, &mut cluster, &mut plan);
    }
    if is_free(run) && !changes_topology(run) && run.extras.of(run.seed).contains(&Extra::Single) {
        cluster.nodes = 1;
        plan.events.retain_mut(|(_, fault)| aim_at_first(fault));
    }
    adapt(run, &ids, &mut cluster, &mut plan);
    crate::limits::apply(run, &mut cluster, &mut plan);
    (cluster, plan)
}

/// Whether the seed decides the number of nodes.
fn is_free(run: &Run) -> bool {
    run.nodes.is_none() && run.named.is_none() && run.application.is_none()
}

/// Whether an operator changes the cluster.
pub(crate) fn changes_topology(run: &Run) -> bool {
    is_free(run) && run.extras.of(run.seed).contains(&Extra::Topology)
}

/// Aims a fault at the first machine. Returns false if it needs another node, or destroys data.
fn aim_at_first(fault: &mut Fault) -> bool {
    match fault {
        Fault::Crash(node, _)
        | Fault::Kill(node, _)
        | Fault::Pause(node, _)
        | Fault::CutClients(node)
        | Fault::SlowDisk(node, _)
        | Fault::FailSync(node)
        | Fault::Compact(node)
        | Fault::StepWall(node, _)
        | Fault::Degrade(
            node,
            Degradation::Space(_) | Degradation::SlowNode(_) | Degradation::Heap(_),
        ) => {
            *node = NodeId::machine(1);
            true
        }
        Fault::Aimed(aimed) => {
            aimed.target = FaultTarget::Here;
            matches!(
                aimed.action,
                FaultAction::CrashBefore
                    | FaultAction::Crash
                    | FaultAction::Kill
                    | FaultAction::Pause
            )
        }
        Fault::CrashAll(_)
        | Fault::CrashLeader(..)
        | Fault::CrashAtAck { .. }
        | Fault::Heal
        | Fault::Topology(_) => true,
        _ => false, // concerns messages or copies
    }
}

/// Adds the settings and faults of the extra workloads.
fn add_extras(run: &Run, ids: &[NodeId], cluster: &mut Cluster, plan: &mut FaultPlan) {
    let extras = run.extras.of(run.seed);
    cluster.real_times = true;
    if extras.contains(&Extra::Parts) {
        plan.calm(run.seed);
    }
    if changes_topology(run) {
        topology::plan(run.seed, cluster, plan, SAFETY_PHASE);
    }
    if extras.contains(&Extra::Shards) {
        let count = Rng::stream(run.seed, "shard count").below(10);
        cluster.config.initial_shard_count = [2, 4, 4, 4, 4, 4, 4, 7, 7, 16][count as usize];
    }
    if extras.contains(&Extra::Cells) {
        cluster.config.cells = Rng::stream(run.seed, "cell count").between(2, 4) as usize;
    }
    if extras.contains(&Extra::Splits) {
        splits::plan(run.seed, cluster, plan, SAFETY_PHASE);
    }
    if extras.contains(&Extra::Analytics) {
        analytics::configure(run.seed, extras.contains(&Extra::Heavy), &mut cluster.config);
        // Each block takes a round trip. The bounds under lasting conditions assume those of production.
        if extras.contains(&Extra::Lasting) {
            cluster.config.tuning.sql.analytic.block_rows = AnalyticSettings::default().block_rows;
        }
    }
    if extras.contains(&Extra::Spills) {
        let size = Rng::stream(run.seed, "spill size").below(3);
        cluster.config.spill_bytes = [200, 500, 5_000][size as usize];
    }
    if [Extra::Shards, Extra::Spills, Extra::TwoPhase].iter().any(|extra| extras.contains(extra)) {
        plan.add_commit_faults(run.seed, SAFETY_PHASE);
    }
    plan.add_extra(
        run.seed,
        ids,
        SAFETY_PHASE,
        [Extra::Schema, Extra::Online, Extra::Model].iter().any(|extra| extras.contains(extra)),
    );
    if extras.contains(&Extra::Parts) {
        plan.add_parts(run.seed, ids, SAFETY_PHASE, extras.contains(&Extra::Splits));
    }
    if extras.contains(&Extra::Large) {
        // Even a follower that was down for a moment needs a snapshot.
        let config = &mut cluster.config;
        config.log_keep_entries = config.log_keep_entries.min(50);
        config.tuning.log_flush_entries = config.tuning.log_flush_entries.min(500);
        // Snapshots of large rows consist of many chunks.
        plan.store_times.install /= 40;
    }
}

/// Applies the parts of a run that are not drawn.
fn adapt(run: &Run, ids: &[NodeId], cluster: &mut Cluster, plan: &mut FaultPlan) {
    if let Some(named) = &run.named {
        (*cluster, *plan) = (
            Cluster { real_times: true, ..Cluster::of(run.nodes.unwrap_or(3)) },
            named.plan(run.nodes.unwrap_or(3) as usize),
        );
        cluster.config.initial_shard_count = 2;
    } else if run.application.is_some() {
        cluster.real_times = true;
        plan.add_degradations(run.seed, ids, SAFETY_PHASE);
    }
    if run.application.is_some() {
        // An application gets the level of a new cluster.
        cluster.config.tuning.sql.default_isolation = None;
    }
    if plan.classes.contains(&FaultClass::DamagedStore) {
        cluster.config.tuning.scrub_every = Duration::from_secs(2);
    }
    plan.events.sort_by_key(|(at, _)| *at);
    let mut positions = 0..;
    plan.events.retain(|_| positions.next().is_some_and(|at| !run.skipped.contains(&at)));
}
