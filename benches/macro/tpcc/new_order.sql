\set w random(1, :warehouses)
\set d random(1, 10)
\set c random(1, 3000)
begin;
select c_discount, c_last, w_tax from customer, warehouse where w_id = :w and c_w_id = w_id and c_d_id = :d and c_id = :c;
update district set d_next_o_id = d_next_o_id + 1 where d_w_id = :w and d_id = :d returning d_next_o_id - 1 as o \gset
insert into orders values (:w, :d, :o, :c, now(), null, 10);
insert into new_order values (:w, :d, :o);
-- The items ascend, so two orders cannot deadlock.
-- repeat 10
\set i ({n} - 1) * 10000 + random(1, 10000)
select i_price, i_name from item where i_id = :i;
update stock set s_quantity = case when s_quantity >= 15 then s_quantity - 5 else s_quantity + 86 end, s_ytd = s_ytd + 5, s_order_cnt = s_order_cnt + 1
    where s_w_id = :w and s_i_id = :i returning s_dist;
insert into order_line values (:w, :d, :o, {n}, :i, null, 5, 25, 'x');
-- end
commit;
