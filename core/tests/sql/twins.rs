//! Random statements have the same results on two nodes that store a table in different ways.
//!
//! The reference has no partitions, and has the default settings of column blocks.

use std::time::Duration;

use shardforge_core::base::rng::Rng;

use crate::harness::World;

/// A placeholder, and the texts of which one replaces it.
const GRAMMAR: [(&str, &[&str]); 8] = [
    (
        "<change>",
        &[
            "insert into t values (<row>), (<row>), (<row>) on conflict do nothing",
            "insert into t values (<row>), (<row>), (<row>) on conflict do nothing",
            "insert into t values (<row>) on conflict (id, a, b) do update set body = excluded.body, c = length(t.body)",
            "update t set a = <n>, b = <value> where id = <n><n> and <test>",
            "update t set c = <value> where <test>",
            "update t set body = <body> where a = <n> and <test>",
            "update t set body = notes, notes = body where b = <n>",
            "update t set id = id + 100 * (select count(*) from t) where id = <n><n>",
            "update t set c = v.n from (values (<n>)) v (n) where t.a = v.n",
            "update t set c = (select length(t.notes)) where b in (select <n>)",
            "delete from t where id % 7 = <n> and a = <n>",
            "merge into t using (values (<n><n>)) v (n) on id = n when matched and c > 3 then delete when matched then update set b = b + 1 when not matched then insert values (n, 1, 1, 1, <body>)",
        ],
    ),
    (
        "<query>",
        &[
            "select id, a, b, c, md5(body), md5(notes) from t where <test> order by 1, 2, 3",
            "select count(*), sum(c), sum(id) from t",
            "select sum(length(body)), min(left(notes, 3)) from t",
            "select min(a), max(b) from t where <test>",
            "select a from t where <test> order by a desc limit <n>",
            "select a, b from t where <test> order by a, b limit 3 offset <n>",
            "select id from t where <test> order by id limit 4 for update",
            "select c from t order by c desc limit <n><n>",
            "select n, (select count(*) from (select from t where a <op> n and b = <n> offset 0) s) from generate_series(0, 7) n",
            "select count(*), sum(length(u.body)) from t join t u on u.a = t.b and u.b = t.a where t.id < <n><n>",
            "select count(*) from (values (<n>), (<n>)) v (n) join t on c = n",
        ],
    ),
    ("<row>", &["<n><n>, <value>, <value>, <value>, <body>, <body>"]),
    (
        "<test>",
        &[
            "a <op> <value>",
            "b <op> <n>",
            "a = <n> and b <op> <n>",
            "a between <n> and <n>",
            "a in (<n>, <value>)",
            "b = any (array[<n>, <value>]::int8[])",
            "a is null",
            "b is not null",
            "(a, b) <op> (<n>, <n>)",
            "a <op> <n>.5",
            "a + b = <n>",
            "a <op> (select <n>)",
            "(<test> or <test>)",
            "<test> and <test>",
            "body like '<n>%'",
        ],
    ),
    ("<body>", &["null", "'<n>'", "repeat('<n>', 8190 + <n>)", "repeat('<n>é', 4000)"]),
    ("<op>", &["=", "<", "<=", ">", ">=", "<>"]),
    ("<value>", &["<n>", "<n>", "<n>", "<n>", "null"]),
    ("<n>", &["0", "1", "2", "3", "4", "5", "6", "7"]),
];

const TABLE: &str = "create table t (id int, a int, b int, c int, body text, notes text, unique nulls not distinct (id, a, b))";
const INDEXES: &str = "create index on t (a, b); create index on t (c); insert into t select g, g % 8, g / 8 % 8, g % 5 from generate_series(1, 99) g; analyze";
/// The key of the table, and its partitions `p0`, `p1` and so on.
const LAYOUTS: [(&str, &[&str]); 5] = [
    ("", &[]),
    (
        "range (a)",
        &[
            "t for values from (minvalue) to (2)",
            "t for values from (5) to (7)",
            "t for values from (2) to (4)",
            "t default",
        ],
    ),
    (
        "range (a, b)",
        &[
            "t for values from (1, 2) to (1, maxvalue)",
            "t for values from (2, minvalue) to (4, 3)",
            "t for values from (4, 3) to (maxvalue, maxvalue)",
            "t default",
        ],
    ),
    (
        "list (a)",
        &[
            "t for values in (1, 6, null) partition by range (b)",
            "t for values in (2)",
            "t default",
            "p0 for values from (0) to (4)",
            "p0 default",
        ],
    ),
    (
        "hash (a, b)",
        &[
            "t for values with (modulus 2, remainder 0)",
            "t for values with (modulus 4, remainder 1)",
            "t for values with (modulus 4, remainder 3)",
        ],
    ),
];

