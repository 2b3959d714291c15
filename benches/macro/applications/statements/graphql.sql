-- Shapes of PostGraphile: one statement builds the JSON of a whole request. It prepares queries, but not mutations.
-- protocol: prepared

-- name: request-with-claims
begin;
select set_config($1, $2, true); -- with 'jwt.claims.user_id', 77 + i
select to_json(u.email) from users as u where (u.id = nullif(current_setting('jwt.claims.user_id', true), '')::bigint) and (true) and (true);
commit;
-- name: node-with-parent
select to_json((o.total)::text), to_json((select json_build_object('email'::text, (u.email)) from users as u where (o.user_id = u.id) and (true) and (true)))
    from orders as o where (o.id = $1) and (true) and (true); -- with 77 + i
-- name: chain-of-parents
select to_json((select json_build_object('name'::text, p.name, 'category'::text, (select json_build_object('name'::text, c.name, 'parent'::text,
    (select json_build_object('name'::text, d.name) from categories as d where (c.parent_id = d.id))) from categories as c where (p.category_id = c.id)))
    from products as p where (l.sku = p.id))) from lines as l where (l.order_id = $1) and (l.n = $2); -- with 77 + i, 1
-- name: first-page-with-total
with page as (select to_json(json_build_object('id'::text, (o.id)::text, 'created'::text, o.created)) as nodes
    from (select o.* from orders as o where (o.status = $1) and (true) order by o.id asc limit 25) o), list as (select json_agg(to_json(page)) as data from page)
    select coalesce((select data from list), '[]'::json), (select json_build_object('totalCount'::text, count(1)) from orders as o where (o.status = $1)); -- with 'returned'
-- name: page-after-key
with page as (select to_json(json_build_object('total'::text, (o.total)::text)) as nodes, to_json(json_build_array('key', json_build_array(o.id))) as place
    from (select o.* from orders as o where ('key' = $1 and ((o.id > $2) or (o.id = $2 and false))) order by o.id asc limit 25) o),
    list as (select json_agg(to_json(page)) as data from page) select coalesce((select data from list), '[]'::json); -- with 'key', {{300000}} + i
-- name: page-after-name-has-next
with page as (select to_json(json_build_object('email'::text, u.email)) as edges, to_json(json_build_array(u.name, u.id)) as place
    from (select u.* from users as u where (u.name > $1 or (u.name = $1 and (u.id > $2 or (u.id = $2 and false)))) order by u.name asc, u.id asc limit 25) u),
    list as (select json_agg(to_json(page)) as data from page)
    select coalesce((select data from list), '[]'::json), exists(select 1 from users as u where (u.name > $1 or (u.name = $1 and (u.id > $2 or (u.id = $2 and false))))
    and json_build_array(u.name, u.id)::text not in (select place::text from page)); -- with md5(77), 77
-- name: last-children
select to_json((with page as (select to_json(json_build_object('total'::text, (o.total)::text)) as nodes
    from (with tail as (select o.* from orders as o where (o.user_id = u.id) order by o.id desc limit 5) select * from tail order by (row_number() over (partition by 1)) desc) o),
    list as (select json_agg(to_json(page)) as data from page) select json_build_object('data'::text, coalesce((select data from list), '[]'::json))))
    from users as u where (u.id = $1); -- with 77 + i
-- name: page-with-parents
with page as (select to_json(json_build_object('body'::text, c.body, 'user'::text, (select json_build_object('email'::text, u.email, 'profile'::text,
    (select json_build_object('settings'::text, p.settings) from profiles as p where (p.user_id = u.id))) from users as u where (c.user_id = u.id)))) as nodes
    from (select c.* from comments as c where (true) order by c.id desc limit 50) c) select coalesce((select json_agg(to_json(page)) from page), '[]'::json);
-- name: page-with-counts
with page as (select to_json(json_build_object('orders'::text, (select json_build_object('totalCount'::text, count(1)) from orders as o where (o.user_id = u.id)),
    'comments'::text, (select json_build_object('totalCount'::text, count(1)) from comments as c where (c.user_id = u.id)))) as nodes
    from (select u.* from users as u where (u.country = $1) order by u.id asc limit 25) u) select coalesce((select json_agg(to_json(page)) from page), '[]'::json); -- with 2 + i
-- name: three-levels
with people as (select json_build_object('email'::text, u.email, 'orders'::text, (
        with bought as (select json_build_object('ref'::text, o.ref, 'lines'::text, (
            with items as (select json_build_object('qty'::text, l.qty) as nodes from (select l.* from lines as l where (l.order_id = o.id) order by l.order_id asc, l.n asc) l)
            select coalesce((select json_agg(to_json(items)) from items), '[]'::json))) as nodes
        from (select o.* from orders as o where (o.user_id = u.id) order by o.created desc, o.id asc limit 3) o)
        select coalesce((select json_agg(to_json(bought)) from bought), '[]'::json))) as nodes
    from (select u.* from users as u order by u.name asc, u.id asc limit 10) u) select coalesce((select json_agg(to_json(people)) from people), '[]'::json);
-- name: many-to-many
select to_json((with page as (select json_build_object('role'::text, m.role, 'user'::text, (select json_build_object('name'::text, u.name) from users as u where (m.user_id = u.id))) as nodes
    from (select m.* from memberships as m where (m.team_id = t.id) order by m.id asc limit 20) m) select json_agg(to_json(page)) from page))
    from teams as t where (t.slug = $1); -- with f'team-{7 + i}'
-- name: computed-column
with page as (select json_build_object('spent'::text, (select to_json((s)::text) from users_spent(u) as s where (true))) as nodes
    from (select u.* from users as u order by u.name asc limit 25) u) select coalesce((select json_agg(to_json(page)) from page), '[]'::json);
-- name: function-as-connection
with page as (select to_json(json_build_object('id'::text, (o.id)::text)) as nodes from orders_since($1) as o where (true) order by o.created limit 25)
    select coalesce((select json_agg(to_json(page)) from page), '[]'::json); -- with '2024-01-20'
-- name: large-page
with page as (select to_json(json_build_object('title'::text, d.title, 'body'::text, d.body, 'tags'::text, d.tags)) as nodes from (select d.* from docs as d order by d.id asc limit 1000) d)
    select coalesce((select json_agg(to_json(page)) from page), '[]'::json);
-- name: mutation unnamed rollback
savepoint mutation;
with changed as (update orders set note = $1 where (id = $2) returning *) select (case when changed is null then null else changed end)::text from changed; -- with 'gift', 77 + i
release savepoint mutation;
-- name: mutation-result unnamed
with changed as (select (line::memberships).* from unnest(($1)::text[]) line)
    select to_json(json_build_object('role'::text, m.role, 'team'::text, (select json_build_object('slug'::text, t.slug) from teams as t where (m.team_id = t.id)))) from changed as m;
    -- with '{"(7,9,7,member)"}'
