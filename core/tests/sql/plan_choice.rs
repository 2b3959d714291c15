//! The planner's choices, by units of work: no cliffs for the statements of applications, and no plan far from the best one.

use shardforge_core::base::rng::Rng;
use shardforge_core::base::work;

use crate::harness::{Client, World, new_replies, send_waiting};

const SCHEMA: &str = "\
    create table users (id int primary key, email text unique, country int);
    insert into users select g, 'u' || g, g % 7 from generate_series(1, 3000) g;
    create table orders (id int primary key, buyer int, state text, total int, created timestamp, ref int unique);
    insert into orders select g, g * 7 % 3000, case when g % 500 = 0 then 'open' else 'done' end, g % 97,
        timestamp '2024-01-01' + g * interval '1 hour', -g from generate_series(1, 12000) g;
    create table stock (shop int, item int, amount int, primary key (shop, item));
    insert into stock select g % 3, g / 3, g % 50 from generate_series(1, 12000) g;
    create index on orders (buyer); create index on orders (state); create index on orders (created);
    create index on orders (total) where state = 'open'; create unique index on users (upper(email)); analyze";

struct Shop(World, Client);

impl Shop {
    fn new() -> Self {
        let mut world = World::new();
        let client = world.client();
        let mut shop = Self(world, client);
        shop.ask(SCHEMA);
        shop
    }

    fn ask(&mut self, sql: &str) -> String {
        let answer = self.0.query(&self.1, sql);
        assert!(!answer.contains("ERROR"), "{sql}\n{answer}");
        answer
    }

    /// Returns the units of work of the second run of a query, and its rows.
    fn units(&mut self, sql: &str) -> (u64, String) {
        let rows = self.ask(sql);
        let before = work::total();
        self.ask(sql);
        (work::total() - before, rows)
    }

    /// Returns the number of rows and index entries that a statement reads, and its result.
    fn reads(&mut self, sql: &str) -> (u64, String) {
        self.ask("select pg_stat_reset()");
        let rows = self.ask(sql);
        let count = self.ask("select sum(seq_tup_read + idx_tup_fetch) from pg_stat_user_tables");
        (count.lines().next().unwrap().parse().unwrap(), rows)
    }
}

#[test]
fn statements_for_few_rows_read_few_rows() {
    let mut shop = Shop::new();
    let mut slow = Vec::new();
    for line in include_str!("few_rows.sql").lines() {
        let (sql, values) = line.split_once(" -- ").unwrap();
        shop.ask(&format!("deallocate all; reset all; prepare p as {sql}"));
        let (reads, rows) = shop.reads(&format!("execute p ({values})"));
        shop.ask("set enable_indexscan = off; set plan_cache_mode = force_generic_plan");
        assert_eq!(rows, shop.ask(&format!("execute p ({values})")), "{sql}");
        slow.extend((!(1..400).contains(&reads)).then_some((reads, sql)));
    }
    assert_eq!(slow, []);
}

#[test]
fn the_chosen_plan_costs_at_most_three_times_the_best() {
    let mut shop = Shop::new();
    let mut rng = Rng::new(1);
    let mut slow = Vec::new();
    for _ in 0..40 {
        let tests = [
            "o.id < #",
            "buyer = #",
            "buyer < #",
            "state = 'open'",
            "state = 'done'",
            "total = #",
            "(ref = -# or buyer = #)",
            "email = 'u#'",
            "country = 1",
            "u.id > #",
        ];
        let [first, second] = [(); 2]
            .map(|()| rng.pick(&tests).unwrap().replace('#', &(3u64 << rng.below(11)).to_string()));
        let join = rng.pick(&["join", "left join"]).unwrap();
        let order = rng
            .pick(&["", "order by created desc limit 10", "order by email, o.id limit 5"])
            .unwrap();
        let sql = format!(
            "select sum(total) from (select total from orders o {join} users u on u.id = buyer where {first} and {second} {order}) s"
        );
        shop.ask("reset all");
        let (chosen, rows) = shop.units(&sql);
        for method in
            ["seqscan", "indexscan", "bitmapscan", "nestloop", "hashjoin", "incremental_sort"]
        {
            shop.ask(&format!("reset all; set enable_{method} = off"));
            let (units, same) = shop.units(&sql);
            assert_eq!(rows, same, "{sql} without {method}");
            slow.extend(
                (3 * units < chosen).then(|| format!("{sql}: {chosen}, without {method} {units}")),
            );
        }
    }
    assert!(slow.is_empty(), "{slow:#?}");
}

#[test]
fn explain_has_times_requests_and_json() {
    let mut shop = Shop::new();
    let query =
        "select (select max(id) from users) from orders where buyer = 7 or ref = -1 order by total";
    let text = shop.ask(&format!("explain analyze {query}"));
    for part in
        ["(actual time=", "Shards: 1  Round Trips: 3", "Planning Time: ", "Execution Time: "]
    {
        assert!(text.contains(part), "{part}\n{text}");
    }
    let json = shop.ask(&format!("explain (analyze, format json) {query}")).replace("EXPLAIN", "");
    let found = shop.ask(&format!("select j #>> '{{0,Plan,Actual Rows}}', jsonb_path_query_array(j, 'strict $.**.\"Index Name\"') from cast($j${json}$j$ as jsonb) j"));
    assert_eq!(
        found, "4|[\"users_pkey\", \"orders_buyer_idx\", \"orders_ref_key\"]\nSELECT 1\n",
        "{json}"
    );
}

