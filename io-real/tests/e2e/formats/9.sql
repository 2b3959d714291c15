-- The program of cluster version 7 has run these statements to make 9.tar.gz. Its partitioned tables store their rows.
create role reader;
create table kinds (name text primary key);
insert into kinds values ('a'), ('b');
create table events (gone int, id serial, day int check (day < 100), kind text references kinds, body text, primary key (id, day)) partition by range (day);
alter table events drop gone;
create table early partition of events for values from (minvalue) to (5);
create table late partition of events default;
create index on events (lower(kind));
insert into events (day, kind, body) select g, 'a', repeat('x', g * 2000) from generate_series(1, 9) g;
create table notes (id int, day int, foreign key (id, day) references events on update cascade);
insert into notes values (1, 1);
create view early_days as select day from early;
grant select (day) on late to reader;
create table visits (id int primary key, place text) partition by list (place);
create table at_home partition of visits for values in ('home');
create table at_work partition of visits for values in ('work');
insert into visits values (1, 'home'), (2, 'work');
