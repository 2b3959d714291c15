-- Several objects use one that was created after them.
create schema "Odd ""one"; create extension citext;
create table early (id serial primary key, "a b" text default 'it''s;
' not null, gone int, t timestamp(3), n numeric(5, 2)[]);
alter table early drop gone;
create view v as select 1 as one, ''::text as two;
create type mood as enum ('sad', 'ok'); alter type mood add value 'so so' before 'ok'; create type nothing as enum ();
create domain small as int default 1 not null check (value < 10); create domain smaller as small check (value < 5);
create type pair as (m mood, s int);
create function twice(x int default 2) returns int language sql immutable as 'select x * 2';
create domain even as int default twice(1) check (value = twice(value / 2)); alter table early add e even;
alter table early add p pair, add ms mood[], add d int generated always as (twice(id)) stored, add check (twice(id) < 900);
create sequence counter as int start 5 increment 2 maxvalue 99 cycle;
create table "Odd ""one".later (id bigint generated always as identity (start 10) primary key, e int references early on delete cascade,
    c citext unique, k int default nextval('counter'), s smaller);
create unique index half on early (lower("a b") desc) include (t) where id < 5; create unique index whole on early (t);
alter table "Odd ""one".later add t timestamp(3) references early (t);
create or replace view v as select id::int as one, c::text as two from "Odd ""one".later group by id;
create materialized view m as select * from v with no data; create index on m (one);
create table first_part (a int not null, b text); create table parts (a int primary key, b text) partition by range (a);
alter table parts attach partition first_part for values from (0) to (10); create table rest partition of parts default;
create index on parts (b);
create table nested partition of parts for values from (10) to (20) partition by hash (a); create table leaf partition of nested for values with (modulus 1, remainder 0);
create unique index on leaf (lower(b)); alter table leaf alter b set default 'x'; alter table parts add check (a <> 3), add foreign key (a) references early;
create function keep_part() returns trigger language plpgsql as 'begin return new; end'; create table part_notes (a int references parts);
create trigger kept before insert on parts for each row execute function keep_part(); alter table leaf disable trigger kept;
create function rows_of() returns setof early language sql as 'select * from public.early';
create function fire() returns trigger language plpgsql as $$ begin return new; end $$;
create trigger fired before update of t on early for each row when (old.id < 3) execute function fire();
alter table early enable row level security; create policy own on early for select using (0 < id);
create function guarded(a int, out b int) language sql security definer set search_path = "it's", public as 'select 1';
create table empty ()
create table animal (legs int); create table bird (legs int, wings int) inherits (animal);
create function longer(text, text) returns text language sql as 'select greatest($1, $2)';
create aggregate longest(text) (sfunc = longer, stype = text, initcond = '');
create operator <+> (function = longer, leftarg = text, rightarg = text);
create type grade as enum ('1'); create cast (grade as int) with inout;
create domain small as int; alter domain small add check (value < 9) not valid;
create view walkers with (security_barrier) as select legs from animal where 0 < legs with check option;
