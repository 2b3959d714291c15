#!/usr/bin/env python3
"""Gives three nodes far more clients than they can serve, and compares the throughput with that of few clients.

    SHARDFORGE_BIN=… benches/macro/overload.py [--clients 900] [--secs 15] [--at leader|follower] [LOAD...]

The loads are select, tpcb, batch (200 rows in a statement) and bulk (200 kB in a statement). A further client reads one row
every 50 ms. The script fails if a load causes an election or an error other than 53000, or keeps less than 0.8 of its throughput.
"""

import argparse
import json
import pathlib
import re
import resource
import statistics
import sys
import threading
import time

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "scripts"))
from nodes import cluster, command, until

FEW = 16
SETTINGS = "network.max_connections = 5000\nsharding.leaders_follow_clients = false\n"
SCRIPTS = {
    "batch": "insert into sink select md5(g::text) from generate_series(1, 200) g",
    "bulk": "insert into sink select repeat(md5(random()::text), 60) from generate_series(1, 100)",
}
BUILT_IN = {"select": "select-only", "tpcb": "tpcb-like"}


def shards(node):
    return json.loads(command("status", "--format", "json", "--peer-addr", node.peer, code=None))["shards"]


def resident_mib(node):
    process = command("-f", f"shardforge .*{node.data}", program="pgrep").split()[0]
    return int(re.search(r"VmRSS:\s*(\d+)", pathlib.Path(f"/proc/{process}/status").read_text())[1]) // 1024


def watch(node, is_over, reads, sizes):
    """Measures a point read and the node's memory until the load is over."""
    connection = node.connect()
    while not is_over.wait(0.05):
        began = time.monotonic()
        connection.answer("select bid from pgbench_tellers where tid = 1")
        reads.append(time.monotonic() - began)
        if len(reads) % 20 == 1:
            sizes.append(resident_mib(node))


def measure(node, load, clients, seconds):
    """Returns the transactions per second, the new terms, the largest memory in MiB, the median read in ms, and the errors."""
    node.sql("truncate sink")
    is_over, reads, sizes, before = threading.Event(), [], [], shards(node)
    watcher = threading.Thread(target=watch, args=(node, is_over, reads, sizes))
    watcher.start()
    script = ["-b", BUILT_IN[load]] if load in BUILT_IN else ["-f-"]
    output = node.pgbench("-n", "-Mprepared", *script, "-c", clients, "-T", seconds, input=SCRIPTS.get(load, ""), code=None)
    is_over.set()
    watcher.join()
    terms = sum(shard["term"] for shard in shards(node)) - sum(shard["term"] for shard in before)
    errors = set(re.findall(r"(?:ERROR|FATAL): +(.*)", output))
    return float(re.search(r"tps = ([\d.]+)", output)[1]), terms, max(sizes), 1000 * statistics.median(reads), errors


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--clients", type=int, default=900)
    parser.add_argument("--secs", type=int, default=15)
    parser.add_argument("--at", choices=["leader", "follower"], default="leader")
    parser.add_argument("loads", nargs="*", default=[*BUILT_IN, *SCRIPTS])
    flags, has_failed = parser.parse_args(), False
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    with cluster(3, SETTINGS) as nodes:
        until(lambda: shards(nodes[0])[1]["leader"])
        node = nodes[(shards(nodes[0])[1]["leader"] - (flags.at == "leader")) % 3]
        node.pgbench("-i", "-s", 10)
        node.sql("create table sink (filler text)")
        print("load    clients      tps  ratio  elections    MiB  read ms")
        for load in flags.loads:
            for clients in (FEW, flags.clients):
                rate, terms, mib, read, errors = measure(node, load, clients, flags.secs)
                peak = rate if clients == FEW else peak
                print(f"{load:7} {clients:7} {rate:8.0f} {rate / peak:6.2f} {terms:10} {mib:6} {read:8.1f}", *errors, flush=True)
                has_failed |= rate < 0.8 * peak or terms != 0 or any("overloaded" not in error for error in errors)
    sys.exit(has_failed)


if __name__ == "__main__":
    main()
