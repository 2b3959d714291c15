#!/usr/bin/env python3
"""Runs the TPC-C mix on three nodes for an hour, with overload in between, and compares the last sixth of the time with the first.

    SHARDFORGE_BIN=… benches/macro/tpcc/soak.py [--minutes 60] [--think-ms 250] [--cells 2]

Each node has five terminals, which pause after each transaction. Twice, 60 further clients for each node run without pauses.
The caches are small, so the warm-up fills them. The script fails if a figure is worse by over 15 %, after an election or an error,
and if a consistency condition is violated.
"""

import argparse
import json
import os
import pathlib
import re
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[3] / "scripts"))
from nodes import cluster, command
from run import HERE, MIX, expand, is_consistent, psql

SETTINGS = """sharding.leaders_follow_clients = false
sharding.initial_shard_count = 2
sql.direct_connections = 2
raft.max_log_entries = 5000
storage.gc_ttl_sec = 60
storage.block_cache_size = "32MB"
storage.row_cache_size = "16MB"
storage.column_cache_size = "16MB"
storage.write_buffer_size = "8MB"
"""


def run_mix(node, clients, seconds, think_ms, warehouses):
    """Returns the end of each transaction in seconds since 1970, and its duration in ms."""
    with tempfile.TemporaryDirectory() as folder:
        flags = ["-n", "-Mprepared", "-c", clients, "-T", round(seconds), "--max-tries=50", f"-Dwarehouses={warehouses}", "-l", f"--log-prefix={folder}/log"]
        for name, weight in MIX.items():
            pathlib.Path(folder, name).write_text(expand((HERE / f"{name}.sql").read_text()) + f"\\sleep {think_ms} ms\n")
            flags += ["-f", f"{folder}/{name}@{weight}"]
        node.pgbench(*flags, timeout=seconds + 300)
        lines = [line.split() for log in pathlib.Path(folder).glob("log*") for line in log.read_text().splitlines()]
    return [(int(line[4]), int(line[2]) / 1000 - think_ms) for line in lines]


def resources(processes):
    """Returns the time, and the MiB, open files and processor seconds of all nodes together."""
    mib = sum(int(re.search(r"VmRSS:\s*(\d+)", (own / "status").read_text())[1]) for own in processes) / 1024
    ticks = sum(int(word) for own in processes for word in (own / "stat").read_text().split()[13:15])
    return time.time(), mib, sum(len(os.listdir(own / "fd")) for own in processes), ticks / os.sysconf("SC_CLK_TCK")


def terms(node):
    return [shard["term"] for shard in json.loads(command("status", "--format", "json", "--peer-addr", node.peer, code=None))["shards"]]


def figures(samples, done):
    """Returns throughput, p99, memory, open files and processor time for the period of some samples."""
    times, mib, files, seconds = zip(*samples)
    durations = [ms for end, ms in done if times[0] <= end < times[-1]]
    rate, cost = len(durations) / (times[-1] - times[0]), 1000 * (seconds[-1] - seconds[0]) / len(durations)
    return rate, statistics.quantiles(durations, n=100)[-1], statistics.mean(mib), statistics.mean(files), cost


def soak(nodes, flags, pool):
    """Returns the figures of each sixth."""
    start = lambda *arguments: [pool.submit(run_mix, node, *arguments, flags.warehouses) for node in nodes]
    processes = [pathlib.Path("/proc", command("-f", f"shardforge .*{node.data}", program="pgrep").split()[0]) for node in nodes]
    for job in start(5, 1.5 * flags.minutes, 0):
        job.result()
    jobs, periods = start(5, 60 * flags.minutes, flags.think_ms), []
    for sixth in range(6):
        if sixth in (1, 3):
            jobs += start(60, flags.minutes, 0)
        periods.append([resources(processes)])
        for _ in range(60):
            time.sleep(flags.minutes / 6)
            periods[-1].append(resources(processes))
            for job in filter(lambda job: job.done(), jobs):
                job.result()
        print(f"{sixth + 1} of 6: {periods[-1][-1][1]:.0f} MiB, {periods[-1][-1][2]} files, terms {terms(nodes[0])}", flush=True)
    done = [transaction for job in jobs for transaction in job.result()]
    return [figures(samples, done) for samples in periods]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name, default in {"minutes": 60, "think-ms": 250, "cells": 2, "warehouses": 2}.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    flags = parser.parse_args()
    with ThreadPoolExecutor(9) as pool, cluster(3, f"{SETTINGS}sql.cells = {flags.cells}\n") as nodes:
        psql(nodes[0].port, "postgres", "-v", f"warehouses={flags.warehouses}", "-f", HERE / "schema.sql")
        before = terms(nodes[0])
        print("loaded, terms", before, flush=True)
        rows = soak(nodes, flags, pool)
        ratios = [last / first for first, last in zip(rows[0], rows[-1])]
        print("sixth       tps    p99 ms       MiB     files    cpu ms")
        for name, row in [*enumerate(rows, 1), ("6 : 1", ratios)]:
            print(f"{name:<5}", *(f"{value:9.2f}" for value in row), flush=True)
        is_steady = 0.85 <= ratios[0] and max(ratios[1:4]) <= 1.15 and terms(nodes[0]) == before
        is_sound = is_consistent("after the load", nodes[0].port, "postgres")
    sys.exit(not (is_steady and is_sound))


if __name__ == "__main__":
    main()
