//! Drills of single transactions.

use shardforge_io_sim::parts::{AffectedLinks, MessageFault, MessageHarm, PeerMessageKind};
use shardforge_io_sim::{Fault, Outcome, World};

use super::{
    ATTEMPTS, Drill, PREPARE, SECOND, Verdict, ask, count, end_prepared, harm, insert, recover,
    rows_of,
};
use crate::checker::dialogue::Dialogue;
use crate::checker::progress::inject;
use crate::finding::{Checker, Violation};
use crate::retry::retry;
use crate::workload::{pollers, vectors};

/// The last part of a commit fails, and its shard does not get the outcome. A scan of cached rows must not show the other parts.
///
/// A node scans cached rows only in shards that it leads. So all rows are in one shard, and each node reads them.
pub(super) fn unsettled_scan(drill: Drill<'_>) -> Verdict {
    const SCHEMA: [&str; 2] = [
        "CREATE TABLE IF NOT EXISTS drill_scan (g int, k int, PRIMARY KEY (g, k)) WITH (shard_key = g)",
        "INSERT INTO drill_scan VALUES (1, 9) ON CONFLICT DO NOTHING",
    ];
    /// Only the commit finds the duplicate.
    const INSERT: &str = "INSERT INTO drill_scan VALUES (1, 1), (1, 2), (1, 3), (1, 4), (1, 5), (1, 6), (1, 7), (1, 8), (1, 9)";
    /// The first query returns no row. It gives the transaction its timestamp.
    const SCAN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT k FROM drill_scan WHERE g = 1 AND k = -1; \
        SELECT k FROM drill_scan WHERE g = 1; COMMIT";
    let Drill { world, mut limits, leader, follower, .. } = drill;
    retry(world, &SCHEMA.map(str::to_owned))?;
    limits.0.insert("commit_piece_bytes", [100; 3]);
    world.limits = limits.of_machines();

    // At least one of the two writers does not lead that shard.
    for writer in [leader, follower] {
        for node in world.ids().repeat(3) {
            ask(world, node, SCAN);
        }
        let all = MessageFault::on(AffectedLinks::All, MessageHarm::Lose);
        harm(world, MessageFault { kind: Some(PeerMessageKind::Settle), ..all });
        let session = Dialogue::open(world, writer);
        session.send(INSERT);
        world.run_for(SECOND / 5);
        let readers = Vec::from_iter(world.ids().into_iter().map(|id| Dialogue::open(world, id)));
        readers.iter().for_each(|reader| reader.send(SCAN));
        world.run_for(SECOND / 5);
        world.heal();
        let mut answers = readers.iter().filter_map(|reader| rows_of(reader.receive(world)));
        if let Some(rows) = answers.find(|rows| rows.len() != 1) {
            let what = format!("a scan shows rows of a failed insert: {rows:?}");
            return Err(Violation::new(Checker::Atomicity, what));
        }
        session.receive(world);
    }
    Ok(())
}

/// No shard gets the outcome of a commit in parts, and they may be unable to ask each other. The rows must agree with the answer to the client.
pub(super) fn unreported_commit(drill: Drill<'_>) -> Verdict {
    const INSERT: &str = "INSERT INTO drill (k) VALUES (8001), (8002), (8003), (8004), (8005), (8006), (8007), (8008)";
    let Drill { world, rng, mut limits, leader, follower, .. } = drill;
    let has_duplicate = rng.chance(0.5);
    if has_duplicate {
        retry(world, &[format!("{} ON CONFLICT DO NOTHING", insert(8_008..8_009))])?;
    }
    limits.0.insert("commit_piece_bytes", [100; 3]);
    world.limits = limits.of_machines();
    let all = MessageFault::on(AffectedLinks::All, MessageHarm::Lose);
    harm(world, MessageFault { kind: Some(PeerMessageKind::Settle), ..all });
    if !has_duplicate {
        harm(world, MessageFault { kind: Some(PeerMessageKind::Resolve), ..all });
    }
    let session = Dialogue::open(world, follower);
    session.send(INSERT);
    world.run_for(if has_duplicate { 5 * SECOND } else { 15 * SECOND });
    world.heal();
    let outcome = session.receive(world);
    let Some(found) = count(world, leader, 8_001..8_008) else { return Ok(()) };
    check_all_or_nothing(outcome, found, 7)
}

/// Fails unless the number of rows that were found agrees with the outcome of their insert.
fn check_all_or_nothing(outcome: Option<Outcome>, found: usize, inserted: usize) -> Verdict {
    let is_right = match &outcome {
        Some(Outcome::Done { .. }) => found == inserted,
        Some(Outcome::Failed { error, .. }) if error.state.as_str() != "40003" => found == 0,
        _ => found == 0 || found == inserted, // the outcome is unknown
    };
    if !is_right {
        let what =
            format!("an insert of {inserted} rows gives {outcome:?}, and {found} rows exist");
        return Err(Violation::new(Checker::Atomicity, what));
    }
    Ok(())
}

