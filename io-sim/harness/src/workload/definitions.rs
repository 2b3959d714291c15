//! A view and a procedure are created again from their printed texts, while a column of their table changes its name.
//!
//! They use operators and a cast of a user, an operator class, and a primary key under ROLLUP. Some sessions have another `client_encoding`.
//! Other objects have types of the system views. Some statements are only parsed.

use super::scripted::once;
use shardforge_core::base::rng::Rng;

const OBJECTS: &str = "
    CREATE TYPE shade AS ENUM ('dark', 'pale');
    CREATE FUNCTION shade_json(shade) RETURNS json IMMUTABLE RETURN to_json(length($1::text));
    CREATE CAST (shade AS json) WITH FUNCTION shade_json;
    CREATE FUNCTION shade_like(shade, text) RETURNS bool IMMUTABLE RETURN $1::text LIKE $2;
    CREATE OPERATOR ~~ (leftarg = shade, rightarg = text, function = shade_like);
    CREATE TABLE paints (id int PRIMARY KEY, tone shade, litres int CHECK (litres NOT BETWEEN 900 AND 899), label text,
        is_open information_schema.yes_or_no DEFAULT 'NO');
    INSERT INTO paints SELECT g, 'dark', 10, chr(233) FROM generate_series(0, 3) g;
    CREATE UNIQUE INDEX paint_labels ON paints (label pg_catalog.text_pattern_ops, (id + 0.0));
    CREATE FUNCTION has_length(text, int) RETURNS bool IMMUTABLE RETURN length($1) = $2;
    CREATE OPERATOR ~~ (leftarg = text, rightarg = int, function = has_length);
    CREATE VIEW paint_stock AS SELECT id, litres AS stock, to_json(tone)::text AS letters FROM paints
        WHERE tone LIKE 'd%' AND label LIKE 1 AND id IN (0, 1, 2, id) GROUP BY id, ROLLUP (label) HAVING grouping(label) = 1;
    CREATE PROCEDURE pour(source int, target int) BEGIN ATOMIC
        UPDATE paints SET litres = litres + CASE id WHEN source THEN -1 ELSE 1 END WHERE id IN (source, target);
    END;
    CREATE FUNCTION paint_columns() RETURNS SETOF pg_attribute STABLE BEGIN ATOMIC
        SELECT * FROM pg_attribute WHERE attrelid = 'paints'::regclass AND attnum > 0;
    END;";

/// The lock keeps the names from changing between the printing and the use of a text.
const CHANGES: [&str; 3] = [
    "ALTER TABLE paints RENAME litres TO gallons;
     EXCEPTION WHEN undefined_column OR duplicate_column THEN ALTER TABLE paints RENAME gallons TO litres",
    "EXECUTE 'CREATE OR REPLACE VIEW paint_stock AS ' || pg_get_viewdef('paint_stock')",
    "EXECUTE pg_get_functiondef('pour'::regproc)",
];

/// The queries that must return no rows.
pub const AUDITS: [&str; 3] = [
    "SELECT 'stock' FROM paint_stock HAVING (count(*), sum(stock), max(letters)) IS DISTINCT FROM (4, 40, '4')",
    "SELECT 'label', id FROM paints WHERE label <> chr(233) OR is_open NOT IN ('YES', 'NO')",
    "SELECT 'columns' FROM paint_columns() HAVING count(attname) <> 5",
];

/// Returns the statements that create the objects.
pub fn schema() -> Vec<String> {
    once("paints", OBJECTS)
}

/// Draws a transaction.
pub fn transaction(rng: &mut Rng) -> Vec<String> {
    let id = rng.below(4);
    match rng.below(40) as usize {
        at @ 0..3 => vec![format!("DO $$ BEGIN LOCK paints; BEGIN {}; END; END $$", CHANGES[at])],
        // The client sends two bytes for the letter, and the server takes them for two letters.
        3..10 => vec![
            "SET LOCAL client_encoding = 'LATIN1'".to_owned(),
            format!(
                "UPDATE paints SET label = convert_from(convert_to('é', 'LATIN1'), 'UTF8') WHERE id = {id}"
            ),
        ],
        10..15 => vec![format!("UPDATE paints SET label = 'é' WHERE id = {id}")],
        15..17 => vec!["PARSE SELECT * FROM paints".to_owned(), AUDITS[0].to_owned()],
        17..19 => vec![format!(
            "DO $$ BEGIN UPDATE paints SET is_open = '{}' WHERE id = {id}; EXCEPTION WHEN check_violation THEN END $$",
            ["YES", "NO", "?"][rng.below(3) as usize]
        )],
        19..30 => vec![format!("CALL pour({id}, {})", (id + 1 + rng.below(3)) % 4)],
        _ => vec![AUDITS[rng.below(3) as usize].to_owned()],
    }
}