const PARTITIONS: &str = "\
    create table p (id int primary key, v int) partition by range (id);
    create table p1 partition of p for values from (0) to (10);
    create table p2 partition of p for values from (10) to (5000);
    insert into p select g, g from generate_series(0, 4999) g; analyze p";

#[test]
fn explain_analyze_counts_each_node() {
    let mut shop = Shop::new();
    shop.ask(PARTITIONS);
    for (sql, parts) in [
        (
            "select sum(v) from p",
            &["p1 (actual rows=10 loops=1)", "p2 (actual rows=4990 loops=1)"][..],
        ),
        (
            "select v from p where id = (select min(id) from users)",
            &["p1 (actual rows=1 ", "p2 (never executed)"],
        ),
        (
            "update p set v = 0 where id between 8 and 12",
            &["on p (actual rows=0 loops=1)", "p2 (actual rows=3 "],
        ),
        (
            "delete from stock where shop = 1 and item = 1 returning 1",
            &["Delete on stock (actual rows=1 "],
        ),
        (
            "with d as (delete from p where id < 2 returning v) table d",
            &["Delete on p (actual rows=2 "],
        ),
        (
            "select from orders where buyer = 7 or ref = -1",
            &["buyer_idx (actual rows=4 ", "ref_key (actual rows=1 "],
        ),
        (
            "select email from orders o join users u on u.id = buyer where o.id < 4",
            &["users u (actual rows=1 loops=3)"],
        ),
        ("select from users order by country limit 2", &["Sort (actual rows=2 "]),
        ("select from users order by country limit 2 for update", &["LockRows (actual rows=2 "]),
    ] {
        let text = shop.ask(&format!("explain (analyze, costs off, timing off) {sql}"));
        assert!(parts.iter().all(|part| text.contains(part)), "{sql}\n{text}");
        let text = shop.ask(&format!("explain analyze {sql}"));
        for node in text.split("->") {
            assert!(node.contains("(actual time=") || node.contains("(never executed)"), "{text}");
        }
    }
    let json = shop.ask("explain (format json) table p");
    assert_eq!(json.matches(r#""Parent Relationship": "Member""#).count(), 2, "{json}");
}

#[test]
fn explain_analyze_keeps_the_settings_of_its_statement() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "explain analyze select set_config('app.tenant', '7', false)");
    assert_eq!(world.query(&client, "select current_setting('app.tenant')"), "7\nSELECT 1\n");
}

#[test]
fn the_head_of_a_queue_is_found_behind_its_tombstones() {
    let mut shop = Shop::new();
    let old = shop.0.client();
    let first = "select min(id) from orders";
    shop.0.query(&old, "begin isolation level repeatable read; select from users limit 1");
    let (before, _) = shop.units(first);
    shop.ask("delete from orders where id < 9000");
    shop.units(first);
    let (after, rows) = shop.units(first);
    assert!(
        rows.starts_with("9000\n") && after < 10 * before,
        "{before} and {after} units: {rows}"
    );
    assert_eq!(shop.0.query(&old, first), "1\nSELECT 1\n-- InTransaction\n");
    shop.ask("insert into orders (id) values (4000)");
    assert_eq!(shop.ask(first), "4000\nSELECT 1\n");
}

#[test]
fn a_subquery_keeps_its_value_while_a_change_waits_for_the_row() {
    let Shop(mut world, first) = Shop::new();
    let second = world.client();
    world.query(&first, "begin; update users set country = 9 where id = 1");
    world.query(&second, "begin isolation level read committed");
    send_waiting(
        &mut world,
        &second,
        "delete from users where id = (select min(id) from users where country < 9) returning id",
    );
    world.query(&first, "commit");
    assert_eq!(new_replies(&mut world, &second), "1\nDELETE 1\n-- InTransaction\n");
}

#[test]
fn only_policies_search_the_computed_values_of_hidden_rows() {
    let mut shop = Shop::new();
    shop.ask("create extension pg_trgm; create index words on users using gin (email gin_trgm_ops); create role ann; grant select on users to ann;
        alter table users enable row level security; create policy own on users using (country = 1); set role ann");
    for rest in [
        "where email like '%u299%'",
        "where upper(email) = 'U7'",
        "where (upper(email) = 'U7') is true and upper(email) = 'U7' or id = 1",
        "join (values ('U7')) v (name) on upper(email) = name",
    ] {
        let plan = shop.ask(&format!("explain select * from users {rest}"));
        assert!(!plan.contains("Index"), "{plan}");
    }
    let plan = shop.ask("reset role; alter policy own on users using (upper(email) = 'U7'); set role ann; explain select * from users");
    assert!(plan.contains("users_upper_idx"), "{plan}");
}

#[test]
fn buffers_are_counted_without_times() {
    let plan =
        Shop::new().ask("explain (analyze, buffers, timing off) select from users for update");
    assert!(plan.contains("Buffers: shared hit=") && !plan.contains("time="), "{plan}");
}
