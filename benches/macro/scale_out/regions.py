#!/usr/bin/env python3
"""Five nodes in three regions lose their home region while clients write at each node.

    SHARDFORGE_BIN=… benches/macro/scale_out/regions.py [--rtt-ms 60] [--shards 4] [--signal KILL] [--max-pause 10]

Both nodes at home get the signal at once. After KILL their connections end, and after STOP they only become silent.
It fails if an acknowledged row is missing, or if a client of another node commits nothing for `--max-pause` seconds.
It needs the same as round_trips.py.
"""

import itertools
import os
import signal
import subprocess
import sys
import threading
import time

sys.dont_write_bytecode = True
from round_trips import DelayedCluster
from throughput import parse, until

REGIONS = {1: "west", 2: "west", 3: "east", 4: "east", 5: "north"}
HOME = "east"
SECONDS_BEFORE = 5


class RegionalCluster(DelayedCluster):
    def is_distant(self, node, other):
        return REGIONS[node] != REGIONS[other]

    def start_node(self, node, role):
        super().start_node(node, [*role, "--region", REGIONS[node], "--zone", f"z{node}"])

    def settle(self):
        until(lambda: all(self.sql("select 1", node, check=False) for node in self.numbers), "the nodes answer")

    def survives_its_home(self):
        unsettled = self.sql("select count(*) from shardforge_shards where is_moving or voters < 5", check=False)
        return unsettled == "0" and all(REGIONS[node] == HOME for node in self.leaders().values())


class Writer(threading.Thread):
    """Inserts one row after the other. `acknowledged` has the time of each commit by the key of its row."""

    def __init__(self, cluster, node):
        super().__init__(daemon=True)
        pipes = dict(stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        self.node, self.psql = node, cluster.spawn(node, "psql", "-XAtq", bufsize=1, **pipes)
        self.acknowledged, self.errors = {}, []
        self.start()

    def run(self):
        for key in itertools.count(self.node, len(REGIONS)):
            self.psql.stdin.write(f"insert into written values ({key});\n\\echo :SQLSTATE\n")
            if not (state := self.psql.stdout.readline().strip()):
                return
            if state == "00000":
                self.acknowledged[key] = time.monotonic()
            else:
                self.errors.append(state)

    def longest_pause(self, since, until_time):
        times = [since, *(at for at in list(self.acknowledged.values()) if since < at), until_time]
        return max(later - earlier for earlier, later in itertools.pairwise(times))


def main():
    flags = parse(__doc__, {"rtt-ms": 60.0, "shards": 4, "signal": "KILL", "max-pause": 10.0, "port": 31300})
    if os.geteuid():
        os.execvp("unshare", ["unshare", "--map-root-user", sys.executable, *sys.argv])
    with RegionalCluster(len(REGIONS), flags.port) as cluster:
        cluster.connect()
        cluster.rtt_ms.value = flags.rtt_ms
        cluster.start(flags.shards)
        until(lambda: cluster.operate("cluster", "set-home", HOME, "--survive", "region"), "the home is accepted")
        until(cluster.survives_its_home, "five voters, and the leaders at home")
        cluster.sql("create table written (id int primary key)")

        writers = [Writer(cluster, node) for node in cluster.numbers]
        time.sleep(SECONDS_BEFORE)
        lost_at = time.monotonic()
        for node in (node for node, region in REGIONS.items() if region == HOME):
            cluster.nodes[node].send_signal(signal.Signals[f"SIG{flags.signal}"])
        time.sleep(flags.max_pause + 2)

        pauses = {writer: writer.longest_pause(lost_at, time.monotonic()) for writer in writers if REGIONS[writer.node] != HOME}
        acknowledged = {key for writer in writers for key in list(writer.acknowledged)}
        missing = acknowledged - set(map(int, cluster.sql("table written").split()))
    for writer in writers:
        pause = f", longest pause {pauses[writer]:.1f} s" if writer in pauses else ""
        print(f"node {writer.node} in {REGIONS[writer.node]}: {len(writer.acknowledged)} commits, errors {writer.errors}{pause}")
    print(f"{len(missing)} of {len(acknowledged)} acknowledged rows are missing")
    sys.exit(bool(missing) or flags.max_pause < max(pauses.values()) or not all(writer.acknowledged for writer in writers))


if __name__ == "__main__":
    main()
