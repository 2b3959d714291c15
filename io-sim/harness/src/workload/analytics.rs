//! Analytic workload: compares column blocks with rows, beside small changes and loads that collide.
//!
//! Its runs use very small limits, so the scans of all other workloads read cached blocks too, and operators spill.

use std::time::Duration;

use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::rng::Rng;
use shardforge_core::node::CoreConfig;
use shardforge_core::sql::context::server::AnalyticSettings;
use shardforge_io_sim::Rows;

use super::driver::Work;
use crate::history::{History, Span, TxnOutcome};

const ROWS: u64 = 60;
const LOADED: u64 = 12;

/// Creates the tables, and analyzes those of the standard workloads too.
pub fn schema() -> Vec<String> {
    let fill = format!("SELECT g, 0 FROM generate_series(1, {ROWS}) g ON CONFLICT DO NOTHING");
    vec![
        "CREATE TABLE IF NOT EXISTS facts (id int PRIMARY KEY, amount int)".to_owned(),
        format!("INSERT INTO facts {fill}"),
        "CREATE TABLE IF NOT EXISTS loads (id int PRIMARY KEY, batch bigint, note text); \
         CREATE INDEX IF NOT EXISTS loads_batch ON loads (batch)"
            .to_owned(),
        // Each pair of keys has one row.
        super::scripted::once("tokens", &format!("CREATE TABLE tokens (id int PRIMARY KEY); INSERT INTO tokens SELECT 2 * generate_series(1, {ROWS});")).concat(),
        "CREATE TABLE IF NOT EXISTS turns (id int PRIMARY KEY, n int)".to_owned(),
        format!("INSERT INTO turns {fill}"),
        "ANALYZE facts, accounts, lists, tokens, turns".to_owned(),
    ]
}

/// Returns queries that must return no rows.
pub fn audits() -> [String; 15] {
    [
        format!(
            "SELECT count(*), sum(amount) FROM facts HAVING count(*) <> {ROWS} OR sum(amount) <> 0"
        ),
        // A backward scan reads rows.
        "SELECT * FROM (SELECT * FROM facts ORDER BY id DESC) a FULL JOIN facts b USING (id) \
         WHERE a.amount IS DISTINCT FROM b.amount"
            .to_owned(),
        format!(
            "SELECT batch, count(*) FROM loads GROUP BY batch \
             HAVING count(DISTINCT id) <> {LOADED} OR batch < 0 ORDER BY 1"
        ),
        "SELECT * FROM (SELECT id, rank() OVER w AS place, sum(amount) OVER w AS head, \
         sum(amount) OVER (w RANGE BETWEEN 1 FOLLOWING AND UNBOUNDED FOLLOWING) AS tail \
         FROM facts WINDOW w AS (ORDER BY id)) s WHERE place <> id OR head + coalesce(tail, 0) <> 0"
            .to_owned(),
        format!(
            "SELECT id % 2 FROM facts GROUP BY ROLLUP (id % 2) \
             HAVING (array_agg(id ORDER BY id DESC))[1] <> {ROWS} - coalesce(id % 2, 0) \
             OR id % 2 IS NULL AND sum(amount) <> 0"
        ),
        format!(
            "SELECT count(*) FROM facts a LEFT JOIN facts b ON a.id + {ROWS} - 3 < b.id \
             HAVING count(*) <> {ROWS} + 1 OR count(b.id) <> 3"
        ),
        "SELECT * FROM facts WHERE amount NOT IN (SELECT amount FROM facts)".to_owned(),
        format!(
            "SELECT count(*) FROM facts \
             HAVING percentile_disc(0.5) WITHIN GROUP (ORDER BY id) <> {ROWS} / 2"
        ),
        format!(
            "SELECT a.id FROM facts a, LATERAL (SELECT sum(amount) AS total FROM facts WHERE id <= a.id) s \
             WHERE a.id = {ROWS} AND CASE WHEN total = 0 THEN false ELSE (SELECT true FROM facts) END \
             UNION ALL SELECT a.id FROM facts a LEFT JOIN facts b ON b.id BETWEEN a.id AND a.id + 0 \
             WHERE a.id = 7 AND a.amount IS DISTINCT FROM b.amount"
        ),
        format!("SELECT count(*) FROM tokens HAVING count(*) <> {ROWS}"),
        "SELECT n FROM turns WHERE 0 < n GROUP BY n HAVING 1 < count(*)".to_owned(),
        "SELECT * FROM (SELECT amount FROM facts ORDER BY amount LIMIT 1) s \
         WHERE amount <> (SELECT min(amount) FROM facts)"
            .to_owned(),
        format!(
            "SELECT count(*) FROM facts JOIN (VALUES (0), (1)) v (odd) ON id % 2 = odd \
             HAVING count(*) <> {ROWS} OR sum(amount) <> 0"
        ),
        // Only the last blocks have many groups, so a leader declines a later page of the fragment.
        format!(
            "SELECT sum(n) FROM (SELECT count(*) AS n FROM facts, (VALUES (1), (2), (3), (4)) v (k) \
             GROUP BY greatest(id, {ROWS} - 10), k) s HAVING sum(n) <> 4 * {ROWS}"
        ),
        "SELECT p FROM unnest(shardforge_check_table('loads'::regclass)) p".to_owned(),
    ]
}

