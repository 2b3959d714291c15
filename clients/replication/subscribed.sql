-- Three parts: the schema of both sides, the publisher's first state, and its later transactions.
create type mood as enum ('sad', 'glad');
create table typed (id int primary key, m mood, j jsonb, a int[], t timestamptz, i interval, b bytea, f float8, n numeric(6, 2), twice int generated always as (id * 2) stored);
create table "Odd ""name" ("select" text primary key, n int, large text);
create table heap (j json, n numeric, c char(3));
alter table heap replica identity full;
create table numbered (code text primary key, id int generated always as identity, v int);
create table ranks (id int primary key, rank int unique deferrable);
create table parted (id int, k int) partition by list (k);
create table one partition of parted for values in (1);
create table rest partition of parted default;
alter table parted replica identity full; alter table one replica identity full; alter table rest replica identity full;
create table parent (id int primary key);
create table heir (primary key (id)) inherits (parent);
create table child (id int primary key references parent on delete cascade);
create table bare (); alter table bare replica identity full;
create domain small as int; create type pair as (m mood, s small); create table nested (id varchar(3) primary key, m mood[], s small[], p pair);
create table seats (id int primary key, seat int unique);
create table filtered (id int primary key, v int, secret text);

alter table "Odd ""name" alter large set storage external;
insert into typed values (1, 'sad', '{"a": [1]}', '{1,NULL}', '2020-01-01 10:00+02', '-1 mon 2 s', '\x005c', 0.1, 1.5), (2, null, null, null, 'infinity', null, '', 'NaN', null);
insert into "Odd ""name" values (e'a\tb\\', 1, repeat('x', 20000)), ('\.', 2, '');
insert into heap values ('{}', 1.0, 'a'), ('{}', 1.00, 'a'), ('{}', 1.00, 'a'), (null, null, null);
insert into numbered (code) values ('a'), ('b');
insert into ranks values (1, 1), (2, 2);
insert into parted values (1, 1), (1, 2), (1, 2), (2, 1);
insert into parent values (1), (2); insert into heir values (1); insert into child values (1), (2);
insert into bare select from generate_series(1, 3); insert into seats values (2, 2), (1, 1);
insert into filtered values (1, 1, 's'), (2, 2, 's'), (11, 11, 's');
create publication p for table typed, bare, nested, seats, "Odd ""name", heap, numbered, ranks, parted, parent, child, filtered (id, v) where (id < 10) with (publish_via_partition_root);

insert into typed select id + 2, m, j, a, t, i, b, f, n from typed; update typed set id = id + 10, m = 'glad' where id < 3
update "Odd ""name" set n = n + 1; update "Odd ""name" set "select" = 'moved' where n = 2
delete from heap where ctid = (select max(ctid) from heap where n = 1); update heap set c = 'b' where n is null
update numbered set v = 1; update numbered set id = default where code = 'a'; insert into numbered (code) values ('c')
update ranks set rank = 3 - rank
update parted set k = 3 where id = 2; delete from rest where ctid = (select min(ctid) from rest)
delete from only parent where id = 1; update parent set id = id
insert into parent values (5); truncate only parent, child; insert into parent values (5)
update ranks set rank = 3 - rank; truncate ranks; insert into ranks values (1, 1)
update filtered set id = 12 where id = 2; update filtered set id = 3 where id = 11
insert into typed (id) select generate_series(100, 6000); delete from typed where 200 < id
insert into bare select from generate_series(1, 70); delete from bare where ctid = (select min(ctid) from bare)
insert into typed select id + 100 * g, m, j, a, t, i, b, f, n from typed, generate_series(10, 30) g where id < 100
update typed set f = 1 where 150 < id; update typed set f = 2 where id in (151, 160); update typed set id = 50 where id = 160; update typed set f = 3 where id in (50, 170)
update typed set f = 4 where id = 180; delete from typed where id = 180; insert into typed (id) values (180); update typed set n = 5 where id = 180
update "Odd ""name" set large = repeat('y', 20000); update "Odd ""name" set n = 7; update "Odd ""name" set n = 8
update seats set seat = 0 where id = 1; update seats set seat = 1 where id = 2; update seats set seat = 2 where id = 1
insert into numbered (code) select generate_series(1, 40); update numbered set id = default; update numbered set id = default, v = 2
insert into nested select g, '{sad}', '{1}', '(glad,2)' from generate_series(1, 40) g; update nested set m = '{glad}'; delete from nested where id < '2'
