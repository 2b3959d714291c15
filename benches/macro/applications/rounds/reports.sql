-- Shapes of dashboards, admin pages and BI tools. They do not come from a log.
-- protocol: unnamed

-- name: headline-tiles
select (select count(*) from users where active), (select sum(total) from orders where status = 'open'), (select count(distinct user_id) from orders where created >= $1 and created < $2),
    (select count(*) from products where stock = 0); -- with '2024-01-20', '2024-01-21'
-- name: week-over-week
select status, sum(total) filter (where created >= $1) as this_week, sum(total) filter (where created < $1) as last_week from orders
    where created >= $1::timestamptz - interval '7 days' and created < $1::timestamptz + interval '7 days' group by status order by status; -- with '2024-01-22'
-- name: epoch-buckets simple
select floor(extract(epoch from created) / 900) * 900 as time, status as metric, count(*) from orders where created between $1 and $2 group by 1, 2 order by 1, 2; -- with '2024-01-10', '2024-01-12'
-- name: moving-average
select created::date as day, sum(total), round(avg(sum(total)) over (order by created::date rows 6 preceding), 2) from orders where created < $1 group by 1 order by 1; -- with '2024-01-25'
-- name: calendar-with-two-facts
select d::date, coalesce(s.n, 0), coalesce(r.amount, 0) from generate_series($1::date, $2::date, interval '1 day') d
    left join (select created::date as day, count(*) as n from users group by 1) s on s.day = d::date
    left join (select created::date as day, sum(total) as amount from orders where status = 'open' group by 1) r on r.day = d::date order by 1; -- with '2023-12-25', '2024-01-25'
-- name: cohort-retention
with firsts as (select user_id, min(at) as first_day from events where kind = $1 and user_id <= 800 group by user_id)
    select to_char(f.first_day, 'YYYY-MM') as cohort, (e.at - f.first_day) / 30 as period, count(distinct e.user_id) from firsts f
    join events e on e.user_id = f.user_id and e.at >= f.first_day group by 1, 2 order by 1, 2; -- with i % 9
-- name: funnel
select count(*), count(b.at), count(c.at) from (select user_id, min(at) as at from events where kind = 1 and at < $1 group by 1) a
    left join lateral (select at from events where user_id = a.user_id and kind = 3 and at > a.at order by at limit 1) b on true
    left join lateral (select at from events where user_id = a.user_id and kind = 5 and at > b.at order by at limit 1) c on true; -- with '2025-01-20'
-- name: rolling-active-users
select d::date, (select count(distinct user_id) from events where at between d::date - 6 and d::date) from generate_series($1::timestamp, $2, '1 day') d order by 1; -- with '2025-03-25', '2025-04-07'
-- name: sessions
with gaps as (select user_id, id, at, case when at - lag(at) over (partition by user_id order by at, id) <= 20 then 0 else 1 end as fresh from events where user_id <= $1),
    numbered as (select *, sum(fresh) over (partition by user_id order by at, id) as session from gaps)
    select size, count(*) from (select count(*) as size from numbered group by user_id, session) s group by size order by size; -- with 500 + i
-- name: percentiles-by-country
select u.country, percentile_disc(array[0.5, 0.9, 0.99]) within group (order by o.total), mode() within group (order by o.status) from orders o join users u on u.id = o.user_id
    where o.created >= $1 and o.created < $2 group by 1 order by 1; -- with '2024-01-08', '2024-01-15'
