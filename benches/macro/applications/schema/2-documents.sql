-- Inverted indexes, ranges, partitions and large values.
create extension if not exists pg_trgm;
create table docs (id bigint primary key, body jsonb not null, tags text[] not null, title text not null, words tsvector not null, during int8range not null);
insert into docs select g, jsonb_build_object('kind', 'k' || g % 2000, 'n', g, 'owner', jsonb_build_object('id', g % 5000), 'flag' || g % 500, true), array['t' || g % 3000, 'u' || g % 17],
    md5(g::text) || ' report ' || g, to_tsvector('simple', 'w' || g % 4000 || ' common x' || g % 13), int8range(g * 10, g * 10 + 15) from generate_series(1, {{100000}}) g;
create index on docs using gin (body);
create index on docs using gin (tags);
create index on docs using gin (title gin_trgm_ops);
create index on docs using gin (words);
create index on docs using gist (during);
create index on docs ((body ->> 'kind'));

create table bookings (id int primary key, during int8range not null, exclude using gist (during with &&));
insert into bookings select g, int8range(g * 10, g * 10 + 5) from generate_series(1, {{5000}}) g;

create table events (id bigint not null, at date not null, kind int not null, user_id bigint not null, payload text, primary key (id, at)) partition by range (at);
do $$ begin for m in 1..12 loop
    execute format('create table events_%s partition of events for values from (%L) to (%L)', m, make_date(2025, m, 1), (make_date(2025, m, 1) + interval '1 month')::date); end loop; end $$;
insert into events select g, date '2025-01-01' + g % 365, g % 9, 1 + g % {{20000}}, repeat('e', 50) from generate_series(1, {{240000}}) g;
create index on events (user_id, at);

create table wide (id int primary key, hits int not null, blob text not null);
insert into wide select g, 0, (select string_agg(md5((g * 10000 + h)::text), '') from generate_series(1, 8000) h) from generate_series(1, {{200}}) g;
