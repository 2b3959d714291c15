//! New constraints are checked for the existing rows by columns. A query of the same condition is the judge.

use crate::harness::World;

/// The last rows are not committed, and the last column was added after most rows.
const TABLE: &str = "create type mood as enum ('low', 'high'); set time zone 'Asia/Tokyo';
    create table t (id int primary key, gone int, v int, at timestamptz, body text, m mood);
    insert into t select g, 0, nullif(g, 70), '2000-01-01 00:00Z'::timestamptz + g * interval '1 h', repeat('x', g * g), 'low' from generate_series(1, 150) g;
    alter table t drop gone, add later int default 7; commit;
    begin; insert into t values (-1, 500, null, 'own', 'high', null); delete from t where id = 9";

const CONDITIONS: [&str; 16] = [
    "v < 501",
    "v < 500",
    "v <> 9",
    "v <> 150",
    "v is not null",
    "later = 7",
    "later is not null",
    "length(body) < 22500",
    "length(body) <= 22500",
    "at < now()",
    "at > now()",
    "at::date > '1999-12-31' and extract(hour from at) - id <> 0",
    "m < 'high'",
    "v < 600 + length(current_user)",
    "t is not null",
    "id < 0 or 1 / (id - 100) < 5",
];

#[test]
fn a_constraint_fails_exactly_if_a_query_finds_a_row_that_violates_it() {
    for mut world in [World::new(), World::analytic(4, 1 << 20, 2)] {
        let client = world.client();
        assert!(world.query(&client, TABLE).contains("DELETE 1\n"));
        let checks = CONDITIONS
            .map(|condition| (format!("add check ({condition})"), condition.to_owned(), "23514"));
        let not_nulls = ["v", "body", "later"].map(|column| {
            (format!("alter {column} set not null"), format!("{column} is not null"), "23502")
        });
        for (change, condition, state) in checks.into_iter().chain(not_nulls) {
            let mut attempt = |sql: String| {
                world.query(&client, "savepoint s");
                let answer = world.query(&client, &sql);
                world.query(&client, "rollback to s");
                answer
            };
            let violations = attempt(format!("select count(*) from t where not ({condition})"));
            let expected = match violations.get(..2) {
                Some("0\n") => "ALTER TABLE".to_owned(),
                Some("ER") => violations,
                _ => format!("ERROR {state}"),
            };
            let answer = attempt(format!("alter table t {change}"));
            assert!(answer.starts_with(&expected), "{change}: {answer} for {expected}");
        }
    }
}

#[test]
fn the_rows_of_a_validation_go_to_workers() {
    let mut world = World::analytic(1, 1 << 20, 2);
    let client = world.client();
    world.query(&client, "create table t as select generate_series(1, 1000) v");
    let before = world.jobs;
    assert_eq!(world.query(&client, "alter table t add check (0 < v)"), "ALTER TABLE\n");
    assert!(1000 / 16 < world.jobs - before);
}
