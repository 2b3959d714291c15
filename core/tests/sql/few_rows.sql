select amount from stock, users where id = $1 and shop = id and item = 5 -- 1
select sum(amount) from orders, stock where id between $1 and $1 + 20 and shop = 1 and item = buyer -- 50
select id from orders where (created, id) > ($1, $2) order by created, id limit 20 -- '2024-09-01', 5
select * from stock where (shop, item) < ($1, $2) order by shop desc, item desc limit 20 -- 1, 2000
select id from orders where ($1::int is null or buyer = $1) order by id limit 10 -- 77
select id from orders where buyer = $1 or ref = $2 order by id -- 77, -5
select o.id from users u join orders o on buyer = u.id where upper(email) = $1 order by 1 -- 'U77'
select id from orders where state = $1 order by created desc limit $2 -- 'done', 25
select id from orders where state = $1 order by created desc limit $2 -- 'open', 25
select total from orders order by created limit 5 offset $1 -- 9000
select email from users u left join orders on buyer = u.id where ref = $1 -- -9
select sum(total) from orders left join users u on u.id = buyer where orders.id < $1 -- 350
select id from orders where id >= (select id from orders where ref = $1) order by id limit 5 -- -9000
select sum(total) from orders where buyer in (select id from users where email like $1) -- 'u299%'
select sum(amount) from stock where item = $1 -- 77
select buyer, sum(total) from orders group by buyer order by buyer limit $1 -- 5
select id from orders order by buyer desc, total, id limit $1 -- 10
select distinct on (buyer) id from orders order by buyer, id limit $1 -- 10
select * from (select id from orders union all select id from users) s order by id desc limit $1 -- 5
select * from (select buyer from orders union select id from users) s where buyer = $1 -- 5
select n from users join (select buyer, count(*) n from orders group by 1) s on buyer = id where id = $1 -- 7
select count(*) from orders where created > $1::timestamptz -- '2025-05-13 12:00+05'
select email from users order by upper(email) limit $1 -- 3
select sum((select sum(total) from orders where buyer = country)) from users where id < $1 -- 100
update orders set total = total where id in (select id from orders where buyer = $1) -- 7
update orders set total = total where exists (select from users where id = buyer and email = $1) -- 'u7'
update orders set total = total where id = (select id from orders where state = $1 order by id limit 1 for update skip locked) returning id -- 'open'
