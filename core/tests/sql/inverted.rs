//! Inverted indexes: random conditions find the same rows as a scan, and the entries match the table after all changes.

use shardforge_core::base::rng::Rng;
use shardforge_core::node::CoreConfig;

use crate::harness::{Client, World};

const INDEXES: &str = "create index on t using gin (j, a); create index on t using gin (s gin_trgm_ops); create index on t using gist (r);
    create index on t using gist (n); create index on t using gin (to_tsvector('simple', s)) where id > 0";

/// A placeholder, and the texts of which one replaces it.
const GRAMMAR: [(&str, &[&str]); 11] = [
    (
        "<row>",
        &[
            "<id>, '<json>', <array>, '<word> <word><word>', <range>, numrange(<n> / 3.0, 1e13 * (<n> + 1))",
            "<id>, '<json>', null, '<word>', <range>, null",
        ],
    ),
    (
        "<json>",
        &[
            "<scalar>",
            "[]",
            "{}",
            "[<json>, <json>]",
            "[<scalar>]",
            r#"{"ab": <json>}"#,
            r#"{"ab": <scalar>, "cat": <json>}"#,
        ],
    ),
    ("<scalar>", &["1", "1.0", "-0", "0", "null", "true", r#""ab""#, r#""cat""#]),
    ("<array>", &["'{}'", "'{<n>}'", "'{<n>,<n>,<n>}'", "'{<n>,null}'", "'{{<n>},{<n>}}'"]),
    ("<word>", &["ab", "cat", "CATS", "dog", "ΟΔΟΣ", "οδοσ", "a-b"]),
    (
        "<range>",
        &[
            "'empty'::int8range",
            "int8range(null, <n>)",
            "int8range(<n>, null)",
            "int8range(-<n>, <n>)",
            "int8range(<n>, 300 + <n>)",
            "int8range(15, 15 + <n>, '[]')",
        ],
    ),
    ("<n>", &["0", "1", "2", "15", "16", "17", "255", "256"]),
    ("<id>", &["1<n><n>"]),
    ("<path>", &["$", "$.ab", "$[*]", "$.cat.ab", "$.*", "$[0].ab", "$ ? (@.ab == <scalar>).cat"]),
    (
        "<query>",
        &[
            "<word>",
            "<word>",
            "ca:*",
            "!<query>",
            "(<query> & <query>)",
            "(<query> | <query>)",
            "(<word> <-> <query>)",
        ],
    ),
    (
        "<test>",
        &[
            "j @> '<json>'",
            "'<json>' <@ j",
            "j ? '<word>'",
            "j ?| '{<word>,null}'",
            "j ?& '{<word>,<word>}'",
            "j ?& '{}'",
            "j @? '<path>'",
            "j @@ '<path> == <scalar>'",
            "j @@ 'strict <path> == <scalar> || exists(<path>)'",
            "a @> <array>",
            "a <@ <array>",
            "<array> && a",
            "s like '%<word>%'",
            "s ilike '<word> %'",
            "s ilike '%<word>_<word>'",
            "s % '<word>'",
            "'<word>' <% s",
            "id > 5 and to_tsvector('simple', s) @@ to_tsquery('simple', '<query>')",
            "r && <range>",
            "r @> <range>",
            "r <@ <range>",
            "r @> <n>::int8",
            "n @> <n> / 3.0",
            "(<test> or <test>)",
            "<test> and <test>",
        ],
    ),
];

fn drawn(text: &str, rng: &mut Rng) -> String {
    crate::twins::drawn(&GRAMMAR, text, rng)
}

fn start(config: CoreConfig) -> (World, Client) {
    let mut world = World::with(config);
    let client = world.client();
    world.query(&client, "create extension pg_trgm; create table t (id int primary key, j jsonb, a int[], s text, r int8range, n numrange)");
    (world, client)
}

/// 1,200 conditions. `TERM_SEEDS=100` makes it 40,000.
#[test]
fn an_inverted_index_finds_what_a_scan_finds() {
    for seed in 0..std::env::var("TERM_SEEDS").map_or(3, |count| count.parse().unwrap()) {
        let (mut world, client) = start(CoreConfig {
            initial_shard_count: [1, 4, 16][seed as usize % 3],
            ..CoreConfig::default()
        });
        let mut ask = |sql: &str| {
            let answer = world.query(&client, sql);
            assert!(!answer.contains("ERROR"), "{sql}\n{answer}");
            answer
        };
        let rng = &mut Rng::new(seed);
        let insert = "insert into t values (<row>), (<row>) on conflict do nothing";
        (0..60).for_each(|_| drop(ask(&drawn(insert, rng))));
        ask(INDEXES);
        let changes = [
            insert,
            insert,
            "delete from t where id = <id>",
            "update t set id = id + 10000019 * (1 + (select max(id) from t) / 10000019) where id = <id>",
            "update t set j = '<json>', s = '<word> <word>', a = <array> where id % 17 = <n> and <test>",
        ];
        for round in 0..400 {
            if round % 50 == 0 {
                ask(["begin", "commit", "begin", "rollback"][round / 50 % 4]);
            }
            ask(&drawn(changes[round % 5], rng));
            let sql = drawn("select id from t where <test> order by id", rng);
            assert!(ask(&format!("explain {sql}")).contains("Bitmap Index Scan"), "{sql}");
            let [scanned, searched] = ["off", "on"]
                .map(|setting| ask(&format!("set enable_indexscan = {setting}; {sql}")));
            assert_eq!(scanned, searched, "{sql}");
        }
        assert_eq!(ask("select shardforge_check_table('t'::regclass)"), "{}\nSELECT 1\n");
    }
}

#[test]
fn a_value_with_too_many_terms_is_found() {
    let (mut world, client) = start(CoreConfig::default());
    world.query(&client, INDEXES);
    world.query(
        &client,
        "insert into t (id, a) values (1, array(select generate_series(1, 20000))), (2, '{7}')",
    );
    assert_eq!(world.query(&client, "select id from t where a @> '{19999}'"), "1\nSELECT 1\n");
    assert_eq!(world.query(&client, "select id from t where a @> '{0}'"), "SELECT 0\n");
}

#[test]
fn an_exclusion_constraint_refuses_exactly_the_overlapping_ranges() {
    let mut world = World::with(CoreConfig { initial_shard_count: 4, ..CoreConfig::default() });
    let mut rng = Rng::new(5);
    let client = world.client();
    world.query(
        &client,
        "create table b (room int, r numrange, exclude using gist (room with =, r with &&))",
    );
    for round in 0..600 {
        let room = rng.below(2);
        let low = rng.below(200) as i64 - 100;
        let ends = [low, low + *rng.pick(&[0, 1, 1, 2, 3, 40]).unwrap()]
            .map(|end| if rng.chance(0.02) { "null".into() } else { end.to_string() });
        let range = format!(
            "numrange({}, '{}')",
            ends.join(", "),
            rng.pick(&["[)", "[]", "()", "(]"]).unwrap()
        );
        let [searched, scanned] = ["r", "r * r"].map(|operand| {
            world.query(
                &client,
                &format!("select count(*) from b where room + 0 = {room} and {operand} && {range}"),
            )
        });
        assert_eq!(searched, scanned, "{range}");
        let inserted = world.query(&client, &format!("insert into b values ({room}, {range})"));
        assert_eq!(inserted.contains("23P01"), !scanned.starts_with("0\n"), "{range}: {inserted}");
        if round % 20 == 0 {
            world.query(&client, &format!("delete from b where r && {range}"));
        }
    }
    assert!(
        world.query(&client, "explain select from b where r && '[1,2]'").contains("b_room_r_excl")
    );
    assert_eq!(world.query(&client, "select shardforge_check_table('b')"), "{}\nSELECT 1\n");
}

#[test]
fn an_index_has_the_tokens_of_its_function() {
    for key in ["to_tsvector('simple', s)", "words(s)"] {
        let mut world = World::new();
        let client = world.client();
        let mut ask = |sql: &str| world.query(&client, sql);
        ask(
            "create function words(s text) returns tsvector immutable language plpgsql as $$ begin return to_tsvector('simple', s); end $$",
        );
        ask(&format!(
            "create table d (s text); create index on d using gin ({key}); create unique index on d ({key})"
        ));
        ask("insert into d values ('1e5x')");
        let search = format!("select s from d where {key} @@ 'x'");
        assert_eq!(ask(&search), "1e5x\nSELECT 1\n");
        assert!(ask(&format!("explain {search}")).contains("_idx"));
        // Both texts have the same tokens.
        assert!(ask("insert into d values ('1e5 x')").contains("23505"));
    }
}
