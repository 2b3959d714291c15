//! Compares random queries on a table with indexes to the same queries on a table without. Rows and their order
//! must be the same.

use shardforge_core::base::rng::Rng;
use shardforge_core::base::work;
use shardforge_core::node::CoreConfig;

use crate::harness::{Client, World};

const COLUMNS: [&str; 6] = ["g", "id", "a", "b", "f", "n"];

struct Twins {
    world: World,
    client: Client,
    rng: Rng,
}

impl Twins {
    fn new(seed: u64) -> Self {
        let mut config = CoreConfig {
            row_cache_bytes: [256 << 20, 0][seed as usize % 2],
            initial_shard_count: [1, 4, 16][seed as usize % 3],
            ..CoreConfig::default()
        };
        // The planner then chooses by cost.
        if 100 <= seed {
            config.tuning.sql.analytic.large_rows = 50;
        }
        let mut world = World::with(config);
        let client = world.client();
        let columns = "g int, id int, a int, b text, f float8, n numeric(6,2)";
        let mut twins = Self { world, client, rng: Rng::new(seed) };
        twins.ask(&format!("create table bare ({columns})"));
        twins.ask(&format!("create table keyed ({columns}, primary key (g, id))"));
        twins.ask("create index keyed_a on keyed (a, b desc)");
        twins.ask("create index keyed_f on keyed (f desc)");
        twins.ask("create index keyed_covering on keyed (f, a) include (n, b)");
        twins.ask("create index keyed_b on keyed (b, a)");
        twins.ask("create unique index keyed_n on keyed (n, id)");
        twins.ask("create index keyed_partly on keyed (id) where a >= 2");
        twins.ask("create index keyed_computed on keyed (upper(b))");
        twins
    }

    fn ask(&mut self, sql: &str) -> String {
        let output = self.world.query(&self.client, sql);
        assert!(!output.contains("ERROR"), "{sql}\n{output}");
        output
    }

    /// Runs a statement on both tables.
    fn both(&mut self, sql: &str) {
        for table in ["bare", "keyed"] {
            self.ask(&sql.replace('@', table));
        }
    }

    fn value(&mut self, column: &str) -> String {
        if !matches!(column, "g" | "id") && self.rng.chance(0.2) {
            return "null".to_owned();
        }
        match column {
            "g" => self.rng.below(4).to_string(),
            "id" => self.rng.below(60).to_string(),
            "a" => self.rng.below(6).to_string(),
            "b" => format!("'{}'", ["", "k", "ka", "kb", "z"][self.rng.below(5) as usize]),
            "f" => format!("'{}'", ["-inf", "-2.5", "0", "1e3", "nan"][self.rng.below(5) as usize]),
            _ => format!("{}.{:02}", self.rng.below(9), self.rng.below(3) * 25),
        }
    }

