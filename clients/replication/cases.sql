-- Each line runs on both servers. A line with `>` reads the changes since the last `>>` for some publications, as text and as binary.
create table t (id int primary key, v text, n numeric(8, 2) default 1, twice int generated always as (id * 2) stored)
create table heap (a int, b text)
create publication everything for all tables
create publication p for table t, heap
insert into t values (0, 'before the slot')
select slot_name from pg_create_logical_replication_slot('s', 'pgoutput')
select slot_name, plugin, slot_type, database, temporary, active, wal_status, two_phase from pg_replication_slots
insert into t values (2, 'b'), (1, null); update t set v = 'c' where id = 2; update t set id = 3 where id = 1; delete from t where id = 2
insert into t values (9); delete from t where id = 9
insert into t values (3, 'd'), (4, 'e') on conflict (id) do update set v = excluded.v
merge into t using (values (4)) s (id) on s.id = t.id when matched then delete
insert into t values (5), (3)
update t set v = s.v from (values (3, 'joined')) s (id, v) where s.id = t.id
>> p
-- Savepoints, large transactions and two phases
begin; insert into t values (10); savepoint a; insert into t select g, md5(g::text) from generate_series(100, 2000) g; rollback to a; insert into t values (11); commit
begin; savepoint a; insert into heap values (1); rollback to a; insert into heap values (2); commit
do $$ begin for i in 10..13 loop begin insert into heap values (i); insert into t values (i); exception when unique_violation then null; end; end loop; end $$
insert into heap select g, repeat('x', 1500) from generate_series(1, 1500) g
begin; insert into t values (20); prepare transaction 'a'
begin; insert into t values (21); prepare transaction 'b'
insert into t values (22)
rollback prepared 'b'
commit prepared 'a'
truncate heap, t restart identity; insert into heap values (1, 'bulk'), (2, repeat('large', 9000))
>> p
-- Replica identities
update heap set a = 1 where false
delete from heap
alter table heap replica identity full
update heap set a = 3 where a = 2
delete from heap using (values (3)) s (a) where s.a = heap.a
create table coded (id int primary key, code text not null unique); alter table coded replica identity using index coded_code_key
insert into coded values (1, 'a'); update coded set id = 2; update coded set code = 'b'; delete from coded
select pg_get_replica_identity_index('coded'), pg_get_replica_identity_index('heap')
create table late (id int primary key deferrable)
delete from late
> p
>> everything
-- Schema changes and types
insert into t values (1); alter table t add c int default 7, drop v; insert into t values (2); alter table t alter c type text; insert into t values (3)
create type mood as enum ('ok', 'sad'); create type pair as (m mood, at timestamptz); create domain small as int; create type span as range (subtype = text)
create table typed (m mood, d small, s span, j jsonb, a int[], c char(3), at timestamp(2), i interval, b bytea)
insert into typed values ('sad', 1, '[a,b)', '{"a": 1.0}', '{{1},{null}}', 'a', '2020-01-01', '1 mon', '\x00ff'); drop table typed
create table copied as select 1 a
create unlogged table quiet as select 1 a; create temp table brief as select 1 a; create materialized view stored as select 1 a
create table child (id int primary key references t on delete cascade); insert into child values (1); delete from t where id = 1
>> everything
create table nested (p pair[]); insert into nested values (array[('ok', '2020-01-01 00:00+00')::pair]); drop table nested; drop type pair, mood
set timezone = 'Asia/Tokyo'
>>text everything
-- Row filters and column lists
create table f (id int primary key, a text, b text)
create publication low for table f (id, b) where (id < 10); create publication high for table f (id, b) where (id > 100) with (publish = 'insert')
insert into f values (1, 'a', 'b'), (50, 'c', 'd'), (200, 'e', 'f'); update f set id = 2 where id = 50; update f set id = 60 where id = 1; update f set b = 'x' where id = 2
delete from f where id = 200; truncate f
> low
> low,high
>> high
alter publication low set table f where (a = 'x')
update f set b = 'y'
alter table f drop a
alter publication low set table f (a)
delete from f
alter publication low drop table f; insert into f values (1); alter publication low add table f; insert into f values (2)
>> low
-- Partitions and schemas
create schema s; create table s.root (id int primary key, v text) partition by range (id); create table one partition of s.root for values from (0) to (10)
create publication leaves for tables in schema s; create publication top for table s.root where (id <> 5) with (publish_via_partition_root)
create table two (v text, id int not null); alter table s.root attach partition two for values from (10) to (20)
create table three partition of s.root default; create table alike (like f including all)
insert into s.root values (1, 'a'), (5, 'b'), (11, 'c'); update s.root set id = 12 where id = 1; update s.root set v = 'd' where id = 11; delete from two where id = 12
truncate two
truncate s.root
> leaves
> leaves,top
>> top
select pubname, puballtables, pubinsert, pubupdate, pubdelete, pubtruncate, pubviaroot from pg_publication order by 1
select * from pg_publication_tables order by 1, 2, 3
select prrelid::regclass::text, pg_get_expr(prqual, prrelid), prattrs::text from pg_publication_rel order by 1, 2
select pnnspid::regnamespace from pg_publication_namespace
-- Errors
create publication p
create publication bad for table quiet
create publication bad for table stored
create publication bad for table f (id, id)
create publication bad for table f where (random() < 1)
create publication bad for table s.root where (id = 1)
create publication bad with (publish = 'select')
create publication bad for f
alter publication everything add table f
alter publication p add table t
alter publication p drop table f
alter publication p rename to low
drop publication missing
select pg_create_logical_replication_slot('s', 'pgoutput')
select pg_create_logical_replication_slot('No', 'pgoutput')
insert into f values (7); select pg_create_logical_replication_slot('late', 'pgoutput')
select pg_replication_slot_advance('s', '0/1')
select pg_drop_replication_slot('missing')
-- Privileges
create role plain; set role plain
create publication own
select pg_drop_replication_slot('s')
select pg_replication_slot_advance('s', 'FF/0')
select pg_create_logical_replication_slot('own', 'pgoutput')
> p
reset role; grant create on database postgres to plain; set role plain
create publication own for all tables
create publication own for table t
create publication own
alter publication own add tables in schema s
alter publication own owner to postgres
alter publication p set (publish = '')
drop publication p
reset role; revoke create on database postgres from plain
alter publication everything owner to plain
drop role plain
drop owned by plain; drop role plain; drop publication p, low, high, leaves, top
select pg_drop_replication_slot('s')
select (select count(*) from pg_publication), (select count(*) from pg_publication_rel), (select count(*) from pg_replication_slots)
