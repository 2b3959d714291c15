\set w random(1, :warehouses)
\set d random(1, 10)
\set c random(1, 3000)
\set a random(1, 5000)
\set l random(0, 999)
begin;
update warehouse set w_ytd = w_ytd + :a where w_id = :w returning w_name;
update district set d_ytd = d_ytd + :a where d_w_id = :w and d_id = :d returning d_name;
select c_id from customer where c_w_id = :w and c_d_id = :d and c_last = 'L' || :l order by c_first;
update customer set c_balance = c_balance - :a, c_ytd_payment = c_ytd_payment + :a, c_payment_cnt = c_payment_cnt + 1
    where c_w_id = :w and c_d_id = :d and c_id = :c returning c_first;
insert into history values (:c, :d, :w, now(), :a, 'paid');
commit;