    fn column(&mut self) -> &'static str {
        COLUMNS[self.rng.below(6) as usize]
    }

    fn fill(&mut self, count: usize) {
        for _ in 0..count {
            let row: Vec<_> = COLUMNS.iter().map(|column| self.value(column)).collect();
            let key = format!("g = {} and id = {}", row[0], row[1]);
            let unique = format!("n = {} and id = {}", row[5], row[1]);
            self.both(&format!("delete from @ where {key} or {unique}"));
            self.both(&format!("insert into @ values ({})", row.join(", ")));
        }
    }

    fn condition(&mut self) -> String {
        let column = self.column();
        let value = self.value(column);
        match self.rng.below(9) {
            8 => {
                let element = |value: String| match value.trim_matches('\'') {
                    "" => "\"\"".to_owned(),
                    other => other.to_owned(),
                };
                let count = self.rng.below(5);
                let values: Vec<_> = (0..count).map(|_| element(self.value(column))).collect();
                format!("{column} = any ('{{{}}}')", values.join(", "))
            }
            0..=2 => format!("{column} = {value}"),
            3 => format!("{column} <= {value}"),
            4 => format!("{column} > {value}"),
            5 => format!("{column} in ({value}, {})", self.value(column)),
            6 => format!("{column} is not null"),
            _ => format!("{column} is null"),
        }
    }

    fn conditions(&mut self) -> String {
        let count = self.rng.below(3);
        let all: Vec<_> = (0..count).map(|_| self.condition()).collect();
        if all.is_empty() { String::new() } else { format!(" where {}", all.join(" and ")) }
    }

    /// Returns a random sort order and its columns. Other columns may differ between rows that are equal in
    /// this order.
    fn order(&mut self) -> (String, String) {
        let mut keys = Vec::new();
        let mut columns = Vec::new();
        let all_down = self.rng.chance(0.5);
        for _ in 0..=self.rng.below(3) {
            let column = self.column();
            let down = if self.rng.chance(0.8) { all_down } else { !all_down };
            let nulls = ["", "", "", " nulls first", " nulls last"][self.rng.below(5) as usize];
            keys.push(format!("{column}{}{nulls}", if down { " desc" } else { "" }));
            columns.push(column);
        }
        (keys.join(", "), columns.join(", "))
    }

    fn limit(&mut self) -> String {
        let mut limit = String::new();
        if self.rng.chance(0.8) {
            limit.push_str(&format!(" limit {}", self.rng.below(12)));
        }
        if self.rng.chance(0.3) {
            limit.push_str(&format!(" offset {}", self.rng.below(9)));
        }
        limit
    }

    fn compare(&mut self, sql: &str) {
        let [bare, keyed] = ["bare", "keyed"].map(|table| self.ask(&sql.replace('@', table)));
        let plan = self.ask(&format!("explain {}", sql.replace('@', "keyed")));
        assert_eq!(bare, keyed, "{sql}\n{plan}");
    }

    fn joins(&mut self, count: usize) {
        let pairs = [("a", "id"), ("id", "a"), ("g", "g"), ("b", "b"), ("n", "n"), ("f", "f")];
        for _ in 0..count {
            let kind = ["", "left", "right", "full", ""][self.rng.below(5) as usize];
            let on: Vec<_> = (0..=self.rng.below(2))
                .map(|_| {
                    let (left, right) = pairs[self.rng.below(6) as usize];
                    format!("x.{left} = y.{right}")
                })
                .collect();
            let sides: Vec<_> = ["x", "y"]
                .into_iter()
                .map(|side| (side, self.rng.below(3)))
                .flat_map(|(side, count)| std::iter::repeat_n(side, count as usize))
                .collect();
            let conditions: Vec<_> =
                sides.into_iter().map(|side| format!("{side}.{}", self.condition())).collect();
            let conditions = match conditions.len() {
                0 => String::new(),
                _ => format!(" where {}", conditions.join(" and ")),
            };
            let limit = self.limit();
            let order = ["x.g, x.id, y.g, y.id", "x.g desc, x.id desc, y.g, y.id"];
            let order = order[self.rng.below(2) as usize];
            self.compare(&format!(
                "select x.g, x.id, y.g, y.id from @ x {kind} join @ y on {}{conditions} \
                 order by {order}{limit}",
                on.join(" and ")
            ));
            let inner = self.conditions();
            let column = ["a", "g", "id"][self.rng.below(3) as usize];
            self.compare(&format!(
                "select g, id from @ where id in (select {column} from @{inner}) order by g, id"
            ));
        }
    }

    fn ordered_queries(&mut self, count: usize) {
        for _ in 0..count {
            let (order, columns) = self.order();
            let conditions = self.conditions();
            let limit = self.limit();
            self.compare(&format!("select {columns} from @{conditions} order by {order}{limit}"));
            let low = self.column();
            let high = self.column();
            let conditions = self.conditions();
            self.compare(&format!("select min({low}), max({high}) from @{conditions}"));
        }
    }

    /// Returns a condition that no single range of one column covers.
    fn compound(&mut self) -> String {
        let (x, y) = *self
            .rng
            .pick(&[("g", "id"), ("b", "a"), ("a", "b"), ("n", "id"), ("f", "g")])
            .unwrap();
        let v = self.value(x);
        let w = self.value(y);
        let u = self.value(x);
        let op = *self.rng.pick(&["<", ">"]).unwrap();
        let [c, d, e] = [(); 3].map(|()| self.condition());
        match self.rng.below(13) {
            0 => format!("({x}, {y}) {op} ({v}, {w})"),
            1 => format!("({x}, {y}, g) {op}= ({v}, {w}, 1)"),
            2 => format!("({x} {op} {v} or {x} = {u} and {y} {op} {w})"),
            3 => format!("({c} or {d})"),
            4 => format!("({c} and {d} or {e})"),
            5 => format!("({x}, {y}) in (({v}, {w}), ({u}, {w}))"),
            6 => format!("b like {} || '%'", self.value("b")),
            7 => format!("upper(b) {op}= upper({})", self.value("b")),
            8 => format!("{x} {op}= (select max({x}) from @ where {c} and {d})"),
            9 => format!("{x} in (select {x} from @ where {c} and {d})"),
            10 => format!("({x}, {y}) in (select {x}, {y} from @ where {c})"),
            11 => format!("exists (select from @ i where i.{x} = @.{x} and {c} and {d})"),
            _ => format!("{c} and {d}"),
        }
    }

    /// Compares each rewrite with a statement that an OFFSET or the lack of indexes keeps from it.
    fn rewritten(&mut self, count: usize) -> String {
        let mut plans = String::new();
        for _ in 0..count {
            let (order, columns) = self.order();
            let limit = self.limit();
            let key = self.column();
            let test = self.compound();
            let simple = self.condition();
            let test = if self.rng.chance(0.3) { format!("{test} and {simple}") } else { test };
            let set = *self.rng.pick(&["union", "union all", "except", "intersect all"]).unwrap();
            let kind = *self.rng.pick(&["left", "right", "full"]).unwrap();
            let scans = format!("set enable_seqscan = {}", self.rng.chance(0.5));
            self.ask(&scans);
            let sql = match self.rng.below(8) {
                0 | 1 => format!("select {columns} from @ where {test} order by {order}{limit}"),
                2 => format!("select {columns} from @ order by {order}{limit}"),
                3 => format!(
                    "select {key}, count(*), sum(id) from @ group by 1 order by 1, 2{limit}"
                ),
                4 => format!(
                    "select {columns} from (table @ {set} select * from @ where {test} #) s where {simple} order by {order}{limit}"
                ),
                5 => format!(
                    "select k from (select x.id k, y.* from @ x {kind} join @ y on y.g = x.g and y.id = x.a #) s where {simple} order by 1"
                ),
                6 => format!(
                    "select distinct on ({key}) {key}, g, id from @ where {test} order by 1, 2, 3{limit}"
                ),
                _ => format!(
                    "with u as (update @ set a = 5 - a where {test} returning g, id) table u order by 1, 2"
                ),
            };
            let keyed = sql.replace('@', "keyed").replace('#', "");
            let plan = self.ask(&format!("explain {keyed}"));
            assert_eq!(
                self.ask(&sql.replace('@', "bare").replace('#', "offset 0")),
                self.ask(&keyed),
                "{keyed}\n{plan}"
            );
            plans += &plan;
        }
        plans
    }
}

