//! Compares with PostgreSQL which roles may run which statements, through each way into the server.
//!
//! `privileges/postgres.txt` is the matrix of PostgreSQL 15. A line has one character for each role of [`GRANTS`]: `+`
//! for success, `-` for 42501, and `?` for another error. It names a way only if its results differ from those of a
//! simple query. `privileges/ours.diff` has the differences that `docs/reference/sql.md` names.

use std::collections::BTreeMap;
use std::process::Command;

use shardforge_launcher::{Finish, Security};

use crate::api::{CALLS, Call, Caller};
use crate::session::Session;
use crate::support::{Text, prepared, secure};

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/nodes/privileges/postgres.txt");

const SCHEMA: &str = "\
create schema s authorization m_owner; grant usage on schema s to public; set role m_owner;
create table s.t (a int primary key, b int, c int); insert into s.t values (1, 2, 3);
create index i on s.t (b); create view s.v as select a, b from s.t; create sequence s.q; create type s.e as enum ('x');
create materialized view s.m as select 1 a;
create table s.p (a int) partition by list (a); create table s.p1 partition of s.p for values in (1);
create function s.f() returns int language sql as 'select 1'; create procedure s.r() language sql as 'select 1';
create function s.invoker() returns int language sql as 'select b from s.t';
create function s.definer() returns int language sql security definer as 'select b from s.t';
create function s.fire() returns trigger language plpgsql as 'begin return new; end';
create trigger old before insert on s.t for each row execute function s.fire(); create policy old on s.t using (true);
revoke execute on routine s.f, s.r from public; reset role; grant create on schema public to public";

// Semicolons and line breaks separate the items of these lists.
const GRANTS: &str = "\
select on s.t;insert on s.t;update on s.t;delete on s.t;truncate on s.t;references on s.t;trigger on s.t;all on s.t
select (a) on s.t;insert (a) on s.t;select (a), update (b) on s.t;select (a), insert, update, delete on s.t
select on s.v;all on s.v;all on s.m, s.p;usage on s.q;select on s.q;update on s.q;execute on all routines in schema s
create on schema s;create on database matrix;pg_read_all_data;pg_write_all_data;m_owner";
const QUERIES: &str = "\
select a from s.t;select * from s.t;select count(*) from s.t;select a from s.t where b = 2;select t::text from s.t
select b from s.t where a = 1;select a from s.t order by c;select 1 from s.t x join s.t y using (b)
select (select max(b) from s.t);select a from s.t x where exists (select 1 where x.c = 3);select a from s.t for update
with w as (select b from s.t) select * from w;select * from s.v;select * from s.v for share;select * from s.m
select * from s.p;select * from s.p1;select nextval('s.q');select setval('s.q', 5);select last_value from s.q;select s.f()
select * from s.f();select s.invoker();select s.definer();select rolpassword from pg_authid;select passwd from pg_shadow";
const CHANGES: &str = "\
insert into s.t values (2, 2, 2);insert into s.t (a) values (2);insert into s.t (a) select b from s.t
insert into s.t (a) values (2) returning b;insert into s.t (a) values (1) on conflict do nothing
insert into s.t (a) values (1) on conflict (a) do update set b = 1;update s.t set b = 1;update s.t set b = 1 where a = 1
insert into s.t (a) values (1) on conflict (a) do update set b = t.c;update s.t set b = b + 1 where a = 1
update s.t set c = 1 returning a;delete from s.t;delete from s.t where a = 1;delete from s.t returning *
insert into s.v values (2, 2);update s.v set b = 1;delete from s.v;insert into s.p values (1);insert into s.p1 values (1)
with gone as (delete from s.t returning a) select * from gone
merge into s.t using (select 1 k) x on a = k when matched then update set b = 1
merge into s.t using (select 1 k) x on a = k when matched then delete when not matched then insert (a) values (k)";
const UTILITIES: &str = "\
copy s.t to stdout;copy s.t (a) to stdout;copy s.t (a) from stdin;truncate s.t;truncate s.p1;call s.r()
lock s.t;lock s.t in access share mode;lock s.t in row exclusive mode;create table s.n (a int);create schema n
create table n as select b from s.t;create table n (like s.t);create table n (a int references s.t)
create table n partition of s.p for values in (2);create materialized view n as select b from s.t;create index on s.t (c)
create sequence s.n;create view s.n as select 1;create or replace view s.v as select 1 a, 2 b;create domain s.n int
create or replace function s.f() returns int language sql as 'select 2';create sequence s.n owned by s.t.a
create trigger n before insert on s.t for each row execute function s.fire();create policy n on s.t using (true)
alter table s.t add d int;alter table s.t rename to n;alter table s.t set schema public;alter index s.i rename to n
alter table s.t owner to current_user;alter table s.t enable row level security;alter sequence s.q restart
alter type s.e add value 'y';alter function s.f security definer;alter schema s rename to n;refresh materialized view s.m
comment on table s.t is 'x';comment on column s.t.a is 'x';drop table s.t cascade;drop table s.p1;drop index s.i
drop view s.v;drop sequence s.q;drop function s.f;drop type s.e;drop schema s cascade;drop trigger old on s.t
drop policy old on s.t;create extension citext;create role m_new;alter role m_owner login;drop role m_0
alter role current_user superuser;alter role current_user set work_mem = '1MB';alter role postgres set work_mem = '1MB'
alter role all set work_mem = '1MB';alter database matrix set work_mem = '1MB';grant m_owner to m_0;set role m_owner
drop owned by m_owner;reassign owned by m_owner to current_user;set session_replication_role = replica
alter default privileges for role m_owner grant select on tables to public;grant select on s.v to m_0";

