\set w random(1, :warehouses)
begin;
-- repeat 10
select no_o_id as o from new_order where no_w_id = :w and no_d_id = {n} order by no_o_id limit 1 for update skip locked \gset
delete from new_order where no_w_id = :w and no_d_id = {n} and no_o_id = :o;
update orders set o_carrier_id = 3 where o_w_id = :w and o_d_id = {n} and o_id = :o returning o_c_id as c \gset
update order_line set ol_delivery_d = now() where ol_w_id = :w and ol_d_id = {n} and ol_o_id = :o;
update customer set c_delivery_cnt = c_delivery_cnt + 1,
    c_balance = c_balance + (select sum(ol_amount) from order_line where ol_w_id = :w and ol_d_id = {n} and ol_o_id = :o)
    where c_w_id = :w and c_d_id = {n} and c_id = :c;
-- end
commit;
