#!/usr/bin/env python3
"""Compares a node with two cells to a node with one, in alternating runs of pgbench.

    SHARDFORGE_BIN=… benches/macro/cells.py [--clients 16] [--secs 5] [--reps 3] [LOAD...]

For select and tpcb all connections are in the session cell, so the time of the storage cell shows its limit on many cores.
For compute, a PL/pgSQL function without queries, each cell has half of them.
"""

import argparse
import pathlib
import re
import statistics
import sys

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "scripts"))
from nodes import cluster, command

LOADS = {"select": "-bselect-only", "tpcb": "-btpcb-like", "compute": "-f-"}
FUNCTION = """create function compute(n int) returns bigint language plpgsql as
    $$ declare s bigint := 0; begin for i in 1..n loop s := s + i % 7; end loop; return s; end $$"""


def storage_seconds(node):
    """Returns the processor time of the storage cell's thread. Later threads may have inherited its name."""
    process = command("-f", f"shardforge .*{node.data}", program="pgrep").split()[0]
    threads = sorted(pathlib.Path(f"/proc/{process}/task").iterdir(), key=lambda own: int(own.name))
    thread = next(own for own in threads if (own / "comm").read_text() == "cell-0\n")
    return int((thread / "schedstat").read_text().split()[0]) / 1e9


def measure(node, load, flags):
    """Returns the transactions per second, and the microseconds of the storage cell for each."""
    before = storage_seconds(node)
    output = node.pgbench("-n", "-Mprepared", LOADS[load], "-c", flags.clients, "-T", flags.secs, input="select compute(20000)")
    count = int(re.search(r"actually processed: (\d+)", output)[1])
    return float(re.search(r"tps = ([\d.]+)", output)[1]), 1e6 * (storage_seconds(node) - before) / count


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--clients", type=int, default=16)
    parser.add_argument("--secs", type=int, default=5)
    parser.add_argument("--reps", type=int, default=3)
    parser.add_argument("loads", nargs="*", default=LOADS)
    flags = parser.parse_args()
    print("load     tps: one cell      two    ratio   storage µs: one cell      two    ratio")
    for load in flags.loads:
        direct = flags.clients // 2 if load == "compute" else 0
        with cluster(1, "sql.cells = 1\n") as [one], cluster(1, f"sql.cells = 2\nsql.direct_connections = {direct}\n") as [two]:
            for node in (one, two):
                node.sql(FUNCTION) if load == "compute" else node.pgbench("-i", "-s", 4)
            pairs = [(measure(one, load, flags), measure(two, load, flags)) for _ in range(flags.reps)]
        rate, time = ([statistics.median(own) for own in zip(*((a[at], b[at], b[at] / a[at]) for a, b in pairs))] for at in (0, 1))
        print("{:8} {:13.0f} {:8.0f} {:8.2f} {:22.1f} {:8.1f} {:8.2f}".format(load, *rate, *time), flush=True)


if __name__ == "__main__":
    main()
