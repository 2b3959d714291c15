#!/usr/bin/env python3
"""Compares the recall and the queries per second of an HNSW index with pgvector's, in alternating rounds.

    benches/macro/vectors.py SHARDFORGE_URL POSTGRES_URL [--rows 100000] [--dimensions 384]

It needs the Python packages numpy and psycopg. It replaces the table vector_bench in both databases. One client sends prepared queries.
PostgreSQL's shared_buffers should hold the table and the index: 512 MB for the default size.

The vectors are synthetic: overlapping clusters in 32 dimensions, projected to all dimensions, with noise.
Each setting of pgvector is compared with the fastest one of ShardForge that has at least its recall. The exit code is 1 if a ratio is below 0.7.
"""

import argparse
import statistics
import struct
import sys
import time

import numpy as np
import psycopg

LIMIT = 10
QUERY = f"select id from vector_bench order by v <=> %b limit {LIMIT}"
# The values of hnsw.ef_search.
WIDTHS = {"ShardForge": [5, 10, 20, 40, 70, 100, 200, 400], "pgvector": [20, 40, 100, 200]}


def embeddings(count, dimensions):
    rng = np.random.default_rng(1)
    topics = rng.normal(size=(200, 32))[rng.integers(200, size=count)] + rng.normal(size=(count, 32))
    vectors = topics @ rng.normal(size=(32, dimensions)) + 2 * rng.normal(size=(count, dimensions))
    return (vectors / np.linalg.norm(vectors, axis=1, keepdims=True)).astype(np.float32)


def connect(url):
    db = psycopg.connect(url, autocommit=True, prepare_threshold=0)
    db.execute("create extension if not exists vector")

    class VectorDumper(psycopg.adapt.Dumper):
        format = psycopg.pq.Format.BINARY
        oid = db.execute("select 'vector'::regtype::oid").fetchone()[0]

        def dump(self, vector):
            return struct.pack(">HH", len(vector), 0) + vector.astype(">f4").tobytes()

    db.adapters.register_dumper(np.ndarray, VectorDumper)
    return db


def load(name, db, rows):
    db.execute("drop table if exists vector_bench")
    db.execute(f"create table vector_bench (id int primary key, v vector({rows.shape[1]}))")
    with db.cursor().copy("copy vector_bench from stdin (format binary)") as copy:
        for number, row in enumerate(rows):
            copy.write_row((psycopg.types.numeric.Int4(number), row))
    for sql in "analyze vector_bench", "set maintenance_work_mem = '1GB'", "set enable_seqscan = off":
        db.execute(sql)
    began = time.perf_counter()
    db.execute("create index near on vector_bench using hnsw (v vector_cosine_ops)")
    db.execute(QUERY, [rows[0]])
    first = time.perf_counter() - began
    while name == "ShardForge":
        [state] = db.execute("select state from shardforge_vector_indexes where indexrelid = 'near'::regclass").fetchone()
        if state == "ready":
            break
        assert state == "linking", state
        time.sleep(0.5)
    assert "using near" in str(db.execute(f"explain {QUERY}", [rows[0]]).fetchall())
    print(f"{name}: first answer after {first:.1f} s, index complete after {time.perf_counter() - began:.1f} s", flush=True)


def measure(db, width, queries, truths):
    """Returns the recall and the queries per second."""
    db.execute(f"set hnsw.ef_search = {width}")
    began = time.perf_counter()
    answers = [db.execute(QUERY, [query]).fetchall() for query in queries]
    rate = len(queries) / (time.perf_counter() - began)
    return sum(row[0] in truth for rows, truth in zip(answers, truths) for row in rows) / LIMIT / len(queries), rate


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("url", nargs=2)
    for name, default in dict(rows=100_000, dimensions=384, queries=500, rounds=3).items():
        parser.add_argument(f"--{name}", type=int, default=default)
    options = parser.parse_args()
    rows, queries = np.split(embeddings(options.rows + options.queries, options.dimensions), [options.rows])
    truths = [set(np.argpartition(-(rows @ query), LIMIT)[:LIMIT].tolist()) for query in queries]
    servers = dict(zip(WIDTHS, map(connect, options.url)))
    for name, db in servers.items():
        load(name, db, rows)
    runs = {(name, width): [] for name in WIDTHS for width in WIDTHS[name]}
    for _ in range(options.rounds):
        for (name, width), results in runs.items():
            results.append(measure(servers[name], width, queries, truths))
    ours, ratios = [], []
    print("server      ef_search  recall  queries/s  ShardForge at this recall")
    for (name, width), results in runs.items():
        recall, rate = map(statistics.median, zip(*results))
        line = f"{name:11} {width:9} {recall:7.4f} {rate:10.0f}"
        if name == "ShardForge":
            ours.append((recall, rate))
        else:
            ratios.append(max((own for reached, own in ours if recall <= reached), default=0) / rate)
            line += f"  {ratios[-1]:.2f} x"
        print(line)
    for db in servers.values():
        db.execute("drop table vector_bench")
    return int(min(ratios) < 0.7)


if __name__ == "__main__":
    sys.exit(main())
