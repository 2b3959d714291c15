//! Drills in which a node could answer from what it already has: an old timestamp, a copy of a table, or a lease of the catalog.

use std::time::Duration;

use shardforge_core::base::id::{NodeId, SYSTEM_SHARD};
use shardforge_core::node::admin::HandOver;
use shardforge_io_sim::parts::{AffectedLinks, MessageFault, MessageHarm, PeerMessageKind};
use shardforge_io_sim::{Fault, Rows, World};

use super::{Drill, SECOND, Verdict, harm, rows_of};
use crate::checker::dialogue::Dialogue;
use crate::checker::progress::inject;
use crate::finding::{Checker, Violation};
use crate::limits::DrawnLimits;
use crate::retry::retry;

/// All prices are equal. With a low limit, an update of all rows spills.
const SCHEMA: [&str; 2] = [
    "CREATE TABLE IF NOT EXISTS drill_items (k int PRIMARY KEY, price int, name text)",
    "INSERT INTO drill_items SELECT g, 0, repeat('x', 100) FROM generate_series(1, 8) g ON CONFLICT DO NOTHING",
];
/// Each returns one price.
const QUERIES: [&str; 3] = [
    "SELECT price FROM drill_items WHERE k = 1",
    "SELECT min(price) FROM drill_items WHERE k IN (1, 2, 3)",
    "SELECT price FROM drill_items WHERE 1 < k ORDER BY k LIMIT 1",
];
const READ_COMMITTED: &str = "SET default_transaction_isolation = 'read committed'";
/// A node copies the table after so many reads.
const COPY_READS: u32 = 4;

/// Creates the table, and lets nodes copy it soon.
fn prepare(world: &mut World, mut limits: DrawnLimits) -> Verdict {
    retry(world, &SCHEMA.map(str::to_owned))?;
    limits.0.retain(|name, _| !name.starts_with("catalog_lease"));
    limits.0.insert("copy_reads_min", [COPY_READS; 3]);
    limits.0.insert("copy_doublings_max", [0; 3]);
    limits.0.insert("lease_calm_time", [0; 3]);
    world.limits = limits.of_machines();
    world.run_for(SECOND);
    Ok(())
}

/// Returns the rows of a query without a pause, so that the leases of its node still hold.
fn answer(world: &mut World, session: &Dialogue, query: &str) -> Option<Rows> {
    session.send(query);
    rows_of(session.receive_promptly(world))
}

/// Reads until the node of a session has a copy of the table.
fn copy(world: &mut World, reader: &Dialogue) {
    for _ in 0..3 * COPY_READS {
        answer(world, reader, QUERIES[1]);
    }
}

fn random_session(drill: &mut Drill<'_>) -> Dialogue {
    let node = drill.rng.pick(&drill.world.ids()).copied().unwrap_or(drill.follower);
    let session = Dialogue::open(drill.world, node);
    answer(drill.world, &session, READ_COMMITTED);
    session
}

/// A node has just read a table, with or without a copy. Its next query must show an update at another node.
pub(super) fn read_after_write(mut drill: Drill<'_>) -> Verdict {
    const UPDATE: &str = "UPDATE drill_items SET price = price + 1 RETURNING price";
    prepare(drill.world, drill.limits.clone())?;
    for (query, has_copy) in QUERIES.into_iter().flat_map(|query| [(query, false), (query, true)]) {
        let [reader, writer] = [(); 2].map(|()| random_session(&mut drill));
        let world = &mut *drill.world;
        if has_copy {
            copy(world, &reader);
        }
        answer(world, &reader, query);
        // An update without an answer may still commit, and would then change the prices of a later round.
        let Some(prices) = answer(world, &writer, UPDATE) else { break };
        if let Some(rows) = answer(world, &reader, query).filter(|rows| rows[..] != prices[..1]) {
            let what = format!("`{query}` gives {rows:?} after an update to {:?}", prices[0]);
            return Err(Violation::new(Checker::StrictSerializability, what));
        }
    }
    Ok(())
}

