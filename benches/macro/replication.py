#!/usr/bin/env python3
"""Measures logical replication and incremental backups. Each line is the median of paired ratios.

    SHARDFORGE_BIN=… benches/macro/replication.py [stream] [consumer] [subscriber] [incremental]
"""

import collections
import pathlib
import re
import statistics
import subprocess
import sys
import tempfile
import time

sys.dont_write_bytecode = True
HERE = pathlib.Path(__file__).resolve().parent
sys.path.append(str(HERE.parents[1] / "scripts"))
from nodes import Connection, cluster, command, postgres_server, until

ROUNDS, SCALE = 3, 10
SLOT = "select pg_create_logical_replication_slot('s', 'pgoutput')"
DROP = "select pg_drop_replication_slot('s')"


def url(port):
    return f"postgresql://postgres@127.0.0.1:{port}/postgres"


def sql(port, text):
    assert "ERROR" not in (answer := Connection("postgres", port).answer(text)), answer
    return answer.strip()


def pgbench(port, *flags):
    return command(*flags, url(port), program="pgbench")


def seconds(work):
    began = time.monotonic()
    work()
    return time.monotonic() - began


def show(title, pairs):
    print(f"{title}: {statistics.median(a / b for a, b in pairs):.2f}", *(f"{a:.3g}/{b:.3g}" for a, b in pairs), flush=True)


def receiver(port, *flags):
    return ["pg_recvlogical", "-d", url(port), "-S", "s", "--start", "-F0", "-s1", "-o", "proto_version=1", "-o", "publication_names=p", *flags]


def stream(ours, theirs):
    def drain(port, write):
        sql(port, SLOT)
        write(port)
        time.sleep(0.5)
        taken = seconds(lambda: subprocess.run(receiver(port, "-f", "/dev/null", "-E", sql(port, "select pg_current_wal_lsn()")), check=True))
        sql(port, DROP)
        return taken

    writes = {"one transaction": lambda port: sql(port, "insert into pgbench_history select 1, 1, generate_series(1, 200000), 1, now()")}
    writes["TPC-B"] = lambda port: pgbench(port, "-n", "-Mprepared", "-c8", "-t2000")
    for name, write in writes.items():
        show(f"changes per second, {name}", [(drain(theirs, write), drain(ours, write)) for _ in range(ROUNDS)])


def consumer(ours, _):
    load, pairs, delays = ["-n", "-Mprepared", "-c8", "-T6"], [], []
    rate = lambda: float(re.search(r"tps = (\S+)", pgbench(ours, *load))[1])
    for last in [False] * (2 * ROUNDS + 1) + [True]:
        alone = last or rate()
        sql(ours, SLOT)
        with subprocess.Popen(receiver(ours, "-f", "-" if last else "/dev/null"), stdout=subprocess.PIPE) as process:
            if last:
                with subprocess.Popen(["pgbench", *load, url(ours)], stdout=subprocess.DEVNULL):
                    end = time.time() + 5
                    while time.time() < end:
                        # A Commit ends with its time, in microseconds since 2000.
                        times = re.findall(rb"(?s)\nC\0.{16}(.{8})\n", process.stdout.read1(1 << 20))
                        delays += [1000 * (time.time() - 946_684_800) - int.from_bytes(own) / 1000 for own in times]
            else:
                pairs.append((rate(), alone))
            process.kill()
        sql(ours, DROP)
        time.sleep(5)
    show("TPC-B with a consumer", pairs)
    print(f"commit to consumer, ms: median {statistics.median(delays):.0f}, p99 {statistics.quantiles(delays, n=100)[98]:.0f}")


def subscriber(_, source):
    writes = {"TPC-B": lambda: pgbench(source, "-n", "-Mprepared", "-c8", "-t4000")}
    writes["updates of distinct rows"] = lambda: sql(source, "update pgbench_accounts set abalance = abalance + 1 where aid % 13 = 0; update pgbench_branches set bbalance = bbalance + 1")
    with cluster(1) as [node], postgres_server("-c wal_retrieve_retry_interval=100") as peer:
        pairs, ports, count = collections.defaultdict(list), [node.port, peer], "select sum(bbalance) from pgbench_branches"

        def follow(port, query, expected):
            sql(port, f"alter subscription s{port} enable")
            taken = until(lambda: time.sleep(0.05) or sql(port, query) == expected, 300)
            sql(port, f"alter subscription s{port} disable")
            time.sleep(1)
            return taken

        def copy(port, has_index):
            pgbench(port, "-i", "-Idtp")
            if has_index:
                sql(port, "create index on pgbench_accounts ((aid::int8 * 7919 % 100003))")
            sql(port, f"create subscription s{port} connection '{url(source)}' publication p with (enabled = false)")
            return follow(port, "select bool_and(srsubstate in ('s', 'r')) from pg_subscription_rel", "t")

        # Updates leave the rows out of key order, as in a table that is in use.
        writes["TPC-B"]()
        for has_index in [False] * ROUNDS + [True] * ROUNDS:
            pairs["first copy" + " with a scattered index" * has_index].append([copy(port, has_index) for port in ports])
            for name, write in [] if has_index else writes.items():
                write()
                pairs[f"catch-up, {name}"].append([follow(port, count, sql(source, count)) for port in ports])
            for port in ports:
                sql(port, f"drop subscription s{port}")
        for name, own in pairs.items():
            show(f"time of the {name}", own)


def incremental(ours, _):
    pairs = []
    for turn in range(ROUNDS):
        with tempfile.TemporaryDirectory() as folder:
            backup = lambda kind: seconds(lambda: command("backup", kind, folder, "--url", url(ours)))
            full = backup("full")
            sql(ours, f"update pgbench_accounts set abalance = 1 where aid % 20 = {turn}")
            pairs.append((backup("incremental"), full))
    show("time of an incremental backup", pairs)


with cluster(1) as [first], postgres_server("-c wal_level=logical") as second:
    for own in [first.port, second]:
        pgbench(own, "-iq", "-s", SCALE)
        sql(own, "create publication p for all tables")
    for measure in sys.argv[1:] or ["incremental", "subscriber", "stream", "consumer"]:
        globals()[measure](first.port, second)
