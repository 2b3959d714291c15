//! Drafts are changed under optimistic locks with `xmin`, and through cursors. Each change stores its number as a revision.
//!
//! A lost update gives two revisions one number. A column has the row type of a table whose columns come and go.

use super::scripted::once;
use shardforge_core::base::rng::Rng;

const OBJECTS: &str = "
    CREATE TABLE margins (pad text, n int);
    CREATE TABLE drafts (id int PRIMARY KEY, n int, margin margins, past margins[]);
    INSERT INTO drafts SELECT g, 0, ('x', 0)::margins, ARRAY[('y', 0)::margins] FROM generate_series(0, 2) g;
    CREATE TABLE revisions (id int, n int);";

/// Drops a field of the stored rows, or adds one.
const TOGGLE: &str = "DO $$ BEGIN
    LOCK margins;
    IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = 'margins'::regclass AND attname = 'pad')
    THEN ALTER TABLE margins DROP pad; ELSE ALTER TABLE margins ADD pad text; END IF;
    EXCEPTION WHEN duplicate_column OR undefined_column THEN NULL; END $$";

/// The queries that must return no rows.
pub const AUDITS: [&str; 3] = [
    "SELECT 'revision', id, n FROM revisions GROUP BY id, n HAVING 1 < count(*)",
    "SELECT 'count', id FROM drafts d WHERE n <> (SELECT count(*) FROM revisions r WHERE r.id = d.id)",
    "SELECT 'margin', id FROM drafts WHERE ((margin).n, past[1].n) IS DISTINCT FROM (n, 0)",
];

/// Returns the statements that create and fill the tables.
pub fn schema() -> Vec<String> {
    once("drafts", OBJECTS)
}

/// Draws a transaction.
pub fn transaction(rng: &mut Rng) -> Vec<String> {
    let id = rng.below(3);
    match rng.below(20) {
        0 => vec![TOGGLE.to_owned()],
        1..10 => {
            let next = "split_part(':o', ' ', 2)::int + 1";
            let mut all =
                vec![format!("SELECT xmin::text || ' ' || n FROM drafts WHERE id = {id} \\gset")];
            all.extend(
                rng.chance(0.3).then(|| "DO $$ BEGIN PERFORM pg_sleep(0.2); END $$".to_owned()),
            );
            all.push(format!(
                "WITH changed AS (UPDATE drafts SET n = {next}, margin.n = {next} \
                 WHERE id = {id} AND xmin::text = split_part(':o', ' ', 1) RETURNING id, n) INSERT INTO revisions TABLE changed"
            ));
            all
        }
        10..14 => vec![format!(
            "DO $$ DECLARE c CURSOR FOR SELECT id, n FROM drafts WHERE {id} <= id FOR UPDATE; BEGIN FOR d IN c LOOP \
             UPDATE drafts SET n = d.n + 1, margin.n = d.n + 1 WHERE CURRENT OF c; \
             INSERT INTO revisions VALUES (d.id, d.n + 1); END LOOP; END $$"
        )],
        _ => vec![AUDITS[rng.below(3) as usize].to_owned()],
    }
}
