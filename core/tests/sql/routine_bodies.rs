//! Tests of the schema changes that a body with BEGIN ATOMIC prevents. PostgreSQL allows some of them.

use crate::harness::{World, new_replies, send_waiting};

const SCHEMA: &str = "create type pair as (l int, r int); create domain gone as int;
    create table t (a gone, b int, c int, p pair); create table heir () inherits (t);
    create table u (n int, m int, o int); create view v as select 1 as one;
    create materialized view later as select 1 as one with no data;
    create function rows_of() returns setof u language sql as 'table u'";
const REFUSED: &str = "ERROR 0A000: cannot change the columns that function f(u) uses";

#[test]
fn a_schema_change_cannot_give_a_body_other_columns() {
    let mut world = World::new();
    let client = world.client();
    assert!(!world.query(&client, SCHEMA).contains("ERROR"));
    for (body, change) in [
        ("select b from t", "alter table t rename b to z"),
        ("select b from heir", "alter table t rename b to z"),
        ("select b from t", "alter table t drop b, add b int"),
        ("select b from t", "alter table t alter b type numeric"),
        ("select b from t, later", "alter table t drop b cascade"),
        ("select * from u", "alter table u add z int"),
        ("select (r).*", "alter table u add z int"),
        ("select r.n", "alter table u drop n, add n int"),
        ("select (r).n", "alter table u alter n type text"),
        ("select x from u as w (x)", "alter table u drop n"),
        ("select x from rows_of() as w (x)", "alter table u drop n"),
        ("select (select b from u) from t", "alter table u add b int"),
        ("select 1 from t natural join u", "alter table u rename n to b"),
        ("select (p).l from t", "alter type pair rename attribute l to z"),
        ("select one from v", "alter view v rename one to z"),
        ("select * from v", "create or replace view v as select 1 as one, 2 as two"),
        ("insert into u values (1, 2)", "alter table u drop n"),
        ("insert into t values (1)", "drop domain gone cascade"),
        ("update u set n = 1", "alter table u rename n to z"),
        ("delete from t where t.b = 1", "alter table t rename to z"),
    ] {
        let create =
            format!("create or replace function f(r u) returns void begin atomic {body}; end");
        assert_eq!(world.query(&client, &create), "CREATE FUNCTION\n", "{body}");
        let answer = world.query(&client, change);
        assert!(answer.contains(REFUSED), "{body}; {change}: {answer}");
    }
}

#[test]
fn a_schema_change_waits_for_a_new_body() {
    for change in ["alter table t rename b to z", "alter view v rename one to z"] {
        let mut world = World::new();
        let (creator, changer) = (world.client(), world.client());
        world.query(&creator, SCHEMA);
        world.query(
            &creator,
            "begin; create function f(u) returns int return (select b + one from t, v)",
        );
        send_waiting(&mut world, &changer, change);
        world.query(&creator, "commit");
        let answer = new_replies(&mut world, &changer);
        assert!(
            answer.starts_with(REFUSED) || answer.starts_with("ERROR 40001"),
            "{change}: {answer}"
        );
    }
}
