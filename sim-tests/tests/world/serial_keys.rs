//! Tests of the hashes of tables with a serial key, in a cluster with 16 shards.

use shardforge_core::base::rng::Rng;
use shardforge_io_sim::World;

use crate::elastic::start;
use crate::puppet::Puppet;

/// The values around which the tables have rows: the ends of the type, of a group and of the near groups.
const CENTRES: [i64; 5] = [i32::MIN as i64 + 70, 0, 256, 65_536, i32::MAX as i64 - 70];

/// Changes of the table `@`, each of which must keep its rows and entries where the reads look for them.
const CHANGES: [&str; 9] = [
    "CREATE UNIQUE INDEX ON @ (code); CREATE INDEX CONCURRENTLY ON @ (owner, id)",
    "DELETE FROM @ WHERE id % 7 = 0 OR id BETWEEN 250 AND 320; UPDATE @ SET id = id + 70000 WHERE id BETWEEN 60 AND 66",
    "ALTER TABLE @ ADD UNIQUE (code) DEFERRABLE; UPDATE @ SET owner = owner + 65534",
    "ALTER TABLE @ ALTER id TYPE bigint",
    "ALTER TABLE @ SET (shard_key = id)",
    "ALTER TABLE @ RESET (shard_key)",
    "ALTER TABLE @ ALTER id DROP DEFAULT",
    "INSERT INTO @ SELECT id, id, 1 FROM generate_series(1, 59) id ON CONFLICT (id) DO UPDATE SET owner = 2",
    "ALTER TABLE @ ALTER id TYPE numeric",
];

fn begin() -> (World, Puppet) {
    let mut world = start(3, |cluster| cluster.config.initial_shard_count = 16);
    let session = Puppet::at(&mut world, 2);
    session.run(&mut world, "SET enable_seqscan = off");
    (world, session)
}

/// Returns a query for a range of ids near one of [`CENTRES`].
fn draw_range(rng: &mut Rng) -> String {
    let offsets = [-65, -64, -63, -30, -1, 0, 1, 30, 63, 64, 65];
    let centre = CENTRES[rng.below(CENTRES.len() as u64) as usize];
    let mut bound = |operators: [&str; 2]| {
        let value = centre + offsets[rng.below(offsets.len() as u64) as usize];
        let operator = operators.get(rng.below(3) as usize);
        operator.map_or("true".to_owned(), |operator| format!("id {operator} {value}"))
    };
    let condition = [bound([">", ">="]), bound(["<", "<="])].join(" AND ");
    let order = ["ASC", "DESC"][rng.below(2) as usize];
    let limit = ["1", "20", "64", "5 OFFSET 40", "ALL"][rng.below(5) as usize];
    let lock = ["", "", "FOR UPDATE"][rng.below(3) as usize];
    format!(
        "SELECT array(SELECT id FROM @ WHERE {condition} ORDER BY id {order} LIMIT {limit} {lock})"
    )
}

#[test]
fn a_table_with_a_serial_key_answers_like_one_without() {
    let (mut world, session) = begin();
    let world = &mut world;
    for (table, key) in [("plain", "int"), ("numbered", "serial")] {
        session.run(
            world,
            &format!("CREATE TABLE {table} (id {key} PRIMARY KEY, code int, owner int)"),
        );
        let ids = format!(
            "SELECT centre + step AS id FROM unnest(ARRAY{CENTRES:?}) centre, generate_series(-70, 70) step"
        );
        session.run(world, &format!("INSERT INTO {table} SELECT id, id, id % 5 FROM ({ids}) ids"));
    }
    let mut answers =
        |sql: &str| ["plain", "numbered"].map(|table| session.ask(world, &sql.replace('@', table)));
    let rng = &mut Rng::stream(1, "ranges");
    for change in CHANGES {
        change.split("; ").for_each(|step| assert_eq!(answers(step), [""; 2], "{step}"));
        let entries = "SELECT array(SELECT (SELECT count(*) FROM @ b WHERE b.code = a.code) + \
            (SELECT count(*) FROM @ b WHERE (b.owner, b.id) = (a.owner, a.id)) FROM @ a WHERE a.id % 9 = 0)";
        for read in (0..40).map(|_| draw_range(rng)).chain([entries.to_owned()]) {
            let [plain, numbered] = answers(&read);
            assert!(
                plain == numbered && plain.starts_with('{'),
                "{change}: {read}: {plain}, {numbered}"
            );
        }
    }
}

#[test]
fn small_tables_share_a_shard_and_a_page_of_a_large_one_asks_two_at_most() {
    let (mut world, session) = begin();
    let world = &mut world;
    session.run(
        world,
        "CREATE TABLE users (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, name text)",
    );
    session.run(
        world,
        "CREATE TABLE posts (id bigserial PRIMARY KEY, author int); CREATE INDEX ON posts (author)",
    );
    session.run(world, "INSERT INTO users (name) SELECT 'n' FROM generate_series(1, 500)");
    session.run(world, "INSERT INTO posts (author) SELECT id FROM users");
    session.run(world, "INSERT INTO posts SELECT id, 0 FROM generate_series(100000, 102000) id");
    for (query, shards) in [
        (
            "SELECT * FROM users u JOIN posts p ON author = u.id WHERE u.id IN (1, 100, 200, 300, 400)",
            1,
        ),
        ("SELECT * FROM posts WHERE 100100 < id ORDER BY id LIMIT 20", 1),
        ("SELECT * FROM posts WHERE id < 100100 ORDER BY id DESC LIMIT 20", 2),
        ("SELECT * FROM posts WHERE id BETWEEN 100090 AND 100110", 2),
        ("SELECT * FROM posts WHERE id BETWEEN 100090 AND 100400", 16),
    ] {
        let plan = session.ask(world, &format!("EXPLAIN (ANALYZE) {query}"));
        assert!(plan.contains(&format!("Shards: {shards} ")), "{query}: {plan}");
    }
}