-- name: price-histogram simple
with bounds as (select min(price) as low, max(price) + 1 as high from products) select width_bucket(price, low, high, 20) as bucket, count(*), min(price) from products, bounds group by 1 order by 1;
-- name: weekday-heatmap
select extract(isodow from created) as weekday, extract(hour from created) as hour, count(*) from comments where deleted is null and created < $1 group by 1, 2 order by 1, 2; -- with '2024-01-29'
-- name: pivot-by-month simple
select kind, {{1..6, sum(case when extract(month from at) = # then 1 else 0 end) as m#}} from events where at < '2025-07-01' group by kind order by kind;
-- name: cube-of-seats
select t.plan, m.role, u.active, grouping(t.plan, m.role, u.active), count(*) from memberships m join teams t on t.id = m.team_id join users u on u.id = m.user_id
    group by cube (t.plan, m.role, u.active) order by 4, 1, 2, 3;
-- name: top-five-and-other
with ranked as (select category_id, sum(price * stock) as worth, row_number() over (order by sum(price * stock) desc, category_id) as place from products group by 1)
    select case when place <= $1 then c.name else 'Other' end, sum(worth) from ranked join categories c on c.id = category_id group by 1 order by min(place); -- with 5
-- name: series-limit simple
select date_trunc('week', created), user_id, sum(total) from orders join (select user_id as user_id__, sum(total) as mme_inner__ from orders where status = 'returned'
    group by 1 order by 2 desc, 1 limit 5) as series_limit on user_id = user_id__ group by 1, 2 order by 3 desc, 1, 2 limit 1000;
-- name: pareto-classes
select case when share <= 0.8 then 'A' when share <= 0.95 then 'B' else 'C' end, count(*), sum(sales) from (select sales, sum(sales) over (order by sales desc, sku) / sum(sales) over () as share
    from (select sku, sum(qty * price) as sales from lines where order_id <= $1 group by sku) a) b group by 1 order by 1; -- with 15000 + i
-- name: customer-segments
select r, m, count(*) from (select ntile(4) over (order by max(o.created), u.id) as r, ntile(4) over (order by sum(o.total), u.id) as m
    from users u join orders o on o.user_id = u.id where u.country = any($1) group by u.id) s group by r, m order by r, m; -- with array([i, 40, 41])
-- name: new-or-returning
select o.created::date, case when exists (select 1 from orders p where p.user_id = o.user_id and p.created < o.created) then 'returning' else 'new' end, count(*), sum(o.total)
    from orders o where o.created >= $1 and o.created < $2 group by 1, 2 order by 1, 2; -- with '2024-01-06', '2024-01-08'
-- name: lapsed-users
select count(*) from (select user_id from events where at >= $1 and at < $2 except select user_id from events where at >= $2 and at < $3) s; -- with '2025-04-01', '2025-05-01', '2025-06-01'
-- name: best-sellers-of-each-category
select * from (select c.name, p.id, sum(l.qty) as units, dense_rank() over (partition by c.id order by sum(l.qty) desc) as place from categories c join products p on p.category_id = c.id
    join lines l on l.sku = p.id where c.parent_id = $1 group by c.id, p.id) s where place <= 2 order by name, place, id; -- with 2 + i
-- name: above-category-average
select p.id, p.name, p.price from products p where p.stock < $1 and p.price > 1.2 * (select avg(q.price) from products q where q.category_id = p.category_id)
    order by p.price desc, p.id limit 30; -- with 10
-- name: stock-by-subtree simple
with recursive tree (root, id) as (select id, id from categories union all select t.root, c.id from tree t join categories c on c.parent_id = t.id)
    select root, count(p.id), sum(p.stock * p.price) from tree left join products p on p.category_id = tree.id group by root order by 3 desc, 1 limit 20;
-- name: compare-periods-full-join
select user_id, a.spent, b.spent from (select user_id, sum(total) as spent from orders where created between $1 and $2 group by 1) a
    full join (select user_id, sum(total) as spent from orders where created between $3 and $4 group by 1) b using (user_id)
    order by abs(coalesce(b.spent, 0) - coalesce(a.spent, 0)) desc, user_id limit 20; -- with '2024-01-01', '2024-01-03', '2024-01-08', '2024-01-10'
-- name: value-bands simple
select b.label, count(o.id), round(avg(o.total), 2) from (values ('small', 0, 50), ('medium', 50, 500), ('large', 500, 5000), ('huge', 5000, null)) b (label, low, high)
    left join orders o on o.total >= b.low and (o.total < b.high or b.high is null) and o.status = 'returned' group by b.label, b.low order by b.low;
-- name: tag-cloud
select tag, count(*) from docs cross join unnest(tags) tag group by tag having count(*) >= $1 order by 2 desc, 1 limit 40; -- with 3
-- name: json-key-census
select e.key, jsonb_typeof(e.value), count(*) from (select body from docs order by id desc limit $1) d, jsonb_each(d.body) e group by 1, 2 order by 3 desc, 1, 2 limit 20; -- with 2000
-- name: settings-adoption
select coalesce(p.settings ->> 'theme', 'none'), count(*), round(100 * avg((p.settings #>> '{mail,weekly}')::boolean::int), 1) from users u left join profiles p on p.user_id = u.id
    where u.active group by 1 order by 1;
-- name: column-profile simple
select count(*), count(boss), count(distinct boss), count(distinct country), count(distinct split_part(email, '@', 2)), min(name), max(length(email)), bool_and(active) from users;
-- name: saved-question simple
select source.country, count(*) from (select o.id, o.status, o.total, o.created, u.country, u.email, p.bio from orders o left join users u on o.user_id = u.id
    left join profiles p on u.id = p.user_id) source where (source.status <> 'done' or source.status is null) and source.total > $1 group by 1 order by 2 desc, 1 limit 2000; -- with 1200 + i
-- name: null-safe-level-of-detail simple
select c.name, t.siblings from categories c inner join (select parent_id, sum(1) as siblings from categories group by 1 having count(1) > 0) t on c.parent_id is not distinct from t.parent_id;
-- name: symmetric-aggregate simple
select o.status, sum(distinct o.id::numeric * 1000000 + o.total) - sum(distinct o.id::numeric * 1000000) as revenue, sum(l.qty) from orders o left join lines l on l.order_id = o.id
    where o.created >= (select timestamptz '2024-01-10') and o.created < (select timestamptz '2024-01-10' + (2 || ' day')::interval) group by 1 order by 1 fetch next 500 rows only;
-- name: grid-with-window-total
select c.id, left(c.body, 20), u.email, count(*) over () from comments c join users u on u.id = c.user_id where c.deleted is not null and u.active
    order by c.deleted desc nulls last, c.id desc limit $1 offset $2; -- with 25, 25 + i
-- name: export-with-item-list
select o.id, to_char(o.created, 'DD.MM.YYYY HH24:MI'), to_char(o.total, 'FM9990.00'), string_agg(l.qty || ' x ' || p.name, '; ' order by l.n) from orders o join lines l on l.order_id = o.id
    join products p on p.id = l.sku where o.created >= $1::date and o.created < $1::date + 1 group by o.id order by o.id; -- with f'2024-01-{1 + i:02}'
-- name: revenue-of-paid-teams
select t.slug, count(*) as seats, coalesce(sum(v.spent), 0) as spent from teams t join memberships m on m.team_id = t.id left join user_totals v on v.user_id = m.user_id
    where t.plan = $1 group by t.slug order by spent desc, t.slug limit 10; -- with 'paid'
-- name: leaderboard-neighbours
with board as (select user_id, count(*) as n, row_number() over (order by count(*) desc, user_id) as place from comments where deleted is null group by 1)
    select b.* from board b join board me on b.place between me.place - 3 and me.place + 3 where me.user_id = $1 order by b.place; -- with 77 + i
-- name: time-between-orders
select user_id, min(gap), max(gap) from (select user_id, lead(created) over (partition by user_id order by created) - created as gap from orders
    where user_id in (select user_id from memberships where team_id = $1)) s where gap is not null group by 1 order by 1; -- with 7 + i
-- name: sensor-outliers
with recent as (select * from readings where id > (select max(id) - $1 from readings)), norm as (select sensor, avg(value) as mean, stddev_samp(value) as spread from recent group by 1)
    select id, sensor, value from recent join norm using (sensor) where abs(value - mean) > 1.7 * spread order by id desc limit 50; -- with 5000
-- name: candlesticks
select date_bin('4 hours', created, '2024-01-01'), (array_agg(total order by id))[1], max(total), min(total), (array_agg(total order by id desc))[1] from orders
    where created >= $1 and created < $2 group by 1 order by 1; -- with '2024-01-10', '2024-01-15'
-- name: queue-overview
select q.name, count(j.id), $1::timestamptz - min(j.run_at) as oldest, array_agg(distinct j.locked_by order by j.locked_by) filter (where j.locked_by is not null)
    from jobs j right join queues q on q.id = j.queue_id group by q.name order by 2 desc, 1; -- with '2024-03-01'
-- name: facets
with hits as (select * from products where name like $1) select 'category' as facet, category_id::text as value, count(*) from hits group by 2
    union all select 'in stock', (stock > 0)::text, count(*) from hits group by 2 union all select 'price', (floor(price / 50) * 50)::text, count(*) from hits group by 2
    order by 1, 3 desc, 2; -- with f'% {i % 10}%'
-- name: schema-browser simple
select c.table_name, c.column_name, c.data_type, c.is_nullable from information_schema.columns c join information_schema.tables t using (table_schema, table_name)
    where c.table_schema = 'public' and t.table_type = 'BASE TABLE' and c.table_name in ('users', 'orders', 'lines') order by c.table_name, c.ordinal_position;
-- name: extract-with-cursor simple rollback
declare extract_rows no scroll cursor for select o.id, o.total, u.country from orders o join users u on u.id = o.user_id order by o.id;
fetch 500 from extract_rows;
fetch 500 from extract_rows;
close extract_rows;
-- name: refresh-summary simple rollback
untimed create materialized view daily_kinds as select at, kind, count(*) as n from events group by 1, 2 with no data;
refresh materialized view daily_kinds;
select at, sum(n) from daily_kinds group by 1 order by 2 desc, 1 limit 5;
-- name: store-daily-totals rollback
insert into counters select extract(doy from at), count(distinct user_id) from events where at between $1 and $2 group by at
    on conflict (k) do update set n = excluded.n where counters.n <> excluded.n returning k, n; -- with '2025-05-20', '2025-06-20'
-- name: save-audience rollback
insert into imports (id, value) select id, email from users where id in (select user_id from orders where total > $1 intersect select user_id from comments where subject_type = 'Order')
    returning id; -- with 1380 + i
-- name: save-snapshot rollback
update notes set body = (select jsonb_object_agg(status, n order by status)::text from (select status, count(*) as n from orders where created < $2 group by 1) s) where id = $1
    returning *; -- with 7 + i, '2024-01-08'
-- name: discount-a-branch rollback
with recursive branch as (select $1::int as id union select c.id from categories c join branch b on c.parent_id = b.id)
    update products set price = round(price * 0.9, 2) where category_id in (select id from branch) and stock > 40 returning id, price; -- with 2 + i % 5
-- name: ban-and-report rollback
with banned as (update users set active = false where id = any($1) and active returning id, email),
    hidden as (update comments set deleted = '2025-07-01' where user_id in (select id from banned) and deleted is null returning user_id)
    select b.email, count(h.user_id) from banned b left join hidden h on h.user_id = b.id group by 1 order by 1; -- with array(range(77 + i, 87 + i))
-- name: upgrade-busy-teams rollback
update teams t set plan = 'trial' where plan = 'free' and (select count(*) from memberships m join open_orders o using (user_id) where m.team_id = t.id) >= $1 and id between 2 and 60
    returning slug; -- with 1
