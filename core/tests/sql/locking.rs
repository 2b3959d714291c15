//! Tests of row locks: the rows that a statement locks, and rows that change before they are locked.

use crate::harness::{Client, World, new_replies, send_waiting};

const LEVELS: [&str; 2] = ["read committed", "serializable"];

/// Creates a table with a primary key `a` and an index on `c`, and two clients with this isolation level.
fn world(level: &str) -> (World, Client, Client) {
    let mut world = World::new();
    let option = format!("-c default_transaction_isolation={}", level.replace(' ', "\\ "));
    let options = [("options", option.as_str())];
    let first = world.client_with(&options);
    let second = world.client_with(&options);
    let table = "create table t (a int primary key, b int, c int); create index on t (c); \
                 insert into t values (1, 10, 100), (2, 20, 200), (3, 30, 300)";
    assert!(world.query(&first, table).ends_with("INSERT 0 3\n"));
    (world, first, second)
}

#[test]
fn a_statement_does_not_wait_for_rows_that_it_does_not_change() {
    for level in LEVELS {
        let (mut world, holder, other) = world(level);
        world.query(&holder, "begin; update t set b = 11 where a = 1");
        for (sql, answer) in [
            ("update t set b = 21 where b = 20", "UPDATE 1\n"),
            ("delete from t where b = 77", "DELETE 0\n"),
            ("update t set b = 0 where a = 1 and b = 77", "UPDATE 0\n"),
            ("update t set b = 22 where a in (1, 2) and b > 15", "UPDATE 1\n"),
            ("update t set b = 23 where c < 250 and b > 15", "UPDATE 1\n"),
            ("update t set b = 24 where b in (select 23)", "UPDATE 1\n"),
            (
                "update t set b = 25 where (select count(*) from t u where u.a < t.a) = 1",
                "UPDATE 1\n",
            ),
            ("delete from t where b between 24 and 26 returning a", "2\nDELETE 1\n"),
        ] {
            assert_eq!(world.query(&other, sql), answer, "{level}: {sql}");
        }
        assert_eq!(world.query(&holder, "commit"), "COMMIT\n", "{level}");
        assert_eq!(world.query(&other, "select a, b from t"), "1|11\n3|30\nSELECT 2\n", "{level}");
    }
}

#[test]
fn a_statement_holds_no_locks_of_rows_that_it_does_not_change() {
    for level in LEVELS {
        let (mut world, holder, other) = world(level);
        let answer = world.query(&holder, "begin; update t set b = 0 where b = 77");
        assert_eq!(answer, "BEGIN\nUPDATE 0\n-- InTransaction\n", "{level}");
        assert_eq!(world.query(&other, "update t set c = c + 1"), "UPDATE 3\n", "{level}");
    }
}

#[test]
fn read_committed_looks_again_at_rows_that_changed() {
    for (change, sql, answer) in [
        // The example of PostgreSQL's manual: the row with 10 has 21 now, and the row with -1 has 10.
        ("update t set b = b + 11", "delete from t where b = 10", "DELETE 0\n"),
        (
            "update t set b = b + 11",
            "delete from t where b >= 10 returning b",
            "21\n31\n41\nDELETE 3\n",
        ),
        (
            "update t set b = 11 where a = 1",
            "update t set b = b * 2 where b between 5 and 15 returning b",
            "22\nUPDATE 1\n",
        ),
        ("update t set c = 500 where a = 1", "update t set b = 0 where c = 100", "UPDATE 0\n"),
        (
            "update t set b = 77 where a = 1",
            "update t set b = 0 where a = 1 and b = 10",
            "UPDATE 0\n",
        ),
        (
            "delete from t where a = 1",
            "update t set b = 0 where b between 5 and 25 returning a",
            "2\nUPDATE 1\n",
        ),
        ("update t set b = 77 where a = 1", "delete from t where b in (select 10)", "DELETE 0\n"),
        (
            "update t set b = 77 where a = 1",
            "delete from t where b = (select 77) or c = 100",
            "DELETE 1\n",
        ),
    ] {
        let (mut world, first, second) = world("read committed");
        world.query(&first, "insert into t values (0, -1, 0)");
        world.query(&first, &format!("begin; {change}"));
        send_waiting(&mut world, &second, sql);
        assert_eq!(world.query(&first, "commit"), "COMMIT\n");
        assert_eq!(new_replies(&mut world, &second), answer, "{change}; {sql}");
    }
}

#[test]
fn serializable_looks_again_at_all_rows() {
    for begin in ["", "begin; "] {
        let (mut world, first, second) = world("serializable");
        world.query(&first, "insert into t values (0, -1, 0)");
        world.query(&first, "begin; update t set b = b + 11");
        send_waiting(
            &mut world,
            &second,
            &format!("{begin}delete from t where b = 10 returning a"),
        );
        assert_eq!(world.query(&first, "commit"), "COMMIT\n");
        let answer = new_replies(&mut world, &second);
        assert!(answer.contains("0\nDELETE 1\n"), "{answer}");
        assert!(world.query(&second, "commit").contains("COMMIT\n"));
    }
}