/// A client that runs all kinds of transactions of this workload.
#[derive(Debug, Default)]
pub struct AnalyticsClient {
    statements: Vec<String>,
    found: Rows,
    loads: u64,
}

impl Work for AnalyticsClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        // Draw the parts of a transaction: an audit, a transfer between two rows, and a load.
        let audit = audits()[[0, 0, 0, 0, 1, 1, 2, 3, 4, 5, 6, 7, 8, 9, 9, 9, 10, 11, 12, 13]
            [rng.below(20) as usize]]
            .clone();
        let [from, to] = [-1, 1].map(|amount| {
            format!(
                "UPDATE facts SET amount = amount + {amount} WHERE id = {}",
                rng.between(1, ROWS)
            )
        });
        let first = rng.below(4 * LOADED * (self.loads + 2));
        let batch = rng.below(1 << 60);
        let load = |sign| {
            format!(
                "INSERT INTO loads SELECT {first} + g, {sign}{batch}, repeat('x', 100) FROM generate_series(1, {LOADED}) g"
            )
        };

        // Combine them to one kind of transaction.
        self.statements = match rng.below(25) {
            0..=2 => {
                self.loads += 1;
                vec![load('+')]
            }
            3 => vec!["SAVEPOINT s".to_owned(), load('-'), "ROLLBACK TO s".to_owned(), from, to],
            4 => vec![from, to, audit],
            5..=8 => vec![from, to],
            9 | 10 => vec![format!(
                "UPDATE tokens SET id = id # 1 WHERE id IN ({0}, {0} + 1)",
                2 * rng.between(1, ROWS)
            )],
            11 => vec![from, "SELECT 1 FROM facts HAVING sum(amount) <> -1".to_owned(), to],
            12..=15 => vec![
                "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE".to_owned(),
                format!(
                    "UPDATE turns SET n = (SELECT max(n) + 1 FROM turns) WHERE id = {}",
                    rng.between(1, ROWS)
                ),
                "DO 'BEGIN PERFORM pg_sleep(0.1); END'".to_owned(),
            ],
            _ => vec![audit],
        };
        self.statements.len() == 1 && rng.chance(0.7)
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        self.found.extend_from_slice(rows);
        self.statements.get(step).cloned()
    }

    fn end(&mut self, history: &mut History, span: Span, fate: TxnOutcome) {
        let found = std::mem::take(&mut self.found);
        if fate == TxnOutcome::Committed && !found.is_empty() {
            history
                .wrong_answers
                .push(format!("{span:?}: {:?} returned {found:?}", self.statements));
        }
    }

    fn allows(&self, error: &SqlError) -> bool {
        error.state == sqlstate::UNIQUE_VIOLATION
    }

    fn cancel_after(&self) -> Option<Duration> {
        (self.loads % 5 == 4).then_some(Duration::from_millis(3))
    }

    fn pause_max(&self) -> Option<Duration> {
        Some(Duration::from_millis(200))
    }
}

/// Draws small limits. Beside large tables the blocks and budgets are larger, so that the run stays short.
pub fn configure(seed: u64, has_large_tables: bool, config: &mut CoreConfig) {
    let mut rng = Rng::stream(seed, "analytic limits");
    let factor = if has_large_tables { 200 } else { 1 };
    let mut draw = |choices: [usize; 3]| choices[rng.below(3) as usize];
    config.spill_bytes = draw([600, 1_000, 1_500]);
    config.tuning.sql.analytic = AnalyticSettings {
        workers: draw([1, 2, 8]),
        cache_bytes: draw([4_000, 1 << 20, 1 << 20]),
        query_bytes: factor * draw([1_500, 6_000, 1 << 20]),
        block_rows: factor * draw([8, 16, 20]),
        shared_disk_bytes: factor * draw([4_000, 1 << 20, 1 << 20]),
        large_rows: 2,
        ..AnalyticSettings::default()
    };
}
