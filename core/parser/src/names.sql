select zzz, zzz.zzz, zzz[1], (zzz).zzz, zzz + zzz, zzz.*, 1 as zzz from zzz where zzz group by zzz having zzz order by zzz limit zzz offset zzz
select distinct zzz from zzz zzz, zzz.zzz as zzz (zzz) join zzz using (zzz), (zzz left join zzz on zzz) for update of zzz
select case zzz when zzz then zzz else zzz end, zzz between zzz and zzz, zzz like zzz, zzz in (zzz), trim(zzz from zzz), array[zzz]
select zzz.zzz(zzz => zzz) from zzz(1) zzz (zzz zzz)
select a::zzz, cast(a as zzz.zzz[]), zzz 'a', a collate zzz
select f() over zzz window zzz as (partition by zzz order by zzz)
select a into zzz from t
with zzz (zzz) as (table zzz), zzz as (select 1) select 1
insert into zzz as zzz (zzz) values (zzz) on conflict (zzz) do update set zzz = zzz returning zzz
insert into zzz select zzz on conflict on constraint zzz do nothing
update zzz set zzz = zzz, zzz[1] = 2, (zzz, a) = (1, 2) from zzz where zzz
delete from zzz as zzz using zzz
merge into zzz as zzz using zzz zzz on zzz when not matched then insert (zzz) values (zzz)
copy zzz (zzz) from stdin
create table zzz (zzz zzz constraint zzz references zzz (zzz), zzz "t", constraint zzz primary key (zzz), check (zzz))
alter table zzz add zzz zzz, alter zzz type zzz, drop zzz, drop constraint zzz, owner to zzz
alter table zzz rename zzz to zzz
drop table zzz, zzz.zzz
truncate zzz
lock zzz
vacuum analyze zzz (zzz)
create index zzz on zzz (zzz, zzz desc) include (zzz)
create view zzz (zzz) as select zzz
create sequence zzz owned by zzz.zzz
create schema zzz authorization zzz
create database zzz
create type zzz as (zzz zzz)
create domain zzz as zzz
create function zzz(zzz int, zzz) returns zzz language sql as ''
call zzz(zzz)
create trigger zzz after update of zzz on zzz execute function zzz()
create policy zzz on zzz to zzz using (zzz)
create user zzz in role zzz
alter user zzz rename to zzz
drop user zzz
set role zzz
grant select (zzz) on zzz, zzz to zzz
revoke zzz from zzz
comment on constraint zzz on zzz is null
prepare zzz as select 1
execute zzz
deallocate zzz
declare zzz cursor for select 1
fetch zzz
savepoint zzz
release zzz
listen zzz