/// Open updates lose their locks with a leader, and another client updates the same rows. No increment may be lost.
pub(super) fn lost_locks(Drill { world, leader, follower, .. }: Drill<'_>) -> Verdict {
    const KEYS: std::ops::Range<u32> = 9_000..9_008;
    let increment =
        |key| format!("UPDATE drill SET n = coalesce(n, 0) + 1 WHERE k = {key} RETURNING n");
    retry(world, &[format!("{} ON CONFLICT DO NOTHING", insert(KEYS))])?;
    let sessions = Vec::from_iter(KEYS.map(|_| Dialogue::open(world, follower)));
    let mut holders = Vec::new();
    for (key, session) in KEYS.zip(&sessions) {
        session.send(&format!("BEGIN ISOLATION LEVEL READ COMMITTED; {}", increment(key)));
        holders.extend(rows_of(session.receive(world)).map(|value| (key, session, value)));
    }
    inject(world, Fault::Kill(leader, SECOND / 10));
    world.run_for(SECOND);
    recover(world, leader, "a restart")?;
    for (key, session, value) in holders {
        // The lock of a row in a shard with another leader still holds.
        let other = ask(world, leader, &format!("SET lock_timeout = 50; {}", increment(key)));
        session.send("COMMIT");
        if rows_of(session.receive(world)).is_some() && rows_of(other).as_ref() == Some(&value) {
            let what = format!("two increments of the row {key} have committed with {value:?}");
            return Err(Violation::new(Checker::Answers, what));
        }
    }
    Ok(())
}

/// From now on, the follower gets no outcome of its commits in the shard.
fn lose_commit_replies(drill: &mut Drill<'_>) -> Verdict {
    let Drill { ref mut world, ref mut limits, shard, follower, .. } = *drill;
    // The commit has to give up before its client does. A node reads this limit when it starts.
    limits.0.insert("commit_timeout", [1_000; 3]);
    world.limits = limits.of_machines();
    inject(world, Fault::Kill(follower, SECOND / 10));
    world.run_for(SECOND);
    recover(world, follower, "a restart")?;
    let replies = MessageFault { links: AffectedLinks::To(follower), ..MessageFault::mute(shard) };
    for kind in [PeerMessageKind::Commit, PeerMessageKind::Resolve] {
        harm(world, MessageFault { kind: Some(kind), ..replies });
    }
    Ok(())
}

/// A shard prepares its part of a commit, and its replies are lost. The rows must agree with the answer to the client.
pub(super) fn silent_part(mut drill: Drill<'_>) -> Verdict {
    if drill.world.topology().data_shards().count() < 2 {
        return Ok(());
    }
    lose_commit_replies(&mut drill)?;
    let Drill { world, leader, follower, .. } = drill;
    let outcome = ask(world, follower, &insert(4_000..4_008));
    world.heal();
    let Some(found) = count(world, leader, 4_000..4_008) else { return Ok(()) };
    check_all_or_nothing(outcome, found, 8)
}

