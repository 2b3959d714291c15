#!/usr/bin/env python3
"""Compares one node with PostgreSQL on a disk that needs 1 ms for each read.

    SHARDFORGE_BIN=… benches/macro/slow_reads.py [--rows 3000000] [--secs 10] [--fill-secs 30] [--warm]

The table has random keys and rows of 400 bytes. The caches follow its size: with 3,000,000 rows the node has 128 MB for blocks and 256 MB
for rows, and PostgreSQL their sum. A load of 32 clients first runs for `--fill-secs` to fill them. `select 1` is the median of a further client.
With --warm no read is delayed, so a miss of those caches is served by the page cache.
"""

import argparse
import hashlib
import os
import pathlib
import random
import re
import statistics
import sys
import tempfile
import threading
import time

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "scripts"))
from nodes import Connection, cluster, command, postgres_server

ROWS_PER_ACCOUNT = 60
LOADS = {
    "by key": "\\set n random(0, :rows - 1)\nselect * from events where id = md5(:n::text)::uuid",
    "pages": f"\\set a random(0, :rows / {ROWS_PER_ACCOUNT} - 1)\nselect * from events where account = :a order by at desc limit 20",
}


def write_rows(path, count):
    draw = random.Random(1)
    words = [draw.randbytes(draw.randint(2, 5)).hex() for _ in range(20_000)]
    with open(path, "w") as file:
        for number in range(count):
            key, day = hashlib.md5(str(number).encode()).hexdigest(), time.strftime("%F %T", time.gmtime(1_700_000_000 + 10 * number))
            print(key, draw.randrange(count // ROWS_PER_ACCOUNT), day, " ".join(draw.choices(words, k=42)), sep="\t", file=file)


def client(program, port, *arguments, **options):
    return command("-h", "127.0.0.1", "-p", port, "-U", "postgres", *arguments, "postgres", program=program, **options)


def load(port, path):
    statements = ["create table events (id uuid primary key, account int not null, at timestamptz not null, body text)",
                  f"\\copy events from {path}", "create index on events (account, at)", "vacuum analyze events", "checkpoint"]
    client("psql", port, "-Xq", "-vON_ERROR_STOP=1", *(f"-c{statement}" for statement in statements))


def measure(port, script, clients, flags):
    """Returns the statements per second, and the milliseconds of `select 1` meanwhile."""
    def run(secs):
        return client("pgbench", port, "-n", "-Mprepared", "-f-", f"-Drows={flags.rows}", "-c", clients, "-T", secs, input=script)

    def probe():
        while not is_over.wait(0.01):
            began = time.monotonic()
            connection.answer("select 1")
            times.append(time.monotonic() - began)

    if 1 < clients:
        run(flags.fill_secs)
    connection, is_over, times = Connection("postgres", port), threading.Event(), []
    prober = threading.Thread(target=probe, daemon=True)
    prober.start()
    output = run(flags.secs)
    is_over.set()
    prober.join()
    return float(re.search(r"tps = ([\d.]+)", output)[1]), 1000 * statistics.median(times)


def measure_all(port, flags):
    return {(name, clients): measure(port, script, clients, flags) for name, script in LOADS.items() for clients in (32, 1)}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=int, default=3_000_000)
    parser.add_argument("--secs", type=int, default=10)
    parser.add_argument("--fill-secs", type=int, default=30)
    parser.add_argument("--warm", action="store_true")
    flags = parser.parse_args()
    block_mb = max(1, 128 * flags.rows // 3_000_000)
    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)
        rows, shim = f"{folder}/rows", f"{folder}/slow_reads.so"
        write_rows(rows, flags.rows)
        command("-O2", "-shared", "-fPIC", pathlib.Path(__file__).with_name("shim") / "slow_reads.c", "-o", shim, "-ldl", program="cc")
        os.chmod(shim, 0o755)
        slow = {} if flags.warm else {"LD_PRELOAD": shim}
        with postgres_server(f"-c shared_buffers={3 * block_mb}MB -c max_wal_size=8GB", lambda port: load(port, rows), slow) as port:
            theirs = measure_all(port, flags)
        with cluster(1, f"storage.block_cache_size = '{block_mb}MB'\nstorage.row_cache_size = '{2 * block_mb}MB'\n") as [node]:
            load(node.port, rows)
            node.stop()
            node.start(wrapper=["env", *(f"{name}={value}" for name, value in slow.items())])
            node.ready()
            ours = measure_all(node.port, flags)
    print("load    clients   per second: PostgreSQL ShardForge  ratio   select 1 in ms: PostgreSQL ShardForge  ratio")
    for key, (rate, wait) in theirs.items():
        our_rate, our_wait = ours[key]
        print(f"{key[0]:8} {key[1]:6} {rate:24.0f} {our_rate:10.0f} {our_rate / rate:6.2f} {wait:28.2f} {our_wait:10.2f} {our_wait / wait:6.2f}")


if __name__ == "__main__":
    main()
