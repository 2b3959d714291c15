//! The code of a role runs with the rights of that role, in each place and by each path.

use std::time::Duration;

use shardforge_core::sql::protocol::ClientRequest;

use crate::harness::{Client, World, new_replies, send_waiting};

/// The places that a new row of `m.t` and `m.parted` reaches.
const OF_INSERT: &str = "after argument before check condition default deferred domain_check domain_default exclusion generated index partition predicate statement";

/// A node whose database `postgres` has the objects of `code_places.sql`, and a session of the superuser.
struct Scene {
    world: World,
    client: Client,
}

/// Runs a text that may wait for timers.
fn answer(world: &mut World, client: &Client, sql: &str) -> String {
    client.send(ClientRequest::Query(sql.into()));
    world.run();
    (0..20).for_each(|_| world.advance(Duration::from_millis(100)));
    new_replies(world, client)
}

fn succeed(world: &mut World, client: &Client, sql: &str) {
    let replies = answer(world, client, sql);
    assert!(!replies.is_empty() && !replies.contains("ERROR"), "{sql}: {replies}");
}

impl Scene {
    fn new() -> Self {
        let mut world = World::new();
        let client = world.client();
        let mut scene = Self { world, client };
        scene.run("create role m; create role other; set shardforge.confine_code = on");
        scene.run(include_str!("code_places.sql"));
        scene.run("reset shardforge.confine_code");
        scene.take_places();
        scene
    }

    fn run(&mut self, sql: &str) {
        succeed(&mut self.world, &self.client, sql);
    }

    fn value(&mut self, sql: &str) -> String {
        self.world.query(&self.client, sql).replace("\nSELECT 1\n", "")
    }

    fn wait(&mut self) {
        (0..80).for_each(|_| self.world.advance(Duration::from_millis(100)));
    }