/// A node has just read a table. Its next query must find and lock a row that another node inserts.
pub(super) fn lock_after_insert(mut drill: Drill<'_>) -> Verdict {
    const LOCKS: [&str; 4] = ["KEY SHARE", "SHARE", "NO KEY UPDATE", "UPDATE"];
    const SCHEMA: &str = "CREATE TABLE IF NOT EXISTS drill_keys (k int PRIMARY KEY)";
    retry(drill.world, &[SCHEMA.to_owned()])?;
    for lock in LOCKS.repeat(2) {
        let [reader, writer] = [(); 2].map(|()| random_session(&mut drill));
        let world = &mut *drill.world;
        let Some(rows) = answer(world, &reader, "SELECT count(*) FROM drill_keys") else { break };
        let Some(key) = rows.first().and_then(|row| row.first()?.as_ref()) else { break };
        let insert = format!("INSERT INTO drill_keys VALUES ({key}) RETURNING k");
        let Some(keys) = answer(world, &writer, &insert) else { break };
        let query = format!("SELECT k FROM drill_keys WHERE k = {key} FOR {lock}");
        if let Some(rows) = answer(world, &reader, &query).filter(|rows| *rows != keys) {
            let what = format!("`{query}` gives {rows:?} after the insert of that row");
            return Err(Violation::new(Checker::StrictSerializability, what));
        }
    }
    Ok(())
}

/// A routine waits for the advisory lock of a writer. Its next query must show the update of that writer.
pub(super) fn routine_after_write(mut drill: Drill<'_>) -> Verdict {
    const ROUNDS: usize = 4;
    const ROUTINE: &str = "CREATE OR REPLACE FUNCTION drill_price() RETURNS int LANGUAGE plpgsql AS $$ DECLARE n int; BEGIN
        PERFORM pg_advisory_xact_lock(7600); SELECT min(price) INTO n FROM drill_items; RETURN n; END $$";
    const CALL: &str = "SELECT drill_price()";
    const UPDATE: &str = "UPDATE drill_items SET price = price + 1 RETURNING price";
    prepare(drill.world, drill.limits.clone())?;
    retry(drill.world, &[ROUTINE.to_owned()])?;
    for _ in 0..ROUNDS {
        let [reader, writer] = [(); 2].map(|()| random_session(&mut drill));
        let world = &mut *drill.world;
        let steps = [
            (&reader, READ_COMMITTED),
            (&reader, CALL),
            (&writer, "BEGIN; SELECT pg_advisory_xact_lock(7600)"),
        ];
        if !steps.iter().all(|(session, query)| answer(world, session, query).is_some()) {
            break;
        }
        reader.send(CALL);
        world.run_for(SECOND / 20);
        let Some(prices) = answer(world, &writer, UPDATE) else { break };
        if answer(world, &writer, "COMMIT").is_none() {
            break;
        }
        if let Some(rows) = rows_of(reader.receive(world)).filter(|rows| rows[..] != prices[..1]) {
            let what = format!("a routine reads {rows:?} after an update to {:?}", prices[0]);
            return Err(Violation::new(Checker::StrictSerializability, what));
        }
    }
    Ok(())
}