#[test]
fn a_query_locks_the_rows_that_it_returns() {
    for level in LEVELS {
        for (sql, returned) in [
            ("select a from t where b = 20 for update", vec![2]),
            ("select a from t where b in (select 20) for update", vec![2]),
            ("select a from t order by b desc limit 1 for update", vec![3]),
            ("select a from t order by a limit 1 offset 1 for update", vec![2]),
            ("select a from t order by c limit 1 for update", vec![1]),
            (
                "select x.a from t x join t y on x.a = y.a + 1 where y.b = 10 for update of x",
                vec![2],
            ),
            ("select a from (select * from t) s where b = 20 for update", vec![2]),
            ("select a from t where a = 2 for update", vec![2]),
            ("select a from t where b > 100 for update", vec![]),
            ("select a from t limit 0 for update", vec![]),
        ] {
            let (mut world, holder, other) = world(level);
            let answer = world.query(&holder, &format!("begin; {sql}"));
            let rows: String = returned.iter().map(|row| format!("{row}\n")).collect();
            assert!(answer.contains(&format!("BEGIN\n{rows}SELECT")), "{level}: {sql}: {answer}");
            // Rows skipped by OFFSET are locked, too.
            let offset = if sql.contains("offset") { vec![1] } else { vec![] };
            for row in 1..=3 {
                let try_lock = format!("select a from t where a = {row} for share nowait");
                let answer = world.query(&other, &try_lock);
                let is_free = answer == format!("{row}\nSELECT 1\n");
                let is_locked = returned.contains(&row) || offset.contains(&row);
                assert_eq!(is_free, !is_locked, "{level}: {sql}: row {row}: {answer}");
            }
        }
    }
}

#[test]
fn workers_share_a_queue() {
    for level in LEVELS {
        let (mut world, first, second) = world(level);
        let next = "select a from t where b > 0 order by b limit 1 for update skip locked";
        assert!(world.query(&first, &format!("begin; {next}")).contains("1\nSELECT 1\n"));
        assert!(world.query(&second, &format!("begin; {next}")).contains("2\nSELECT 1\n"));
        let take = "update t set b = 0 where a = (select a from t where b > 0 order by b limit 1 \
                    for update skip locked) returning a";
        let third = world.client();
        assert_eq!(world.query(&third, take), "3\nUPDATE 1\n", "{level}");
        assert_eq!(world.query(&third, take), "UPDATE 0\n", "{level}");
    }
}

#[test]
fn a_row_that_no_longer_fits_is_replaced_by_the_next() {
    for level in LEVELS {
        let (mut world, first, second) = world(level);
        world.query(&first, "begin; update t set b = 99 where a = 1");
        send_waiting(
            &mut world,
            &second,
            "select a from t where b < 50 order by b limit 1 for update",
        );
        assert_eq!(world.query(&first, "commit"), "COMMIT\n");
        assert_eq!(new_replies(&mut world, &second), "2\nSELECT 1\n", "{level}");
    }
}

#[test]
fn locks_that_make_no_sense_are_refused() {
    let (mut world, client, _) = world("serializable");
    for (sql, answer) in [
        ("select * from t for update of u", "ERROR 42P01: relation \"u\" in FOR UPDATE clause"),
        ("select * from t x left join t y on true for update", "ERROR 0A000: FOR UPDATE cannot be"),
        ("select count(*) from t for update", "ERROR 0A000: FOR UPDATE is not allowed with agg"),
        (
            "select rank() over () from t for share",
            "ERROR 0A000: FOR SHARE is not allowed with win",
        ),
        ("select from (select lag(a) over () from t) s for update", "ERROR 0A000: FOR UPDATE is"),
        ("select generate_series(1, a) from t for update", "ERROR 0A000: FOR UPDATE is not"),
        ("select * from (select distinct a from t) s for update", "ERROR 0A000: FOR UPDATE is not"),
        ("select * from t x left join t y on true for update of x limit 1", "1|10|100|1|10|100\n"),
        (
            "begin read only; select * from t for share",
            "BEGIN\nERROR 25006: cannot execute SELECT FOR SHARE",
        ),
    ] {
        let answered = world.query(&client, sql);
        assert!(answered.starts_with(answer), "{sql}: {answered}");
    }
}

#[test]
fn a_statement_that_looks_again_reads_its_common_table_expressions_again() {
    let (mut world, first, second) = world("serializable");
    world.query(&first, "begin; update t set b = b + 100");
    let sql = "update t set c = 0 \
               where b = (with top as (select max(b) as b from t) select b from top) returning a, b";
    send_waiting(&mut world, &second, sql);
    assert_eq!(world.query(&first, "commit"), "COMMIT\n");
    assert_eq!(new_replies(&mut world, &second), "3|130\nUPDATE 1\n");
}

