//! Tests of the return of disk space.

use std::time::Duration;

use shardforge_core::base::id::ShardId;
use shardforge_core::storage::memory::MemoryStore;
use shardforge_core::storage::port::Family;
use shardforge_io_sim::degradation::Degradation;
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, Fault, FaultPlan, World};

use crate::filler::{execute, fill, inject};
use crate::remote::Remote;

fn use_disks(world: &mut World, percent: u8) {
    for id in world.ids() {
        inject(world, Fault::Degrade(id, Degradation::Space(percent)));
    }
    world.run_for(Duration::from_secs(1));
}

fn have_rows(world: &World) -> Vec<bool> {
    let sum = |store: &MemoryStore| store.checksum(&[Family::Data]);
    let stores = world.hosts().values().filter_map(|host| host.stores.store(ShardId(1)).ok());
    stores.map(|store| sum(store) != sum(&MemoryStore::default())).collect()
}

/// The purge of the logs can take the disks just below the second watermark before a table is dropped.
#[test]
fn a_table_that_is_dropped_after_the_disks_were_full_frees_its_space_soon() {
    let mut world = World::new(1, &Cluster::of(3), &FaultPlan::none(), Trace::default());
    world.init();
    fill(&mut world, 1, 10);
    use_disks(&mut world, 95);
    use_disks(&mut world, 88);
    assert_eq!(have_rows(&world), [true; 3]);
    execute(&mut world, &["DROP TABLE t0"]);
    world.run_for(Duration::from_secs(10));
    assert_eq!(have_rows(&world), [false; 3]);
}

/// The few entries of the system shard keep the first segment, and with it all later ones.
#[test]
fn an_idle_log_shrinks_when_disk_space_is_low() {
    let mut cluster = Cluster::of(1);
    cluster.config.segment_bytes = 64 << 10;
    cluster.config.log_keep_entries = 20;
    cluster.config.log_flush_bytes = 8 << 10;
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    fill(&mut world, 1, 900);
    let segments = |world: &World| -> Vec<u64> {
        world.hosts().values().flat_map(|host| host.disk.image().segments.into_keys()).collect()
    };
    assert!(4 < segments(&world).len(), "too few segments for a meaningful test");
    use_disks(&mut world, 88);
    world.run_for(Duration::from_secs(3));
    // The simulated disk removes retired segments with its next sync. The write for it may begin a new segment.
    let mut old = segments(&world);
    execute(&mut world, &["INSERT INTO t0 VALUES (0, '')"]);
    old.retain(|segment| segments(&world).contains(segment));
    assert!(old.len() <= 2, "the segments {old:?} remain");
}

fn with_ttl(versions_ttl: Duration) -> World {
    let mut cluster = Cluster::of(3);
    cluster.config.versions_ttl = versions_ttl;
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    world
}

#[test]
fn only_the_fences_of_present_tables_stay() {
    let mut world = with_ttl(Duration::from_secs(1));
    fill(&mut world, 3, 1);
    execute(&mut world, &["TRUNCATE t0", "DROP TABLE t1", "CREATE INDEX ON t2 (v)"]);
    world.run_for(Duration::from_secs(15));
    for node in world.hosts().values().flat_map(|host| &host.node) {
        assert_eq!(node.replica(ShardId(1)).unwrap().machine().fences(|_, _| true).len(), 1);
    }
}

/// Each comparison with the catalog misses the table: first it is not committed, and then it is truncated.
#[test]
fn a_reader_keeps_the_rows_of_a_table_with_a_short_life() {
    let mut world = with_ttl(Duration::from_secs(10));
    let writer = Remote::of(&mut world);
    let reader = Remote::of(&mut world);
    writer.rows(
        &mut world,
        "BEGIN; CREATE TABLE t AS SELECT g, md5(g::text) FROM generate_series(1, 30000) g",
    );
    world.run_for(Duration::from_secs(12));
    writer.rows(&mut world, "COMMIT");
    let now = reader
        .rows(&mut world, "SELECT pg_sleep(1), clock_timestamp(), pg_sleep(1)")
        .remove(0)
        .remove(1)
        .unwrap();
    reader.rows(&mut world, &format!("BEGIN AS OF SYSTEM TIME '{now}'; SELECT 1"));
    writer.rows(&mut world, "TRUNCATE t");
    world.run_for(Duration::from_secs(50));
    assert_eq!(reader.rows(&mut world, "SELECT count(*) FROM t"), [[Some("30000".to_owned())]]);
}

#[test]
fn temporary_objects_stay_as_long_as_their_session() {
    let mut world = with_ttl(Duration::from_secs(1));
    let sessions = [(); 2].map(|()| Remote::of(&mut world));
    for session in &sessions {
        session.rows(&mut world, "CREATE TEMP TABLE own AS SELECT 1");
    }
    world.crash(world.ids()[0]);
    world.heal();
    world.run_for(Duration::from_secs(70));
    let left = "SELECT count(*) FROM own, pg_class WHERE relname = 'own'";
    assert_eq!(sessions[1].rows(&mut world, left), [[Some("1".to_owned())]]);
}

#[test]
fn the_removal_of_abandoned_objects_calls_no_function_of_a_user() {
    let mut world = with_ttl(Duration::from_secs(1));
    let [lost, other] = [(); 2].map(|()| Remote::of(&mut world));
    for sql in [
        "CREATE FUNCTION f(a int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN a; END'",
        "CREATE DOMAIN pg_temp.own AS int",
        "CREATE TABLE t (a int, k pg_temp.own PRIMARY KEY)",
        "CREATE INDEX calls ON t (f(a))",
        "INSERT INTO t VALUES (1, 1)",
    ] {
        lost.rows(&mut world, sql);
    }
    world.crash(world.ids()[0]);
    world.heal();
    let left = "SELECT 1 FROM pg_type WHERE typname = 'own'";
    world.run_for(Duration::from_secs(70));
    assert_eq!(other.rows(&mut world, left).len(), 1, "the node has rebuilt the index");
    other.rows(&mut world, "DROP INDEX calls");
    world.run_for(Duration::from_secs(70));
    assert!(other.rows(&mut world, left).is_empty());
}

/// Seed 10001529.
#[test]
fn a_failed_removal_of_abandoned_objects_is_repeated_soon() {
    let mut world = with_ttl(Duration::from_secs(60));
    let [lost, other] = [(); 2].map(|()| Remote::of(&mut world));
    lost.rows(&mut world, "CREATE DOMAIN pg_temp.own AS int");
    lost.rows(&mut world, "CREATE TABLE t (a int, k pg_temp.own)");
    world.crash(world.ids()[0]);
    other.rows(&mut world, "BEGIN; LOCK TABLE t");
    world.heal();
    world.run_for(Duration::from_secs(4));
    let left = "SELECT 1 FROM pg_type WHERE typname = 'own'";
    assert_eq!(other.rows(&mut world, left).len(), 1);
    other.rows(&mut world, "ROLLBACK");
    world.run_for(Duration::from_secs(10));
    assert!(other.rows(&mut world, left).is_empty());
}
