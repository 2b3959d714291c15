-- Shapes of data fixes, syncs, migrations and background jobs. They do not come from a log.
-- protocol: unnamed

-- name: find-wrong-totals
select o.id, o.total - sum(l.qty * l.price) as drift from orders o join lines l on l.order_id = o.id where o.id between $1 and $2 group by o.id having o.total <> sum(l.qty * l.price)
    order by 2, 1 limit 50; -- with 20000 + i, 23000 + i
-- name: find-duplicates
select user_id, subject_id, array_agg(id order by id) from comments where user_id <= 2000 group by 1, 2 having count(*) > 1 order by min(id) limit 50;
-- name: find-polymorphic-orphans
select c.subject_type, count(*), count(*) filter (where coalesce(o.id, p.id) is null) from comments c left join orders o on c.subject_type = 'Order' and o.id = c.subject_id
    left join products p on c.subject_type = 'Product' and p.id = c.subject_id where c.id <= 8000 group by 1;
-- name: find-key-gaps
select a.user_id + 1, (select min(user_id) - 1 from profiles where user_id > a.user_id) from profiles a where not exists (select 1 from profiles b where b.user_id = a.user_id + 1)
    and a.user_id > $1 order by a.user_id limit 100; -- with 5000 + i
-- name: find-overlaps
select a.id, b.id, a.during * b.during from docs a join docs b on a.during && b.during and a.id < b.id where a.id between $1 and $2; -- with 1000 + i, 1200 + i
-- name: find-invalid-values simple
select v.rule, count(*), min(u.id) from users u cross join lateral (values ('email', email !~ '^[^@ ]+@[a-z.]+$'), ('case', email <> lower(email)), ('boss', boss is null)) v (rule, broken)
    where v.broken and u.country < 20 group by 1;
-- name: find-cycles simple
with recursive up as (select id, boss from users where not active and id < 4000 union all select u.id, u.boss from users u join up on u.id = up.boss) cycle id set looped using path
    select count(*) filter (where looped), max(cardinality(path)) from up;
-- name: chunk-checksums
select id / 500, count(*), md5(string_agg(md5(o::text), '' order by id)) from orders o where id >= $1 and id < $2 group by 1 order by 1; -- with 10000, 14000
-- name: chunk-boundaries
with recursive marks as (select min(id) as id from orders union all select (select id from orders where id > marks.id order by id offset $1 limit 1) from marks where id is not null)
    select id from marks where id is not null order by id; -- with 4999
-- name: diff-with-staging
select case when s.id is null then 'gone' when p.id is null then 'new' else 'changed' end, count(*) from imports s full join products p on p.id = s.id
    where (s.id, 'Product ' || left(s.value, 10)) is distinct from (p.id, p.name) group by 1;
-- name: unknown-references
select r from unnest($1::uuid[]) r except select ref from orders; -- with array(map(md5, range(-20, 180 + i)))
-- name: changes-since-watermark
select name, id, greatest(created, started, finished) as changed from tasks where greatest(created, started, finished) > $1 order by changed, name, id limit 200; -- with '2024-01-01 02:00'
-- name: shard-of-search-documents prepared
select to_jsonb(p) - 'category_id' || jsonb_build_object('category', c.name, 'sold', (select sum(qty) from lines where sku = p.id)) from products p join categories c on c.id = p.category_id
    where mod(p.id, $1) = $2 and p.id > $3 order by p.id limit 100; -- with 8, i % 8, 500
-- name: digest-recipients
select u.id, u.email from users u join profiles p on p.user_id = u.id where u.active and (p.settings -> 'mail' ->> 'weekly')::boolean
    and not exists (select 1 from events e where e.user_id = u.id and e.kind = 4 and e.at >= $1) and not exists (select 1 from jobs j where j.key = 'key' || u.id)
    order by u.id limit 200; -- with '2025-11-01'
-- name: rows-of-each-partition simple
select tableoid::regclass::text, count(*), min(at), max(at), sum(octet_length(payload)) from events group by tableoid order by 3;
-- name: recompute-totals rollback
update orders o set (total, note) = (select coalesce(sum(qty * price), 0), count(*) || ' lines' from lines where order_id = o.id) where status = $1 returning id, total, note; -- with 'open'
-- name: repair-counter-cache rollback
update counters c set n = s.n from (select team_id, count(*) as n from memberships group by 1) s where s.team_id = c.k and c.n is distinct from s.n returning k, c.n;
-- name: backfill-missing-profiles rollback
insert into profiles (user_id, settings) select u.id, coalesce(b.settings, '{}') from users u left join profiles p on p.user_id = u.id left join profiles b on b.user_id = u.boss
    where p.user_id is null order by u.id limit $1 returning user_id, settings; -- with 300
