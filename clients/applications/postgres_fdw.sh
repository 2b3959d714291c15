# postgres_fdw: a PostgreSQL server imports two tables, and reads, inserts, updates and deletes their rows.
source "$here/peer.sh"

sql <<'END'
CREATE TABLE items (id int PRIMARY KEY, name text NOT NULL, stock int);
CREATE TABLE sales (item int, amount int);
INSERT INTO items SELECT n, 'item ' || n, 10 FROM generate_series(1, 250) n;
INSERT INTO sales VALUES (1, 2), (1, 2), (2, 5);
END
theirs createdb
theirs sql <<END
CREATE EXTENSION postgres_fdw;
CREATE SERVER remote FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '$PGHOST', port '$PGPORT', dbname '$PGDATABASE');
CREATE USER MAPPING FOR CURRENT_USER SERVER remote;
IMPORT FOREIGN SCHEMA public FROM SERVER remote INTO public;
CREATE TABLE deliveries AS SELECT * FROM (VALUES (1, 5), (200, 7)) v (item, amount);
END
theirs sql -c 'SELECT id FROM items ORDER BY id' | is {1..250}
theirs sql -c 'SELECT name, sum(amount) FROM items JOIN sales ON item = id GROUP BY 1 ORDER BY 1' | is 'item 1|4' 'item 2|5'
theirs sql <<'END'
-- PostgreSQL sends each of these as one statement.
INSERT INTO items VALUES (251, 'new', 1);
UPDATE items SET stock = 0 WHERE id = 2;
DELETE FROM items WHERE id BETWEEN 3 AND 9;
-- These use a local table, so PostgreSQL addresses each row by its ctid.
BEGIN;
UPDATE items SET stock = stock + amount FROM deliveries WHERE item = id;
DELETE FROM items USING deliveries WHERE id = item + 10;
DELETE FROM sales USING deliveries WHERE sales.item = deliveries.item;
SAVEPOINT before;
DELETE FROM items;
ROLLBACK TO before;
COMMIT;
END
sql -c 'SELECT id, stock FROM items WHERE stock <> 10 ORDER BY id' | is '1|15' '2|0' '200|17' '251|1'
sql -c 'SELECT count(*) FROM items' -c 'TABLE sales' | is 242 '2|5'
theirs sql -c 'ANALYZE items' -c "SELECT reltuples FROM pg_class WHERE relname = 'items'" | is 242
