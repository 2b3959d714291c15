CREATE TABLE region (id int PRIMARY KEY, name text); INSERT INTO region SELECT g, 'r' || g FROM generate_series(0, 19) g
CREATE TABLE customer (id int PRIMARY KEY, region int); INSERT INTO customer SELECT g, g % 20 FROM generate_series(0, 2999) g
CREATE TABLE sale (id int PRIMARY KEY, customer int, state text, amount int)
INSERT INTO sale SELECT g, g % 3000, CASE WHEN g % 1000 = 0 THEN 'open' ELSE 'paid' END, g % 97 FROM generate_series(1, 20000) g
CREATE INDEX ON sale (customer); CREATE INDEX ON sale (state); ANALYZE
EXPLAIN (ANALYZE, TIMING OFF) SELECT sum(amount) FROM sale WHERE state = 'open'
EXPLAIN (ANALYZE, TIMING OFF) SELECT sum(amount) FROM sale WHERE state = 'paid'
EXPLAIN (ANALYZE, TIMING OFF) SELECT * FROM sale WHERE state = 'paid' AND customer = 7
EXPLAIN (ANALYZE, TIMING OFF) SELECT id FROM sale WHERE customer BETWEEN 5 AND 9
EXPLAIN (ANALYZE, TIMING OFF) SELECT * FROM sale ORDER BY amount LIMIT 3
EXPLAIN (ANALYZE, TIMING OFF) SELECT count(*) FROM region r, sale s, customer c WHERE s.customer = c.id AND c.region = r.id AND r.name = 'r3'
EXPLAIN (ANALYZE, TIMING OFF) SELECT * FROM sale s JOIN customer c ON s.customer = c.id JOIN region r ON r.id = c.region WHERE c.id = 5
EXPLAIN (ANALYZE, TIMING OFF) SELECT * FROM customer c JOIN sale s ON s.customer = c.id ORDER BY s.id DESC LIMIT 10
EXPLAIN (ANALYZE, TIMING OFF) SELECT count(*) FROM sale s, customer c WHERE s.customer = c.id AND region = 1 OR s.customer = c.id AND region = 2 AND amount = 5
EXPLAIN (ANALYZE, TIMING OFF) SELECT count(*) FROM customer c WHERE NOT EXISTS (SELECT 1 FROM sale s WHERE s.customer = c.id AND amount > 10)
EXPLAIN (ANALYZE, TIMING OFF) SELECT count(*) FROM sale a WHERE amount > (SELECT avg(amount) FROM sale b WHERE b.customer = a.customer)
EXPLAIN (ANALYZE, TIMING OFF) SELECT (SELECT count(*) FROM sale s WHERE s.customer = c.id) FROM customer c WHERE id = 5
EXPLAIN (ANALYZE, TIMING OFF) WITH t AS (SELECT customer, sum(amount) FROM sale GROUP BY 1) SELECT * FROM t WHERE customer = 5
EXPLAIN SELECT (SELECT count(*) FROM sale b WHERE b.customer = a.customer) FROM sale a ORDER BY id DESC LIMIT 10
EXPLAIN SELECT (SELECT amount FROM sale WHERE state = name ORDER BY id LIMIT 1) FROM region
EXPLAIN (ANALYZE, TIMING OFF) SELECT count(s.amount) FROM region r LEFT JOIN sale s ON s.id BETWEEN r.id * 100 AND r.id * 100 + 2
EXPLAIN (ANALYZE, TIMING OFF) SELECT count(*) FROM customer WHERE id NOT IN (SELECT amount FROM sale)
EXPLAIN (ANALYZE, TIMING OFF) SELECT count(*) FROM customer c WHERE region = 1 OR EXISTS (SELECT 1 FROM sale WHERE amount = c.id)
EXPLAIN (COSTS OFF) SELECT sum(amount) FROM generate_series(0, 2990, 10) g JOIN sale ON g <= customer AND customer < g + 10