/// A query may use 256 MiB. That is enough for one run of each of these, but not for two.
#[test]
fn rows_that_are_read_again_take_no_further_memory() {
    let (mut world, first, second) = world("serializable");
    world.query(&first, "create table big (a int primary key, s text)");
    world.query(
        &first,
        "insert into big select g, repeat('s', 1000000) from generate_series(1, 3) g",
    );
    for (sql, answer) in [
        (
            "select a, s from big, generate_series(1, 60) order by a offset 179 for update of big",
            "3|",
        ),
        (
            "update big set s = '' where a = 3 and 0 < \
             (with c as (select s from big, generate_series(1, 60)) select count(*) from c)",
            "UPDATE 1\n",
        ),
    ] {
        world.query(&first, "begin; update big set s = s || 's'");
        send_waiting(&mut world, &second, sql);
        assert_eq!(world.query(&first, "commit"), "COMMIT\n");
        let answered = new_replies(&mut world, &second);
        assert!(answered.starts_with(answer), "{sql}: {}", &answered[..answered.len().min(200)]);
    }
}

#[test]
fn a_subquery_that_runs_for_each_row_takes_memory_for_one_run() {
    let (mut world, client, _) = world("read committed");
    world.query(&client, "create table big (a int primary key, s text)");
    world.query(
        &client,
        "insert into big select g, repeat('s', 1000000) || g from generate_series(1, 3) g",
    );
    for subquery in [
        "select count(y.s) from big x join big y on x.a = y.a where x.a < g + 3",
        "select count(y.s) from big x join big y on x.a <= y.a and y.a <= x.a where x.a < g + 3",
    ] {
        let sql = format!("select count(*) from generate_series(1, 100) g where ({subquery}) = 3");
        assert_eq!(world.query(&client, &sql), "100\nSELECT 1\n", "{sql}");
    }
}

/// At READ COMMITTED a changed row has lost its address, as in PostgreSQL. Only a locking query goes on to the next row.
#[test]
fn only_serializable_chooses_addresses_again_if_their_rows_change() {
    let next = "select ctid from q where n = 0 order by a limit 1";
    let claim = "update q set n = n + 1";
    let statements = [
        format!("{claim} where ctid in ({next})"),
        format!("{claim} where ctid = ({next} for update)"),
        format!("{claim} where ctid in ({next} for update skip locked)"),
        format!("with c as materialized ({next}) {claim} from c where q.ctid = c.ctid"),
        format!("delete from q where ctid = any (array({next}))"),
        "delete from q where ctid not in (select min(ctid) from q where n = 1 or a = '3' group by n)"
            .to_owned(),
    ];
    let changes = [
        "update q set n = 1 where a = '1'",
        "delete from q where a = '1'; insert into q values ('1', 1)",
    ];
    for level in LEVELS {
        let (mut world, first, second) = world(level);
        for key in ["int", "int primary key", "text primary key"] {
            world
                .query(&first, &format!("drop table if exists q; create table q (a {key}, n int)"));
            for (sql, change) in
                statements.iter().flat_map(|sql| changes.map(|change| (sql, change)))
            {
                world.query(
                    &first,
                    "delete from q; insert into q values ('1', 0), ('2', 0), ('3', 0)",
                );
                world.query(&first, &format!("begin; {change}"));
                let sql = format!("{sql} returning a");
                let mut answer = String::new();
                if sql.contains("skip locked") {
                    answer = world.query(&second, &sql);
                } else {
                    send_waiting(&mut world, &second, &sql);
                }
                assert_eq!(world.query(&first, "commit"), "COMMIT\n");
                answer += &new_replies(&mut world, &second);
                let is_right = match level == "serializable"
                    || sql.contains("for update")
                    || sql.contains("not in")
                {
                    true => matches!(&*answer, "2\nUPDATE 1\n" | "2\nDELETE 1\n"),
                    false => matches!(&*answer, "UPDATE 0\n" | "DELETE 0\n"),
                };
                assert!(is_right, "{level}: {key}: {change}: {sql}: {answer}");
            }
        }
    }
}

#[test]
fn an_address_ends_with_an_update() {
    // As in PostgreSQL, the last statement finds no row. See `docs/decisions/0890-row-addresses.md`.
    let (mut world, client, _) = world("repeatable read");
    let sql = "update t set a = 0 where ctid = '(0,2)'; update t set a = 1 where ctid = '(0,3)'; \
               update t set c = 0 where ctid = '(0,2)' returning b";
    assert_eq!(world.query(&client, sql), "UPDATE 1\nUPDATE 1\nUPDATE 0\n");
}

#[test]
fn a_volatile_function_that_only_reads_gets_new_snapshots() {
    let (mut world, holder, other) = world("read committed");
    let sql = "create function locked_size() returns bigint language sql as 'select pg_advisory_xact_lock(1); select count(*) from t'";
    world.query(&holder, sql);
    world.query(&holder, "begin; select pg_advisory_xact_lock(1); insert into t values (4)");
    // The first read orders the holder's commit after the snapshot of the query.
    let sql =
        "select count(*) from t union all select locked_size() union all select count(*) from t";
    send_waiting(&mut world, &other, sql);
    world.query(&holder, "commit");
    assert_eq!(new_replies(&mut world, &other), "3\n4\n3\nSELECT 3\n");
}
