\set w random(1, :warehouses)
\set d random(1, 10)
\set c random(1, 3000)
begin;
select c_balance from customer where c_w_id = :w and c_d_id = :d and c_id = :c;
select o_id as o from orders where o_w_id = :w and o_d_id = :d and o_c_id = :c order by o_id desc limit 1 \gset
select * from order_line where ol_w_id = :w and ol_d_id = :d and ol_o_id = :o;
commit;
