//! Parcels with large values move between nested partitions, while partitions come and go. Labels follow them by a foreign key.

use super::scripted::once;
use shardforge_core::base::error::{SqlState, sqlstate};
use shardforge_core::base::rng::Rng;

/// The body of a row is its number of changes, repeated. Two of three bodies are large.
const OBJECTS: &str = "
    CREATE FUNCTION body_of(n int) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT rpad(n::text, n % 3 * 8500 + 9, n::text)';
    CREATE TABLE parcels (id int, depot int, n int, body text, PRIMARY KEY (id, depot)) PARTITION BY RANGE (depot);
    CREATE TABLE near_parcels PARTITION OF parcels FOR VALUES FROM (0) TO (2) PARTITION BY HASH (id);
    CREATE TABLE near_parcels_0 PARTITION OF near_parcels FOR VALUES WITH (MODULUS 2, REMAINDER 0);
    CREATE TABLE near_parcels_1 (body text, n int, depot int NOT NULL, id int NOT NULL);
    ALTER TABLE near_parcels ATTACH PARTITION near_parcels_1 FOR VALUES WITH (MODULUS 2, REMAINDER 1);
    CREATE TABLE lost_parcels PARTITION OF parcels DEFAULT;
    CREATE INDEX ON parcels (n);
    INSERT INTO parcels SELECT g, g, g, body_of(g) FROM generate_series(0, 3) g;
    CREATE TABLE labels (id int PRIMARY KEY, depot int, FOREIGN KEY (id, depot) REFERENCES parcels ON UPDATE CASCADE);
    INSERT INTO labels SELECT id, depot FROM parcels;
    CREATE TABLE scrolls (id int PRIMARY KEY, n int, hits int, body text);
    INSERT INTO scrolls SELECT g, g, 0, body_of(g) FROM generate_series(0, 1) g;";

/// Adds the partition of depot 3, or removes it. Both fail if the depot has a parcel.
const TOGGLE: &str = "DO $$ BEGIN
    LOCK parcels;
    IF to_regclass('far_parcels') IS NULL THEN CREATE TABLE far_parcels PARTITION OF parcels FOR VALUES FROM (3) TO (4);
    ELSE ALTER TABLE parcels DETACH PARTITION far_parcels; DROP TABLE far_parcels; END IF;
    EXCEPTION WHEN check_violation OR foreign_key_violation OR duplicate_table OR unique_violation OR undefined_table THEN NULL; END $$";

/// Adds that partition beside the readers and writers of the table.
const ATTACH: &str = "DO $$ BEGIN
    LOCK ONLY parcels IN SHARE UPDATE EXCLUSIVE MODE;
    IF to_regclass('far_parcels') IS NULL THEN
        CREATE TABLE far_parcels (LIKE parcels); ALTER TABLE parcels ATTACH PARTITION far_parcels FOR VALUES FROM (3) TO (4);
    END IF;
    EXCEPTION WHEN check_violation OR duplicate_table OR unique_violation THEN NULL; END $$";

/// The error of a row that has reached the default partition during an ATTACH.
pub const ERRORS: &[SqlState] = &[sqlstate::CHECK_VIOLATION];

/// The queries that must return no rows.
pub const AUDITS: [&str; 5] = [
    "SELECT 'parcels' FROM (SELECT id FROM parcels ORDER BY n LIMIT 9) p HAVING count(*) <> 4 OR count(DISTINCT id) <> 4",
    "SELECT 'route', id FROM labels l WHERE (SELECT count(*) FROM parcels p WHERE p.id = l.id AND p.depot = l.depot) <> 1",
    "SELECT 'depot', id FROM labels WHERE depot = 3 EXCEPT SELECT 'depot', id FROM parcels WHERE depot = 3",
    "SELECT 'body', id FROM parcels WHERE body <> body_of(n)",
    "SELECT 'scroll', id FROM scrolls WHERE body <> body_of(n)",
];

/// Returns the statements that create and fill the tables.
pub fn schema() -> Vec<String> {
    once("parcels", OBJECTS)
}

/// Draws a transaction.
pub fn transaction(rng: &mut Rng) -> Vec<String> {
    if rng.chance(0.08) {
        vec![if rng.chance(0.5) { TOGGLE } else { ATTACH }.to_owned()]
    } else {
        (0..=rng.below(2)).map(|_| statement(rng)).collect()
    }
}

fn statement(rng: &mut Rng) -> String {
    let id = rng.below(4);
    let depot = rng.below(4);
    match rng.below(10) {
        0..2 => format!("UPDATE parcels SET depot = {depot} WHERE id = {id}"),
        2 => format!("UPDATE parcels SET n = n + 1, body = body_of(n + 1) WHERE depot = {depot}"),
        // A row that was read with the body of another version keeps a wrong one.
        3..7 => format!(
            "UPDATE scrolls SET n = n + 1, body = CASE body WHEN body_of(n) THEN body_of(n + 1) ELSE '' END WHERE id = {id} / 3 AND 0 <= hits"
        ),
        7 => format!("UPDATE scrolls SET hits = hits + 1 WHERE id = {id} / 3"),
        _ => AUDITS[rng.below(5) as usize].to_owned(),
    }
}
