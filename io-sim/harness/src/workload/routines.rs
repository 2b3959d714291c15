//! Routine workload: functions, triggers, MERGE, changes in WITH, partial indexes, a materialized view and command numbers.
//!
//! `routines.sql` describes the tables. A statement returns rows only if something is wrong.

use std::time::Duration;

use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::rng::Rng;
use shardforge_io_sim::Rows;

use super::driver::Work;
use crate::history::{History, Span, TxnOutcome};

/// As in `routines.sql`.
const PURSES: u64 = 12;
const CLUBS: u64 = 4;
const NAMES: u64 = 6;
const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];

/// Pairs of queries that must return the same rows, with a name.
const EQUAL: [(&str, &str, &str); 18] = [
    ("cards", "SELECT count(*) FROM (TABLE cards ORDER BY place LIMIT 6) c", "SELECT 6"),
    ("tags", "SELECT count(*) FROM cards WHERE tags @> '{9}'", "SELECT 6"),
    (
        "terms",
        "SELECT place FROM cards WHERE tags && '{1}' OR body @> '{\"n\": 0}' AND days @> 22",
        "SELECT place FROM cards WHERE tags[1] = 1 OR body ->> 'n' = '0' AND 22 < upper(days)",
    ),
    (
        "included",
        "(SELECT id, amount FROM purses WHERE 0 <= changes ORDER BY changes LIMIT 99)",
        "SELECT id, amount FROM ledger",
    ),
    ("inlined", "SELECT id FROM purses_above(10)", "SELECT id FROM ledger WHERE 10 < amount"),
    ("dials", "SELECT mark FROM dials", "SELECT generate_series(0, 7)"),
    (
        "bookings",
        "SELECT id FROM bookings",
        "SELECT a.id FROM bookings a, bookings b \
         WHERE a.ticket = b.ticket OR a.court = b.court AND a.hours && b.hours",
    ),
    (
        "visits",
        "SELECT generate_series(0, 7)",
        "SELECT id FROM (TABLE early_visits UNION ALL TABLE late_visits) v",
    ),
    ("sum", "SELECT count(*), sum(amount) FROM purses WHERE 0 <= amount", "SELECT 12, 120"),
    ("view", "SELECT count(*), sum(amount) FROM old_purses", "SELECT 12, 120"),
    ("ledger", "SELECT * FROM purses", "SELECT * FROM ledger"),
    ("roster", "SELECT * FROM members", "SELECT * FROM roster"),
    ("clubs", "SELECT id FROM members", "SELECT m.id FROM members m JOIN clubs c ON c.id = club"),
    (
        "sizes",
        "SELECT club, count(*) FROM members GROUP BY club",
        "SELECT * FROM club_sizes WHERE size <> 0",
    ),
    (
        "unique names",
        "SELECT lower(name) FROM members WHERE active::int = 1",
        "SELECT DISTINCT lower(name) FROM members WHERE active::int = 1",
    ),
    (
        "index of purses",
        "SELECT * FROM purses WHERE 10 < amount AND amount * 2 BETWEEN 0 AND 999",
        "SELECT * FROM purses WHERE 10 < amount + 0",
    ),
    (
        "collation",
        "SELECT * FROM members WHERE name COLLATE folded = 'N1'",
        "SELECT * FROM members WHERE upper(name) = 'N1'",
    ),
    (
        "index of members",
        "SELECT * FROM members WHERE active AND lower(name) BETWEEN 'a' AND 'z'",
        "SELECT * FROM members WHERE active::int = 1",
    ),
];

/// Turns all dials. The STABLE function must see none of the statement's rows, and the VOLATILE one the row just written.
const TURN: &str = "WITH turned AS (UPDATE dials SET mark = (mark + 1) % 8 \
    RETURNING id, mark = mark_now(id) AS is_written, marks_differ() AS is_hidden) \
    SELECT 'turn', * FROM turned WHERE NOT is_written OR NOT is_hidden";

/// Moves the first card of the queue to its end. The places of the cards stay different modulo 6.
const NEXT_CARD: &str = "UPDATE cards SET place = place + 6, tags[1] = (tags[1] + 1) % 3 \
    WHERE place IN (SELECT place FROM cards ORDER BY place LIMIT 1 FOR UPDATE SKIP LOCKED)";
/// Counts the letters twice in one snapshot. Newer transactions may move and read the letters meanwhile.
const READ_LETTERS: &str = "SELECT 'letters' FROM (VALUES (0), (0.2)) v (pause) \
    WHERE CASE pg_sleep(pause)::text WHEN '' THEN (SELECT count(*) FROM letters WHERE place > pause) <> 70 END";
/// Reads the dials one by one, between statements that have snapshots of their own.
const READ_DIALS: &str = "SELECT 'snapshot' FROM generate_series(0, 7) g \
    HAVING count(DISTINCT mark_before(after_a_read(g))) <> 8";

