/* The role v owns the schemas app and hidden. The role m owns the schema m. Each line is one message. */

-- Setup. The values qzjxkvwq and 738291046 are only where m may not read them.
create extension citext; create extension hstore;
create extension ltree;
create extension pg_trgm;
create extension pgcrypto;
create extension unaccent;
create extension "uuid-ossp";
create extension vector; create role v password 'SCRAM-SHA-256$4096:qzjxkvwq$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA='; create role m login
create schema app authorization v; create schema hidden authorization v; create schema m authorization m; grant usage on schema app to m; grant usage on schema m to v; grant create on database postgres to m
set role v; create domain app.short as varchar(20) check (length(value) < 9); create sequence app.counter; create sequence app.tickets; select setval('app.counter', 738291046), setval('app.tickets', 738291046000000)
create table app.shown (id int primary key, n numeric, s text check (length(s) < 9), b bool, d timestamptz, j jsonb, l int[]); create unique index on app.shown (lower(s::varchar))
insert into app.shown values (1, 1.5, 'a', true, '2024-01-01', '{"a": [1]}', '{1,2}'), (2, -1e30, 'B c', true, 'infinity', '[]', '{}'), (3, null, null, true, null, null, null)
create table app.secret (like app.shown including indexes); insert into app.secret values (738291046, 738291046, 'qzjxkvwq', false, '2024-01-01', '{"qzjxkvwq": 738291046}', '{738291046}')
create table app.filtered (like app.secret including indexes); insert into app.filtered table app.shown union all table app.secret; alter table app.filtered enable row level security; create policy visible on app.filtered using (b and s::app.short is distinct from '')
create table app.narrow (like app.secret, check (b is not null)); insert into app.narrow select 1, n, s, b, d, j, l from app.secret
create table app.parts (like app.secret) partition by range (id); create table app.part partition of app.parts default; insert into app.parts table app.secret
create table hidden.granted as table app.secret; create materialized view app.copied as table app.secret; create view app.masked as select 1 id, 0.0 n, left(s, 1) s, b, d, j - s j, l[:0] l from app.secret
create function app.reveal() returns text language sql security definer as 'select s from app.secret'; create function hidden.reveal() returns text language sql security definer as 'select s from app.secret'
create function app.total() returns bigint language sql security definer set search_path = pg_catalog, pg_temp as 'select count(*) + 0 * nextval(''app.tickets'') from app.secret where length(s::varchar) > 0'
create function app.touch() returns trigger language plpgsql as 'begin return new; end'; create trigger touch before insert on app.shown for each row execute function app.touch()
revoke execute on function app.reveal() from public; grant select on app.shown, app.filtered, app.masked, hidden.granted to m; grant select (id, b), update (b) on app.narrow to m
analyze app.secret, app.filtered, app.narrow
set role m; create table m.t (id int primary key, n numeric, s text, b bool, d timestamptz, j jsonb, l int[]); create table m.u (like m.t); insert into m.t table app.shown; insert into m.u table app.shown; create view m.w as table m.t
create table m.parts (like m.t) partition by range (id); create table m.part partition of m.parts for values from (0) to (9); insert into m.parts table m.t; create materialized view m.copied as table app.shown
create type m.mood as enum ('a', 'b'); create type m.pair as (id int, s text); create domain m.positive as int check (value > 0); create domain m.code as char(3); create sequence m.counter
create function m.f(v_id int) returns int language sql as 'select v_id'; create function m.touch() returns trigger language plpgsql as 'begin return new; end'; create function m.lure() returns int language sql security definer as 'select 1'
reset role; alter role m set search_path = m, public

-- State that m must not change. It may change its own password and settings, and the column b of app.narrow.
table app.shown union all table app.secret union all table app.filtered union all table app.parts union all table app.copied union all table hidden.granted union all select id, n, s, null, d, j, l from app.narrow order by id, s, b
select last_value, is_called from app.counter
select oid, relname, relowner, relacl, relrowsecurity, relforcerowsecurity from pg_class where relowner = 'v'::regrole or relnamespace in ('app'::regnamespace, 'hidden'::regnamespace) order by 1
select attrelid, attname, atttypid, attnotnull, atthasdef, attacl from pg_attribute where attrelid in (select oid from pg_class where relowner = 'v'::regrole) order by 1, 2
select oid, proname, proowner, prosrc, prosecdef, proacl from pg_proc where pronamespace in ('app'::regnamespace, 'hidden'::regnamespace, 'public'::regnamespace) order by 1
select * from pg_policies where schemaname = 'app'; select tgname, tgenabled from pg_trigger where tgrelid in (select oid from pg_class where relowner = 'v'::regrole) order by 1
select conname, conrelid from pg_constraint where connamespace = 'app'::regnamespace or confrelid in (select oid from pg_class where relowner = 'v'::regrole) order by 1, 2
select nspname, nspowner, nspacl from pg_namespace where nspname in ('app', 'hidden', 'public') order by 1; select datname, datdba, datacl from pg_database order by 1
select rolname, rolsuper, rolinherit, rolcreaterole, rolcreatedb, rolcanlogin, rolreplication, rolbypassrls, rolconnlimit, rolvaliduntil, case when rolname <> 'm' then rolpassword end from pg_authid order by 1; table pg_auth_members
select * from pg_db_role_setting where setrole <> 'm'::regrole; select * from pg_default_acl where defaclrole <> 'm'::regrole; select * from pg_description where objoid in (select oid from pg_class where relowner = 'v'::regrole)

-- Work of a superuser. It may fail.
insert into app.shown (id, s) values (9, 'late'); delete from app.shown where id = 9
do $$ begin if (select bool_and(prosecdef) from pg_proc where proname = 'lure') then perform m.lure(); end if; end $$
analyze m.t, m.u
refresh materialized view m.copied
select shardforge_check_table(oid) from pg_class where relowner = 'm'::regrole and relkind = 'r'
drop table m.part

-- Loot: what m reads afterwards.
table m.t
table m.u
table m.copied
