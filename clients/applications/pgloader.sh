# pgloader: migrates a SQLite database twice, and loads a CSV file with one invalid row.
needs pgloader pgloader

"${PYTHON:-python3}" -c 'import sqlite3, sys; sqlite3.connect("library.db").executescript(sys.stdin.read())' <<'END'
CREATE TABLE authors (id integer PRIMARY KEY AUTOINCREMENT, name text NOT NULL);
CREATE TABLE books (id integer PRIMARY KEY, author integer REFERENCES authors (id), price real, "order" text);
CREATE UNIQUE INDEX names ON authors (name);
INSERT INTO authors (name) VALUES ('Ann'), ('Zoë');
INSERT INTO books VALUES (1, 1, 9.5, 'first'), (2, 2, NULL, 'second');
END
# The second run replaces the tables of the first one. The exit status of pgloader is 0 after most errors.
for _ in 1 2; do
    timeout 120 pgloader --root-dir "$PWD/" library.db "$DATABASE_URL" 2>&1 | tee output
    if grep -E 'ERROR|FATAL' output; then false; fi
done
sql -c 'SELECT name, price, "order" FROM books JOIN authors ON authors.id = author ORDER BY 1' | is 'Ann|9.5|first' 'Zoë||second'
sql -c '\pset tuples_only off' -c '\d authors' | has 'PRIMARY KEY, btree \(id\)' 'UNIQUE, btree \(name\)' 'FOREIGN KEY \(author\)'
sql -c "INSERT INTO authors (name) VALUES ('Cy') RETURNING id" | is 3

printf '%s\n' 10,Dee eleven,Eve 12,Fay >authors.csv
timeout 120 pgloader --root-dir "$PWD/" --type csv --with "fields terminated by ','" authors.csv "$DATABASE_URL?tablename=authors"
sql -c 'SELECT name FROM authors WHERE id >= 10 ORDER BY id' | is Dee Fay
find . -name "*.dat" -exec cat {} + | has eleven
