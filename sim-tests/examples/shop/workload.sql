-- With BEGIN ISOLATION LEVEL READ COMMITTED the check finds a lost update.
\set item random(1, 20)
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT stock FROM items WHERE id = :item \gset
UPDATE items SET stock = :stock - 1 WHERE id = :item;
INSERT INTO orders (item) VALUES (:item);
COMMIT;
\check SELECT stock + (SELECT count(*) FROM orders WHERE item = :item) = 10000 FROM items WHERE id = :item
