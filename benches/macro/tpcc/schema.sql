-- The tables of TPC-C with fewer filler columns. The psql variable `warehouses` sets their size.
create table warehouse (w_id int primary key, w_tax numeric(4, 4), w_ytd numeric(12, 2), w_name varchar(10));
create table district (d_w_id int, d_id int, d_tax numeric(4, 4), d_ytd numeric(12, 2), d_next_o_id int, d_name varchar(10), primary key (d_w_id, d_id));
create table customer (c_w_id int, c_d_id int, c_id int, c_first varchar(16), c_last varchar(16), c_discount numeric(4, 4), c_balance numeric(12, 2),
    c_ytd_payment numeric(12, 2), c_payment_cnt int, c_delivery_cnt int, c_data varchar(500), primary key (c_w_id, c_d_id, c_id));
create table history (h_c_id int, h_d_id int, h_w_id int, h_date timestamp, h_amount numeric(6, 2), h_data varchar(24));
create table orders (o_w_id int, o_d_id int, o_id int, o_c_id int, o_entry_d timestamp, o_carrier_id int, o_ol_cnt int, primary key (o_w_id, o_d_id, o_id));
create table new_order (no_w_id int, no_d_id int, no_o_id int, primary key (no_w_id, no_d_id, no_o_id));
create table order_line (ol_w_id int, ol_d_id int, ol_o_id int, ol_number int, ol_i_id int, ol_delivery_d timestamp, ol_quantity int, ol_amount numeric(8, 2), ol_dist_info char(24),
    primary key (ol_w_id, ol_d_id, ol_o_id, ol_number));
create table item (i_id int primary key, i_name varchar(24), i_price numeric(5, 2), i_data varchar(50));
create table stock (s_w_id int, s_i_id int, s_quantity int, s_ytd int, s_order_cnt int, s_dist char(24), s_data varchar(250), primary key (s_w_id, s_i_id));
insert into warehouse select w, 0.1, 300000, 'w' || w from generate_series(1, :warehouses) w;
insert into district select w, d, 0.05, 30000, 3001, 'd' || d from generate_series(1, :warehouses) w, generate_series(1, 10) d;
insert into customer select w, d, c, substr(md5(c::text), 1, 12), 'L' || c % 1000, 0.1, -10, 10, 1, 0, repeat(md5((w + d + c)::text), 10)
    from generate_series(1, :warehouses) w, generate_series(1, 10) d, generate_series(1, 3000) c;
insert into history select c_id, c_d_id, c_w_id, now(), 10, 'loaded' from customer;
insert into orders select w, d, o, 1 + (o * 7) % 3000, now(), case when o <= 2100 then 1 end, 10
    from generate_series(1, :warehouses) w, generate_series(1, 10) d, generate_series(1, 3000) o;
insert into new_order select w, d, o from generate_series(1, :warehouses) w, generate_series(1, 10) d, generate_series(2101, 3000) o;
insert into order_line select w, d, o, n, 1 + (o * 37 + n * 9973 + d) % 100000, case when o <= 2100 then now() end, 5, case when o <= 2100 then 0 else 10 end, 'x'
    from generate_series(1, :warehouses) w, generate_series(1, 10) d, generate_series(1, 3000) o, generate_series(1, 10) n;
insert into item select i, 'item' || i, 1 + i % 99, md5(i::text) from generate_series(1, 100000) i;
insert into stock select w, i, 10 + i % 90, 0, 0, 'y', repeat(md5(i::text), 7) from generate_series(1, :warehouses) w, generate_series(1, 100000) i;
create index on customer (c_w_id, c_d_id, c_last, c_first);
create unique index on orders (o_w_id, o_d_id, o_c_id, o_id);
analyze;
