-- Kinds of statements that need a particular feature of the planner, the storage or the executor. They do not come from a log.
-- protocol: prepared

-- 1. Plans

-- name: plan-derived-constant
select l.qty, o.total from lines l, orders o where o.id = $1 and l.order_id = o.id and l.n = 2; -- with 77 + i
-- name: plan-partly-constant-key
select count(distinct m.user_id) from orders o, memberships m where o.id >= $1 and o.id < $1 + 200 and m.team_id = 1 and m.user_id = o.user_id; -- with 5000 + i
-- name: plan-row-comparison
select id, created from orders where (created, id) > ($1::timestamptz + {{300000}} * interval '1 min', $2) order by created, id limit 20; -- with '2024-01-01', i
-- name: plan-row-comparison-backward
select * from lines where (order_id, n) < ($1, $2) order by order_id desc, n desc limit 20; -- with {{300000}} + i, 2
-- name: plan-optional-filter
select id, total from orders where ($1::bigint is null or user_id = $1) order by id limit 10; -- with 77 + i
-- name: plan-index-union
select id from orders where user_id = $1 or ref = $2; -- with 77 + i, md5(500 + i)
-- name: plan-index-intersection
select id from orders where user_id = $1 and status = $2; -- with 1, 'open'
-- name: plan-join-from-expression
select o.id, l.sku from users u join orders o on o.user_id = u.id join lines l on l.order_id = o.id where lower(u.email) = $1; -- with f'user{77 + i}@example.org'
-- name: plan-large-offset
select * from orders order by created limit 20 offset $1; -- with {{200000}} + i
-- name: plan-join-under-limit
select o.id, u.email from orders o join users u on u.id = o.user_id order by o.created desc limit 25;
-- name: plan-filter-into-group
select u.email, t.spent from users u join user_totals t on t.user_id = u.id where u.id = $1; -- with 77 + i
-- name: plan-filter-into-window
select * from (select id, user_id, sum(total) over (partition by user_id order by created) from orders) s where user_id = $1; -- with 77 + i
-- name: plan-filter-into-union
select * from (select id, user_id from orders union select id, user_id from comments) s where user_id = $1; -- with 77 + i
-- name: plan-filter-into-cte
with paid as (select * from orders where status <> 'open') select id, total from paid where user_id = $1; -- with 77 + i
-- name: plan-ordered-union
select * from (select id, created from orders union all select id, created from users) s order by id desc, created limit 20;
-- name: plan-join-removal
select count(*) from orders o left join users u on u.id = o.user_id left join profiles p on p.user_id = o.user_id where o.status = $1; -- with 'returned'
-- name: plan-outer-join-becomes-inner
select u.email from users u left join orders o on o.user_id = u.id where o.ref = $1; -- with md5(77 + i)
-- name: plan-incremental-sort
select id from orders order by user_id desc, total, id limit 50;
-- name: plan-skip-scan
select id from comments where subject_id = $1; -- with 77 + i
-- name: plan-covering-index
select name, price from products where category_id between $1 and $1 + 10; -- with 5 + i
-- name: plan-repeated-subquery
select sum(c.n) from users u, lateral (select count(*) as n from products p where p.category_id = u.country) c where u.id <= 3000;
-- name: plan-groups-under-limit
select order_id, sum(qty * price) from lines group by order_id order by order_id limit 20;
-- name: plan-recursive-tree
with recursive staff as (select id, 0 as depth from users where id = $1 union all select u.id, depth + 1 from users u join staff s on u.boss = s.id) select * from staff; -- with {{1000}} + i
-- name: plan-join-on-range
select d, count(o.id) from generate_series($1::timestamptz, $2, '1 hour') d left join orders o on o.created >= d and o.created < d + interval '1 hour' group by d order by d;
    -- with '2024-01-10', '2024-01-11'
-- name: plan-view
select id, email from open_orders order by created desc limit 20;
-- name: plan-new-table rollback simple
untimed create table picks (id bigint primary key);
untimed insert into picks select g * 7 from generate_series(1, 1500) g;
select count(*), sum(o.total) from picks a join picks b on b.id = a.id + 7 join orders o on o.id = b.id;

-- 2. Storage

-- name: storage-queue-after-deletes
untimed insert into outbox select g, timestamptz '2024-01-01' + g * interval '1 s' from generate_series($1::int, $1 + 4999) g; -- with 10000 + 5000 * i
untimed delete from outbox where id >= 10000;
untimed select id from outbox order by run_at, id limit 1;
select id from outbox order by run_at, id limit 1 for update skip locked;
-- name: storage-update-beside-large-value
update wide set hits = 1 - hits where id <= 10 returning hits;
update wide set hits = 1 - hits where id <= 10 returning hits;
-- name: storage-sum-beside-large-value
select sum(hits) from wide;
-- name: storage-read-large-value
select blob from wide where id = $1; -- with 1 + i % 20
-- name: storage-aggregate-after-updates
untimed update readings set value = -value where id % 1000 = 0;
select sensor, sum(value) from readings group by sensor;
untimed update readings set value = -value where id % 1000 = 0;
-- name: storage-create-index rollback simple
create index on readings (value);
-- name: storage-add-primary-key rollback simple
alter table imports add primary key (id);
-- name: storage-create-table-as rollback simple
create table returns as select * from orders where status = 'returned';
untimed select sum(total) from returns;

