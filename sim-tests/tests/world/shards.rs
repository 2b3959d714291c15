//! Tests of the cost of many shards, in simulated time and memory.

use std::time::Duration;

use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, FaultPlan, World};

use crate::filler::execute;
use crate::remote::Remote;

/// Returns the frames that a query needs, at the node where it needs the most.
fn frames(shards: u32, queries: &[&str]) -> Vec<u64> {
    let mut cluster = Cluster::of(3);
    cluster.config.initial_shard_count = shards;
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    let fill = "INSERT INTO t SELECT i, i % 50, i FROM generate_series(1, 400) i";
    let table = "CREATE TABLE t (id int PRIMARY KEY, owner int, v int)";
    execute(&mut world, &[table, "CREATE INDEX ON t (owner)", fill]);
    let clients = [(); 3].map(|()| Remote::of(&mut world));
    let sent = |world: &World| world.hosts().values().map(|host| host.frames_sent).sum::<u64>();
    let mut most = vec![0; queries.len()];
    for client in &clients {
        for (query, most) in queries.iter().zip(&mut most) {
            // Heartbeats add frames to some of the runs.
            let runs = (0..5).map(|_| {
                let before = sent(&world);
                assert!(!client.rows(&mut world, query).is_empty(), "{query}");
                sent(&world) - before
            });
            *most = runs.min().unwrap_or(0).max(*most);
        }
    }
    most
}

#[test]
fn the_frames_of_a_read_do_not_grow_with_the_shards() {
    let queries = [
        "SELECT v FROM t WHERE id BETWEEN 100 AND 199",
        "SELECT v FROM t ORDER BY id DESC LIMIT 20",
        "SELECT v FROM t WHERE owner = 7",
        "SELECT v FROM t WHERE id IN (1, 2, 3, 4, 5, 6, 7, 8, 9)",
    ];
    let one = frames(1, &queries);
    let many = frames(16, &queries);
    for ((query, one), many) in queries.iter().zip(one).zip(many) {
        // The leaders may be on two other nodes instead of one.
        assert!(
            0 < one && many <= 2 * one,
            "{query}: {many} frames with 16 shards, {one} with one"
        );
    }
}

#[test]
fn the_logs_of_all_shards_share_a_limit() {
    let mut cluster = Cluster::of(3);
    cluster.config.initial_shard_count = 32;
    (cluster.config.log_flush_bytes, cluster.config.log_keep_bytes) = (256 << 10, 64 << 10);
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    execute(&mut world, &["CREATE TABLE t (id int PRIMARY KEY, v text)"]);
    let inserts = (0..200).map(|id| format!("INSERT INTO t VALUES ({id}, repeat('x', 20000))"));
    let inserts: Vec<String> = inserts.collect();
    execute(&mut world, &inserts.iter().map(String::as_str).collect::<Vec<_>>());
    world.run_for(Duration::from_secs(2));
    for (id, host) in world.hosts() {
        let statuses = host.node.as_ref().map(|node| node.raft_status()).unwrap_or_default();
        let held: usize = statuses.iter().map(|(_, status)| status.log_bytes).sum();
        let bound = 4 * (cluster.config.log_flush_bytes + cluster.config.log_keep_bytes);
        assert!(0 < held && held <= bound, "{id} holds {held} bytes of 4 MB");
    }
}
