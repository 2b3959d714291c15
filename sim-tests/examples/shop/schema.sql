CREATE TABLE items (id int PRIMARY KEY, stock int NOT NULL);
CREATE TABLE orders (id serial PRIMARY KEY, item int REFERENCES items);
CREATE INDEX ON orders (item);
INSERT INTO items SELECT g, 10000 FROM generate_series(1, 20) g;
