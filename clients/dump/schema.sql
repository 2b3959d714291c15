-- A shop with 20 tables.
create extension citext;
create extension hstore;
create extension pg_trgm;
create extension "uuid-ossp";
create schema audit;
create type status as enum ('new', 'paid', 'shipped');
create type address as (street text, zip integer);
create domain amount as numeric(10, 2) not null check (value >= 0);
create sequence invoice_numbers start 1000 increment 5;

create table countries (code char(2) primary key, name text not null unique);
create table customers (
    id bigint generated always as identity primary key, obsolete integer, email citext unique, name varchar(60) not null,
    country char(2) references countries on update cascade, home address, deleted boolean not null default false,
    joined timestamp(3) with time zone default current_timestamp
);
alter table customers drop obsolete;
create table categories (id serial primary key, parent integer references categories, name text);
create table products (
    id serial primary key, category integer references categories on delete set null, name text not null, price amount,
    details jsonb default '{}', labels text[] default array[]::text[], extras hstore,
    words tsvector generated always as (to_tsvector('english', name)) stored
);
create table tags (id smallserial primary key, name text check (name ~ '^[a-z]+$'));
create table product_tags (product integer references products, tag smallint references tags, primary key (product, tag));
create table warehouses (id integer primary key, opens time, network cidr);
create table stock (warehouse integer references warehouses, product integer references products, count integer, unique (warehouse, product));
create table orders (
    id bigserial primary key, customer bigint not null references customers deferrable initially deferred,
    status status not null default 'new', placed date, revision integer not null default 0, check (status = 'new' or placed is not null)
);
create table items (
    "order" bigint references orders on delete cascade, line integer, product integer references products,
    quantity integer check (quantity between 1 and 99), primary key ("order", line)
);
create table invoices (number bigint primary key default nextval('invoice_numbers'), "order" bigint unique references orders, due interval);
create table payments (id uuid primary key default uuid_generate_v4(), invoice bigint references invoices, paid money);
create table shipments ("order" bigint, line integer, weight real, foreign key ("order", line) references items on delete cascade);
create table coupons (code varchar(8) primary key, valid daterange, kind varchar(9) check (kind in ('percent', 'fixed')));
create table reviews (product integer references products, customer bigint references customers, stars smallint, body text);
create table pictures (product integer primary key references products, content bytea);
create table sessions (token text primary key, ip inet, flags bit(3), seen timestamp(0));
create table "Settings" ("Key" text primary key, value json);
create table rates (day date, currency char(3), rate double precision, primary key (day, currency));
create table audit.changes (id bigserial primary key, source text, operation text, content jsonb);

create function price_of(wanted integer, quantity integer default 1) returns numeric language sql stable
    as 'select price * quantity from public.products where id = wanted';
create function initial(name text) returns text language sql immutable strict as 'select upper(left(name, 1))';
create function orders_of(buyer bigint) returns setof orders language sql stable set search_path = public
    as 'select * from orders where customer = buyer';
create function revise() returns trigger language plpgsql as $$
begin
    new.revision := old.revision + 1;
    return new;
end $$;
create function audit.record() returns trigger language plpgsql as $$
begin
    insert into audit.changes (id, source, operation, content)
    select coalesce(max(id), 0) + 1, tg_argv[0], tg_op, to_jsonb(coalesce(new, old)) from audit.changes;
    return null;
end $$;
create procedure ship(wanted bigint) language sql as $$ update public.orders set status = 'shipped' where id = wanted $$;
create trigger revise before update of status on orders for each row when (old.status <> new.status) execute function revise();
create trigger record after insert or update or delete on orders for each row execute function audit.record('orders');

create unique index active_names on customers (lower(name)) where not deleted;
create index on customers (initial(name));
create index on orders (placed desc nulls last) include (customer) where status <> 'shipped';
create index on products using gin (words);
create index on products using gin (name gin_trgm_ops);
create view order_totals as
    select o.id, o.customer, o.status, sum(price_of(i.product, i.quantity)) as total
    from orders o join items i on i."order" = o.id group by o.id;
create view best_customers as
    select c.name, sum(t.total) as spent, rank() over (order by sum(t.total) desc) as place
    from customers c join order_totals t on t.customer = c.id where t.status <> 'new' group by c.name;
comment on table orders is 'One row for each purchase';
comment on column customers.name is 'As on the invoice';
comment on function initial is 'For the register';

insert into countries values ('de', 'Germany'), ('is', 'Ísland');
insert into customers (email, name, country, home, deleted, joined)
    select 'User' || g || '@example.com', chr(65 + g % 5) || g, (array['de', 'is'])[g % 3], ('Road "' || g, g)::address, g % 7 = 0,
        '2026-01-01 00:00:00.1236+00'::timestamptz + g * interval '31 hours'
    from generate_series(1, 40) g;
insert into categories (parent, name) values (null, 'all'), (1, 'tools'), (2, 'saws');
insert into products (category, name, price, details, labels, extras)
    select 1 + g % 3, (array['running shoes', 'folding saws', 'tent'])[1 + g % 3] || ' ' || g, g * 1.255, jsonb_build_object('size', g % 4),
        array['a b', g::text], hstore('color', (array['red', null])[1 + g % 2])
    from generate_series(1, 30) g;
insert into tags (name) values ('sale'), ('fresh');
insert into product_tags select id, 1 + id % 2 from products;
insert into warehouses values (1, '08:30', '10.1.0.0/16'), (2, null, '2001:db8::/32');
insert into stock select w.id, p.id, w.id * p.id % 7 from warehouses w, products p;
insert into orders (customer, status, placed)
    select 1 + g % 40, (enum_range(null::status))[1 + g % 3], date '2026-03-01' + g from generate_series(1, 100) g;
insert into items select id, g, 1 + id * g % 30, g from orders, generate_series(1, 3) g;
insert into invoices ("order", due) select id, '1 mon 2 days' from orders where status <> 'new' order by id;
insert into payments select md5(number::text)::uuid, number, number * 1.01 from invoices;
insert into shipments select "order", line, quantity / 3.0 from items where line = 2;
insert into coupons values ('SPRING', '[2026-03-01,2026-05-31]', 'percent'), ('ALWAYS', '(,)', 'fixed');
insert into reviews select 1 + g % 30, 1 + g % 40, 1 + g % 5, e'tab\tline\n\\' from generate_series(1, 60) g;
insert into pictures values (1, '\x00ff10');
insert into sessions values ('a', '10.1.2.3', '101', '2026-05-05 10:00:00.7');
insert into "Settings" values ('Theme', '{"dark":  true}');
insert into rates select date '2026-01-01' + g, 'usd', 1 + g / 7.0 from generate_series(0, 9) g;
create materialized view sales as select product, sum(quantity) as sold from items group by product;
create unique index on sales (product);

create table readings (id serial, day date, grid int[][] check (grid <> '{}'), primary key (day, id)) partition by range (day);
create table readings_2024 partition of readings for values from ('2024-01-01') to ('2025-01-01');
create table readings0 partition of readings for values from ('2000-01-01') to ('2001-01-01');
create table readings_other partition of readings default;
create index on readings (id);
insert into readings (day, grid) values ('2024-05-01', '{{1,2},{3,4}}'), ('2020-01-01', null);
create table shifts (place int unique deferrable initially deferred, hours int4range, exclude using gist (hours with &&));
insert into shifts values (1, '[6,14)'), (2, '[14,22)');
