//! Drills in which a statement takes a short cut: it asks only some shards, or locks many tables at once.

use super::{Drill, Verdict, ask, rows_of};
use crate::checker::dialogue::Dialogue;
use crate::finding::{Checker, Violation};
use crate::retry::retry;

/// The ids of a serial key have gaps, and their groups are in several shards. Each page must have the next rows.
pub(super) fn sparse_pages(Drill { world, rng, leader, follower, .. }: Drill<'_>) -> Verdict {
    const PAGES: usize = 12;
    const FIRST: u64 = 70_000;
    let ids = Vec::from_iter((0..40).map(|number| FIRST + number * number / 2 + number));
    let values = Vec::from_iter(ids.iter().map(|id| format!("({id})"))).join(", ");
    let schema = [
        "CREATE TABLE IF NOT EXISTS drill_pages (id bigserial PRIMARY KEY)".to_owned(),
        format!("INSERT INTO drill_pages VALUES {values} ON CONFLICT DO NOTHING"),
    ];
    retry(world, &schema)?;
    for node in [leader, follower].into_iter().cycle().take(PAGES) {
        let edge = rng.between(FIRST, ids[ids.len() - 1]);
        let limit = rng.between(1, 40) as usize;
        let (condition, expected): (_, Vec<_>) = match rng.chance(0.5) {
            true => ("< id ORDER BY id", ids.iter().filter(|id| edge < **id).collect()),
            false => ("> id ORDER BY id DESC", ids.iter().rev().filter(|id| **id < edge).collect()),
        };
        let expected = expected.iter().take(limit).map(|id| vec![Some(id.to_string())]);
        let expected = Vec::from_iter(expected);
        let query = format!("SELECT id FROM drill_pages WHERE {edge} {condition} LIMIT {limit}");
        if let Some(rows) = rows_of(ask(world, node, &query)).filter(|rows| *rows != expected) {
            let what = format!("`{query}` gives {rows:?} instead of {expected:?}");
            return Err(Violation::new(Checker::Answers, what));
        }
    }
    Ok(())
}

/// A transaction has read one partition. A TRUNCATE of all partitions must wait for it.
pub(super) fn used_partition(Drill { world, rng, leader, follower, .. }: Drill<'_>) -> Verdict {
    const PARTITIONS: u64 = 3;
    let parent = "CREATE TABLE IF NOT EXISTS drill_parts (n int) PARTITION BY LIST (n)".to_owned();
    let partitions = (0..PARTITIONS).map(|number| {
        format!(
            "CREATE TABLE IF NOT EXISTS drill_part{number} PARTITION OF drill_parts FOR VALUES IN ({number})"
        )
    });
    retry(world, &Vec::from_iter([parent].into_iter().chain(partitions)))?;
    let [reading_node, locking_node] =
        [(); 2].map(|()| if rng.chance(0.5) { leader } else { follower });
    let reader = Dialogue::open(world, reading_node);
    let query = format!("TABLE drill_part{}", rng.below(PARTITIONS));
    reader.send(&format!("BEGIN; {query}"));
    if rows_of(reader.receive(world)).is_none() {
        return Ok(());
    }
    let truncate = "SET lock_timeout = '500ms'; TRUNCATE drill_parts";
    let is_truncated = rows_of(ask(world, locking_node, truncate)).is_some();
    // A reader that has lost its lock fails.
    reader.send(&format!("{query}; COMMIT"));
    if rows_of(reader.receive(world)).is_some() && is_truncated {
        let what = "a partition is truncated between two queries of one transaction";
        return Err(Violation::new(Checker::Answers, what.to_owned()));
    }
    Ok(())
}
