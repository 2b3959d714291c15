\set w random(1, :warehouses)
\set d random(1, 10)
select d_next_o_id as o from district where d_w_id = :w and d_id = :d \gset
select count(distinct s_i_id) from order_line, stock
    where ol_w_id = :w and ol_d_id = :d and ol_o_id < :o and ol_o_id >= :o - 20 and s_w_id = :w and s_i_id = ol_i_id and s_quantity < 15;
