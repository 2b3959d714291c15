-- Scripts of pgbench for schema.sql. The first line of each has its name, and then its options. `beside` runs at the leader of s0.

-- connect, select 1 | -C -Msimple
select 1;

-- select 1
select 1;

-- point read
\set u random(1, 2000)
select name from users where id = :u;

-- point read, unnamed statement | -Mextended
\set u random(1, 2000)
select name from users where id = :u;

-- point read, as text | -Msimple
\set u random(1, 2000)
select name from users where id = :u;

-- point read with LIMIT 1
\set u random(1, 2000)
select name from users where id = :u limit 1;

-- unique index look-up
\set u random(1, 2000)
select name from users where email = 'u' || :u;

-- small join
\set p random(1, 2000)
select c.body, u.name from comments c join users u on u.id = c.user_id where c.post_id = :p;

-- ORDER BY id LIMIT 20
\set p random(1, 2000)
select * from posts where id > :p order by id limit 20;

-- 20 rows with a subquery
\set p random(1, 2000)
select id, (select count(*) from comments c where c.post_id = p.id) from posts p where id > :p order by id limit 20;

-- insert
insert into events (body) values ('x');

-- update by key
\set u random(1, 2000)
update users set visits = visits + 1 where id = :u;

-- insert, 2 references, unique
\set u random(1, 2000)
\set p random(1, 2000)
insert into comments (post_id, user_id, body) values (:p + 2000, :u, 'y') returning id;

-- the same in a block
\set u random(1, 2000)
\set p random(1, 2000)
begin;
insert into comments (post_id, user_id, body) values (:p + 2000, :u, 'y') returning id;
commit;

-- 20 such rows in a block
\set u random(1, 2000)
\set p random(1, 2000)
begin;
insert into comments (post_id, user_id) select 2001 + (:p + n) % 2000, 1 + (:u + n) % 2000 from generate_series(1, 20) n;
commit;

-- update of 20 rows
\set u random(1, 2000)
update accounts set balance = balance + 1 where id between :u and :u + 19;

-- upsert
\set u random(1, 2000)
insert into users (email) values ('u' || :u) on conflict (email) do update set visits = users.visits + 1;

-- delete with a cascade
\set p random(1, 2000)
delete from posts where id = :p;

-- queue, SKIP LOCKED
update jobs set state = 'taken' where id = (select id from jobs where state = 'new' order by id limit 1 for update skip locked) returning id;

-- TPC-B
\set u random(1, 2000)
\set p random(1, 2000)
\set b random(1, 2000)
begin;
update accounts set balance = balance + 1 where id = :u;
select balance from accounts where id = :u;
update tellers set balance = balance + 1 where id = :p;
update branches set balance = balance + 1 where id = :b;
insert into transfers values (:u, :p, :b, now());
commit;

-- TPC-B in a function
\set u random(1, 2000)
\set p random(1, 2000)
\set b random(1, 2000)
select pay(:u, :p, :b);

-- TPC-C payment
\set w random(1, 40)
\set d random(1, 10)
\set c random(1, 9)
\set a random(1, 5000)
\set l random(0, 2)
begin;
update warehouse set w_ytd = w_ytd + :a where w_id = :w returning w_name;
update district set d_ytd = d_ytd + :a where d_w_id = :w and d_id = :d returning d_name;
select c_id from customer where c_w_id = :w and c_d_id = :d and c_last = 'L' || :l order by c_first;
update customer set c_balance = c_balance - :a, c_ytd_payment = c_ytd_payment + :a where c_w_id = :w and c_d_id = :d and c_id = :c returning c_first;
insert into history values (:c, :d, :w, now(), :a, 'paid');
commit;

