#!/usr/bin/env python3
"""Runs suites of clients/run.sh behind a load balancer, and counts the round trips between nodes that their requests need.

    SHARDFORGE_BIN=… benches/macro/scale_out/applications.py [--suites kinto,trac] [--rtt-ms 2] [--shards 16] [--kinds 8]

Three nodes run as in round_trips.py. The balancer gives each new connection to the next node, and measures the time from a
request to ReadyForQuery. Each suite runs without the delay and with it. The difference, divided by the delay, is its round trips.
The kinds of statements with the most round trips follow. It needs root, and an idle machine.
"""

import collections
import contextlib
import itertools
import os
import re
import select
import socket
import subprocess
import sys
import threading
import time

sys.dont_write_bytecode = True
from round_trips import DelayedCluster
from throughput import HERE, parse

READY_FOR_QUERY = b"Z\0\0\0\5"
# The verb, and the kind of object of a schema change.
VERB = re.compile(rb"\b((?:create|alter|drop)(?: or replace| unique)? \w+|select|insert|update|delete|with|begin|commit|rollback|do)\b", re.I)
# A longer wait is for a lock or a timer of the application.
REQUEST_SECONDS_MAX = 2


def kind_of(request):
    verb = VERB.search(request)
    return verb[1].decode().lower() if verb else "other"


class Balancer:
    """Passes each connection to the next node. `seconds` has the times of the requests by their kind."""

    def __init__(self, cluster):
        self.cluster, self.seconds = cluster, collections.defaultdict(list)
        self.listener = socket.create_server(("127.0.0.1", cluster.port))
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        for node in itertools.cycle(self.cluster.numbers):
            threading.Thread(target=self.relay, args=(self.listener.accept()[0], node), daemon=True).start()

    def relay(self, client, node):
        self.cluster.enter(node)
        with client, socket.create_connection(("127.0.0.1", self.cluster.port + node)) as server, contextlib.suppress(OSError):
            for end in (client, server):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            request = None
            while data := (source := select.select([client, server], [], [])[0][0]).recv(1 << 18):
                if source is client:
                    request = request or (kind_of(data), time.monotonic())
                elif request and data[-6:-1] == READY_FOR_QUERY:
                    self.seconds[request[0]].append(min(REQUEST_SECONDS_MAX, time.monotonic() - request[1]))
                    request = None
                (server if source is client else client).sendall(data)


def run_suite(balancer, suite, rtt_ms):
    """Returns the times of its requests by their kind. Exits if the suite fails."""
    balancer.cluster.rtt_ms.value = rtt_ms
    balancer.seconds = collections.defaultdict(list)
    environment = os.environ | {"PGPORT": str(balancer.cluster.port)}
    result = subprocess.run([HERE.parents[2] / "clients/run.sh", suite], env=environment, text=True, capture_output=True)
    if result.returncode:
        sys.exit(result.stdout + result.stderr)
    return balancer.seconds


def main():
    flags = parse(__doc__, {"suites": "kinto,trac", "rtt-ms": 2.0, "shards": 16, "kinds": 8, "port": 31200})
    with DelayedCluster(3, flags.port) as cluster:
        cluster.connect()
        cluster.start(flags.shards)
        # The leaders would follow a single connection, and hide the round trips.
        cluster.pin()
        balancer = Balancer(cluster)
        for suite in flags.suites.split(","):
            near, far = (run_suite(balancer, suite, rtt_ms) for rtt_ms in (0, flags.rtt_ms))
            added_ms = {kind: 1e3 * (sum(times) - len(times) * sum(near[kind]) / max(1, len(near[kind]))) for kind, times in far.items()}
            trips = collections.Counter({kind: ms / flags.rtt_ms for kind, ms in added_ms.items()})
            rows = [(suite, sum(map(len, far.values())), trips.total())]
            rows += [(f"  {kind}", len(far[kind]), count) for kind, count in trips.most_common(flags.kinds)]
            for name, requests, count in rows:
                print(f"{name:32} {requests:6} requests {count:8.0f} round trips {count / requests:6.1f} each", flush=True)


if __name__ == "__main__":
    main()
