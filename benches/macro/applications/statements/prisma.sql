-- Shapes of Prisma Client with both strategies for relations, `query` and `join`. Its adapter for node-postgres does not name statements.
-- protocol: unnamed

-- name: find-unique
select t0.id, t0.email, t0.name from public.users as t0 where (t0.id = $1 and 1=1) limit $2; -- with 77 + i, 1
-- name: find-many
select public.users.id, public.users.email from public.users where 1=1 order by public.users.id asc limit $1 offset $2; -- with 25, 500 + i
-- name: find-by-compound-keys
select lines.* from lines where ({{1..19 (lines.order_id = $# and lines.n = $21) or}} (lines.order_id = $20 and lines.n = $21)) offset $22; -- with *range(77 + i, 20077 + i, 1000), 2, 0
-- name: include-by-query
select orders.id, orders.user_id, orders.total from orders where orders.user_id in ({{1..25, $#}}) order by orders.id asc offset $26; -- with *range(77 + i, 102 + i), 0
-- name: include-many-by-join
select t0.id, r.data as orders from users as t0 left join lateral (select coalesce(jsonb_agg(data), '[]') as data from (select t3.data from (
    select jsonb_build_object('id', t2.id::text, 'status', t2.status) as data, t2.id from (select t1.* from orders as t1 where t0.id = t1.user_id) as t2
    ) as t3 order by t3.id asc limit $1) as t4) as r on true order by t0.name asc limit $2; -- with 3, 20
-- name: include-one-by-join
select t0.id, t0.total, r.data from orders as t0 left join lateral (select jsonb_build_object('id', t1.id::text, 'email', t1.email) as data from users as t1
    where t0.user_id = t1.id limit $1) as r on true order by t0.created desc limit $2; -- with 1, 50
-- name: include-two-levels
select t0.id, r.data from orders as t0 left join lateral (select coalesce(jsonb_agg(data), '[]') as data from (select jsonb_build_object('qty', t2.qty, 'product', p.data) as data
    from (select t1.* from lines as t1 where t0.id = t1.order_id) as t2
    left join lateral (select jsonb_build_object('name', t3.name) as data from products as t3 where t2.sku = t3.id limit $1) as p on true
    order by t2.n asc) as t4) as r on true where t0.user_id = $2; -- with 1, 77 + i
-- name: include-count
select t0.id, jsonb_build_object('orders', coalesce(t1.n, 0)) from users as t0 left join lateral (select count(*) as n from orders as t2 where t0.id = t2.user_id) as t1 on true
    order by t0.name asc limit $1; -- with 25
-- name: order-by-count
select t0.id, t0.email from users as t0 left join (select orders.user_id, count(*) as n from orders where 1=1 group by orders.user_id) as c on (t0.id = c.user_id)
    order by coalesce(c.n, $1) desc, t0.id asc limit $2; -- with 0, 10
-- name: order-by-relation
select t0.id from comments as t0 left join users as j1 on (j1.id) = (t0.user_id) order by j1.name asc, t0.id asc limit $1; -- with 25
-- name: some
select t0.id, t0.email from users as t0 where exists(select t1.user_id from orders as t1 where (t1.status = $1 and (t0.id) = (t1.user_id) and t1.user_id is not null))
    order by t0.id asc limit $2; -- with 'open', 20
-- name: some-nested
select t0.id from users as t0 where exists(select t1.user_id from orders as t1 where (exists(select t2.order_id from lines as t2
    where (t2.sku = $1 and (t1.id) = (t2.order_id) and t2.order_id is not null)) and (t0.id) = (t1.user_id) and t1.user_id is not null)); -- with 77 + i
-- name: every
select t0.id from users as t0 where not exists(select t1.user_id from orders as t1 where ((not t1.status = $1) and (t0.id) = (t1.user_id) and t1.user_id is not null))
    order by t0.id asc limit $2; -- with 'done', 20
-- name: none
select t0.id from products as t0 where not exists(select t1.sku from lines as t1 where (1=1 and (t0.id) = (t1.sku) and t1.sku is not null));
-- name: owner-or-member
select t0.id from orders as t0 where (t0.id = $1 and (t0.user_id = $2 or exists(select t1.user_id from memberships as t1 where (t1.team_id = $3 and (t0.user_id) = (t1.user_id)))))
    limit $4; -- with 77 + i, 5, 1, 1
-- name: filter-by-parent
select t0.id, t0.total from orders as t0 left join users as j1 on (j1.id) = (t0.user_id) where (j1.email::text like ($1 || '%') and (j1.id is not null)); -- with f'User{1770 + i}'
-- name: cursor
select orders.* from orders where orders.id >= (select orders.id from orders where (orders.id) = ($1)) order by orders.id asc limit $2 offset $3; -- with {{300000}} + i, 20, 1
-- name: cursor-two-columns
select users.id, users.name from users where ((users.name = (select users.name from users where (users.id) = ($1)) and users.id >= (select users.id from users where (users.id) = ($2)))
    or (users.name > (select users.name from users where (users.id) = ($3)))) order by users.name asc, users.id asc limit $4 offset $5; -- with 77, 77, 77, 20, 1
-- name: contains-insensitive
select t0.id, t0.name from products as t0 where t0.name ilike ('%' || $1 || '%') order by t0.id asc limit $2; -- with md5(i)[:3], 20
-- name: count
select count(*) from (select orders.id from orders where orders.status = $1 offset $2) as sub; -- with 'returned', 0
-- name: aggregate
select sum(total), avg(total), max(total) from (select orders.total from orders where (orders.created >= $1 and orders.created < $2) offset $3) as sub; -- with '2024-01-08', '2024-01-15', 0
-- name: group-by
select sum(lines.qty), lines.sku from lines where 1=1 group by lines.sku having count(*) > $1 order by sum(lines.qty) desc, lines.sku asc limit $2 offset $3; -- with 5, 10, 0
-- name: json-path
select t0.user_id from profiles as t0 where (t0.settings #> array[$1, $2]::text[])::jsonb::jsonb = $3 order by t0.user_id asc limit $4; -- with 'mail', 'weekly', 'true', 50
-- name: array-has
select t0.id, t0.tags from docs as t0 where t0.tags @> $1 order by t0.id asc limit $2; -- with array([f't{77 + i}']), 20
-- name: upsert rollback
insert into counters (k, n) values ($1, $2) on conflict (k) do update set n = (counters.n + $3) where (counters.k = $4 and 1=1) returning counters.k, counters.n; -- with 7 + i, 1, 2, 7 + i
-- name: create-many rollback
insert into memberships (id, team_id, user_id, role) values {{1..100, (-#, $101, $#, $102)}} on conflict do nothing; -- with *range(77 + i, 177 + i), 1, 'member'
-- name: create-nested rollback
insert into orders (id, user_id, status, total, created, ref) values ({{1..6, $#}}) returning orders.id; -- with 0, 77 + i, 'open', 30, '2024-01-05', md5(0)
insert into lines (order_id, n, sku, qty, price) values {{1..3, ($4, #, $#, 1, 10)}}; -- with 7, 70, 700, 0
select t0.* from orders as t0 where t0.id = $1 limit $2; -- with 0, 1
-- name: update rollback
update orders set status = $1 where (orders.id = $2 and 1=1) returning orders.id, orders.status, orders.total; -- with 'returned', 77 + i
-- name: update-document rollback
update docs set body = $1, tags = $2 where (docs.id = $3 and 1=1) returning docs.id, docs.body; -- with '{"kind": "new"}', '{a,b}', 77 + i
-- name: delete-by-parent rollback
delete from orders where exists(select t0.id from users as t0 where (t0.email = $1 and (orders.user_id) = (t0.id) and t0.id is not null)); -- with f'User{77 + i}@example.org'
