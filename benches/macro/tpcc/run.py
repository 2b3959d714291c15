#!/usr/bin/env python3
"""Runs the TPC-C mix with pgbench on PostgreSQL and ShardForge in turn, and checks the consistency conditions. See README.md."""

import argparse
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).parent
MIX = {"new_order": 45, "payment": 43, "status": 4, "delivery": 4, "stock_level": 4}


def call(port, database, command, isolation="read-committed"):
    """Returns the output of a client program. Exits if the program fails."""
    settings = "-c jit=off -c default_transaction_isolation=" + isolation.replace("-", "\\ ")
    environment = dict(os.environ, PGHOST="127.0.0.1", PGPORT=str(port), PGUSER="postgres", PGDATABASE=database, PGSSLMODE="disable", PGOPTIONS=settings)
    done = subprocess.run(list(map(str, command)), env=environment, capture_output=True, text=True)
    if done.returncode:
        sys.exit(f"{command[0]} failed on port {port}:\n{done.stderr}")
    return done.stdout


def psql(port, database, *arguments):
    return call(port, database, ["psql", "-XAtq", "-v", "ON_ERROR_STOP=1", *arguments])


def load(server, port, options):
    start = time.monotonic()
    psql(port, "postgres", "-c", f"drop database if exists {options.database}", "-c", f"create database {options.database}")
    psql(port, options.database, "-v", f"warehouses={options.warehouses}", "-f", HERE / "schema.sql", "-c", "vacuum")
    print(f"{server}: loaded in {time.monotonic() - start:.1f} s", flush=True)


def expand(script):
    """Repeats the lines between `-- repeat N` and `-- end`, with 1 to N in place of `{n}`."""
    return re.sub(r"(?s)-- repeat (\d+)\n(.*?)-- end\n", lambda m: "".join(m[2].format(n=n + 1) for n in range(int(m[1]))), script)


def throughput(server, port, options):
    """Returns the committed transactions per second of one run."""
    warehouses = int(psql(port, options.database, "-c", "select count(*) from warehouse"))
    command = ["pgbench", "-n", "-M", "prepared", "-c", options.clients, "-j", 2, "-T", options.secs, "--max-tries", 50, "-D", f"warehouses={warehouses}"]
    with tempfile.TemporaryDirectory() as directory:
        for name in [options.only] if options.only else MIX:
            Path(directory, name).write_text(expand((HERE / f"{name}.sql").read_text()))
            command += ["-f", f"{directory}/{name}@{MIX[name]}"]
        report = call(port, options.database, command, options.isolation)
    if failed := re.search(r"(?m)^number of failed transactions: [1-9].*", report):
        print(f"{server}: {failed[0]}")
    return float(re.search(r"(?m)^tps = ([\d.]+)", report)[1])


def is_consistent(server, port, database):
    counts = [line.split("|") for line in psql(port, database, "-f", HERE / "consistency.sql").split()]
    violations = [f"condition {number} has {count} violations" for number, count in counts if count != "0"]
    print(f"{server}:", ", ".join(violations) or f"all {len(counts)} consistency conditions hold")
    return not violations


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pg", type=int, metavar="PORT")
    parser.add_argument("--sf", type=int, metavar="PORT")
    parser.add_argument("--load", action="store_true", help="drop and load the database first; with one port, only load that server")
    parser.add_argument("--database", default="tpcc")
    parser.add_argument("--warehouses", type=int, default=4, help="the size of the data for --load")
    parser.add_argument("--clients", type=int, default=16)
    parser.add_argument("--secs", type=int, default=8)
    parser.add_argument("--reps", type=int, default=3)
    parser.add_argument("--isolation", choices=["read-committed", "repeatable-read", "serializable"], default="read-committed")
    parser.add_argument("--only", choices=MIX, help="run one kind of transaction")
    options = parser.parse_args()
    ports = {server: port for server, port in (("pg", options.pg), ("sf", options.sf)) if port}
    if len(ports) < (1 if options.load else 2):
        parser.error("give --pg and --sf, or one of them with --load")
    for server, port in ports.items() if options.load else []:
        load(server, port, options)
    if len(ports) == 1:
        return 0
    ratios = []
    for _ in range(options.reps):
        pg, sf = (throughput(server, port, options) for server, port in ports.items())
        ratios.append(sf / pg)
        print(f"pg {pg:.0f} tps, sf {sf:.0f} tps, ratio {sf / pg:.2f}", flush=True)
    consistent = [is_consistent(server, port, options.database) for server, port in ports.items()]
    print(f"{options.isolation}, {options.clients} clients: median of the paired ratios {statistics.median(ratios):.2f}")
    return 0 if all(consistent) else 1


if __name__ == "__main__":
    sys.exit(main())