/// Ways to run the statement `{}`. Changes have the first three, and utility statements the first one.
const FORMS: &[(&str, &str)] = &[
    ("simple", "{}"),
    ("explain", "explain {}"),
    ("function", "do $$ begin execute $q${}$q$; end $$"),
    ("copy", "copy ({}) to stdout"),
    ("cursor", "declare c cursor for {}; fetch c"),
    ("view", "create temp view w as {}; select * from w"),
];

#[test]
fn the_matrix_has_only_the_documented_differences() {
    check_node(&CALLS[..2]);
}

#[test]
fn an_earlier_state_needs_the_privilege_then_and_now() {
    let node = &secure(1, "").nodes[0];
    node.psql(
        "create user ann password 'x'; create table t as select 1 a; create table u as select 1 a;
         create table v as select 1 a; grant select on u, v to ann",
    );
    let then = node
        .psql_command("")
        .feed("select pg_sleep(0.1); select now(); select pg_sleep(0.1)")
        .exits(0);
    node.psql("grant select on t to ann; revoke select on u from ann");
    let read = |table| {
        let script = format!("begin as of system time '{then}'; table {table}");
        node.psql_command("user=ann password=x").feed(&script).exits(0)
    };
    read("t").assert_has("denied");
    read("u").assert_has("denied");
    assert_eq!(read("v"), "1");
}

mod long {
    use std::{env, fs};

    use super::*;

    #[test]
    fn all_calls_of_the_api_have_the_same_matrix() {
        check_node(&CALLS);
    }

    /// `PGHOST` and `PGPORT` name a server that accepts `postgres` without a password. `UPDATE=1` records its matrix.
    #[test]
    fn postgres_has_the_recorded_matrix() {
        let host = env::var("PGHOST").unwrap_or_else(|_| "127.0.0.1".into());
        let port = env::var("PGPORT").expect("PGPORT names a PostgreSQL 15");
        let found = matrix(&format!("{host}:{port}"), None);
        if env::var_os("UPDATE").is_some() {
            fs::write(RECORDED, &found).unwrap();
        }
        Command::new("diff").args([RECORDED, "-"]).feed(&found).exits(0);
    }
}

fn check_node(calls: &[Call]) {
    let mut cluster = prepared(1, Security::Insecure, "");
    let [node] = cluster.split();
    node.flags.push(format!("--api-addr={}", node.api));
    node.start().wait_ready();
    let found = matrix(&node.sql, Some((&node.api, calls)));
    let differences = Command::new("diff").args([RECORDED, "-"]).feed(&found).stdout;
    assert!(differences == include_str!("privileges/ours.diff"), "{differences}");
}

struct Case {
    sql: &'static str,
    forms: &'static [(&'static str, &'static str)],
    /// For each way, one character for each role.
    results: BTreeMap<&'static str, String>,
}