-- name: normalize-in-batches prepared rollback
with batch as (select id from users where id > $1 and email <> lower(email) order by id limit $2),
    done as (update users u set email = lower(btrim(email)) from batch b where b.id = u.id returning u.id) select count(*), max(id) from done; -- with 4000 + i, 200
-- name: keep-latest-three rollback
delete from events where (id, at) in (select id, at from (select id, at, row_number() over (partition by user_id order by at desc, id) as place from events where user_id between $1 and $2) s
    where place > 3) returning id; -- with 77 + i, 97 + i
-- name: dedupe-by-self-join rollback
delete from comments a using comments b where a.user_id = b.user_id and a.subject_type = b.subject_type and a.id > b.id and b.user_id between $1 and $2 returning a.id; -- with 77 + i, 177 + i
-- name: dedupe-by-minimum simple rollback
delete from imports where id <= 5000 and id not in (select min(id) from imports group by left(value, 4)) returning id;
-- name: merge-accounts rollback
update memberships m set user_id = $1 where user_id = $2 and team_id not in (select team_id from memberships where user_id = $1) returning id; -- with 77, 301 + 2 * i
with o as (update orders set user_id = $1 where user_id = $2 returning 1), c as (update comments set user_id = $1 where user_id = $2 returning 1),
    m as (delete from memberships where user_id = $2), p as (delete from profiles where user_id = $2) select (select count(*) from o), (select count(*) from c); -- with 77, 301 + 2 * i
delete from users where id = $1; -- with 301 + 2 * i
-- name: anonymize-dormant rollback
update users u set email = format('gone-%s@invalid', id), name = encode(sha256(convert_to(email, 'UTF8')), 'hex') where not active
    and coalesce((select max(created) from orders where user_id = u.id), created) < $1 returning id, name; -- with '2024-02-07'
-- name: skip-inactive-bosses rollback
update users u set boss = b.boss from users b where b.id = u.boss and not b.active and b.country < $1 returning u.id, u.boss; -- with 10
-- name: promote-oldest-member rollback
update memberships set role = 'owner' where id in (select distinct on (m.team_id) m.id from memberships m join users u on u.id = m.user_id join teams t on t.id = m.team_id
    where t.plan = $1 and u.active order by m.team_id, m.role = 'admin' desc, u.created, m.id) returning id; -- with 'paid'
-- name: renumber-lines rollback
update lines l set n = s.place * 10 from (select order_id, n, row_number() over (partition by order_id order by sku, n) as place from lines where order_id between $1 and $2) s
    where (l.order_id, l.n) = (s.order_id, s.n) returning l.order_id, l.n, l.sku; -- with 1000 + i, 1100 + i
