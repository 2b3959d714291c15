//! No function, cast or parameter shows an object of another database.

use shardforge_core::sql::protocol::ClientRequest;

use crate::harness::{Client, World, new_replies};

const OBJECTS: &str = "create schema hidden; create type hidden.mood as enum ('low'); create type pair as (a int, b int);
    create domain positive as int constraint above check (0 < value); create collation sorted (locale = 'C');
    create function secret(a int, b int default 7) returns int language sql return a + b;
    create aggregate total(int) (sfunc = secret, stype = int); create operator ### (function = secret, leftarg = int, rightarg = int);
    create function fired() returns trigger language plpgsql as 'begin return new; end';
    create table pay (id serial primary key, sum int check (0 < sum), up int references pay); create index on pay (sum) where sum <> 7;
    create trigger watch before insert on pay for each row execute function fired(); create policy own on pay using (0 < id);
    insert into pay (sum) values (1); analyze pay; comment on table pay is 'wages'; comment on column pay.sum is 'net';
    create view seen as select * from pay; create materialized view kept as select * from pay;
    create table whole (k int) partition by range (k); create table part partition of whole for values from (1) to (9);
    create statistics both_columns on sum, up from pay; create publication sent for table pay;
    create text search dictionary words (template = simple); create text search configuration wording (copy = english)";

/// Calls each cast and each function with an OID among its arguments for a range of OIDs, and returns one line for each result.
const PROBE: &str = "create function probe(first int, last int) returns setof text language plpgsql as $$
declare call text; result text;
begin
    for call in
        select format('%I(%s)', proname, (select string_agg(case
                when type = 'oid'::regtype and proname = 'pg_describe_object' and place = 1 then class::text
                when type::regtype::text ~ '^(oid|reg)' then '$1::oid::' || type::regtype
                when type::regtype::text ~ 'int' then '0::' || type::regtype
                when type = 'bool'::regtype then 'true' else '''select''::' || type::regtype end, ', ' order by place)
            from unnest(proargtypes::oid[]) with ordinality as argument(type, place)))
        from pg_proc, unnest(case proname when 'pg_describe_object' then '{1247,1255,1259,2606,2615,2617,2620,3256,3381,3456,3600,3602,6104}'::int[] else '{0}' end) class
        where oid < 16384 and proname ~ '^(pg_|has_|format_type|row_sec|.*_description|shardforge_check_t|currval|nextval|setval|.*_to_xml|tableoid|ctid)'
            and proargtypes::oid[] && '{26,2205}'
        union all select '$1::oid::' || typname from pg_type where typname ~ '^reg' and oid < 16384
        union all select '($1 + (1 << 30))::oid::regtype'
    loop
        for number in first..last loop
            begin
                execute 'select string_agg(value::text, '','') from (select ' || call || ' as value) results' into result using number;
            exception when others then result = sqlstate;
            end;
            return next call || ' ' || number || ': ' || coalesce(result, 'null');
        end loop;
    end loop;
end $$";

#[test]
fn each_function_of_an_oid_answers_as_if_the_other_database_were_empty() {
    let mut world = World::new();
    let client = world.client();
    assert_eq!(world.query(&client, PROBE), "CREATE FUNCTION\n");
    world.query(&client, "create database vault");
    let owner = world.client_of("vault", &[]);
    let first =
        world.query(&client, "select oid::int + 1 from pg_database where datname = 'vault'");
    let first: u32 = first.lines().next().unwrap().parse().unwrap();
    let last = first + 50;
    let probe = format!("select probe({first}, {last})");

    let before = world.query(&client, &probe);
    let created = world.query(&owner, OBJECTS);
    assert!(created.ends_with("CREATE TEXT SEARCH CONFIGURATION\n"), "{created}");
    let is_covered = format!(
        "select oid::int between {first} and {last} from pg_ts_config where cfgname = 'wording'"
    );
    assert_eq!(world.query(&owner, &is_covered), "t\nSELECT 1\n");
    let after = world.query(&client, &probe);

    assert!(5_000 < before.lines().count(), "{before}");
    let changed = before.lines().zip(after.lines()).filter(|(before, after)| before != after);
    assert_eq!(Vec::from_iter(changed.map(|(_, after)| after)), [""; 0]);
}

#[test]
fn a_large_object_keeps_its_comment_if_another_database_has_its_oid() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create database vault");
    let owner = world.client_of("vault", &[]);
    let answer = world.query(&owner, "create table t (); select 't'::regclass::oid");
    let oid = answer.lines().nth(1).unwrap();
    world.query(
        &client,
        &format!("select lo_create({oid}); comment on large object {oid} is 'mine'"),
    );
    let comment = world.query(&client, &format!("select obj_description({oid}, 'pg_largeobject')"));
    assert_eq!(comment, "mine\nSELECT 1\n");
}

#[test]
fn a_parameter_cannot_have_a_type_of_another_database() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create database vault");
    let owner = world.client_of("vault", &[]);
    world.query(&owner, "create type mood as enum ('low'); create table pay (sum int)");
    for name in ["mood", "mood[]", "pay", "pay[]"] {
        let answer = world.query(&owner, &format!("select '{name}'::regtype::oid"));
        let oid: u32 = answer.lines().next().unwrap().parse().unwrap();
        let mut accepts = |client: &Client| {
            let sql = "select $1".to_owned();
            client.send(ClientRequest::Parse {
                name: String::new(),
                sql,
                parameter_types: vec![oid],
            });
            client.send(ClientRequest::Sync);
            world.run();
            !new_replies(&mut world, client).contains("ERROR")
        };
        assert_eq!([accepts(&owner), accepts(&client)], [true, false], "{name}");
    }
}
