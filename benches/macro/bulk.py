"""Compares a load and an export of the bulk protocol with a local PostgreSQL, in alternating rounds.

    SHARDFORGE_BIN=target/release/shardforge clients/bulk/run.sh benches/macro/bulk.py [--rows 10000000] [--rounds 3]

Both servers are durable, and get a new table in each round. PostgreSQL loads a prepared file with binary COPY, so its time has no
conversion. The exit code is 1 if a median ratio is above 1.
"""

import argparse
import contextlib
import os
import statistics
import subprocess
import sys
import tempfile
import time

import adbc_driver_postgresql.dbapi as adbc
import polars as pl
from nodes import cluster, command, postgres_server
from shardforge_bulk import Client

TABLE = "create table sales (id bigint primary key, shop int, amount float8, sold timestamp, is_paid bool, note text)"
QUERY = "select * from sales"


def sales(rows):
    n = pl.col("id")
    return pl.select(id=pl.int_range(rows)).with_columns(
        shop=(n * 7919 % 1000).cast(pl.Int32), amount=n * 31 % 100_000 / 4, sold=(1_700_000_000_000_000 + n * 1_000_003).cast(pl.Datetime("us")),
        is_paid=n % 3 == 0, note="order " + (n * 104_729 % 1_000_003).cast(pl.String))


@contextlib.contextmanager
def postgres():
    """Yields the URL of a new server."""
    with postgres_server("-c shared_buffers=1GB -c max_wal_size=4GB -c checkpoint_timeout=15min") as port:
        yield f"postgresql://postgres@127.0.0.1:{port}/postgres"


def psql(url, sql, **streams):
    subprocess.run(["psql", "-Xq", url, "-c", sql], check=True, **streams)


def timed(work):
    began = time.perf_counter()
    result = work()
    return time.perf_counter() - began, result


def through_adbc(url):
    with adbc.connect(url) as connection, connection.cursor() as cursor:
        cursor.execute(QUERY)
        return pl.from_arrow(cursor.fetch_arrow_table())


def measure(data, load, read, url):
    """Returns the seconds of the load and of the export."""
    psql(url, f"set client_min_messages = warning; drop table if exists sales; {TABLE}")
    loading, _ = timed(load)
    # The first read sets PostgreSQL's hint bits, and fills the caches of both.
    read()
    reading, frame = timed(read)
    assert frame.sort("id").equals(data), "the rows differ from the loaded ones"
    # No server works in the background while the other one is measured.
    psql(url, "drop table sales")
    return loading, reading


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=10_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    flags = parser.parse_args()
    data, ratios = sales(flags.rows), []
    with postgres() as url, cluster(1, before=lambda it: it.flags.extend(["--api-addr", it.api])) as [node], tempfile.TemporaryFile() as file:
        psql(url, TABLE)
        with adbc.connect(url, autocommit=True) as connection, connection.cursor() as cursor:
            cursor.adbc_ingest("sales", data.to_arrow(), mode="append")
        psql(url, "copy (select * from sales order by id) to stdout (format binary)", stdout=file)
        client = Client(f"http://postgres@{node.api}/postgres")

        def copy():
            os.lseek(file.fileno(), 0, os.SEEK_SET)
            psql(url, "copy sales from stdin (format binary)", stdin=file)

        for number in range(flags.rounds):
            theirs = measure(data, copy, lambda: through_adbc(url), url)
            psql(url, "checkpoint")
            ours = measure(data, lambda: client.load("sales", data), lambda: pl.from_arrow(client.read(QUERY)), node.url)
            ratios.append([own / other for own, other in zip(ours, theirs)])
            print(f"round {number + 1}: load {ours[0]:.2f} s to {theirs[0]:.2f} s, export {ours[1]:.2f} s to {theirs[1]:.2f} s", flush=True)
    load, export = map(statistics.median, zip(*ratios))
    print(f"{flags.rows} rows, time to PostgreSQL's: load {load:.2f} (must 1.0, aim 0.6), export {export:.2f} (must 1.0, aim 0.4)")
    sys.exit(1 < max(load, export))


main()