#[test]
fn a_join_by_look_ups_finds_what_a_hash_join_finds() {
    for seed in 10..14 {
        let mut twins = Twins::new(seed);
        twins.joins(5);
        twins.fill(100);
        twins.joins(60);
        twins.ask("begin");
        twins.fill(25);
        twins.joins(60);
        twins.ask("rollback");
    }
}

#[test]
fn the_order_of_an_index_is_that_of_a_sort() {
    for seed in 0..4 {
        let mut twins = Twins::new(seed);
        twins.ordered_queries(5);
        twins.fill(120);
        twins.ordered_queries(150);
        // Uncommitted rows have keys between those of committed rows.
        twins.ask("begin");
        twins.fill(25);
        twins.ordered_queries(150);
        twins.ask("rollback");
        twins.ordered_queries(10);
    }
}

#[test]
fn rewrites_for_indexes_keep_the_rows() {
    let mut plans = String::new();
    for seed in 99..105 {
        let mut twins = Twins::new(seed);
        twins.fill(200);
        twins.ask("analyze");
        plans += &twins.rewritten(200);
        twins.ask("begin");
        twins.fill(25);
        plans += &twins.rewritten(100);
    }
    for shape in [
        "BitmapOr",
        "ROW(g, id)",
        "LEAST",
        "IS NULL) AND",
        "= ANY ($",
        "keyed_partly",
        "keyed_computed",
        "Only Scan using keyed_covering",
    ] {
        assert!(plans.contains(shape), "{shape}");
    }
}