-- TPC-C new_order
\set w random(1, 40)
\set d random(1, 10)
\set c random(1, 9)
\set n random(1, 1000000000)
begin;
select c_discount, c_last, w_tax from customer, warehouse where w_id = :w and c_w_id = w_id and c_d_id = :d and c_id = :c;
update district set d_next_o_id = d_next_o_id + 1 where d_w_id = :w and d_id = :d returning d_next_o_id - 1;
insert into orders values (:w, :d, :n, :c, now(), null, 10);
insert into new_order values (:w, :d, :n);
\set i random(1, 10)
select i_price, i_name from item where i_id = :i;
update stock set s_quantity = case when s_quantity >= 15 then s_quantity - 5 else s_quantity + 86 end, s_ytd = s_ytd + 5 where s_w_id = :w and s_i_id = :i returning s_dist;
insert into order_line values (:w, :d, :n, 1, :i, null, 5, 25, 'x');
\set i random(11, 20)
select i_price, i_name from item where i_id = :i;
update stock set s_quantity = case when s_quantity >= 15 then s_quantity - 5 else s_quantity + 86 end, s_ytd = s_ytd + 5 where s_w_id = :w and s_i_id = :i returning s_dist;
insert into order_line values (:w, :d, :n, 2, :i, null, 5, 25, 'x');
\set i random(21, 30)
select i_price, i_name from item where i_id = :i;
update stock set s_quantity = case when s_quantity >= 15 then s_quantity - 5 else s_quantity + 86 end, s_ytd = s_ytd + 5 where s_w_id = :w and s_i_id = :i returning s_dist;
insert into order_line values (:w, :d, :n, 3, :i, null, 5, 25, 'x');
\set i random(31, 40)
select i_price, i_name from item where i_id = :i;
update stock set s_quantity = case when s_quantity >= 15 then s_quantity - 5 else s_quantity + 86 end, s_ytd = s_ytd + 5 where s_w_id = :w and s_i_id = :i returning s_dist;
insert into order_line values (:w, :d, :n, 4, :i, null, 5, 25, 'x');
\set i random(41, 50)
select i_price, i_name from item where i_id = :i;
update stock set s_quantity = case when s_quantity >= 15 then s_quantity - 5 else s_quantity + 86 end, s_ytd = s_ytd + 5 where s_w_id = :w and s_i_id = :i returning s_dist;
insert into order_line values (:w, :d, :n, 5, :i, null, 5, 25, 'x');
\set i random(51, 60)
select i_price, i_name from item where i_id = :i;
update stock set s_quantity = case when s_quantity >= 15 then s_quantity - 5 else s_quantity + 86 end, s_ytd = s_ytd + 5 where s_w_id = :w and s_i_id = :i returning s_dist;
insert into order_line values (:w, :d, :n, 6, :i, null, 5, 25, 'x');
\set i random(61, 70)
select i_price, i_name from item where i_id = :i;
update stock set s_quantity = case when s_quantity >= 15 then s_quantity - 5 else s_quantity + 86 end, s_ytd = s_ytd + 5 where s_w_id = :w and s_i_id = :i returning s_dist;
insert into order_line values (:w, :d, :n, 7, :i, null, 5, 25, 'x');
\set i random(71, 80)
select i_price, i_name from item where i_id = :i;
update stock set s_quantity = case when s_quantity >= 15 then s_quantity - 5 else s_quantity + 86 end, s_ytd = s_ytd + 5 where s_w_id = :w and s_i_id = :i returning s_dist;
insert into order_line values (:w, :d, :n, 8, :i, null, 5, 25, 'x');
\set i random(81, 90)
select i_price, i_name from item where i_id = :i;
update stock set s_quantity = case when s_quantity >= 15 then s_quantity - 5 else s_quantity + 86 end, s_ytd = s_ytd + 5 where s_w_id = :w and s_i_id = :i returning s_dist;
insert into order_line values (:w, :d, :n, 9, :i, null, 5, 25, 'x');
\set i random(91, 100)
select i_price, i_name from item where i_id = :i;
update stock set s_quantity = case when s_quantity >= 15 then s_quantity - 5 else s_quantity + 86 end, s_ytd = s_ytd + 5 where s_w_id = :w and s_i_id = :i returning s_dist;
insert into order_line values (:w, :d, :n, 10, :i, null, 5, 25, 'x');
commit;

-- CREATE TABLE | -Msimple
\set n random(1, 1000000000)
create table t:n (id int primary key);

-- ADD COLUMN | -Msimple
\set n random(1, 1000000000)
alter table altered add column c:n int;

-- 16 writers in one shard | -c16
update stock set s_ytd = s_ytd + 1 where s_w_id = 1 and s_i_id = :client_id + 1;

-- update of a row that is read | beside: select name from users where id = 1;
update users set visits = visits + 1 where id = 1;

-- insert while the newest are read | beside: select * from events order by id desc limit 5;
insert into events (body) values ('x');
