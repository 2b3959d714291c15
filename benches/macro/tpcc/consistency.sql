-- The consistency conditions of TPC-C, clause 3.3.2. Each query returns the number of its condition and the count of violations.

-- The sales of a warehouse are the sum of those of its districts.
select 1, count(*) from warehouse where w_ytd is distinct from (select sum(d_ytd) from district where d_w_id = w_id);

-- The next order number follows the last order, and the last new order if there is one.
select 2, count(*) from district
    where d_next_o_id - 1 is distinct from (select max(o_id) from orders where o_w_id = d_w_id and o_d_id = d_id)
    or d_next_o_id - 1 <> (select max(no_o_id) from new_order where no_w_id = d_w_id and no_d_id = d_id);

-- The new orders of a district have no gap.
select 3, count(*) from (select 1 from new_order group by no_w_id, no_d_id having max(no_o_id) - min(no_o_id) + 1 <> count(*)) gaps;

-- The line counts of a district's orders add up to the number of its lines.
select 4, count(*) from (select o_w_id as w, o_d_id as d, sum(o_ol_cnt) as expected from orders group by 1, 2) o
    full join (select ol_w_id as w, ol_d_id as d, count(*) as actual from order_line group by 1, 2) l using (w, d) where expected is distinct from actual;

-- An order is new if and only if it has no carrier.
select 5, count(*) from orders full join new_order on no_w_id = o_w_id and no_d_id = o_d_id and no_o_id = o_id where o_id is null or (o_carrier_id is null) = (no_o_id is null);

-- The line count of an order is the number of its lines.
select 6, count(*) from orders full join (select ol_w_id, ol_d_id, ol_o_id, count(*) as actual from order_line group by 1, 2, 3) l
    on ol_w_id = o_w_id and ol_d_id = o_d_id and ol_o_id = o_id where o_ol_cnt is distinct from actual;

-- A line has a delivery date if and only if its order has a carrier.
select 7, count(*) from orders join order_line on ol_w_id = o_w_id and ol_d_id = o_d_id and ol_o_id = o_id where (o_carrier_id is null) <> (ol_delivery_d is null);

-- The sales of a warehouse and of a district are the sums of their payments.
select 8, count(*) from warehouse left join (select h_w_id, sum(h_amount) as paid from history group by 1) h on h_w_id = w_id where w_ytd is distinct from paid;
select 9, count(*) from district left join (select h_w_id, h_d_id, sum(h_amount) as paid from history group by 1, 2) h on h_w_id = d_w_id and h_d_id = d_id where d_ytd is distinct from paid;

-- The balance of a customer is the delivered amount less the payments in the history.
select 10, count(*) from (select 1 from (
    select c_w_id, c_d_id, c_id, c_balance as amount from customer
    union all select h_w_id, h_d_id, h_c_id, h_amount from history
    union all select o_w_id, o_d_id, o_c_id, -ol_amount from orders join order_line on ol_w_id = o_w_id and ol_d_id = o_d_id and ol_o_id = o_id where ol_delivery_d is not null
    ) amounts group by c_w_id, c_d_id, c_id having sum(amount) <> 0) wrong;

-- A district has 2,100 orders that are not new. That holds only before the first delivery, so the deliveries are added.
select 11, count(*) from district
    where (select count(*) from orders where o_w_id = d_w_id and o_d_id = d_id) - (select count(*) from new_order where no_w_id = d_w_id and no_d_id = d_id)
    is distinct from 2100 + (select sum(c_delivery_cnt) from customer where c_w_id = d_w_id and c_d_id = d_id);

-- The balance and the payments of a customer add up to the delivered amount.
select 12, count(*) from customer left join (
    select o_w_id, o_d_id, o_c_id, sum(ol_amount) as delivered from orders join order_line on ol_w_id = o_w_id and ol_d_id = o_d_id and ol_o_id = o_id
    where ol_delivery_d is not null group by 1, 2, 3
    ) d on o_w_id = c_w_id and o_d_id = c_d_id and o_c_id = c_id where c_balance + c_ytd_payment <> coalesce(delivered, 0);