/// Returns the matrix of a server. `api` has the address of its API port, and the calls to use there.
fn matrix(address: &str, api: Option<(&str, &[Call])>) -> String {
    let open = |database| Session::open(address, database).unwrap();
    open("postgres").query("create database matrix");
    let mut owner = open("matrix");
    let mut roles = Vec::new();
    let mut cases = Vec::new();
    owner.query(&format!("create role m_owner; {SCHEMA}"));
    for (number, grant) in GRANTS.split([';', '\n']).enumerate() {
        owner.query(&format!("create user m_{number}; grant {grant} to m_{number}"));
        roles.push(format!("m_{number}"));
    }
    for (text, forms) in [(QUERIES, FORMS), (CHANGES, &FORMS[..3]), (UTILITIES, &FORMS[..1])] {
        cases.extend(text.split([';', '\n']).map(|sql| Case {
            sql,
            forms,
            results: BTreeMap::new(),
        }));
    }
    for role in &roles {
        let mut session = open("matrix");
        session.query(&format!("set session authorization {role}"));
        // The plans are made while the role has all privileges.
        owner.query(&format!("alter role {role} superuser"));
        for (number, Case { sql, .. }) in
            cases.iter().enumerate().filter(|numbered_case| 1 < numbered_case.1.forms.len())
        {
            session.exchange(&[("P", &format!("e{number}\0{sql}\0\0\0")), ("S", "")]).unwrap();
            session.query(&format!("prepare p{number} as {sql}"));
            assert_eq!(
                planned(&mut session, number, sql).map(|outcome| outcome.1),
                ['+'; 3],
                "{sql}"
            );
        }
        owner.query(&format!("alter role {role} nosuperuser"));
        let api = api.map(|(address, calls)| (Caller::new(address, role, "matrix"), calls));
        for (number, Case { sql, forms, results }) in cases.iter_mut().enumerate() {
            let mut found =
                api.as_ref().map_or(Vec::new(), |api_calls| called(&api_calls.0, api_calls.1, sql));
            if 1 < forms.len() {
                found.extend(planned(&mut session, number, sql));
            }
            for (way, form) in *forms {
                found.push((way, run(&mut session, &format!("begin;{}", form.replace("{}", sql)))));
            }
            found
                .into_iter()
                .for_each(|(way, result)| results.entry(way).or_default().push(result));
        }
    }
    open("postgres").query("drop database matrix with (force)");
    open("postgres").query(&format!("drop role m_owner, {}", roles.join(", ")));
    let mut text = String::new();
    for Case { sql, results, .. } in cases {
        text += &format!("{} {sql}\n", results["simple"]);
        for (way, result) in results.iter().filter(|way_result| *way_result.1 != results["simple"])
        {
            text += &format!("{result}     through {way}\n");
        }
    }
    text
}

/// Returns the results of the ways that use the plan of an earlier execution.
fn planned(session: &mut Session, number: usize, sql: &str) -> [(&'static str, char); 3] {
    session.query("begin");
    let bind = format!("\0e{number}\0\0\0\0\0\0\0");
    let bound = session.exchange(&[("B", &bind), ("E", "\0\0\0\0\0"), ("S", "")]).unwrap();
    session.query("rollback");
    let executed = run(session, &format!("begin; execute p{number}"));
    session.query("begin");
    [("extended", outcome(&bound)), ("execute", executed), ("cached", run(session, sql))]
}

/// Returns the results of calls of the API. They refuse COPY for all roles.
fn called(caller: &Caller, calls: &[Call], sql: &str) -> Vec<(&'static str, char)> {
    let results = calls.iter().map(|(name, call)| (*name, call(caller, sql)));
    if sql.starts_with("copy") {
        results.for_each(|(name, result)| result.expect_err(name).assert_has("0A000"));
        return Vec::new();
    }
    results.map(|(name, result)| (name, result.err().as_deref().map_or('+', failure))).collect()
}

fn run(session: &mut Session, sql: &str) -> char {
    let answer = session.ask(sql);
    session.query("rollback");
    outcome(&answer)
}

fn outcome(answer: &str) -> char {
    answer.split_once("ERROR").map_or('+', |(_, error)| failure(error))
}

fn failure(error: &str) -> char {
    if error.contains("42501") { '-' } else { '?' }
}
