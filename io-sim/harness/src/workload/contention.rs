//! Workloads in which transactions meet: a queue, locks in one order, and bookings.
//!
//! A statement returns rows only if something is wrong.

use shardforge_core::base::rng::Rng;

use super::scripted::once;

/// Each job that was posted is waiting or was done once. A job can be posted again after it was done.
pub const QUEUE_AUDIT: &str = "SELECT 'job', id, sum(n) FROM (SELECT id, 1 AS n FROM posted_jobs \
    UNION ALL SELECT id, -1 FROM waiting_jobs UNION ALL SELECT id, -1 FROM done_jobs) j GROUP BY id HAVING sum(n) <> 0";
/// The amounts of the tills have the sum zero.
pub const TILLS_AUDIT: &str = "SELECT 'tills', sum(amount) FROM tills HAVING sum(amount) <> 0";
/// The stays with one number do not overlap, and all badges differ.
pub const STAYS_AUDIT: &str = "SELECT 'stays', a.*, b.* FROM stays a, stays b \
    WHERE a.id < b.id AND (a.room = b.room AND a.nights && b.nights OR a.badge = b.badge)";

const JOBS: u64 = 12;
/// The tills in each half of the table. Those with even numbers always exist.
const TILLS: u64 = 12;
const ROOMS: u64 = 3;
const NIGHTS: u64 = 8;

/// Returns the statements that create the tables of the queue.
pub fn queue_schema() -> Vec<String> {
    once(
        "waiting_jobs",
        "CREATE TABLE waiting_jobs (id int PRIMARY KEY, rank int); CREATE INDEX ON waiting_jobs (rank); \
         CREATE TABLE posted_jobs (id int); CREATE TABLE done_jobs (id int);",
    )
}

/// Draws a transaction that posts jobs or does some.
pub fn queue_transaction(rng: &mut Rng) -> Vec<String> {
    let order = if rng.chance(0.5) { "id" } else { "rank" };
    let next = |count| {
        format!("SELECT id FROM waiting_jobs ORDER BY {order} LIMIT {count} FOR UPDATE SKIP LOCKED")
    };
    match rng.below(10) {
        0 => vec![QUEUE_AUDIT.to_owned()],
        1..5 => {
            let first = rng.below(JOBS);
            let last = first + rng.below(4);
            vec![format!(
                "WITH added AS (INSERT INTO waiting_jobs SELECT n, n * 7 % 5 FROM generate_series({first}, {last}) n \
                 ON CONFLICT DO NOTHING RETURNING id) INSERT INTO posted_jobs SELECT id FROM added"
            )]
        }
        5..8 => vec![
            format!("{}\\gset", next(1)),
            "INSERT INTO done_jobs VALUES (:o)".to_owned(),
            pause(rng),
            "DELETE FROM waiting_jobs WHERE id = :o".to_owned(),
        ],
        _ => vec![format!(
            "WITH taken AS (DELETE FROM waiting_jobs WHERE id IN ({}) RETURNING id) \
             INSERT INTO done_jobs SELECT id FROM taken",
            next(3)
        )],
    }
}

/// Returns a statement that mostly ends at once, and sometimes lasts as long as a change of the leader.
fn pause(rng: &mut Rng) -> String {
    let seconds = if rng.chance(0.15) { rng.between(1, 3) } else { 0 };
    format!("DO $$ BEGIN PERFORM pg_sleep({seconds}); END $$")
}

/// Returns the statements that create the tills.
pub fn tills_schema() -> Vec<String> {
    let last = 2 * TILLS - 1;
    once(
        "tills",
        &format!(
            "CREATE TABLE tills (id int PRIMARY KEY, amount bigint NOT NULL); \
             INSERT INTO tills SELECT n, 0 FROM generate_series(0, {last}, 2) n;"
        ),
    )
}

/// Draws a transaction that locks tills in ascending order. No statement locks a till of an earlier one, because that lock
/// may have been lost.
pub fn tills_transaction(rng: &mut Rng) -> Vec<String> {
    if rng.chance(0.1) {
        return vec![TILLS_AUDIT.to_owned()];
    }
    [0, TILLS].map(|first| lock_tills(first, rng)).to_vec()
}

/// Draws a statement for the half of the tills that begins at `first`.
fn lock_tills(first: u64, rng: &mut Rng) -> String {
    let kind = rng.below(7);
    // A join changes only tills that exist.
    let step = if kind < 2 { 2 } else { 1 };
    let last = first + TILLS - 2;
    let ids = Vec::from_iter((first..last).step_by(step).filter(|_| rng.chance(0.4)));
    let credits = String::from_iter(ids.iter().map(|id| format!("({id}, 1), ")));
    let values = format!("VALUES {credits}({last}, -{})", ids.len());
    match kind {
        0 | 1 => format!(
            "UPDATE tills SET amount = amount + n FROM ({values}) v (id, n) WHERE tills.id = v.id"
        ),
        2 | 3 => format!(
            "INSERT INTO tills {values} ON CONFLICT (id) DO UPDATE SET amount = tills.amount + excluded.amount"
        ),
        4 | 5 => format!(
            "SELECT 'twice' FROM (SELECT id FROM tills WHERE id IN ({}{last}) ORDER BY id FOR UPDATE) t \
             HAVING count(*) <> count(DISTINCT id)",
            String::from_iter(ids.iter().map(|id| format!("{id}, ")))
        ),
        _ => format!(
            "WITH gone AS (DELETE FROM tills WHERE id = {} RETURNING amount) \
             UPDATE tills SET amount = tills.amount + gone.amount FROM gone WHERE id = {last}",
            first + 1 + 2 * rng.below(TILLS / 2 - 1)
        ),
    }
}

/// Returns the statements that create the table of the bookings.
pub fn stays_schema() -> Vec<String> {
    once(
        "stays",
        "CREATE TABLE stays (id bigint PRIMARY KEY, room int, nights int4range, badge int UNIQUE DEFERRABLE INITIALLY DEFERRED, \
         CONSTRAINT one_guest EXCLUDE USING gist (room WITH =, nights WITH &&));",
    )
}

/// Draws a transaction that adds, moves or removes stays. It may fail with 23P01 or 23505.
pub fn stays_transaction(rng: &mut Rng) -> Vec<String> {
    let room = rng.below(ROOMS);
    let night = rng.below(NIGHTS);
    let remove = format!("DELETE FROM stays WHERE room = {room} AND nights && '[{night},)'");
    let mut stay = || {
        let first = rng.below(NIGHTS);
        let nights = format!("'[{first},{})'", first + rng.between(1, 3));
        format!("({}, {}, {nights}, {})", rng.below(1 << 60), rng.below(ROOMS), rng.below(40))
    };
    let one = format!("INSERT INTO stays VALUES {}", stay());
    let two = format!("INSERT INTO stays VALUES {}, {}", stay(), stay());
    // The audit comes before a removal, which could hide a conflict.
    let audit = STAYS_AUDIT.to_owned();
    match rng.below(12) {
        0 => vec![one],
        1 => vec![two],
        2..5 => vec![one, pause(rng)],
        5 | 6 => vec![format!("{two} ON CONFLICT ON CONSTRAINT one_guest DO NOTHING"), pause(rng)],
        7 => vec![
            audit,
            format!("UPDATE stays SET room = {room} WHERE nights @> {night}"),
            pause(rng),
        ],
        8 => vec![one, "SAVEPOINT s".to_owned(), remove, two, "ROLLBACK TO s".to_owned()],
        9 => vec![audit, remove, one],
        _ => vec![audit, remove],
    }
}
