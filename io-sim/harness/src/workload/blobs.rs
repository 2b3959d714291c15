//! Large objects grow, shrink and are replaced. A table has the size and the letter of each one.

use super::scripted::once;
use shardforge_core::base::rng::Rng;

const OBJECTS: &str = "
    CREATE FUNCTION blob_of(n int) RETURNS bytea IMMUTABLE LANGUAGE sql AS 'SELECT repeat(chr(97 + n % 26), n % 7 * 900)::bytea';
    CREATE TABLE blobs (id int PRIMARY KEY, n int, body oid);
    INSERT INTO blobs SELECT g, g, lo_from_bytea(0, blob_of(g)) FROM generate_series(0, 3) g;";

/// The queries that must return no rows.
pub const AUDITS: [&str; 3] = [
    "SELECT 'content', id FROM blobs WHERE lo_get(body) <> blob_of(n)",
    "SELECT 'object', oid, id FROM pg_largeobject_metadata FULL JOIN blobs ON oid = body WHERE oid IS NULL OR id IS NULL",
    "SELECT 'page', loid FROM pg_largeobject LEFT JOIN blobs ON loid = body WHERE id IS NULL OR length(blob_of(n)) < pageno * 2048 + length(data)",
];

/// Returns the statements that create the table and the objects.
pub fn schema() -> Vec<String> {
    once("blobs", OBJECTS)
}

/// Draws a transaction.
pub fn transaction(rng: &mut Rng) -> Vec<String> {
    let change = match rng.below(5) {
        0 => "PERFORM lo_put(b.body, 0, blob_of(b.n)), lo_truncate(lo_open(b.body, 131072), length(blob_of(b.n)));",
        1 => "PERFORM lo_truncate(lo_open(b.body, 131072), 0), lowrite(0, blob_of(b.n));
              BEGIN PERFORM lo_unlink(b.body); RAISE 'undo'; EXCEPTION WHEN raise_exception THEN NULL; END;",
        2 => "PERFORM lo_unlink(b.body); UPDATE blobs SET body = lo_from_bytea(0, blob_of(n)) WHERE id = b.id;",
        _ => return vec![AUDITS[rng.below(3) as usize].to_owned()],
    };
    let id = rng.below(4);
    vec![format!(
        "DO $$ DECLARE b blobs; BEGIN UPDATE blobs SET n = n + 1 WHERE id = {id} RETURNING * INTO b; {change} END $$"
    )]
}
