//! Tests of the recovery from the loss of a majority.

use std::time::Duration;

use shardforge_core::base::id::ShardId;
use shardforge_core::base::rng::Rng;
use shardforge_core::node::admin::{MergeShards, Salvage, SetFactor, SplitShard, TakeInventory};
use shardforge_core::node::salvage::{Inventory, Loss, SalvagePlan};
use shardforge_harness::checker::converged;
use shardforge_io_sim::topology::Change;
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, Fault, FaultPlan, World};

use crate::elastic::{HOUR, SECOND, call, join, n, settle, until};
use crate::filler::inject;
use crate::puppet::Puppet;

/// Starts a cluster without the checkers of consensus, because a recovery breaks their rules.
fn start(seed: u64, nodes: u32, shards: u32) -> World {
    let mut cluster = Cluster { real_times: true, ..Cluster::of(nodes) };
    cluster.config.initial_shard_count = shards;
    (cluster.config.log_keep_entries, cluster.config.tuning.log_flush_entries) = (20, 40);
    let mut world = World::new(seed, &cluster, &FaultPlan::none(), Trace::recording());
    world.init();
    let table = "CREATE TABLE t (id serial PRIMARY KEY) WITH (shard_key = id); INSERT INTO t SELECT FROM generate_series(1, 100)";
    Puppet::at(&mut world, 1).run(&mut world, table);
    settle(&mut world, nodes as usize);
    world
}

fn inventories(world: &mut World, survivors: &[u32]) -> Vec<Inventory> {
    world.ids().into_iter().for_each(|id| inject(world, Fault::Crash(id, HOUR)));
    let list = |machine: &u32| {
        world.restart_as(n(*machine), true);
        *call(world, *machine, TakeInventory).unwrap()
    };
    survivors.iter().map(list).collect()
}

/// Recovers and starts the survivors. Each first attempt is cut short by a crash after `delay`.
pub(crate) fn recover(world: &mut World, survivors: &[u32], delay: Duration) -> SalvagePlan {
    let all = inventories(world, survivors);
    for machine in survivors {
        world.operate(n(*machine), Salvage(all.clone()));
        world.run_for(delay);
        world.restart_as(n(*machine), true);
        assert_eq!(call(world, *machine, Salvage(all.clone())), Ok(()));
    }
    survivors.iter().for_each(|machine| world.restart_as(n(*machine), false));
    until(world, "no SQL", |world| {
        survivors.iter().all(|machine| world.hosts()[&n(*machine)].serving)
    });
    SalvagePlan::of(&all).unwrap()
}

/// cockroachdb/cockroach#74134
#[test]
fn a_survivor_that_lagged_reuses_no_number_and_ignores_the_lost_nodes() {
    let world = &mut start(1, 3, 2);
    inject(world, Fault::Partition(vec![n(3)]));
    world.run_for(2 * SECOND);
    let old = Puppet::at(world, 1);
    old.run(world, "INSERT INTO t SELECT FROM generate_series(1, 200); CREATE TABLE gone ()");
    let gone = old.ask(world, "SELECT 'gone'::regclass::oid");
    let plan = recover(world, &[3], Duration::ZERO);
    assert_eq!(plan.lost, [n(1), n(2)]);
    assert!(plan.shards.iter().all(|shard| matches!(shard.loss, Loss::After(_))), "{plan:?}");
    world.heal();
    world.run_for(3 * SECOND);
    Puppet::at(world, 1).run(world, "DELETE FROM t");
    let new = Puppet::at(world, 3);
    assert_eq!(new.ask(world, "SELECT count(*), to_regclass('gone') IS NULL FROM t"), "100|t");
    let fresh =
        format!("CREATE TABLE u (); SELECT 300 < nextval('t_id_seq'), {gone} < 'u'::regclass::oid");
    assert_eq!(new.ask(world, &fresh), "t|t");
    [1, 2].into_iter().for_each(|machine| world.change(Change::Destroy(n(machine), SECOND)));
    settle(world, 3);
    assert_eq!(
        Puppet::at(world, 2).ask(world, "SELECT count(*), shardforge_check_replicas() FROM t"),
        "100|{}"
    );
}

