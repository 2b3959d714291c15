//! Drills of single transactions.

use shardforge_io_sim::parts::{AffectedLinks, MessageFault, MessageHarm, PeerMessageKind};
use shardforge_io_sim::{Fault, Outcome};

use super::{Drill, SECOND, Verdict, ask, count, harm, insert, recover, rows_of};
use crate::checker::dialogue::Dialogue;
use crate::checker::progress::inject;
use crate::finding::{Checker, Violation};
use crate::workload::vectors;

/// A commit in parts is acknowledged, and its shards do not get the outcome. A scan of cached rows must show the commit.
pub(super) fn unsettled_scan(drill: Drill<'_>) -> Verdict {
    /// The first query returns no row. It gives the transaction its timestamp.
    const SCAN: &str = "BEGIN; SELECT v FROM drill WHERE k = -1; SELECT v FROM drill WHERE k BETWEEN 1 AND 8 ORDER BY k LIMIT 8; COMMIT";
    let Drill { world, mut limits, leader, follower, .. } = drill;
    limits.0.insert("commit_piece_bytes", [100; 3]);
    world.limits = limits.of_machines();
    for _ in 0..3 {
        ask(world, leader, SCAN);
    }
    let all = MessageFault::on(AffectedLinks::All, MessageHarm::Lose);
    harm(world, MessageFault { kind: Some(PeerMessageKind::Settle), ..all });
    let update = "UPDATE drill SET v = md5(k::text) WHERE k BETWEEN 1 AND 8";
    if rows_of(ask(world, follower, update)).is_none() {
        return Ok(());
    }
    let reader = Dialogue::open(world, leader);
    reader.send(SCAN);
    world.run_for(SECOND / 5);
    world.heal();
    if let Some(rows) = rows_of(reader.receive(world))
        && rows.iter().flatten().any(Option::is_none)
    {
        let what = format!("a scan misses an acknowledged update: {rows:?}");
        return Err(Violation::new(Checker::StrictSerializability, what));
    }
    Ok(())
}

/// A shard prepares its part of a commit, and its replies are lost. The rows must agree with the answer to the client.
pub(super) fn silent_part(drill: Drill<'_>) -> Verdict {
    let Drill { world, mut limits, shard, leader, follower, .. } = drill;
    if world.topology().data_shards().count() < 2 {
        return Ok(());
    }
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
    let outcome = ask(world, follower, &insert(4_000..4_008));
    world.heal();
    let Some(found) = count(world, leader, 4_000..4_008) else { return Ok(()) };
    let is_right = match &outcome {
        Some(Outcome::Done { .. }) => found == 8,
        Some(Outcome::Failed { error, .. }) if error.state.as_str() != "40003" => found == 0,
        _ => found == 0 || found == 8, // the outcome is unknown
    };
    if !is_right {
        let what = format!("an insert of 8 rows gives {outcome:?}, and {found} rows exist");
        return Err(Violation::new(Checker::Atomicity, what));
    }
    Ok(())
}

/// All points move, and a newer reader puts them into the graph of a vector index. An older reader must find the old ones.
pub(super) fn old_vector_reader(Drill { world, leader, .. }: Drill<'_>) -> Verdict {
    for query in vectors::schema() {
        ask(world, leader, &query);
    }
    ask(world, leader, "UPDATE stars SET place = ARRAY[id / 2, id / 2]");
    let (reader, audit) = (Dialogue::open(world, leader), vectors::audit("[0,0]", 1));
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
