-- Shapes of hand-written services and of SQLAlchemy, Hibernate, Ecto, Laravel, PostgREST and Hasura. They do not come from a log.
-- protocol: prepared

-- name: sqlalchemy-joinedload-page simple
select anon_1.id, anon_1.total, l.n, p.name from (select id, total from orders where status = $1 order by total desc, id limit 20) as anon_1
    left outer join (lines as l join products as p on p.id = l.sku) on anon_1.id = l.order_id order by anon_1.total desc, anon_1.id, l.n; -- with 'open'
-- name: sqlalchemy-subqueryload simple
select users.id, users.email, anon_1.boss from (select distinct boss from users where name like $1) as anon_1 join users on users.id = anon_1.boss; -- with md5(i)[:2] + '%'
-- name: sqlalchemy-tuple-in unnamed
select m.* from memberships m where (m.team_id, m.user_id) in ({{1..30, (2 + #, $#)}}); -- with *range(1, 31)
-- name: sqlalchemy-polymorphic-union
select pjoin.*, u.email from (select id, user_id, total, cast(null as text) as body, 'order' as type from orders union all select id, user_id, null, body, 'comment' from comments) as pjoin
    join users u on u.id = pjoin.user_id where u.name = $1; -- with md5(77 + i)
-- name: sqlalchemy-insertmanyvalues unnamed rollback
insert into teams (id, slug, plan) select p0::bigint, p1::varchar, p2::varchar from (values {{1..50, (-#, $#, 'free', #)}}) as imp_sen (p0, p1, p2, sen_counter) order by sen_counter
    returning id, slug; -- with *[f'new-{n}' for n in range(50)]
-- name: hibernate-fetch-two-collections
select distinct u.id, u.email, m.team_id, t.slug, c.id, c.body from users u left join (memberships m join teams t on t.id = m.team_id) on u.id = m.user_id
    left join comments c on u.id = c.user_id and (c.deleted is null) where u.id in ($1, $2, $3, $4); -- with 77 + i, 177, 277, 277
-- name: hibernate-greater-than-all
select p.id, p.price from products p where p.price >= all (select q.price from products q where q.category_id = $1) order by p.price, p.id offset $2 rows fetch first $3 rows only;
    -- with 7 + i, 0, 20
-- name: hibernate-member-of
select t.id, t.slug from teams t where $1 in (select m.user_id from memberships m where t.id = m.team_id); -- with 77 + i
-- name: hibernate-implicit-joins
select count(l.n) from lines l cross join orders o cross join users u cross join products p where l.order_id = o.id and o.user_id = u.id and l.sku = p.id and u.country = $1
    and p.category_id = $2 and lower(p.name) like $3 escape '!'; -- with 1, 7 + i, 'product%'
-- name: hibernate-versioned-flush rollback
select id, version from notes where id = $1 for no key update nowait; -- with 77 + i
update notes set body = $1, version = $2 where id = $3 and version = $4; -- with 'edited', 1, 77 + i, 0
delete from notes where id = $1 and version = $2; -- with 177 + i, 0
-- name: hibernate-revision-as-of
select o.id, o.user_id from orders o where o.user_id between $1 and $2 and o.created = (select max(p.created) from orders p where p.user_id = o.user_id and p.created <= $3);
    -- with 77 + i, 127 + i, '2024-01-25'
-- name: ecto-preload-through
select p0.id, p0.name, l1.order_id::bigint from products as p0 inner join lines as l1 on p0.id = l1.sku where (l1.order_id = any($1)) order by l1.order_id::bigint, p0.id;
    -- with array(range(77 + i, 4077 + i, 100))
-- name: ecto-keep-search-order
select d0.id, d0.title from docs as d0 where (d0.id = any($1::bigint[])) order by array_position($1, d0.id); -- with array(range(9000 + i, 100, -150))
-- name: ecto-mixed-direction-cursor
select p0.* from products as p0 where (p0.category_id > $1 or (p0.category_id = $1 and p0.price < $2) or (p0.category_id = $1 and p0.price = $2 and p0.id > $3))
    order by p0.category_id, p0.price desc, p0.id limit $4; -- with 77 + i, 150, 5, 21
-- name: ecto-push-and-pull rollback
update docs as d0 set tags = array_append(array_remove(d0.tags, $1), $2) where ($1 = any(d0.tags)) returning d0.id, d0.tags; -- with f't{77 + i}', 'renamed'
-- name: ecto-partial-conflict-target rollback
insert into tasks as t0 (name, id, singleton, data) values ($1, $2, $3, $4) on conflict (name, coalesce(singleton, '')) where state = 'created'
    do update set data = t0.data || excluded.data returning id, data; -- with 'queue0', md5(-1), f'key{140 + 140 * i}', '{"again": true}'
-- name: laravel-latest-of-many unnamed
select comments.* from comments inner join (select max(id) as id_aggregate, user_id from comments where user_id in ({{1..15, $#}}) group by user_id) as latest
    on latest.id_aggregate = comments.id and latest.user_id = comments.user_id; -- with *range(77 + i, 92 + i)
-- name: laravel-has-at-least unnamed
select * from users where (select count(*) from comments where users.id = comments.user_id and deleted is null) >= 5 and country = $1 order by created desc, id limit 15; -- with i
-- name: laravel-has-morph unnamed
select * from comments where user_id = $1 and ((subject_type = $2 and exists (select * from products where comments.subject_id = products.id and stock > 0))
    or (subject_type = $3 and exists (select * from orders where comments.subject_id = orders.id and status = 'done'))); -- with 77 + i, 'Product', 'Order'
-- name: laravel-order-by-subquery unnamed
select id, name from products where category_id = $1 order by (select created from comments where subject_type = 'Product' and subject_id = products.id order by created desc limit 1)
    desc nulls last, id limit 5; -- with 7 + i
-- name: laravel-update-with-limit unnamed rollback
update orders set note = $1 where ctid in (select orders.ctid from orders where user_id = $2 and status = $3 order by id limit 10) returning id; -- with 'reminded', 1, 'returned'
-- name: postgrest-inner-embed
with pgrst_source as (select t.id, t.slug, e.body as memberships from teams t inner join lateral (select json_agg(m order by m.user_id) as body from (select user_id from memberships
    where team_id = t.id and role = $1) m) e on e.body is not null where t.plan = $2 order by t.id limit $3 offset $4)
    select null::bigint, pg_catalog.count(r), coalesce(json_agg(r order by r.id), '[]'), nullif(current_setting('response.status', true), '') from (select * from pgrst_source) r;
    -- with 'admin', 'paid', 10, 0
-- name: postgrest-null-embed
select u.id, row_to_json(p.*) from users u left join lateral (select bio from profiles where user_id = u.id and settings @> $1) p on true where p is distinct from null and u.active is true
    order by u.id desc limit $2; -- with '{"mail": {"weekly": true}}', 20
-- name: postgrest-like-any
select id, email from users where email like any ($1) and not country = any ($2) order by email limit $3; -- with array([f'User{177 + i}%', 'User999%']), '{1,2}', 50
-- name: postgrest-patch rollback
with pgrst_source as (update products set name = b.name, price = b.price from (select $1::json as data) payload,
    lateral (select name, price from json_to_record(payload.data) as _ (name varchar(100), price numeric(10, 2))) b where products.id = $2 returning products.*)
    select count(r), json_agg(r order by r.id) -> 0 from pgrst_source r; -- with '{"name": "Lamp", "price": 9.5}', 77 + i
-- name: postgrest-merge-duplicates rollback
with pgrst_source as (insert into profiles select user_id, bio, settings from json_populate_recordset(null::profiles, $1)
    on conflict (user_id) do update set user_id = excluded.user_id, bio = excluded.bio, settings = excluded.settings returning 1) select count(*) from pgrst_source;
    -- with '[{{101..140, {"user_id": #, "settings": {"theme": "dark"}, "bio": "Hello"} }}]'
-- name: hasura-row-permission
select coalesce(json_agg(root order by id desc), '[]') from (select b.id, row_to_json((select e from (select b.id, b.total) e)) as root from (select * from orders o
    where exists (select 1 from memberships m where m.user_id = o.user_id and exists (select 1 from memberships a where a.team_id = m.team_id and a.role = 'admin'
    and a.user_id = ($1::json ->> 'x-hasura-user-id')::bigint)) order by id desc limit 20) b) r; -- with '{"x-hasura-user-id": "%d"}' % (77 + 11 * i)
-- name: hasura-multiplexed-subscription
select s.result_id, r.root from unnest($1::int[], $2::json[]) s (result_id, vars) left outer join lateral (select coalesce(json_agg(o order by created desc), '[]') as root
    from (select id, status, created from orders where user_id = (s.vars #>> array['0'])::bigint order by created desc limit 2) o) r on ('true');
    -- with array(range(40)), array([[n] for n in range(77 + i, 117 + i)])
-- name: hasura-aggregate-with-nodes
select json_build_object('aggregate', json_build_object('count', count(*), 'sum', sum(qty)), 'nodes', json_agg(json_build_object('order', order_id) order by order_id, n))
    from (select * from lines where exists (select 1 from products p where p.id = lines.sku and ('true') and p.name = $1)) b; -- with 'Product ' + md5(77 + i)[:10]
-- name: hasura-insert-with-check rollback
with added as (insert into lines values ($1, 3, $2, 1, 10) returning *, exists (select 1 from orders o where o.id = lines.order_id and o.user_id = $3) as allowed)
    select json_build_object('affected_rows', (select count(*) from added)), (select coalesce(bool_and(allowed), true) from added); -- with 101 + 101 * i, 7, 1
-- name: login
select u.id, coalesce(p.settings, '{}'), array(select t.slug || ':' || m.role from memberships m join teams t on t.id = m.team_id where m.user_id = u.id order by t.id)
    from users u left join profiles p on p.user_id = u.id where (lower(u.email) = lower(trim($1)) or u.name = $1) and u.active; -- with f' User{77 + i}@example.org'
-- name: chain-of-approvers
with recursive chain as (select id, boss, array[id] as path from users where id = $1 union all select u.id, u.boss, path || u.id from chain c join users u on u.id = c.boss where u.id <> all (path))
    select id, array_to_string(path, '/') from chain order by cardinality(path); -- with 9000 + i
-- name: bought-together
select b.sku, count(*) from lines a join lines b on b.order_id = a.order_id and b.sku <> a.sku where a.sku = $1
    and b.sku not in (select sku from lines join orders on id = order_id where user_id = $2) group by 1 order by 2 desc, 1 limit 5; -- with 77 + i, 77
-- name: teams-with-all-members
select team_id from memberships where user_id = any($1::bigint[]) group by team_id having count(distinct user_id) = cardinality($1); -- with array([77 + 2 * i, 301, 501])
-- name: previous-and-next
(select 'previous', id from comments where deleted is null and created < $1 order by created desc, id desc limit 1)
    union all (select 'next', id from comments where deleted is null and created > $1 order by created, id limit 1); -- with f'2024-01-20 10:{i:02}'
-- name: latest-by-self-join
select a.subject_id, a.body from comments a left join comments b on (b.subject_type, b.subject_id) = (a.subject_type, a.subject_id) and b.id > a.id
    where b.id is null and a.subject_type = 'Product' and a.subject_id = any($1); -- with array(range(77 + i, 97 + i))
-- name: unread-counts
select s.id, count(c.id) from (values ($1::bigint, $4::timestamp), ($2, $4), ($3, $5)) s (id, seen)
    left join comments c on c.subject_type = 'Order' and c.subject_id = s.id and c.created > s.seen group by s.id; -- with 77 + i, 300, 900, '2024-01-10', '2024-02-01'
-- name: sort-chosen-by-parameter
select id, total from orders where user_id = $1 and status = coalesce($2, status) order by case when $3 = 'total' then total end desc, case when $3 = 'date' then created end desc, id limit 20;
    -- with 1, None, ['total', 'date'][i % 2]
-- name: free-slots
select s from generate_series($1::bigint, $1 + 200, 2) s where not exists (select from bookings where during && int8range(s, s + 3)) order by s limit 10; -- with 1000 + i
-- name: search-with-snippet
select d.id, ts_headline('simple', d.title, 'report'::tsquery), u.email from websearch_to_tsquery('simple', $1) q, docs d join users u on u.id = (d.body -> 'owner' ->> 'id')::bigint
    where d.words @@ q and not d.tags @> '{u3}' order by d.id desc limit 10; -- with f'w{77 + i} or w500 -x2'
-- name: price-a-cart
select c.place, p.name, p.stock >= c.qty, discounted(p.price * c.qty), sum(p.price * c.qty) over () from unnest($1::int[], $2::int[]) with ordinality c (sku, qty, place)
    left join products p on p.id = c.sku order by c.place; -- with array([77 + i, 5, 900, -1]), '{1,9,2,1}'
-- name: similar-price
select q.id, q.price from products p join products q on q.category_id = p.category_id and q.id <> p.id where p.id = $1 and q.stock > 0 order by abs(q.price - p.price), q.id limit 4; -- with 77 + i
-- name: checkout rollback
with taken as (update products p set stock = stock - c.qty from unnest($1::int[], $2::int[]) c (sku, qty) where p.id = c.sku and stock >= c.qty returning p.id, c.qty, p.price),
    head as (insert into orders select -1, $3, 'open', sum(qty * price), '2024-03-01', $4 from taken returning id)
    insert into lines select head.id, row_number() over (order by taken.id), taken.id, qty, price from head, taken returning *; -- with array([10 + i, 200, 300]), '{1,2,3}', 77, md5(-1)
-- name: insert-or-select rollback
with added as (insert into users values (-1, $1, 'New', 1, '2024-03-01', null, true) on conflict (lower(email)) do nothing returning id)
    select id, true from added union all select id, false from users where lower(email) = lower($1); -- with f'user{77 + i}@example.org'
-- name: rate-limited-insert rollback
insert into events select -1, $2::date, 1, $1::bigint, 'reset' where (select count(*) from events where user_id = $1 and at > $2::date - 30 and at <= $2) < 10 returning *; -- with 77 + i, '2025-06-15'
-- name: toggle-membership rollback
with removed as (delete from memberships where team_id = $1 and user_id = $2 returning 1)
    insert into memberships select -1, $1, $2, 'member' where not exists (select from removed) returning user_id; -- with 1, 77 + i
-- name: append-line rollback
insert into lines values ($1, (select coalesce(max(n), 0) + 1 from lines where order_id = $1), $2, 1, (select price from products where id = $2)) returning n, price; -- with 77 + i, 7
-- name: return-old-value rollback
update profiles p set settings = jsonb_set(p.settings, $2, $3) from (select user_id, settings from profiles where user_id = $1 for update) was where p.user_id = was.user_id
    returning was.settings, p.settings; -- with 77 + 5 * i, '{mail,weekly}', 'true'
-- name: leave-unless-last-admin rollback
delete from memberships m where user_id = $1 and (role <> 'admin' or exists (select 1 from memberships o where o.team_id = m.team_id and o.role = 'admin' and o.id <> m.id))
    returning (select slug from teams where id = m.team_id); -- with 77 + 11 * i
-- name: extend-booking rollback
update bookings b set during = int8range(lower(during), upper(during) + $2) where id = $1
    and not exists (select 1 from bookings o where o.id <> b.id and o.during && int8range(upper(b.during), upper(b.during) + $2)) returning during; -- with 77 + i, 3
