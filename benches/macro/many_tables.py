#!/usr/bin/env python3
"""Compares the times of statements in databases with many tables.

    benches/macro/many_tables.py TABLES PORT...      creates and drops the database `many_tables`

The times are medians in milliseconds. The servers take turns. Each has one psql, whose own work is included.
"""

import statistics
import subprocess
import sys
import time

REPEATS = 21
CREATE = "CREATE TABLE t{n} (id serial PRIMARY KEY, amount int CHECK (amount > 0), note text, parent int REFERENCES t{parent});"
STEPS = {
    "CREATE TABLE": CREATE,
    "\\d t": "\\d t{n}",
    "first query of a session": "\\connect\nSELECT * FROM t{n} WHERE id = 1;",
    "first INSERT": "INSERT INTO t{n} (amount) VALUES (1);",
    "information_schema.columns": "SELECT * FROM information_schema.columns WHERE table_name = 't{n}';",
    "ADD COLUMN": "ALTER TABLE t{n} ADD extra int;",
    "DROP TABLE": "DROP TABLE t{n};",
}


def run(psql, text):
    """Returns the time of some commands."""
    start = time.perf_counter()
    print(text, "\\echo done", sep="\n", file=psql.stdin, flush=True)
    assert psql.stdout.readline() == "done\n"
    return 1000 * (time.perf_counter() - start)


def prepared(port, tables):
    """Returns a psql in a new database with so many tables."""
    command = f"psql -Xq -v ON_ERROR_STOP=1 -o /dev/null -h 127.0.0.1 -U postgres -p {port}"
    psql = subprocess.Popen(command.split(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    run(psql, "CREATE DATABASE many_tables;\n\\connect many_tables")
    for n in range(tables):
        run(psql, CREATE.format(n=n, parent=n // 10))
    return psql


tables, *ports = map(int, sys.argv[1:])
servers = [prepared(port, tables) for port in ports]
print(f"{'port':28}", *(f"{port:9}" for port in ports))
for name, text in STEPS.items():
    times = [[run(psql, text.format(n=n, parent=n // 10)) for psql in servers] for n in range(tables, tables + REPEATS)]
    print(f"{name:28}", *(f"{statistics.median(own):9.2f}" for own in zip(*times)), flush=True)
for psql in servers:
    psql.communicate("\\connect postgres\nDROP DATABASE many_tables;")
