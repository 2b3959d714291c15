//! A schema change reads only the objects that change, and those that depend on them follow it.

use shardforge_core::base::work;

use crate::harness::World;

const CHANGES: [&str; 6] = [
    "CREATE TABLE t (id int PRIMARY KEY, name text)",
    "CREATE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 1'",
    "BEGIN; ALTER TABLE t ADD a int; SAVEPOINT s; ALTER TABLE t ADD b int; ROLLBACK TO s; TABLE t; COMMIT",
    "GRANT SELECT ON t TO PUBLIC",
    "DROP FUNCTION f",
    "DROP TABLE t",
];

#[test]
fn the_work_of_a_schema_change_does_not_grow_with_the_catalog() {
    let mut world = World::without_row_cache();
    let client = world.client();
    let mut units = |sql: &str| {
        let before = work::total();
        // The second statement updates the node's snapshot.
        let answers = [sql, "SELECT 1"].map(|sql| world.query(&client, sql)).concat();
        assert!(!answers.contains("ERROR"), "{sql}: {answers}");
        work::total() - before
    };
    let with_few = CHANGES.map(&mut units);
    units(
        "DO $$ BEGIN FOR n IN 1..100 LOOP EXECUTE format('CREATE TABLE t%s (id int); \
         CREATE FUNCTION f%1$s() RETURNS int LANGUAGE sql AS ''SELECT 1''; \
         CREATE VIEW v%1$s AS TABLE t%1$s; GRANT SELECT ON t%1$s TO PUBLIC', n); END LOOP; END $$",
    );
    let with_many = CHANGES.map(&mut units);
    for ((sql, few), many) in CHANGES.iter().zip(with_few).zip(with_many) {
        assert!(many < few + 400, "{sql}: {many} units with 400 more objects, {few} without");
    }
}

#[test]
fn a_changed_type_reaches_the_objects_that_contain_it() {
    let mut world = World::new();
    let client = world.client();
    let other = world.client();
    let mut run = |client, sql| {
        let answer = world.query(client, sql);
        assert!(!answer.contains("ERROR"), "{sql}: {answer}");
        answer
    };
    run(
        &client,
        "CREATE TYPE mood AS ENUM ('sad'); CREATE TYPE entry AS (m mood); \
         CREATE TABLE diary (e entry); CREATE TABLE a (x int); CREATE TABLE b (y int); \
         CREATE FUNCTION mood_of(d diary) RETURNS text LANGUAGE sql AS 'SELECT (d.e).m::text'",
    );
    run(&other, "TABLE diary");
    run(&client, "ALTER TYPE mood ADD VALUE 'glad'");
    run(&other, "INSERT INTO diary VALUES ('(glad)')");
    assert!(run(&other, "SELECT mood_of(d) FROM diary d").contains("glad"));
    run(&client, "ALTER TABLE a RENAME TO c; ALTER TABLE b RENAME TO a; ALTER TABLE c RENAME TO b");
    run(&other, "SELECT a.y, b.x FROM a, b");
}