/// A snapshot reads a copy while a commit recalls the leases of that table. It must not see that commit later.
pub(super) fn snapshot_during_recall(drill: Drill<'_>) -> Verdict {
    let Drill { world, limits, .. } = drill;
    prepare(world, limits)?;
    let Some(oracle) = world.leader_of(SYSTEM_SHARD) else { return Ok(()) };
    let others = Vec::from_iter(world.ids().into_iter().filter(|id| *id != oracle));
    let [holder, reading_node, ..] = others[..] else { return Ok(()) };
    lead_data(world, holder);
    let [writer, reader] = [oracle, reading_node].map(|node| Dialogue::open(world, node));
    answer(world, &reader, READ_COMMITTED);
    copy(world, &reader);
    let update = "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE drill_items SET price = price + 1";
    if answer(world, &writer, update).is_none() {
        return Ok(());
    }

    // The recall is a request to the oracle.
    let requests = MessageFault::on(AffectedLinks::From(holder), MessageHarm::Hold);
    harm(world, MessageFault { kind: Some(PeerMessageKind::Timestamp), ..requests });
    writer.send("COMMIT");
    world.run_for(SECOND / 40);
    reader.send(&format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {}", QUERIES[1]));
    world.run_for(SECOND / 40);
    world.heal();
    let first = rows_of(reader.receive(world));
    writer.receive(world);
    if let Some((first, second)) = first.zip(answer(world, &reader, QUERIES[1]))
        && first != second
    {
        let what = format!("a snapshot reads {first:?}, and then {second:?}");
        return Err(Violation::new(Checker::Answers, what));
    }
    Ok(())
}

/// Asks the leaders of all data shards to hand over to one node.
fn lead_data(world: &mut World, to: NodeId) {
    for shard in Vec::from_iter(world.topology().data_shards().map(|data_shard| data_shard.0)) {
        if let Some(leader) = world.leader_of(shard).filter(|leader| *leader != to) {
            world.operate(leader, HandOver { shard, to: Some(to) });
        }
    }
    world.run_for(SECOND / 2);
}

/// A role loses a privilege that its session has just used. That session's node may be cut off, and the oracle may move.
pub(super) fn read_after_revoke(mut drill: Drill<'_>) -> Verdict {
    const ROUNDS: usize = 4;
    prepare(drill.world, drill.limits.clone())?;
    let admin = random_session(&mut drill);
    answer(drill.world, &admin, "CREATE ROLE drill_reader");
    for _ in 0..ROUNDS {
        let [reader, revoker] = [(); 2].map(|()| random_session(&mut drill));
        let Drill { ref mut world, ref mut rng, .. } = drill;
        // A GRANT without an answer may still commit after the REVOKE.
        if answer(world, &admin, "GRANT SELECT ON drill_items TO drill_reader").is_none()
            || answer(world, &reader, "SET ROLE drill_reader").is_none()
        {
            break;
        }
        copy(world, &reader);
        let revoke = "BEGIN; REVOKE SELECT ON drill_items FROM drill_reader";
        if answer(world, &revoker, revoke).is_none() {
            break;
        }
        let begin = if rng.chance(0.3) { "BEGIN" } else { QUERIES[0] };
        answer(world, &reader, begin);
        answer(world, &reader, QUERIES[0]);
        if reader.node != revoker.node && rng.chance(0.7) {
            inject(world, Fault::Partition(vec![reader.node]));
            if let Some(oracle) = world.leader_of(SYSTEM_SHARD).filter(|_| rng.chance(0.5)) {
                let to = world.ids().into_iter().find(|id| ![oracle, reader.node].contains(id));
                world.operate(oracle, HandOver { shard: SYSTEM_SHARD, to });
            }
        }
        let is_revoked = answer(world, &revoker, "COMMIT").is_some();
        reader.send(QUERIES[0]);
        world.run_for(Duration::from_millis(100));
        world.heal();
        if let Some(rows) = rows_of(reader.receive(world)).filter(|_| is_revoked) {
            let what = format!("a role reads {rows:?} after an acknowledged REVOKE");
            return Err(Violation::new(Checker::Answers, what));
        }
        world.run_for(SECOND);
    }
    Ok(())
}

/// An insert keeps the timestamp of an earlier statement. A snapshot from between the two must not contain it.
pub(super) fn kept_timestamp(mut drill: Drill<'_>) -> Verdict {
    const INSERT: &str = "INSERT INTO drill_log VALUES (1)";
    const COUNT: &str = "SELECT count(*) FROM drill_log";
    prepare(drill.world, drill.limits.clone())?;
    retry(drill.world, &["CREATE TABLE IF NOT EXISTS drill_log (n int)".to_owned()])?;
    for first in ["SELECT now()", QUERIES[0], "DELETE FROM drill_items WHERE k = 0"] {
        let [reader, writer] = [(); 2].map(|()| random_session(&mut drill));
        let world = &mut *drill.world;
        let Some(before) = answer(world, &writer, COUNT) else { break };
        // The insert gets its plan in a first block.
        let steps = [
            (&writer, format!("BEGIN; {first}")),
            (&writer, INSERT.to_owned()),
            (&writer, format!("ROLLBACK; BEGIN; {first}")),
            (&reader, format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {}", QUERIES[0])),
            (&writer, INSERT.to_owned()),
            (&writer, "COMMIT".to_owned()),
        ];
        if !steps.iter().all(|(session, query)| answer(world, session, query).is_some()) {
            break;
        }
        if let Some(after) = answer(world, &reader, COUNT).filter(|after| *after != before) {
            let what = format!("a snapshot contains a later insert: {after:?} rows for {before:?}");
            return Err(Violation::new(Checker::Answers, what));
        }
    }
    Ok(())
}
