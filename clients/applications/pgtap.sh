# pgTAP: loads its functions from its SQL file, and tests a schema, results and errors.
pgtap=${PGTAP_SQL:-/usr/share/postgresql/15/extension/pgtap--1.2.0.sql}
needs "$pgtap" postgresql-15-pgtap

sql -f "$pgtap"
sql <<'END'
CREATE TABLE authors (id int PRIMARY KEY, name text NOT NULL DEFAULT 'unknown');
CREATE TABLE books (author int REFERENCES authors);
CREATE INDEX by_author ON books (author);
CREATE FUNCTION twice(int) RETURNS int LANGUAGE sql AS 'SELECT 2 * $1';
CREATE FUNCTION test_twice() RETURNS SETOF text LANGUAGE sql AS $$ SELECT is(twice(2), 4, 'doubles') $$;
INSERT INTO authors VALUES (1, 'Ann'), (2, 'Bob');
END
sql <<'END' | tee output
BEGIN;
SELECT plan(16);
SELECT has_table('authors');
SELECT columns_are('authors', ARRAY['id', 'name']);
SELECT col_type_is('authors', 'id', 'integer');
SELECT col_not_null('authors', 'name');
SELECT col_default_is('authors', 'name', 'unknown');
SELECT col_is_pk('authors', 'id');
SELECT fk_ok('books', 'author', 'authors', 'id');
SELECT has_index('books', 'by_author', ARRAY['author']);
SELECT has_function('twice', ARRAY['integer']);
SELECT function_returns('twice', 'integer');
SELECT results_eq('SELECT * FROM authors ORDER BY id', $$VALUES (1, 'Ann'), (2, 'Bob')$$);
SELECT set_eq('SELECT id FROM authors', ARRAY[2, 1]);
SELECT is_empty('SELECT * FROM books');
SELECT throws_ok('INSERT INTO books VALUES (3)', '23503');
SELECT lives_ok('INSERT INTO books VALUES (1)');
SELECT is(twice(2), 5, 'fails on purpose');
SELECT * FROM finish();
ROLLBACK;
END
grep -c '^ok ' output | is 15
has '^not ok 16' 'have: 4' 'failed 1 test of 16' <output
sql -c "SELECT * FROM runtests('^test_twice')" | has 'ok 1 - doubles' '^ok 1 - public.test_twice'