/// Replaces the placeholders of a text.
pub fn drawn(grammar: &[(&str, &[&str])], text: &str, rng: &mut Rng) -> String {
    let mut text = text.to_owned();
    while let Some((name, choices)) = grammar.iter().find(|(name, _)| text.contains(name)) {
        text = text.replacen(name, rng.pick(choices).unwrap(), 1);
    }
    text
}

/// 3,000 queries. `TWIN_SEEDS=100` makes it 30,000.
#[test]
fn partitions_large_values_and_deltas_change_no_result() {
    for seed in 0..std::env::var("TWIN_SEEDS").map_or(10, |count| count.parse().unwrap()) {
        let rng = &mut Rng::new(seed);
        let (key, parts) = LAYOUTS[seed as usize % 5];
        let mut layout = if key.is_empty() { String::new() } else { format!("partition by {key}") };
        layout.extend(
            parts
                .iter()
                .enumerate()
                .map(|(at, part)| format!("; create table p{at} partition of {part}")),
        );
        let tested = if seed % 2 == 0 {
            World::analytic([1, 4, 16][seed as usize % 3], 64 << 20, 2)
        } else {
            World::new()
        };
        let mut both =
            [(tested, layout), (World::new(), String::new())].map(|(mut world, layout)| {
                let client = world.client();
                let answer = world.query(&client, &format!("{TABLE} {layout}; {INDEXES}"));
                assert!(!answer.contains("ERROR"), "{answer}");
                (world, client)
            });
        let mut ask = |sql: &str| {
            let [actual, wanted] = both.each_mut().map(|(world, client)| {
                let answer = world.query(client, sql);
                // The name of the index differs, and the order of the rows decides which duplicate is found.
                if answer.contains("23505") { "duplicate".to_owned() } else { answer }
            });
            assert!(
                actual == wanted && !actual.contains("ERROR"),
                "seed {seed}: {sql}\n{actual}\n{wanted}"
            );
            actual != "duplicate"
        };
        for round in 0..150 {
            if round % 15 == 0 {
                ask(["select", "select", "begin", "commit", "begin", "rollback"][round / 15 % 6]);
            }
            if !ask(&drawn(&GRAMMAR, "<change>", rng)) {
                ask("rollback");
            }
            (0..2).for_each(|_| assert!(ask(&drawn(&GRAMMAR, "<query>", rng))));
        }
        ask("select shardforge_check_table('t'::regclass)");
    }
}

#[test]
fn a_large_value_is_written_once_and_removed_with_its_row() {
    let mut world = World::new();
    let client = world.client();
    let mut versions_after = |sql: &str| {
        let answer = world.query(&client, sql);
        assert!(!answer.contains("ERROR"), "{answer}");
        world.advance(Duration::from_secs(2));
        world.index_versions()
    };
    let before =
        versions_after("create table t (id int primary key, hits int, body text not null)");
    assert_eq!(
        versions_after(
            "insert into t select g, 0, repeat('x', 100000) from generate_series(1, 4) g"
        ),
        before + 4
    );
    assert_eq!(versions_after("update t set hits = hits + 1"), before + 4);
    versions_after(
        "update t set id = 9 where id = 1; update t set body = left(body, 1) where id = 2; delete from t where id = 3",
    );
    assert_eq!(versions_after("vacuum"), before + 2);
    assert_eq!(
        world.query(&client, "select id, hits, length(body) from t order by id"),
        "2|1|1\n4|1|100000\n9|1|100000\nSELECT 3\n"
    );
}
