-- Shapes of Active Record. It prepares most reads, with LIMIT as a parameter. It does not prepare writes, IN lists and SQL fragments.
-- protocol: prepared

-- name: find
select users.* from users where users.id = $1 limit $2; -- with 77 + i, 1
-- name: find-by
select memberships.* from memberships where memberships.user_id = $1 and memberships.team_id = $2 limit $3; -- with 77 + 2 * i, 1, 1
-- name: last
select orders.* from orders order by orders.id desc limit $1; -- with 1
-- name: first-of-association
select orders.* from orders where orders.user_id = $1 order by orders.id asc limit $2; -- with 77 + i, 1
-- name: latest-of-large-association
select orders.* from orders where orders.user_id = $1 order by orders.created desc limit $2; -- with 1, 20
-- name: page-of-common-status
select orders.* from orders where orders.status = $1 order by orders.created desc limit $2 offset $3; -- with 'done', 25, 50
-- name: page-of-absent-status
select orders.* from orders where orders.status = $1 order by orders.created desc limit $2 offset $3; -- with 'disputed', 25, 0
-- name: validate-uniqueness unnamed
select 1 as one from users where lower(users.email) = lower($1) and users.id != $2 limit $3; -- with f'USER{77 + i}@example.org', 77 + i, 1
-- name: exists unnamed
select 1 as one from orders where orders.user_id = $1 limit $2; -- with 77 + i, 1
-- name: sum
select sum(orders.total) from orders where orders.user_id = $1; -- with 77 + i
-- name: maximum
select max(orders.created) from orders where orders.user_id = $1; -- with 1
-- name: through
select teams.* from teams inner join memberships on teams.id = memberships.team_id where memberships.user_id = $1; -- with 77 + i
-- name: through-large-team
select users.* from users inner join memberships on users.id = memberships.user_id where memberships.team_id = $1 order by users.name asc limit $2; -- with 1, 25
-- name: through-two-tables
select distinct products.* from products inner join lines on products.id = lines.sku inner join orders on lines.order_id = orders.id where orders.user_id = $1; -- with 77 + i
-- name: feed
select comments.* from comments where comments.deleted is null and comments.user_id in (select memberships.user_id from memberships where memberships.team_id = $1)
    order by comments.created desc limit $2; -- with 7 + i, 20
-- name: polymorphic
select comments.* from comments where comments.subject_id = $1 and comments.subject_type = $2; -- with 77 + i, 'Product'
-- name: soft-delete-scope
select comments.* from comments where comments.deleted is null order by comments.created desc limit $1; -- with 25
-- name: preload-polymorphic unnamed
select comments.* from comments where comments.subject_type = $1 and comments.subject_id in ({{2..26, $#}}); -- with 'Order', *range(77 + i, 102 + i)
-- name: eager-load-ids unnamed
select distinct users.name as alias_0, users.id from users left outer join orders on orders.user_id = users.id where orders.status = $1 order by users.name asc limit $2; -- with 'done', 20
-- name: eager-load-rows unnamed
select users.id as t0_r0, users.email as t0_r1, orders.id as t1_r0, orders.total as t1_r1 from users left outer join orders on orders.user_id = users.id
    where orders.status = $1 and users.id in ({{2..21, $#}}) order by users.name asc, orders.id asc; -- with 'done', *range(77 + i, 97 + i)
-- name: eager-load-count
select count(distinct users.id) from users left outer join orders on orders.user_id = users.id where orders.status = $1; -- with 'open'
-- name: where-missing
select users.* from users left outer join profiles on profiles.user_id = users.id where profiles.user_id is null order by users.id asc limit $1; -- with 25
-- name: find-each
select users.* from users where users.active = $1 and users.id > $2 order by users.id asc limit $3; -- with True, 5000 + i, 1000
-- name: group-count unnamed
select count(*) as count_all, orders.status as orders_status from orders group by orders.status;
-- name: count-of-page unnamed
select count(*) from (select 1 as one from orders limit $1 offset $2) subquery_for_count; -- with 25, 100
-- name: subquery-or-column unnamed
select users.id from users where (users.id in (select orders.user_id from orders where orders.status = $1) or users.boss = $2); -- with 'open', 77 + i
-- name: fragment unnamed
select products.* from products where (price between 10 and 50 and stock > 0) order by lower(name), id limit $1; -- with 25
-- name: columns-of-table simple
select a.attname, format_type(a.atttypid, a.atttypmod), pg_get_expr(d.adbin, d.adrelid), a.attnotnull, col_description(a.attrelid, a.attnum) from pg_attribute a
    left join pg_attrdef d on d.adrelid = a.attrelid and d.adnum = a.attnum left join pg_type t on t.oid = a.atttypid
    where a.attrelid = 'orders'::regclass and a.attnum > 0 and not a.attisdropped order by a.attnum;
-- name: primary-key-of-table simple
select a.attname from (select indrelid, indkey, generate_subscripts(indkey, 1) as place from pg_index where indrelid = 'lines'::regclass and indisprimary) k
    join pg_attribute a on a.attrelid = k.indrelid and a.attnum = k.indkey[k.place] order by k.place;
-- name: create unnamed
begin;
insert into comments (id, user_id, subject_type, subject_id, body, created) values ({{1..6, $#}}) returning id; -- with -1 - i, 77, 'Order', 5, 'Thanks', '2024-01-05'
commit;
untimed delete from comments where id < 0 returning *;
-- name: lock-and-count unnamed rollback
select products.* from products where products.id = $1 limit $2 for update; -- with 77 + i, 1
update products set stock = coalesce(stock, 0) + $1 where products.id = $2; -- with 1, 77 + i
-- name: upsert-all simple rollback
insert into counters (k, n) values {{451..550, (#, $1)}} on conflict (k) do update set n = excluded.n returning k; -- with i
-- name: update-all unnamed rollback
update orders set note = $1 where orders.id in (select orders.id from orders inner join users on users.id = orders.user_id where users.boss = $2); -- with 'checked', 77 + i
-- name: delete-batch unnamed rollback
delete from comments where comments.id in (select comments.id from comments where comments.subject_type = $1 order by comments.id asc limit $2); -- with 'Order', 200
