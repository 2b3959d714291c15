//! Stars move, and get new keys. A search in their vector index must return what a sort of the table returns.
//!
//! They have so few places that a search with the default settings compares all of them.

use super::scripted::once;
use shardforge_core::base::rng::Rng;

const OBJECTS: &str = "
    CREATE EXTENSION IF NOT EXISTS vector;
    CREATE TABLE stars (id int PRIMARY KEY, place vector(2));
    CREATE INDEX ON stars USING hnsw (place vector_l2_ops) WITH (m = 2);
    INSERT INTO stars SELECT 2 * g, ARRAY[g, g] FROM generate_series(0, 7) g;";

/// Returns the statements that create and fill the table.
pub fn schema() -> Vec<String> {
    once("stars", OBJECTS)
}

/// Returns a query that has a row if the index does not find the stars nearest to a place.
pub fn audit(place: &str, count: u64) -> String {
    let nearest = |key: &str| {
        format!("ARRAY(SELECT place <-> '{place}' FROM stars ORDER BY {key} LIMIT {count})")
    };
    let found = nearest("1");
    let sorted = nearest(&format!("(place <-> '{place}') + 0"));
    format!("SELECT 'stars', * FROM (SELECT {found} a, {sorted} b) s WHERE a <> b")
}

/// Draws a transaction.
pub fn transaction(rng: &mut Rng) -> Vec<String> {
    let place = format!("[{},{}]", rng.below(8), rng.below(8));
    let id = 2 * rng.below(8);
    let change = |what: &str| format!("UPDATE stars SET {what} WHERE id IN ({id}, {id} + 1)");
    let moved = change(&format!("place = '{place}'"));
    let near = audit(&place, rng.between(1, 6));
    match rng.below(20) {
        0..5 => vec![moved],
        5 => vec![change("id = id # 1")],
        6 => vec![change("place = NULL"), near],
        7 => vec![moved, near],
        8 => vec!["SAVEPOINT s".to_owned(), moved, near.clone(), "ROLLBACK TO s".to_owned(), near],
        // A narrow search may miss near stars, but it returns all in the end.
        9 => vec!["SET LOCAL hnsw.ef_search = 1".to_owned(), audit(&place, 8)],
        // Newer readers change the graph meanwhile.
        10..13 => vec![near.clone(), "DO $$ BEGIN PERFORM pg_sleep(0.4); END $$".to_owned(), near],
        _ => vec![near],
    }
}
