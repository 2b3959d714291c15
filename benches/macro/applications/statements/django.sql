-- Shapes of Django's ORM and its admin pages. Django puts the values into the text.
-- protocol: simple

-- name: get
select users.id, users.email, users.name, users.created from users where users.id = $1 limit 21; -- with 77 + i
-- name: get-by-uuid
select orders.* from orders where orders.ref = $1::uuid limit 21; -- with md5(77 + i)
-- name: iexact
select 1 as a from users where upper(users.email::text) = upper($1) limit 1; -- with f'new{i}@example.org'
-- name: startswith
select users.id, users.email from users where users.email::text like $1 order by users.email asc limit 20; -- with f'User{177 + i}%'
-- name: admin-search
select users.* from users where (upper(users.email::text) like upper($1) or upper(users.name::text) like upper($1)) order by users.id desc limit 100; -- with f'%{770 + i}%'
-- name: admin-count
select count(*) as __count from orders;
-- name: admin-page
select orders.*, users.* from orders inner join users on (orders.user_id = users.id) order by orders.created desc, orders.id desc limit 100 offset $1; -- with 200 + i
-- name: admin-filter-choices
select distinct orders.status from orders order by orders.status asc;
-- name: admin-date-bounds
select min(orders.created) as first, max(orders.created) as last from orders;
-- name: admin-months
select distinct date_trunc('month', orders.created at time zone 'UTC') as datetimefield from orders where orders.created is not null order by 1 asc;
-- name: select-related-seven-tables
select lines.*, orders.status, users.email, t4.email, profiles.bio, products.name, categories.name from lines inner join orders on (lines.order_id = orders.id)
    inner join users on (orders.user_id = users.id) left outer join users t4 on (users.boss = t4.id) left outer join profiles on (users.id = profiles.user_id)
    inner join products on (lines.sku = products.id) inner join categories on (products.category_id = categories.id) where orders.user_id = $1; -- with 77 + i