/// A cursor must see the turn before it, and not the change after it. One with FOR UPDATE must skip a row that was deleted.
const CURSOR: [&str; 12] = [
    TURN,
    "DECLARE early CURSOR FOR SELECT 'cursor' FROM dials HAVING count(DISTINCT mark) <> 8",
    "SAVEPOINT damage",
    "DECLARE locking CURSOR FOR SELECT 'locking cursor' FROM dials WHERE 5 < id ORDER BY id FOR UPDATE",
    "MOVE locking",
    "UPDATE dials SET mark = 8 WHERE CURRENT OF locking",
    "DELETE FROM dials WHERE id = 7 AND mark_before(6) = 8",
    "FETCH locking",
    "UPDATE dials SET mark = 0 WHERE id < 5",
    "FETCH ALL FROM early",
    "ROLLBACK TO damage",
    TURN,
];

/// The query for the receipts that transfers have written.
pub const RECEIPTS: &str = "SELECT id, count(*) FROM receipts GROUP BY id";

/// Returns the statements that create the objects.
pub fn schema() -> Vec<String> {
    [super::scripted::once("purses", include_str!("routines.sql")), vec![define_pay(1)]].concat()
}

/// Returns the queries that must return no rows.
pub fn audits() -> Vec<String> {
    (0..EQUAL.len()).map(audit).collect()
}

/// Returns the statement that compares the pair of queries at a position of [`EQUAL`].
fn audit(at: usize) -> String {
    let (name, a, b) = EQUAL[at];
    format!("SELECT '{name}', * FROM (({a} EXCEPT ALL {b}) UNION ALL ({b} EXCEPT ALL {a})) d")
}

/// The credit comes first, so it must be undone if the debit fails. A call that mixes two definitions changes the sum.
fn define_pay(factor: u64) -> String {
    format!(
        "CREATE OR REPLACE FUNCTION pay(receipt bigint, payer int, payee int, n int) RETURNS bool \
         LANGUAGE plpgsql AS $$ BEGIN \
           INSERT INTO receipts VALUES (receipt); \
           BEGIN \
             UPDATE purses SET amount = amount + n * {factor} WHERE id = payee; \
             UPDATE purses SET amount = amount - n * {factor} WHERE id = payer; \
             RETURN found; \
           EXCEPTION WHEN check_violation THEN RETURN true; END; \
         END $$"
    )
}

/// A client of the routine workload.
#[derive(Debug, Default)]
pub struct RoutinesClient {
    /// The last identifier of a receipt or a member.
    id: u64,
    statements: Vec<String>,
    /// The position of the statement that runs.
    step: usize,
    receipts: Vec<u64>,
    found: Rows,
}

impl RoutinesClient {
    /// Creates the workload of one client.
    pub fn new(client: usize) -> Self {
        Self { id: client as u64 * 1_000_000, ..Self::default() }
    }

    fn transfer(&mut self, rng: &mut Rng) -> String {
        let id = self.id;
        let from = rng.below(PURSES);
        let n = rng.between(1, 8);
        let to = (from + 1 + rng.below(PURSES - 1)) % PURSES;
        let call = format!("pay({id}, {from}, {to}, {n})");
        let statement = match rng.below(4) {
            0 => format!("SELECT 'no payer' WHERE NOT {call}"),
            1 => format!("DO $$ BEGIN ASSERT {call}; END $$"),
            2 => format!(
                "WITH receipt AS (INSERT INTO receipts VALUES ({id})), \
                 debit AS (UPDATE purses SET amount = amount - {n} \
                 WHERE id = {from} AND {n} <= amount RETURNING {n} AS n) \
                 UPDATE purses SET amount = amount + n FROM debit WHERE id = {to}"
            ),
            _ => {
                return format!(
                    "MERGE INTO purses p USING (VALUES ({from}, -{n}), ({to}, {n})) v (id, n) \
                     ON p.id = v.id WHEN MATCHED THEN UPDATE SET amount = amount + n"
                );
            }
        };
        self.receipts.push(id);
        statement
    }

    fn membership(&self, rng: &mut Rng) -> String {
        let id = self.id;
        let club = rng.below(CLUBS);
        let number = rng.below(NAMES);
        let name = format!("'{}{number}'", if rng.chance(0.5) { 'n' } else { 'N' });
        let insert = format!("INSERT INTO members VALUES ({id}, {club}, {name}, true)");
        let upsert = format!("{insert} ON CONFLICT (lower(name)) WHERE active DO");
        let guarded = |change: &str| {
            format!("DO $$ BEGIN {change}; EXCEPTION WHEN unique_violation THEN NULL; END $$")
        };
        match rng.below(11) {
            0..=2 => format!("INSERT INTO clubs VALUES ({club}) ON CONFLICT DO NOTHING"),
            3 => format!("DELETE FROM clubs WHERE id = {club}"),
            4 => format!("{upsert} NOTHING"),
            5 | 6 => format!("{upsert} UPDATE SET club = excluded.club, name = excluded.name"),
            7 => guarded(&insert),
            8 => guarded(&format!("UPDATE members SET active = true WHERE name = {name}")),
            9 => format!(
                "UPDATE members SET active = false WHERE active AND lower(name) = 'n{number}'"
            ),
            _ => format!(
                "MERGE INTO members USING (VALUES ({name})) v (wanted) ON name = wanted \
                 WHEN MATCHED AND active THEN UPDATE SET active = false WHEN MATCHED THEN DELETE \
                 WHEN NOT MATCHED THEN INSERT VALUES ({id}, {club}, wanted, false)"
            ),
        }
    }