-- 3. Inverted indexes and ranges

-- name: index-json-contains
select id from docs where body @> $1; -- with '{"kind": "k%d"}' % (77 + i)
-- name: index-json-path
select id from docs where body @@ $1::jsonpath; -- with f'$.owner.id == {77 + i}'
-- name: index-json-expression
select id from docs where body ->> 'kind' = $1; -- with f'k{77 + i}'
-- name: index-array-overlaps
select id from docs where tags && $1; -- with array(['t5', f't{77 + i}'])
-- name: index-trigram-ilike
select id from docs where title ilike $1; -- with f'%{md5(1 + i)[:6]}%'
-- name: index-trigram-similar unnamed
select id from docs where title % $1; -- with md5(1 + i)[:24]
-- name: index-full-text
select id from docs where words @@ to_tsquery('simple', $1); -- with f'w{77 + i} & common'
-- name: index-full-text-prefix
select id from docs where words @@ to_tsquery('simple', $1); -- with f'w{177 + i}:* & !x3'
-- name: index-range-contains
select id from docs where during @> $1::bigint; -- with 5000 + i
-- name: index-range-overlaps
select id from docs where during && int8range($1, $2); -- with 5000 + i, 5200 + i
-- name: index-exclusion-constraint rollback
insert into bookings select -g, int8range(g * 10 + 6, g * 10 + 9) from generate_series(1, 20) g;

-- 4. Partitions

-- name: partition-one-month
select kind, count(*) from events where at >= $1 and at < $2 group by kind; -- with '2025-03-01', '2025-04-01'
-- name: partition-by-name
select count(*), max(kind) from events_7;
-- name: partition-key-without-date
select * from events where id = $1; -- with 77 + i
-- name: partition-latest-of-user
select id, at from events where user_id = $1 order by at desc, id limit 5; -- with 77 + i
-- name: partition-insert rollback
insert into events select -g, date '2025-01-01' + g % 365, 1, g, 'new' from generate_series(1, 500) g;
untimed select count(*) from events_2 where id < 0;
-- name: partition-move-rows rollback
update events set at = '2025-12-31' where user_id = $1 returning id, at; -- with 77 + i
-- name: partition-drop rollback simple
drop table events_1;
untimed select count(*) from events;
-- name: partition-detach rollback simple
alter table events detach partition events_2;
untimed select count(*) from events;
-- name: partition-own-index rollback simple
create index on events_3 (kind);

-- 5. Execution

-- name: execute-loop simple
select spin(200000);
-- name: execute-function-for-each-row
select sum(discounted(total)) from orders where id <= 3000;
-- name: execute-queries-in-loop
select count_items($1); -- with 300 + i
-- name: execute-exception-blocks rollback
select count_duplicates(401, 600);
-- name: execute-audit-trigger rollback simple
update audited set v = v + 1 where id <= 2000;
untimed select count(*), sum((new ->> 'v')::int) from audit;
-- name: execute-before-trigger rollback
update notes set body = $1 where id <= 1000; -- with 'changed'
untimed select sum(version) from notes;
-- name: execute-insert-three-indexes
insert into sink select g, g % 97, md5(g::text)::uuid, md5(g::text), timestamptz '2025-01-01' from generate_series(1, 1000) g;
untimed delete from sink returning id, b;
-- name: execute-upsert rollback
insert into counters select g, 1 from generate_series(1, 1000) g on conflict (k) do update set n = counters.n + 2;
untimed select sum(n) from counters;
-- name: execute-merge rollback
merge into counters c using (select g from generate_series(401, 600) g) s on c.k = s.g when matched then update set n = n + 2 when not matched then insert values (s.g, 1);
untimed select sum(n) from counters;
-- name: execute-insert-foreign-keys rollback
insert into lines select g * 50, 3, g, 1, 1 from generate_series(1, 1000) g;
-- name: execute-delete-cascade rollback
delete from orders where id between 40001 and 40200;
untimed select count(*) from lines where order_id between 40000 and 40201;
-- name: execute-short-transaction
begin;
select n from counters where k = $1 for update; -- with 1 + i
update counters set n = n + 5 where k = $1; -- with 1 + i
update counters set n = n - 5 where k = $1; -- with 101 + i
commit;
untimed update counters set n = 0 where n <> 0;