-- name: remap-products simple rollback
update lines set sku = m.new_id from (values {{101..105, (#, # + 500)}}) m (old_id, new_id) where sku = m.old_id returning order_id, sku;
-- name: reprice-open-orders rollback
update lines l set price = p.price from orders o, products p where o.id = l.order_id and p.id = l.sku and o.status = $1 and l.price > p.price returning l.order_id, l.n, l.price; -- with 'open'
-- name: rename-json-key rollback
update docs set body = body #- '{owner}' || jsonb_build_object('owner_id', body #> '{owner,id}') where body ?| $1 and not body ? 'owner_id' returning id, body; -- with array([f'flag{i}', 'flag99'])
-- name: rebuild-search-vectors rollback
update docs set words = setweight(to_tsvector('english', title), 'A') || to_tsvector('simple', array_to_string(tags, ' ')) where id >= $1 and id < $1 + 50 returning id, length(words);
    -- with 2000 + 50 * i
-- name: redact-text rollback
update comments set body = regexp_replace(body, $1, '[removed]', 'g') where created < $2 and body ~ $1 returning id, body; -- with '[0-9]{16}', '2024-01-10'
-- name: fix-time-zone rollback
update orders set created = created at time zone 'UTC' at time zone $1 where created >= $2 and created < $3 returning id, created; -- with 'America/New_York', '2024-01-15 00:00', '2024-01-15 03:00'
-- name: purge-unsold-products rollback
delete from products p where stock < $1 and not exists (select from lines where sku = p.id)
    and not exists (select from comments where subject_type = 'Product' and subject_id = p.id and created > $2) returning id; -- with 20, '2025-02-01'
-- name: purge-by-policy rollback
delete from events e using (values (1, 360), (2, 350), (7, 330)) p (kind, days) where e.kind = p.kind and e.at < $1::date - p.days returning e.id; -- with '2026-01-01'
-- name: trim-to-size rollback
delete from outbox where id <= (select id from outbox order by id desc offset $1 limit 1); -- with 800 + i
-- name: compact-readings rollback
with gone as (delete from readings where id <= $1 returning sensor, value)
    insert into counters as c select sensor, sum(value) from gone group by sensor on conflict on constraint counters_pkey do update set n = c.n + excluded.n returning *; -- with 1000 + i
-- name: cancel-obsolete-jobs rollback
delete from jobs j using orders o where o.id = (j.args ->> 'order')::bigint and o.status = $1 and j.task = $2 and j.locked_at is null returning j.id; -- with 'returned', i % 5
-- name: claim-fairly prepared rollback
update tasks t set state = 'active', started = $1 from queues q cross join lateral (select name, id from tasks where name = q.name and state < 'active' order by created, id limit 3
    for update skip locked) s where q.available and (t.name, t.id) = (s.name, s.id) returning t.id; -- with '2024-03-01'
-- name: schedule-reminders rollback
insert into jobs (id, task, args, run_at, key) select -(m.id * 10 + d), 9, json_build_object('user', m.user_id), $2::timestamptz + make_interval(days => d), concat_ws(':', 'remind', m.id, d)
    from memberships m cross join generate_series(1, 7, 3) d where m.team_id = $1 on conflict (key) do nothing returning key, run_at; -- with 7 + i, '2024-03-01'
-- name: sync-member-list rollback
with wanted as (select id from users where lower(email) = any(string_to_array($2, ','))),
    removed as (delete from memberships where team_id = $1 and user_id not in (select id from wanted) returning 1),
    added as (insert into memberships select -id, $1, id, 'member' from wanted on conflict (team_id, user_id) do nothing returning 1)
    select (select count(*) from removed), (select count(*) from added); -- with 7 + i, ','.join(f'user{n}@example.org' for n in range(1, 41))
-- name: apply-change-feed rollback
merge into readings r using (select distinct on (id) * from jsonb_to_recordset($1) x (id int, seq int, op text) order by id, seq desc) s on r.id = s.id
    when matched and s.op = 'd' then delete when matched then update set value = s.seq when not matched and s.op <> 'd' then insert values (s.id, 0, s.seq);
    -- with '[' + ','.join('{"id": %d, "seq": %d, "op": "%s"}' % (n % 150 - 30, n, 'uud'[n % 3]) for n in range(200)) + ']'
untimed select count(*), sum(value) from readings where id < 200;
-- name: load-through-temporary-table simple rollback
create temporary table stage (like readings) on commit drop;
insert into stage select id * 3, id % 20, ascii(value) from imports where id <= 500;
analyze stage;
delete from readings where id in (select distinct id from stage);
insert into readings select * from stage;
untimed select sum(value) from readings where id <= 1500;
-- name: import-text-lines rollback
insert into products select -split_part(line, ';', 1)::int, c.id, initcap(split_part(line, ';', 2)), 1, 0 from regexp_split_to_table($1, '\n') line
    join categories c on lower(c.name) = split_part(line, ';', 3) returning id, category_id, name; -- with chr(10).join(f'{n};new item;category {n}' for n in range(1, 151))
-- name: fix-in-a-block simple rollback
do $$ declare r record; begin for r in select sku, sum(qty) as qty from lines join orders on id = order_id where user_id = 1 and status = 'returned' group by sku order by sku loop
    update products set stock = stock + r.qty where id = r.sku; if not found then raise exception 'no product %', r.sku; end if; end loop; end $$;
untimed select sum(stock) from products;
-- name: add-and-fill-column simple rollback
alter table teams add column seats int;
update teams set seats = (select count(*) from memberships where team_id = teams.id);
alter table teams alter column seats set not null, alter column seats set default 0;
untimed select sum(seats) from teams;
-- name: validate-foreign-key simple rollback
alter table imports add constraint imports_user foreign key (id) references users not valid;
alter table imports validate constraint imports_user;
-- name: change-column-types simple rollback
alter table imports alter column id type bigint, alter column value type uuid using value::uuid;
untimed select * from imports where id <= 5;
-- name: array-to-join-table simple rollback
create table doc_tags (doc_id bigint references docs, tag text, primary key (doc_id, tag));
insert into doc_tags select distinct id, lower(unnest(tags)) from docs where id <= 500;
untimed select count(distinct tag) from doc_tags;
-- name: attach-filled-partition simple rollback
create table events_next (like events including defaults);
insert into events_next select id, at + 365, kind, user_id, payload from events where at < '2025-02-01';
alter table events attach partition events_next for values from ('2026-01-01') to ('2026-02-01');
untimed select count(*) from events where at >= '2026-01-01';
