-- Targets of bulk writes, triggers and functions.
create table sink (id bigint primary key, a int, b uuid, c text, d timestamptz);
create index on sink (a);
create index on sink (b);
create index on sink (c);
create table counters (k int primary key, n bigint not null);
insert into counters select g, 0 from generate_series(1, 500) g;
create table readings (id int primary key, sensor int not null, value int not null);
insert into readings select g, g % 20, g * 31 % 1009 from generate_series(1, {{300000}}) g;
create table imports (id int not null, value text);
insert into imports select g, md5(g::text) from generate_series(1, {{50000}}) g;

create table audited (id int primary key, v int);
create table audit (id bigint generated always as identity primary key, old jsonb, new jsonb);
insert into audited select g, 0 from generate_series(1, 5000) g;
create function log_change() returns trigger language plpgsql as $$ begin insert into audit (old, new) values (to_jsonb(old), to_jsonb(new)); return new; end $$;
create trigger log_change after update on audited for each row execute function log_change();

create table notes (id int primary key, body text, version int not null);
insert into notes select g, 'note', 0 from generate_series(1, 5000) g;
create function next_version() returns trigger language plpgsql as $$ begin if new.body is distinct from old.body then new.version := old.version + 1; end if; return new; end $$;
create trigger next_version before update on notes for each row execute function next_version();

create function spin(n int) returns bigint language plpgsql as $$ declare s bigint := 0; begin for i in 1..n loop s := s + i % 7; end loop; return s; end $$;
create function discounted(amount numeric) returns numeric language plpgsql immutable as $$ begin if amount > 100 then return amount * 0.9; end if; return amount; end $$;
create function count_items(last_order bigint) returns bigint language plpgsql as $$ declare o record; items bigint; s bigint := 0; begin
    for o in select id from orders where id <= last_order loop select sum(qty) into items from lines where order_id = o.id; s := s + items; end loop; return s; end $$;
create function count_duplicates(low int, high int) returns int language plpgsql as $$ declare s int := 0; begin
    for i in low..high loop begin insert into counters values (i, 0); exception when unique_violation then s := s + 1; end; end loop; return s; end $$;