#[test]
fn a_recovery_is_refused_without_need_or_with_an_old_inventory() {
    let world = &mut start(1, 3, 1);
    assert!(call(world, 1, TakeInventory).unwrap_err().contains("not offline"));
    let all = inventories(world, &[1, 2]);
    assert!(SalvagePlan::of(&all).unwrap_err().contains("have a majority of every shard"));
    assert!(
        SalvagePlan::of(&[all[0].clone(), all[0].clone()]).unwrap_err().contains("two inventories")
    );
    assert!(call(world, 2, Salvage(all[..1].to_vec())).unwrap_err().contains("is missing"));
    [1, 2].into_iter().for_each(|machine| world.restart_as(n(machine), false));
    world.run_for(3 * SECOND);
    Puppet::at(world, 1).run(world, "DELETE FROM t");
    world.restart_as(n(1), true);
    assert!(call(world, 1, Salvage(all[..1].to_vec())).unwrap_err().contains("has changed"));
}

/// The rows are older than the disaster. So exactly those of the shards without a replica are lost. `SALVAGE_SEEDS` sets
/// the number of runs.
#[test]
fn any_survivors_keep_their_rows_at_any_moment_of_a_split_merge_or_move() {
    let count = std::env::var("SALVAGE_SEEDS").map_or(12, |count| count.parse().unwrap());
    for seed in 0..count {
        let mut rng = Rng::stream(seed, "salvage");
        let nodes = [3, 5][rng.below(2) as usize];
        let world = &mut start(seed, nodes, rng.between(1, 4) as u32);
        let first = rng.between(1, nodes.into()) as u32;
        let survivors = Vec::from_iter((0..nodes / 2).map(|step| (first + 2 * step) % nodes + 1));
        if rng.chance(0.3) {
            inject(world, Fault::Partition(vec![n(survivors[0])]));
        }
        if rng.chance(0.3) {
            join(world, &[6]);
        }
        if seed % 3 == 2 && 2 < world.topology().shards.len() {
            world.operate(n(first), MergeShards([1, 2].map(ShardId)));
        } else {
            world.operate(n(first), SplitShard { shard: ShardId(1), border: None });
        }
        world.run_for(Duration::from_millis(rng.below(40).pow(2)));
        inject(world, Fault::Heal);
        let plan = recover(world, &survivors, Duration::from_millis(rng.below(150)));
        // The node that was joining is lost too, and joins again.
        world.change(Change::Destroy(n(6), SECOND));
        let session = Puppet::at(world, survivors[0]);
        let rows: u32 = session.ask(world, "SELECT count(*) FROM t").parse().unwrap();
        let is_whole = plan.shards.iter().all(|shard| shard.loss != Loss::Everything);
        assert_eq!(rows == 100, is_whole, "seed {seed}: {rows} rows, {plan:?}");
        session.run(world, "INSERT INTO t SELECT FROM generate_series(1, 50)");
        until(world, &format!("seed {seed} does not converge"), |world| {
            converged::check(world).is_ok()
        });
        assert_eq!(
            session.ask(world, "SELECT count(*) FROM t"),
            (rows + 50).to_string(),
            "seed {seed}"
        );
    }
}

#[test]
fn a_survivor_that_keeps_no_replica_refuses_the_plan_after_it_has_run_again() {
    let world = &mut start(1, 5, 1);
    assert_eq!(call(world, 1, SetFactor(5)), Ok(()));
    settle(world, 5);
    let all = inventories(world, &[2, 3]);
    let plan = recover(world, &[2, 3], Duration::ZERO);
    assert_eq!(Ok(&plan), SalvagePlan::of(&all).as_ref());
    assert!(plan.shards.iter().all(|shard| shard.node == n(2)), "{plan:?}");
    settle(world, 2);
    world.restart_as(n(3), true);
    let refusal = call(world, 3, Salvage(all)).unwrap_err();
    assert!(refusal.contains("has changed"), "{refusal}");
}
