-- Users, teams, products and orders. The runner multiplies each number in double braces by the scale.
create table users (id bigint primary key, email text not null, name text not null, country int not null, created timestamptz not null, boss bigint, active boolean not null);
insert into users select g, 'User' || g || '@example.org', md5(g::text), g % 50, timestamptz '2024-01-01' + g * interval '7 min', nullif(g / 4, 0), g % 19 <> 0
    from generate_series(1, {{100000}}) g;
create unique index on users (lower(email));
create index on users (email text_pattern_ops);
create index on users (name);
create index on users (boss);

create table profiles (user_id bigint primary key references users, bio varchar(200), settings jsonb not null);
insert into profiles select g, repeat(md5(g::text), 3), jsonb_build_object('theme', 'theme' || g % 3, 'mail', jsonb_build_object('weekly', g % 11 = 0))
    from generate_series(1, {{100000}}) g where g % 5 <> 0;

create table teams (id bigint primary key, slug varchar(50) not null unique, plan varchar(20) not null);
insert into teams select g, 'team-' || g, case when g % 10 = 0 then 'paid' else 'free' end from generate_series(1, {{4000}}) g;

-- Team 1 has half of all users. Each of the rest has about 25.
create table memberships (id bigint primary key, team_id bigint not null references teams, user_id bigint not null references users, role varchar(20) not null, unique (team_id, user_id));
insert into memberships select g, 2 + g % ({{4000}} - 1), g, case when g % 11 = 0 then 'admin' else 'member' end from generate_series(1, {{100000}}) g;
insert into memberships select {{100000}} + g, 1, g, 'member' from generate_series(1, {{100000}}, 2) g;
create index on memberships (user_id);

create table categories (id int primary key, parent_id int references categories, name text not null);
insert into categories select g, nullif(g / 5, 0), 'Category ' || g from generate_series(1, 200) g;

create table products (id int primary key, category_id int not null references categories, name varchar(100) not null, price numeric(10, 2) not null, stock int not null check (stock >= 0));
insert into products select g, 1 + g % 200, 'Product ' || left(md5(g::text), 10), 1 + g * 37 % 997 / 3.0, g % 83 from generate_series(1, {{20000}}) g;
create index on products (category_id, price) include (name);

-- User 1 has 1 % of the orders. A tenth of the users have none.
create table orders (id bigint primary key, user_id bigint not null references users, status text not null, total numeric(12, 2) not null, created timestamptz not null, ref uuid not null, note text);
insert into orders select g, case when g % 101 = 0 then 1 else 1 + g::bigint * 7919 % {{90000}} end, case when g % 199 = 0 then 'open' when g % 7 = 0 then 'returned' else 'done' end,
    g % 9973 / 7.0, timestamptz '2024-01-01' + g * interval '1 min', md5(g::text)::uuid, repeat('n', 60) from generate_series(1, {{600000}}) g;
create index on orders (user_id, created desc);
create index on orders (created);
create unique index on orders (ref);
create index on orders (status);

create table lines (order_id bigint not null references orders on delete cascade, n int not null, sku int not null, qty int not null, price numeric(10, 2) not null, primary key (order_id, n));
insert into lines select g, n, 1 + (g * 31 + n * (1 + g % 7)) % {{19000}}, 1 + g % 5, g % 997 / 3.0 from generate_series(1, {{600000}}) g, generate_series(1, 2) n;
create index on lines (sku);
alter table lines add foreign key (sku) references products;

create table comments (id bigint primary key, user_id bigint not null references users, subject_type varchar not null, subject_id bigint not null, body text not null,
    created timestamp(6) not null, deleted timestamp(6));
insert into comments select g, 1 + g * 13 % {{70000}}, case when g % 3 = 0 then 'Order' else 'Product' end, 1 + g * 17 % {{20000}}, 'Comment ' || md5(g::text),
    timestamp '2024-01-01' + g * interval '2 min', case when g % 23 = 0 then timestamp '2025-06-01' end from generate_series(1, {{300000}}) g;
create index on comments (subject_type, subject_id);
create index on comments (user_id);
create index on comments (created) where deleted is null;

create view open_orders as select o.*, u.email from orders o join users u on u.id = o.user_id where status = 'open';
create view user_totals as select user_id, count(*) as orders, sum(total) as spent from orders group by user_id;
create function users_spent(u users) returns numeric language sql stable as $$ select sum(total) from orders where user_id = u.id $$;
create function orders_since(since timestamptz) returns setof orders language sql stable as $$ select * from orders where created >= since $$;