-- name: prefetch
select orders.* from orders where orders.user_id in ({{1..50, $#}}); -- with *range(77 + i, 577 + i, 10)
-- name: prefetch-many-to-many
select (memberships.team_id) as _prefetch_related_val_team_id, users.* from users inner join memberships on (users.id = memberships.user_id)
    where memberships.team_id in ({{1..10, $#}}); -- with *range(7 + i, 17 + i)
-- name: prefetch-slice
select col1, col2, col3 from (select * from (select orders.id as col1, orders.user_id as col2, orders.created as col3,
    row_number() over (partition by orders.user_id order by orders.created desc) as qual0 from orders where orders.user_id in ({{1..20, $#}}) order by orders.created desc) qualify
    where (qual0 > 0 and qual0 <= 3)) qualify_mask order by col3 desc; -- with *range(77 + i, 97 + i)
-- name: in-bulk
select orders.id, orders.total from orders where orders.id in ({{1..1000, $#}}); -- with *range(1 + i, 50001 + i, 50)
-- name: exclude-related
select users.* from users where not (exists(select 1 as a from orders u1 where (u1.status = 'returned' and u1.user_id = (users.id)) limit 1)) order by users.name asc limit 25;
-- name: exclude-subquery
select count(*) as __count from users where not (users.id in (select u0.user_id from orders u0 where u0.status = 'open'));
-- name: related-isnull
select count(*) as __count from users left outer join orders on (users.id = orders.user_id) where orders.id is null;
-- name: chained-filters-distinct
select count(*) from (select distinct users.id as col1, users.email as col2 from users inner join orders on (users.id = orders.user_id) inner join orders t3 on (users.id = t3.user_id)
    where (orders.status = 'open' and t3.total > $1)) subquery; -- with 1000 + i
-- name: or-across-tables
select orders.id from orders inner join users on (orders.user_id = users.id) where (users.name = $1 or orders.ref = $1::uuid); -- with md5(77 + i)
-- name: annotate-count-page
select users.id, users.email, count(orders.id) as n from users left outer join orders on (users.id = orders.user_id) group by users.id order by users.id asc limit 25;
-- name: annotate-filtered-count
select count(*) from (select users.id as col1 from users left outer join orders on (users.id = orders.user_id) group by 1
    having count(orders.id) filter (where (orders.status = 'returned')) > 1) subquery;
-- name: annotate-two-relations
select users.id, count(distinct orders.id), count(distinct comments.id) from users left outer join orders on (users.id = orders.user_id)
    left outer join comments on (users.id = comments.user_id) where users.boss = $1 group by users.id; -- with 77 + i
-- name: annotate-subquery
select users.id, (select u0.total from orders u0 where u0.user_id = (users.id) order by u0.created desc limit 1) as latest from users order by users.name asc limit 50;
-- name: annotate-exists
select products.id, exists(select 1 as a from lines u0 where u0.sku = (products.id) limit 1) as sold from products where products.category_id = $1; -- with 7 + i
-- name: sum-of-one-date
select sum(orders.total) as total__sum from orders where (orders.created at time zone 'Europe/Berlin')::date = '2024-01-20'::date;
-- name: sales-by-category
select categories.name, sum((lines.qty * lines.price)) as sales from lines inner join orders on (lines.order_id = orders.id) inner join products on (lines.sku = products.id)
    inner join categories on (products.category_id = categories.id) where orders.created between '2024-01-10'::timestamptz and '2024-01-12'::timestamptz group by 1 order by 2 desc, 1 limit 10;
-- name: distinct-on
select distinct on (orders.user_id) orders.* from orders order by orders.user_id asc, orders.created desc limit 50;
-- name: union
(select users.id as col1, users.email as col2 from users where users.boss = $1) union (select users.id, users.email from users where users.name = $2) order by col1 asc; -- with 77 + i, md5(i)
-- name: json-path-equals
select docs.id, docs.body from docs where (docs.body #> '{owner,id}') = $1::jsonb; -- with str(77 + i)
-- name: json-has-key
select docs.id, docs.body from docs where docs.body ? $1; -- with f'flag{77 + i}'
-- name: search-rank
select docs.id, ts_rank(docs.words, plainto_tsquery('simple'::regconfig, $1)) as rank from docs where docs.words @@ (plainto_tsquery('simple'::regconfig, $1))
    order by 2 desc, docs.id asc limit 10; -- with f'x{i % 13}'
-- name: select-for-update rollback
select orders.*, users.email from orders inner join users on (orders.user_id = users.id) where orders.id = $1 limit 21 for update of orders; -- with 77 + i
-- name: save-all-columns rollback
update users set email = $2, name = $3, country = 3, created = '2024-05-01'::timestamptz, boss = 19, active = true where users.id = $1; -- with 77 + i, f'User{77 + i}@example.org', md5(77 + i)
-- name: update-through-join rollback
update orders set total = (orders.total + 1) where orders.id in (select u0.id from orders u0 inner join users u1 on (u0.user_id = u1.id) where u1.name = $1); -- with md5(77 + i)
-- name: bulk-create rollback
insert into counters (k, n) select * from unnest(($1::int4[])::integer[], ($1::int8[])::bigint[]) on conflict (k) do update set n = excluded.n; -- with array(range(401, 601))
untimed select sum(n) from counters;
-- name: bulk-update rollback
update products set stock = (case {{1..100 when (products.id = #) then $#}} else null end)::integer where products.id in ({{1..100, #}}); -- with *range(i, 100 + i)
untimed select id, stock from products where id <= 101;
-- name: get-or-create rollback
select teams.* from teams where teams.slug = $1 limit 21; -- with f'new-{i}'
savepoint s1;
insert into teams (id, slug, plan) values (0, $1, 'free') returning teams.id; -- with f'new-{i}'
release savepoint s1;
-- name: delete-with-dependents rollback
delete from memberships where memberships.team_id in ($1); -- with 77 + i
delete from teams where teams.id in ($1); -- with 77 + i