    /// Returns the places whose code has run as its owner since the last call.
    fn take_places(&mut self) -> String {
        self.value("select coalesce(string_agg(sequencename, ' ' order by sequencename), '') from
            (select * from pg_sequences where last_value is not null offset 0) used where setval(format('m.%I', sequencename), 1, false) = 1")
    }

    /// Writes a row into each table as its owner.
    fn fill(&mut self) {
        self.run("set shardforge.confine_code = on; begin; set local session authorization m;
            insert into m.t values (1, 1); insert into m.parted values (1); insert into m.parent values (1); insert into m.child values (1);
            set local session authorization default; reset shardforge.confine_code; commit");
    }

    /// Subscribes to a new database with these tables. Returns a session of that database.
    fn subscribe(&mut self, tables: &str, options: &str) -> Client {
        self.run("create database source");
        let source = self.world.client_of("source", &[]);
        let setup = format!("create schema m; {tables}; create publication p for all tables");
        for sql in [&setup, "select pg_create_logical_replication_slot('s', 'pgoutput')"] {
            succeed(&mut self.world, &source, sql);
        }
        self.run(&format!("create subscription s connection 'dbname=source' publication p with (create_slot = false {options})"));
        self.wait();
        source
    }

    /// Runs a statement at the publisher. Returns the error of the subscription, or the empty text.
    fn publish(&mut self, source: &Client, sql: &str) -> String {
        succeed(&mut self.world, source, sql);
        self.value("select coalesce(error, '') from shardforge_subscriptions")
    }
}

#[test]
fn a_confined_session_lends_no_rights_to_the_code_of_a_statement() {
    let mut scene = Scene::new();
    scene.fill();
    assert_eq!(scene.take_places(), OF_INSERT);
    scene.run("set shardforge.confine_code = on; set role m;
        insert into m.guarded values (1); insert into m.shown table m.shown; truncate m.t; reset role");
    assert_eq!(scene.take_places(), "aggregate check instead policy truncate view");
    scene.run("insert into m.t values (1, 1); insert into m.parted values (2)");
    assert_eq!(scene.take_places(), OF_INSERT);
}

#[test]
fn a_confined_superuser_loads_a_table_as_its_owner() {
    let mut scene = Scene::new();
    scene.run("create table private (); set role m;
        create table m.curious (id int, seen xml default query_to_xml('table public.private', true, true, ''));
        create table m.numbered (id int, n serial); revoke insert on m.numbered from m;
        reset role; set shardforge.confine_code = on");
    for (table, reply) in [
        ("t", "COPY 1"),
        ("parted", "COPY 1"),
        ("guarded", "COPY 1"),
        ("numbered", "COPY 1"),
        ("curious", "42501"),
    ] {
        scene.client.send(ClientRequest::Query(format!("copy m.{table} (id) from stdin")));
        scene.client.send(ClientRequest::CopyData("100\n".into()));
        scene.client.send(ClientRequest::CopyDone);
        scene.wait();
        let replies = new_replies(&mut scene.world, &scene.client);
        assert!(replies.contains(reply), "{table}: {replies}");
    }
    // Its sequence stands for no place.
    scene.run("drop table m.numbered");
    assert_eq!(scene.take_places(), OF_INSERT);
}

#[test]
fn a_confined_superuser_lends_no_rights_to_the_code_in_a_plan() {
    let mut scene = Scene::new();
    scene.run("create table private (word text); insert into private values ('secret'); create sequence counter;
        create table filtered (word text); alter table filtered enable row level security; grant select on filtered to m;
        create function run(query text) returns xml language plpgsql as $$ begin return query_to_xml(query, true, true, ''); end $$;
        set role m;
        create view m.asking as select query_to_xml('table public.private', true, true, '');
        create view m.calling as select public.run('table public.private');
        create view m.counting as select nextval('public.counter');
        create view m.invoking with (security_invoker) as table public.private;
        create view m.nesting as table m.invoking;
        create view m.bypassing with (security_invoker) as table public.filtered;
        create function m.inlined() returns setof text language sql stable as 'select word from public.private';
        create function m.defaulted(seen xml default query_to_xml('table public.private', true, true, '')) returns xml return seen;
        create domain m.curious as int check (query_to_xml('table public.private', true, true, '') is not null);
        create table m.words (word text); insert into m.words values ('public');
        create view m.harmless with (security_invoker) as select word, public.run('table m.words') from m.words;
        reset role");
    let borrowing = [
        "table m.asking",
        "select (table m.asking)",
        "copy (table m.asking) to stdout",
        "table m.calling",
        "table m.counting",
        "table m.invoking",
        "table m.nesting",
        "table m.bypassing",
        "select * from m.inlined()",
        "select m.defaulted()",
        "select 1::m.curious",
        "select '{1}'::m.curious[]",
    ];
    // As in PostgreSQL, a superuser that is not confined lends its rights. That also caches the plans.
    borrowing.iter().for_each(|sql| scene.run(sql));
    scene.run("set shardforge.confine_code = on; select run('table private'); table m.harmless");
    for sql in borrowing {
        let replies = scene.value(sql);
        assert!(replies.contains("42501"), "{sql}: {replies}");
    }
}

/// Objects of the superuser, and those of m that try to use its rights without a routine of m.
const BORROWERS: &str = "create table private (word text); insert into private values ('secret'); create sequence counter;
    create function run(query text) returns xml immutable language plpgsql as $$ begin return query_to_xml(query, true, true, ''); end $$;
    create view invoking with (security_invoker) as table private; grant select on invoking to m;
    select lo_from_bytea(7, 'secret');
    set role m;
    create table m.counting (id int, n int8 default nextval('public.counter'));
    create table m.checking (id int check (id = 1 or lo_get(7) is not null)); insert into m.checking values (1);
    create table m.computing (id int, seen text generated always as (public.run('table public.private')::text) stored);
    create table m.indexing (id int); create index on m.indexing ((id::text || public.run('table public.private')::text));
    create table m.routing (id int) partition by list ((id::text || public.run('table public.private')::text));
    create table m.part (id int check (id = 1 or lo_get(7) is not null));
    create table m.heir (id int check (id = 1 or lo_get(7) is not null)); insert into m.heir values (1);
    create function m.defaulted(id int, seen bytea default lo_get(7)) returns int language plpgsql as 'begin return id; end';
    create function m.fixed(id int, seen xml default public.run('table public.private')) returns int immutable language plpgsql as 'begin return id; end';
    create domain m.curious as bytea default lo_get(7);
    create function m.pick(oid, oid) returns oid return $2; create aggregate m.fetched(oid) (sfunc = m.pick, stype = oid, finalfunc = lo_get);
    create function m.reading() returns bytea language plpgsql as 'begin return loread(0, 9); end';
    create view m.probing as select 1 / has_table_privilege('public.private', 'select')::int;
    create view m.sleeping as select pg_sleep(0)::text;
    create view m.nesting as table public.invoking;
    create domain m.sleepy as int check (pg_sleep(0)::text = '');
    reset role;
    revoke execute on function pg_sleep(float8) from public;
    create table routed partition of m.routing default;
    create table parent (id int primary key); insert into parent values (1), (3);
    create table parted (id int references parent on update cascade) partition by list (id); alter table parted attach partition m.part default;
    insert into parted values (1);
    create table ancestor (id int); alter table m.heir inherit ancestor;
    create table checked (id int check (m.defaulted(id) > 0));
    create table filled (id int, n int default m.defaulted(1));
    create table indexed (id int); create index on indexed (m.fixed(id));
    create table typed (id int, seen m.curious);
    create domain wrapped as int check (m.defaulted(value) > 0);
    create table watched (id int);
    create trigger t before update on watched for each row when (m.defaulted(new.id) > 0) execute function suppress_redundant_updates_trigger();
    insert into watched values (1)";

#[test]
fn a_confined_superuser_lends_no_rights_to_built_in_functions() {
    let mut scene = Scene::new();
    scene.run(BORROWERS);
    for (sql, state) in [
        ("insert into m.counting values (1)", "42501"),
        ("with i as (insert into m.counting values (1)) select 1", "42501"),
        ("explain analyze insert into m.counting values (1)", "42501"),
        ("do 'begin insert into m.counting values (1); end'", "42501"),
        ("update m.checking set id = 2", "42501"),
        (
            "merge into m.checking using private on false when not matched then insert values (2)",
            "42501",
        ),
        ("insert into m.computing values (1)", "42501"),
        ("insert into m.indexing values (1)", "42501"),
        ("insert into m.routing values (1)", "42501"),
        ("insert into routed values (1)", "42501"),
        ("insert into parted values (3)", "42501"),
        ("update ancestor set id = 2", "42501"),
        ("update parent set id = 2 where id = 1", "42501"),
        ("insert into checked values (1)", "42501"),
        ("insert into filled values (1)", "42501"),
        ("insert into indexed values (1)", "42501"),
        ("update watched set id = 2", "42501"),
        ("select 1::wrapped", "42501"),
        ("insert into typed values (1)", "42501"),
        ("select m.fetched(7::oid)", "42501"),
        ("select lo_open(7, 262144); select m.reading()", "42704"),
        ("table m.probing", "22012"),
        ("table m.sleeping", "42501"),
        ("table m.nesting", "42501"),
    ] {
        // As in PostgreSQL, a superuser that is not confined lends its rights.
        scene.run(&format!("begin; {sql}; rollback"));
        scene.run("set shardforge.confine_code = on");
        let replies = scene.value(sql);
        assert!(replies.contains(state), "{sql}: {replies}");
        scene.run("reset shardforge.confine_code");
    }
    // Maintenance is always confined.
    for sql in ["create index on watched (m.fixed(id))", "alter table watched add seen m.curious"] {
        let replies = scene.value(sql);
        assert!(replies.contains("42501"), "{sql}: {replies}");
    }
    scene.run("set shardforge.confine_code = on");
    scene.client.send(ClientRequest::Query("copy parted from stdin".into()));
    scene.client.send(ClientRequest::CopyData("3\n".into()));
    scene.client.send(ClientRequest::CopyDone);
    scene.wait();
    let replies = new_replies(&mut scene.world, &scene.client);
    assert!(replies.contains("42501"), "{replies}");
}

#[test]
fn a_confined_superuser_writes_with_its_privileges_and_the_rights_of_the_owner() {
    let mut scene = Scene::new();
    scene.run("create table private (id int); insert into private values (1); set role m;
        create table m.notes (id int, n serial, i int generated always as identity, writer name default current_user);
        create function m.announce() returns trigger language plpgsql as $$ begin raise notice 'announced'; return new; end $$;
        create trigger t before insert on m.notes for each row execute function m.announce(); revoke all on m.notes from m;
        create sequence m.tickets; create domain m.ticket as int8 default nextval('m.tickets');
        create function m.drawn(ticket int8 default nextval('m.tickets')) returns int8 return ticket;
        reset role;
        create table mine (n serial, first m.ticket, second int8 default m.drawn(), writer name default current_user);
        set shardforge.confine_code = on");
    let replies = scene.value("insert into m.notes table private returning *");
    assert!(replies.contains("announced") && replies.contains("1|1|1|m"), "{replies}");
    scene.run("prepare p as update m.notes set id = $1; execute p(5)");
    assert_eq!(scene.value("select id from m.notes"), "5");
    let replies = scene.value("insert into mine default values returning *");
    assert!(replies.contains("1|1|2|postgres"), "{replies}");
}

#[test]
fn the_role_of_a_confined_statement_lends_its_rights_only_to_code_that_it_uses() {
    let mut scene = Scene::new();
    scene.run("create schema other authorization other; grant usage on schema m, other to public; set role m;
        create function m.user_name() returns text language plpgsql as 'begin return current_user; end';
        create function m.shared() returns text language plpgsql as 'begin return current_user; end';
        create type m.mood as enum ('calm'); create table m.moods as select 'calm'::m.mood;
        create function m.shown(m.mood) returns text language plpgsql as 'begin return current_user; end';
        create cast (m.mood as text) with function m.shown as assignment;
        create domain m.probe as int check (1 / (current_user <> 'other')::int = 1);
        create table m.names (name text default current_user);
        set role other;
        create table other.names (name text default m.shared()); create view other.one as select 1;
        create function other.calling() returns text language plpgsql as 'begin return m.user_name(); end';
        create view other.asking as select query_to_xml('select m.user_name()', true, true, '')::text;
        reset role;
        create function relay() returns text language plpgsql as 'begin return m.user_name(); end';
        create function store() returns text language plpgsql as
            'declare stored text; begin insert into m.names default values returning name into stored; return stored; end';
        grant all on m.names to other; set shardforge.confine_code = on");

    // The superuser has chosen this code. PUBLIC has no name.
    for sql in [
        "select m.user_name() from other.one",
        "select relay() from other.one",
        "select store() from other.one",
        "insert into other.names select m.user_name() returning name",
        "insert into other.names table m.moods returning name",
    ] {
        assert_eq!(scene.value(sql).lines().next().unwrap_or(""), "", "{sql}");
    }
    scene.run("select 1::m.probe from other.one");
    // The view must not get the rights of m either.
    assert!(scene.value("table other.asking").contains("<user_name></user_name>"));

    // The role has chosen this code.
    for sql in [
        "insert into other.names default values returning name",
        "select other.calling() from other.one",
    ] {
        assert_eq!(scene.value(sql).lines().next(), Some("other"), "{sql}");
    }
}

#[test]
fn code_with_the_rights_of_public_defines_nothing() {
    let mut scene = Scene::new();
    scene.run("create view theirs as select 1; alter view theirs owner to other; set role m; grant usage, create on schema m to public;
        create function m.run(sql text) returns int language plpgsql as 'begin execute sql; return 1; end';
        create view m.running as select m.run(current_setting('application_name')); reset role; set shardforge.confine_code = on");
    for sql in [
        "alter role current_user set search_path = m",
        "create table m.new ()",
        "create table m.new as select 1",
        "create materialized view m.new as select 1",
        "select lo_create(0)",
        "select lo_from_bytea(0, null::text::bytea), lo_creat(-1)",
    ] {
        scene.run(&format!("set application_name = '{sql}'"));
        let replies = scene.value("select * from m.running, theirs");
        assert!(
            replies.contains("42501") && replies.contains("without a role"),
            "{sql}: {replies}"
        );
    }
}

#[test]
fn an_operator_of_a_role_has_no_volatile_built_in_function() {
    let mut scene = Scene::new();
    let create = "create operator m.|| (leftarg = tsquery, rightarg = text, function = ts_rewrite)";
    scene.run(
        "set role m; create operator m.|| (leftarg = text, rightarg = int, function = repeat)",
    );
    let replies = scene.value(create);
    assert!(replies.contains("42501"), "{replies}");
    scene.run(&format!("reset role; {create}"));
}

#[test]
fn a_trigger_of_a_subscription_obeys_the_foreign_keys_of_other_roles() {
    let mut scene = Scene::new();
    scene.run("create table parent (id int primary key); create table child (id int references parent); grant insert on child to m;
        set role m; create table m.copied (id int primary key);
        create function m.pass() returns trigger language plpgsql as 'begin insert into public.child values (new.id); return new; end';
        create trigger t before insert on m.copied for each row execute function m.pass();
        alter table m.copied enable always trigger t; reset role");
    let source = scene.subscribe("create table m.copied (id int primary key)", "");
    let error = scene.publish(&source, "insert into m.copied values (1)");
    assert!(error.contains("foreign key"), "{error}");
}

#[test]
fn a_stored_expression_cannot_act_through_a_revoked_function() {
    let mut scene = Scene::new();
    scene.run(
        "set role m; create domain m.locking as int check (pg_try_advisory_lock(value::int8));
        create table m.sleeping (id int check (pg_sleep(0)::text = '')); reset role;
        revoke execute on function pg_try_advisory_lock(int8), pg_sleep(float8) from public",
    );
    for sql in ["select 1::m.locking", "insert into m.sleeping values (1)"] {
        // The superuser binds the expression first.
        scene.run(sql);
        scene.run("set role m");
        let replies = scene.value(sql);
        assert!(replies.contains("42501"), "{sql}: {replies}");
        scene.run("reset role");
    }
}

#[test]
fn maintenance_runs_code_as_its_owner() {
    let mut scene = Scene::new();
    scene.fill();
    scene.take_places();
    for (sql, place) in [
        ("create index on m.t (m.report('index', n))", "index"),
        ("set role m; create index on m.t (m.report('index', -n)); reset role", "index"),
        ("reindex index m.expression", "predicate"),
        ("reindex index concurrently m.expression", "predicate"),
        ("select shardforge_check_table('m.t')", "exclusion"),
        ("alter table m.t alter given type int8", "generated"),
        ("alter table m.t add check (m.report('check', n) > 0)", "check"),
        ("alter table m.t add second m.amount", "domain_default"),
        ("alter domain m.amount validate constraint positive", "domain_check"),
        ("create table m.two partition of m.parted for values in (2)", "partition"),
        ("refresh materialized view m.stored", "aggregate materialized view"),
        ("delete from m.parent", "action"),
    ] {
        scene.run(sql);
        assert!(scene.take_places().contains(place), "{sql}");
    }
    for sql in ["analyze", "vacuum full", "create database copied template postgres"] {
        scene.run(sql);
    }
}

#[test]
fn a_job_runs_code_as_its_owner() {
    let mut scene = Scene::new();
    scene.fill();
    scene.run("create function m.slow() returns bool immutable language plpgsql as 'begin perform pg_sleep(0.5); return true; end';
        create materialized view m.late as select m.report('materialized', 1) where m.slow(); alter materialized view m.late owner to m;
        alter table m.t add constraint late check (m.slow() and m.report('check', id) > 0) not valid");
    scene.take_places();
    for (sql, places) in [
        ("create index concurrently on m.t (m.report('index', n)) where m.slow()", "index"),
        ("refresh materialized view concurrently m.late", "materialized"),
        ("alter table m.t validate constraint late", ""), // is read-only
    ] {
        let client = scene.world.client();
        send_waiting(&mut scene.world, &client, sql);
        client.disconnect();
        scene.wait();
        assert_eq!(scene.take_places(), places, "{sql}");
    }
    assert_eq!(
        scene.value("select bool_and(convalidated and indisvalid) from pg_constraint, pg_index"),
        "t"
    );
}

#[test]
fn a_subscription_runs_code_as_its_owner() {
    let mut scene = Scene::new();
    let rows =
        |id| format!("insert into m.t values ({id}, {id}); insert into m.parted values ({id})");
    let tables = format!(
        "create table m.t (id int primary key, n int); create table m.parted (id int); {}",
        rows(1)
    );
    let source = scene.subscribe(&tables, "");
    assert_eq!(scene.take_places(), OF_INSERT);
    assert_eq!(scene.publish(&source, &rows(2)), "");
    assert_eq!(scene.take_places(), OF_INSERT.replace(" statement", ""));
    assert_eq!(scene.publish(&source, "update m.t set n = -n; delete from m.t where id = 1"), "");
    assert!(scene.take_places().contains("after before"));
    assert_eq!(scene.publish(&source, "truncate m.t, m.parted"), "");
    assert_eq!(scene.take_places(), "truncate");
    assert_eq!(scene.value("select count(*) from m.parted"), "0");
    let error = scene.publish(&source, "insert into m.t values (1, 7), (2, 7)");
    assert!(error.starts_with("23P01") && error.contains("=(7)"), "{error}");
}

#[test]
fn run_as_owner_ignores_forced_policies_and_lends_no_rights() {
    let mut scene = Scene::new();
    scene.run("alter table m.guarded add writer text default current_user || ' ' || session_user");
    let tables = "create table m.guarded (id int primary key); insert into m.guarded values (100)";
    let source = scene.subscribe(tables, ", run_as_owner");
    assert_eq!(scene.publish(&source, "insert into m.guarded values (101), (102); update m.guarded set id = id + 10; delete from m.guarded where id = 112"), "");
    assert_eq!(scene.take_places(), "check");
    assert_eq!(scene.value("select sum(id), max(writer) from m.guarded"), "221|m m");
}

#[test]
fn a_validation_within_a_trigger_keeps_the_restrictions_of_its_subscription() {
    let mut scene = Scene::new();
    scene.run("set role m; create table m.feed (id int primary key); create table m.checked as select 1 as id;
        alter table m.checked add constraint c check (m.report('check', id) > 0) not valid;
        create function m.validate() returns trigger language plpgsql as 'begin alter table m.checked validate constraint c; return new; end';
        create trigger f before insert on m.feed for each row execute function m.validate(); alter table m.feed enable always trigger f; reset role");
    let source = scene.subscribe("create table m.feed (id int primary key)", "");
    assert_eq!(scene.publish(&source, "insert into m.feed values (1)"), "");
    assert_eq!(scene.value("select convalidated from pg_constraint where conname = 'c'"), "t");
}

#[test]
fn the_owners_in_a_subscription_share_no_cursor_descriptor_or_setting() {
    let mut scene = Scene::new();
    scene.run("create table first (id int primary key, seen text, n serial); create table second (id int primary key references first, seen text default '');
        create function leave() returns trigger language plpgsql as $$ declare c refcursor = 'c'; begin
            open c for select 'cursor'; perform lo_open(lo_from_bytea(0, 'object'), 262144), set_config('a.b', 'setting', false); return new; end $$;
        create function take() returns trigger language plpgsql as $$ declare c refcursor = 'c'; begin
            begin fetch c into new.seen; exception when invalid_cursor_name then end;
            begin new.seen = new.seen || loread(0, 9)::text; exception when undefined_object then end;
            new.seen = concat(new.seen, current_setting('a.b', true), (select count(*) from pg_cursors)); return new; end $$;
        create trigger f before insert on first for each row execute function leave(); alter table first enable always trigger f, owner to other;
        create trigger f before insert on second for each row execute function take(); alter table second enable always trigger f, owner to m");
    let source = scene.subscribe(
        "create table first (id int primary key); create table second (id int primary key)",
        "",
    );
    assert_eq!(
        scene.publish(&source, "insert into first values (1); insert into second values (1)"),
        ""
    );
    assert_eq!(scene.value("select seen from second"), "0");
    assert_eq!(scene.publish(&source, "truncate first, second restart identity"), "");
    assert_eq!(scene.value("select count(*), nextval('first_n_seq') from second"), "0|1");
}

#[test]
fn an_open_cursor_changes_no_setting_of_another_role() {
    let mut scene = Scene::new();
    scene.run("create function path() returns text language plpgsql security definer set search_path = public as $$
            begin create table made (); drop table made; return current_setting('search_path'); end $$;
        create table p (id int primary key); insert into p values (1); grant references on p to m; set role m;
        create function m.leave() returns int language plpgsql as $$ declare c refcursor;
            begin open c for select set_config('search_path', 'm', false); return 1; end $$;
        create function m.on_delete() returns trigger language plpgsql as $$ begin perform m.leave(); return old; end $$;
        create table m.follower (id int references p on delete cascade); insert into m.follower values (1);
        create trigger f before delete on m.follower for each row execute function m.on_delete(); reset role");
    let before = scene.value("show search_path");
    scene.run("begin; set local role m; select m.leave()");
    assert!(scene.value("select path()").starts_with("public"));
    scene.run("commit; begin; delete from p; create table public.z (); commit");
    assert_eq!(scene.value("show search_path"), before);
}

#[test]
fn a_deferred_check_runs_as_its_writer() {
    let mut scene = Scene::new();
    scene.run("set role m; create procedure m.twins() security definer language sql as 'insert into m.t values (1, 7), (2, 7)'; reset role");
    let replies = scene.value("call m.twins()");
    assert!(replies.contains("23P01"), "{replies}");
}

#[test]
fn a_deferred_trigger_can_set_the_role_unless_its_session_has_another_one() {
    let mut scene = Scene::new();
    scene.run("create table noted (); grant all on noted to m;
        create function switch() returns trigger language plpgsql as 'begin set local role other; return null; end';
        create constraint trigger f after insert on noted initially deferred for each row execute function switch()");
    scene.run("begin; insert into noted default values; set local search_path = m; commit");
    let replies =
        scene.value("begin; set role m; insert into noted default values; reset role; commit");
    assert!(replies.contains("42501"), "{replies}");
}

#[test]
fn confined_code_has_no_access_to_the_session_of_its_caller() {
    let mut scene = Scene::new();
    scene.run("create temp table mine (); prepare p as select 1; declare c cursor with hold for select 1; set role m;
        create table m.orders as select 'select 1' as sql;
        create function m.obey() returns int language plpgsql as $$ begin
            execute format((table m.orders), pg_my_temp_schema()::regnamespace); return 1; end $$;
        create materialized view m.obeyed as select m.obey(); reset role");
    for (sql, state) in [
        ("create temp table u ()", "42501"),
        ("create table %s.u ()", "42501"),
        ("create domain pg_temp.u int", "42501"),
        ("set shardforge.confine_code = off", "42501"),
        ("fetch c", "34000"),
        ("execute p", "26000"),
    ] {
        for path in [
            "refresh materialized view m.obeyed",
            "set shardforge.confine_code = on; set role m; select m.obey()",
        ] {
            let replies = scene.value(&format!("update m.orders set sql = '{sql}'; {path}"));
            assert!(replies.contains(state), "{sql}: {replies}");
        }
    }
}

#[test]
fn a_subscription_follows_a_new_owner_within_its_transaction() {
    let mut scene = Scene::new();
    scene.run(
        "create table first (id int primary key, pause text default pg_advisory_xact_lock(1)); select pg_advisory_lock(1);
        create table second (id int primary key, writer name default current_user)",
    );
    let source = scene.subscribe(
        "create table first (id int primary key); create table second (id int primary key)",
        "",
    );
    assert_eq!(
        scene.publish(&source, "insert into first values (1); insert into second values (1)"),
        ""
    );
    scene.run("alter table second owner to m");
    scene.run("select pg_advisory_unlock(1)");
    scene.wait();
    assert_eq!(scene.value("select writer from second"), "m");
}

#[test]
fn confined_code_releases_only_its_own_advisory_locks() {
    let mut scene = Scene::new();
    scene.run("set role m; create materialized view m.releasing as
        select pg_try_advisory_lock(1) a, pg_advisory_unlock(1) b, pg_advisory_unlock(1) c, pg_advisory_unlock_shared(2) d,
            pg_try_advisory_lock(3) e, pg_advisory_unlock_all()::text f, pg_try_advisory_lock(4) g with no data;
        reset role; select pg_advisory_lock(1), pg_advisory_lock_shared(2)");
    scene.run("refresh materialized view m.releasing");
    assert_eq!(scene.value("select b, c, d from m.releasing"), "t|f|f");
    let held = "select array(select objid from pg_locks where locktype = 'advisory' order by 1)";
    assert_eq!(scene.value(held), "{1,2,4}");
    scene.run("select pg_advisory_unlock(4)");
    assert_eq!(scene.value(held), "{1,2}");
}

#[test]
fn a_confined_routine_of_a_replica_skips_only_the_foreign_keys_of_its_role() {
    let mut scene = Scene::new();
    scene.run("set role m; create table m.keys (id int primary key); create table m.users (id int references m.keys);
        create function m.run(sql text) returns void language plpgsql as 'begin execute sql; end';
        create function m.define(sql text) returns void security definer language plpgsql as 'begin execute sql; end';
        insert into m.keys values (1), (2), (3); insert into m.users values (3); reset role;
        create table plain (id int references m.keys); grant insert on plain to m;
        create table middle (id int primary key references m.keys on delete cascade); create table below (id int references middle);
        insert into plain values (1); insert into middle values (2); insert into below values (2);
        create function note(id int) returns void security definer language plpgsql as 'begin insert into plain values (id); end';
        set shardforge.confine_code = on; set session_replication_role = replica");
    for routine in ["m.run", "m.define"] {
        for sql in [
            "insert into plain values (9)",
            "select note(9)",
            "delete from m.keys where id = 1",
            "delete from m.keys where id = 2",
        ] {
            let replies = scene.value(&format!("select {routine}('{sql}')"));
            assert!(replies.contains("23503"), "{routine}: {sql}: {replies}");
        }
        scene.run(&format!("select {routine}('delete from m.keys where id = 3'), {routine}('insert into m.users values (9)')"));
    }
    scene.run("select note(9); delete from m.keys");
}

#[test]
fn confined_code_does_not_seed_the_random_numbers_of_another_role() {
    let mut scene = Scene::new();
    scene.run("set role m; create function m.seed() returns int language plpgsql as 'begin perform setseed(0.5); return 1; end';
        create materialized view m.seeding as select m.seed(); reset role");
    scene.run("select m.seed()");
    let chosen = scene.value("select random()");
    for sql in [
        "refresh materialized view m.seeding",
        "set shardforge.confine_code = on; select m.seed()",
        "set role m; select m.seed(); reset role",
    ] {
        scene.run(sql);
        assert_ne!(scene.value("select random()"), chosen, "{sql}");
    }
    scene.run("select setseed(0.5)");
    assert_eq!(scene.value("select random()"), chosen);
}

#[test]
fn a_subscription_fires_the_triggers_of_rows_and_none_of_statements() {
    let mut scene = Scene::new();
    scene.run("create table seen (what text); grant insert on seen to m; set role m; create table m.copied (id int primary key, n int);
        create function m.note() returns trigger language plpgsql as 'begin insert into public.seen values (tg_name); return null; end';
        create trigger of_key after update of id on m.copied for each row execute function m.note();
        create trigger whole after insert or update on m.copied execute function m.note();
        alter table m.copied enable always trigger of_key, enable always trigger whole; reset role");
    let source = scene.subscribe("create table m.copied (id int primary key, n int)", "");
    assert_eq!(
        scene.publish(&source, "insert into m.copied values (1, 1); update m.copied set n = 2"),
        ""
    );
    // The first copy is a statement.
    assert_eq!(scene.value("select string_agg(what, ' ' order by what) from seen"), "of_key whole");
}