    fn booking(&self, rng: &mut Rng) -> String {
        const REATTACH: &str = "DO $$ BEGIN ALTER TABLE visits DETACH PARTITION early_visits; \
            ALTER TABLE visits ATTACH PARTITION early_visits FOR VALUES FROM (0) TO (5); END $$";
        let id = self.id;
        let court = rng.below(2);
        let hour = rng.below(3);
        let ticket = rng.below(8);
        let hours = format!("'[{hour},{})'", hour + 2);
        match rng.below(25) {
            0 => REATTACH.to_owned(),
            1..5 => format!("UPDATE visits SET day = 9 - day WHERE id = {ticket}"),
            5..12 => format!("DELETE FROM bookings WHERE court = {court}"),
            12 => "UPDATE bookings SET ticket = 7 - ticket".to_owned(),
            13 => format!("UPDATE bookings SET court = {court}, hours = {hours}"),
            14 => format!("UPDATE bookings SET ticket = {ticket}"),
            _ => format!("INSERT INTO bookings VALUES ({id}, {court}, {hours}, {ticket})"),
        }
    }

    fn draw(&mut self, rng: &mut Rng) -> String {
        self.id += 1;
        match rng.below(122) {
            116..118 => "UPDATE letters SET place = place + 70".to_owned(),
            118.. => READ_LETTERS.to_owned(),
            100..108 => NEXT_CARD.to_owned(),
            108..110 => format!(
                "UPDATE cards SET body = '{{\"n\": {}}}' WHERE tags @> '{{2}}'",
                rng.below(2)
            ),
            110..116 => audit(rng.below(5) as usize),
            0 => define_pay(rng.between(1, 3)),
            1 if self.id.is_multiple_of(2) => {
                "REFRESH MATERIALIZED VIEW CONCURRENTLY old_purses".to_owned()
            }
            1 => "REFRESH MATERIALIZED VIEW old_purses".to_owned(),
            2..6 => TURN.to_owned(),
            6..9 => READ_DIALS.to_owned(),
            9..20 => audit(rng.below(EQUAL.len() as u64) as usize),
            20..45 => self.transfer(rng),
            45..70 => self.booking(rng),
            _ => self.membership(rng),
        }
    }
}

impl Work for RoutinesClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        let level = format!("TRANSACTION ISOLATION LEVEL {}", LEVELS[rng.below(3) as usize]);
        self.statements = match rng.below(20) {
            // The level of later statements outside of blocks.
            0 => vec![format!("SET SESSION CHARACTERISTICS AS {level}")],
            1..=10 => vec![self.draw(rng)],
            11 => [format!("SET {level}")].into_iter().chain(CURSOR.map(String::from)).collect(),
            _ => {
                let drawn = (0..=rng.below(3)).map(|_| self.draw(rng));
                [format!("SET {level}")].into_iter().chain(drawn).collect()
            }
        };
        self.statements.len() == 1
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        self.step = step;
        self.found.extend_from_slice(rows);
        self.statements.get(step).cloned()
    }

    fn end(&mut self, history: &mut History, span: Span, fate: TxnOutcome) {
        history.receipts.extend(self.receipts.drain(..).map(|id| (id, fate)));
        let found = std::mem::take(&mut self.found);
        if fate == TxnOutcome::Committed && !found.is_empty() {
            history.wrong_answers.push(format!("{found:?} from {:?}, {span:?}", self.statements));
        }
    }

    /// A club may be missing, bookings may conflict, and MERGE may overdraw a purse. All other violations have a handler.
    fn allows(&self, error: &SqlError) -> bool {
        let runs =
            |text| self.statements.get(self.step).is_some_and(|statement| statement.contains(text));
        (error.state == sqlstate::FOREIGN_KEY_VIOLATION && runs("INTO members"))
            || error
                .constraint
                .as_ref()
                .is_some_and(|name| name.starts_with("bookings_") && name != "bookings_pkey")
            || (error.state == sqlstate::CHECK_VIOLATION && runs("MERGE INTO purses"))
    }

    fn pause_max(&self) -> Option<Duration> {
        Some(Duration::from_millis(80))
    }
}