/// Creates a table with five rows, and two clients.
fn small() -> (World, Client, Client) {
    let mut world = World::new();
    let one = world.client();
    let other = world.client();
    world.query(&one, "create table t (id int primary key, a int)");
    world.query(&one, "create index t_a on t (a)");
    world.query(&one, "insert into t values (1, 5), (2, 4), (3, 3), (4, 2), (5, 1)");
    (world, one, other)
}

#[test]
fn a_limited_scan_has_read_only_what_it_gave() {
    for (query, far, near) in [
        ("select id from t order by id limit 2", "(9, 9)", "(0, 0)"),
        ("select id from t order by id desc limit 2", "(0, 0)", "(9, 9)"),
        ("select id from t order by a limit 1 offset 1", "(9, 9)", "(0, 0)"),
        ("select id from t where a > 0 order by a desc limit 2", "(0, 0)", "(9, 9)"),
        ("select max(id) from t", "(0, 0)", "(9, 9)"),
        ("select min(a) from t", "(9, 9)", "(0, 0)"),
    ] {
        for (row, passes) in [(far, true), (near, false)] {
            let (mut world, one, other) = small();
            world.query(&one, "begin");
            world.query(&one, query);
            let output = world.query(&other, &format!("insert into t values {row}"));
            assert_eq!(output, "INSERT 0 1\n");
            // Because of this read, the first transaction must commit after the insert.
            world.query(&other, "select id from t where id = 20");
            world.query(&one, "insert into t values (20, null)");
            let output = world.query(&one, "commit");
            assert_eq!(output == "COMMIT\n", passes, "{query} beside {row}: {output}");
        }
    }
}

#[test]
fn a_limited_scan_locks_only_what_it_gives() {
    for (query, locked) in [
        ("select id from t order by id limit 2 for update", "1 2"),
        ("select id from t order by id desc limit 1 offset 1 for update", "4 5"),
        ("select id from t order by a limit 2 for update", "4 5"),
        ("select id from t where a + 0 < 5 order by id limit 1 for update", "2"),
        ("select id from t order by a + 0 limit 1 for update", "5"),
    ] {
        let (mut world, one, other) = small();
        world.query(&one, "begin");
        world.query(&one, query);
        let mut found = Vec::new();
        for id in 1..=5 {
            let sql = format!("select id from t where id = {id} for update nowait");
            if world.query(&other, &sql).contains("ERROR 55P03") {
                found.push(id.to_string());
            }
        }
        assert_eq!(found.join(" "), locked, "{query}");
    }
}

#[test]
fn a_scan_of_many_shards_reads_each_row_about_once() {
    let units = |initial_shard_count, tenants: u32| {
        let mut world = World::with(CoreConfig { initial_shard_count, ..CoreConfig::default() });
        let client = world.client();
        world.query(&client, "create table t (tenant int, id int, primary key (tenant, id))");
        let rows = format!("select i % {tenants}, i from generate_series(1, 8000) i");
        world.query(&client, &format!("insert into t {rows}"));
        let before = work::total();
        let rows = world.query(&client, "select id from t order by tenant desc, id desc");
        (work::total() - before, rows)
    };
    for tenants in [8_000, 8] {
        let one = units(1, tenants);
        let many = units(16, tenants);
        assert_eq!(one.1, many.1);
        assert!(many.0 < 2 * one.0, "{} units with 16 shards, {} with one", many.0, one.0);
    }
}