/// All points move, and a newer reader puts them into the graph of a vector index. An older reader must find the old ones.
pub(super) fn old_vector_reader(Drill { world, leader, .. }: Drill<'_>) -> Verdict {
    for query in vectors::schema() {
        ask(world, leader, &query);
    }
    ask(world, leader, "UPDATE stars SET place = ARRAY[id / 2, id / 2]");
    let reader = Dialogue::open(world, leader);
    let audit = vectors::audit("[0,0]", 1);
    reader.send(&format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {audit}"));
    reader.receive(world);
    ask(world, leader, "UPDATE stars SET place = ARRAY[7 - id / 2, 7 - id / 2]");
    ask(world, leader, &audit);
    reader.send(&format!("{audit}; COMMIT"));
    if let Some(rows) = rows_of(reader.receive(world)).filter(|rows| !rows.is_empty()) {
        let what = format!("for an old reader, a vector index and a sort differ: {rows:?}");
        return Err(Violation::new(Checker::IndexAgreement, what));
    }
    Ok(())
}

/// A node is cut off while it creates a view, and loses its locks. Another node drops the table. The view must not commit.
pub(super) fn orphaned_view(Drill { world, leader, follower, .. }: Drill<'_>) -> Verdict {
    const CREATE: &str =
        "BEGIN ISOLATION LEVEL READ COMMITTED; CREATE VIEW drill_view AS SELECT k FROM drill_base";
    ask(world, follower, "CREATE TABLE drill_base (k int PRIMARY KEY)");
    let creator = Dialogue::open(world, follower);
    creator.send(CREATE);
    if rows_of(creator.receive(world)).is_none() {
        return Ok(());
    }
    inject(world, Fault::Partition(vec![follower]));
    world.run_for(3 * SECOND);
    let is_dropped = rows_of(ask(world, leader, "DROP TABLE drill_base")).is_some();
    world.heal();
    world.run_for(3 * SECOND);
    creator.send("COMMIT");
    creator.receive(world);
    let views = rows_of(ask(world, leader, "SELECT 1 WHERE to_regclass('drill_view') IS NOT NULL"));
    if is_dropped && views.is_some_and(|rows| !rows.is_empty()) {
        let what = "a view has committed after its table was dropped".to_owned();
        return Err(Violation::new(Checker::Answers, what));
    }
    Ok(())
}

/// A block commits, and all replies are lost until its node gives up. The block must not take effect twice.
pub(super) fn unknown_block(mut drill: Drill<'_>) -> Verdict {
    drill.limits.0.remove("replay_bytes_max");
    ask(drill.world, drill.leader, &insert(5_000..5_008));
    lose_commit_replies(&mut drill)?;
    let Drill { world, leader, follower, .. } = drill;
    // The first key of the silent shard ends the loop.
    for key in 5_000..5_008 {
        let session = Dialogue::open(world, follower);
        let update = format!("UPDATE drill SET n = coalesce(n, 0) + 1 WHERE k = {key}");
        let is_done = ["BEGIN", &update, "COMMIT"].into_iter().all(|query| {
            session.send(query);
            rows_of(session.receive(world)).is_some()
        });
        if !is_done {
            break;
        }
    }
    world.heal();
    let repeated = "SELECT k, n FROM drill WHERE k >= 5000 AND k < 5008 AND n > 1";
    if let Some(rows) = rows_of(ask(world, leader, repeated)).filter(|rows| !rows.is_empty()) {
        let what = format!("an increment without a reply was applied more than once: {rows:?}");
        return Err(Violation::new(Checker::Atomicity, what));
    }
    Ok(())
}

/// A transaction reads more tables than the timestamp cache holds. It must commit, in one phase and in two.
pub(super) fn wide_reader(Drill { world, mut limits, leader, .. }: Drill<'_>) -> Verdict {
    let mut block = "BEGIN ISOLATION LEVEL SERIALIZABLE;".to_owned();
    for table in ["drill_a", "drill_b", "drill_c", "drill_d"] {
        retry(world, &[format!("CREATE TABLE IF NOT EXISTS {table} (k int PRIMARY KEY)")])?;
        block += &format!(" SELECT k FROM {table};");
    }
    limits.0.insert("tscache_places_max", [2; 3]);
    world.limits = limits.of_machines();
    // Each scan removes only one table from a cache that is too full.
    for _ in 0..8 {
        ask(world, leader, &format!("{block} COMMIT"));
    }
    let write = |key, end| format!("{block} INSERT INTO drill_a VALUES ({key}); {end}");
    let has_committed = (1..=ATTEMPTS).any(|key| {
        world.run_for(SECOND / 2);
        rows_of(ask(world, leader, &write(key, "COMMIT"))).is_some()
    });
    if !has_committed {
        let what = "a lone transaction that reads four tables never commits".to_owned();
        return Err(Violation::new(Checker::Progress, what));
    }
    ask(world, leader, &write(0, PREPARE));
    end_prepared(world, leader, "COMMIT")
}

/// Clients at the leader read a row all the time. Updates from another node must need few attempts.
pub(super) fn hot_row(
    Drill { world, rng, mut limits, leader, follower, .. }: Drill<'_>,
) -> Verdict {
    const UPDATES: u64 = 4;
    const PUSHES_MAX: u64 = 6 * UPDATES;
    const READS: [&str; 3] = [
        "SELECT n FROM drill WHERE k = 1",
        "SELECT n FROM drill ORDER BY k LIMIT 2",
        "SELECT n FROM drill WHERE k = 1 FOR KEY SHARE",
    ];
    // A short reservation expires, and each eviction from a small timestamp cache pushes all commits.
    limits.0.retain(|name, _| !name.starts_with("reserv") && !name.starts_with("tscache"));
    world.limits = limits.of_machines();
    world.net.network_faults.latency_us = 2_000;

    // Start ten readers at the leader and one writer at the follower.
    let read = READS[rng.below(READS.len() as u64) as usize];
    let _readers = pollers::start(world, leader, 10, read, SECOND / 1_000);
    let writer =
        pollers::start(world, follower, 1, "UPDATE drill SET n = n WHERE k = 1", SECOND / 1_000);

    // Count the commits that are pushed or aborted until the writer has made its updates.
    let pushes = |world: &World| -> u64 {
        ["CommitPushed", "PartsAborted"]
            .iter()
            .filter_map(|mark| world.marks().get(mark).copied())
            .sum()
    };
    let before = pushes(world);
    for _ in 0..100 {
        world.run_for(SECOND / 100);
        let updates = writer.borrow().successes;
        if UPDATES <= updates {
            break;
        }
        if PUSHES_MAX < pushes(world) - before {
            let what = format!("beside `{read}`, {PUSHES_MAX} attempts commit {updates} updates");
            return Err(Violation::new(Checker::Progress, what));
        }
    }
    world.heal();
    Ok(())
}
