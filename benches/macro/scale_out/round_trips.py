#!/usr/bin/env python3
"""Counts the sequential round trips between nodes that typical statements and transactions need.

    SHARDFORGE_BIN=… benches/macro/scale_out/round_trips.py [--rtt-ms 20] [--shards 16] [--places leader,other,spread] [--only REGEX] [--reps 7] [--max 3]

Three nodes run in network namespaces, and a relay delays the bytes between them. The clients have no delay. A figure is the
median time with the delay, less that without it, divided by the delay. The replication of a commit counts as one round trip.
`leader` leads all shards, and `other` none. At `spread` each node leads a third, and the client's node does not lead s0.
`inf` means that most transactions failed, or that they did not end in time. Such a case counts as 200.

The last line is the geometric mean of all figures, each taken as at least 1. Leases expire during long round trips, so also
try `--rtt-ms 5` on an idle machine. It needs psql, pgbench, unshare, nsenter and ip. The data is in TMPDIR.
"""

import collections
import contextlib
import ctypes
import multiprocessing
import os
import re
import select
import socket
import statistics
import subprocess
import sys
import time

sys.dont_write_bytecode = True
from throughput import CASES, SCHEMA, Bench, Cluster, parse, until

WARM_UP = 2
FAILED = 200


class DelayedCluster(Cluster):
    """In the namespace of each node, the peer ports of the other nodes belong to the relay."""

    def connect(self):
        self.spaces, self.rtt_ms = {}, multiprocessing.RawValue("d", 0)
        for node in self.numbers:
            holder = self.enter_context(subprocess.Popen(["unshare", "--net", "sleep", "infinity"]))
            self.callback(holder.kill)
            self.spaces[node] = f"/proc/{holder.pid}/ns/net"
            until(lambda: os.readlink(self.spaces[node]) != os.readlink("/proc/self/ns/net"), "a namespace")
            self.spawn(node, "ip", "link", "set", "lo", "up").wait()
        relay = multiprocessing.get_context("fork").Process(target=self.relay)
        relay.start()
        self.callback(relay.kill)

    def inside(self, node):
        return ["nsenter", f"--net={self.spaces[node]}"]

    def enter(self, node):
        with open(self.spaces[node]) as space:
            if ctypes.CDLL(None).setns(space.fileno(), 0):
                sys.exit("cannot enter a namespace")

    def is_distant(self, node, other):
        """Whether the bytes between two nodes are delayed."""
        return True

    def relay(self):
        listeners, partners, distant, waiting = {}, {}, {}, {True: collections.deque(), False: collections.deque()}
        for node in self.numbers:
            self.enter(node)
            listeners |= {socket.create_server(("127.0.0.1", self.peer_port(other))): (node, other) for other in self.numbers if other != node}
        while True:
            timeout = min((max(0, queue[0][0] - time.monotonic()) for queue in waiting.values() if queue), default=None)
            for ready in select.select([*listeners, *partners], [], [], timeout)[0]:
                data = b""
                with contextlib.suppress(OSError):
                    if ready in listeners:
                        self.enter(listeners[ready][1])
                        pair = ready.accept()[0], socket.create_connection(ready.getsockname())
                        for one, other in (pair, pair[::-1]):
                            one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                            partners[one], distant[one] = other, self.is_distant(*listeners[ready])
                    else:
                        data = ready.recv(1 << 18)
                if ready in partners:
                    due = time.monotonic() + distant[ready] * self.rtt_ms.value / 2000
                    waiting[distant[ready]].append((due, partners[ready], data))
                    if not data:
                        del partners[ready], distant[ready]
            for queue in waiting.values():
                while queue and queue[0][0] <= time.monotonic():
                    _, target, data = queue.popleft()
                    with contextlib.suppress(OSError):
                        target.sendall(data) if data else target.shutdown(socket.SHUT_WR)


def median_ms(cluster, node, case, rtt_ms, reps):
    cluster.rtt_ms.value = rtt_ms
    with contextlib.ExitStack() as stack:
        if case.beside:
            stack.callback(Bench(cluster, cluster.leaders()[0], [case.beside], "-R500", "-c2", "-T600").process.kill)
            time.sleep(0.5)
        bench = Bench(cluster, node, [case.script], "-t", WARM_UP + reps, *case.flags)
        stack.callback(bench.process.kill)
        try:
            return statistics.median(own.ms for own in bench.finish(10 if case.beside else 120) if WARM_UP < own.number)
        except subprocess.TimeoutExpired:
            return float("inf")


def round_trips(cluster, node, case, flags):
    base = median_ms(cluster, node, case._replace(beside=None), 0, flags.reps)
    return max(0, median_ms(cluster, node, case, flags.rtt_ms, flags.reps) - base) / flags.rtt_ms


def main():
    flags = parse(__doc__, {"rtt-ms": 20.0, "shards": 16, "places": "leader,other,spread", "only": "", "reps": 7, "port": 31100, "max": float(FAILED)})
    if os.geteuid():
        os.execvp("unshare", ["unshare", "--map-root-user", sys.executable, *sys.argv])
    places = [place for place in ("leader", "other", "spread") if place in flags.places.split(",")]
    figures = {name: [] for name in CASES if re.search(flags.only, name)}
    with DelayedCluster(3, flags.port) as cluster:
        cluster.connect()
        cluster.start(flags.shards)
        cluster.sql(SCHEMA, cluster.leaders()[0])
        cluster.pin()
        for place in places:
            cluster.rtt_ms.value = 0
            if place == "spread":
                cluster.spread()
            home, before = cluster.leaders()[0], cluster.layout()
            node = home if place == "leader" else home % 3 + 1
            # A shard that has been idle for a second needs one more round trip. This keeps all of them awake.
            waker = Bench(cluster, home, ["select * from awake order by id limit 1;\n\\sleep 300 ms"], "-T3600")
            for name, row in figures.items():
                row.append(round_trips(cluster, node, CASES[name], flags))
                print(f"{place}: {name}: {row[-1]:.1f}", file=sys.stderr)
            waker.process.kill()
            print(f"{place}: the nodes led {before} shards before, and {cluster.layout()} after", flush=True)
    print(" " * 34, *(f"{place:>7}" for place in places))
    for name, row in figures.items():
        print(f"{name:34}", *(f"{figure:7.1f}" for figure in row))
    means = [statistics.geometric_mean(min(FAILED, max(1, figure)) for figure in column) for column in zip(*figures.values())]
    mean = statistics.geometric_mean(means)
    print("round trips:", *(f"{place} {own:.2f}," for place, own in zip(places, means)), f"mean {mean:.2f}")
    sys.exit(flags.max < mean)


if __name__ == "__main__":
    main()
