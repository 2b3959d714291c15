#!/usr/bin/env python3
"""Runs three nodes with 16 shards and default timeouts under lasting conditions, and then kills their leader.

    SHARDFORGE_BIN=… benches/macro/conditions.py [--secs 30] [CONDITION...]

Two clients at each node insert pairs of rows. Each read must see all pairs that were acknowledged before it began, at any
node, and no half of a pair. A line shows the commits, the longest pause of a node, the errors, the
new terms and the attempted handovers before the kill, and the time from the kill until both survivors have committed.
It fails after an anomaly, a new term or an error before the kill. It needs what wan.py needs, a C compiler, and for
`tenth-core` and `512-mb` the right to create control groups.
"""

import argparse
import base64
import collections
import contextlib
import ctypes
import dataclasses
import hashlib
import hmac
import json
import os
import pathlib
import re
import socket
import struct
import sys
import tempfile
import threading
import time

sys.dont_write_bytecode = True
from wan import HOSTS, Cluster, Network, command, isolate, until

CLIENTS_PER_NODE = 2
# The timeouts have adapted, and the leaders have moved together, after so many seconds.
SETTLING = 15


@dataclasses.dataclass
class Condition:
    round_trip_ms: int = 0
    loss: float = 0
    transport: str = "tcp"
    shim: str = ""
    processor_percent: int = 0
    memory_mb: int = 0
    is_cut: bool = False


CONDITIONS = {
    "near": Condition(),
    **{f"{ms}-ms": Condition(ms) for ms in (60, 150, 300)},
    **{f"loss-{transport}": Condition(150, 0.01, transport) for transport in ("tcp", "grpc", "quic")},
    "slow-reads": Condition(shim="slow_reads"),
    "slow-syncs": Condition(shim="slow_syncs"),
    "tenth-core": Condition(processor_percent=10),
    "512-mb": Condition(memory_mb=512),
    "cut-link": Condition(is_cut=True),
}


class Refused(Exception):
    """An error of the server. Its text is the SQLSTATE."""


class Session:
    """A connection from the network namespace of the calling thread, with a password."""

    def __init__(self, port, password):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=120)
        self.stream = self.socket.makefile("rb")
        self.send(b"", struct.pack("!i", 196608) + b"user\0postgres\0default_transaction_isolation\0serializable\0\0")
        self.receive()
        first = b"n=,r=" + os.urandom(12).hex().encode()
        self.send(b"p", b"SCRAM-SHA-256\0" + struct.pack("!i", len(first) + 3) + b"n,," + first)
        challenge = self.receive()[1][4:]
        nonce, salt, iterations = (field[2:] for field in challenge.split(b","))
        key = hmac.digest(hashlib.pbkdf2_hmac("sha256", password.encode(), base64.b64decode(salt), int(iterations)), b"Client Key", "sha256")
        last = b"c=biws,r=" + nonce
        signature = hmac.digest(hashlib.sha256(key).digest(), b",".join([first, challenge, last]), "sha256")
        self.send(b"p", last + b",p=" + base64.b64encode(bytes(a ^ b for a, b in zip(key, signature))))
        self.rows()

    def send(self, kind, body):
        self.socket.sendall(kind + struct.pack("!i", len(body) + 4) + body)

    def receive(self):
        header = self.stream.read(5)
        if len(header) < 5:
            raise Refused("08006")
        body = self.stream.read(struct.unpack("!i", header[1:])[0] - 4)
        if header[:1] == b"E":
            raise Refused(re.search(rb"\0C(\w{5})\0", body)[1].decode())
        return header[:1], body

    def rows(self):
        """Returns the first column of each row, up to ReadyForQuery."""
        return [body[6:].decode() for kind, body in iter(self.receive, (b"Z", b"I")) if kind == b"D"]

    def query(self, sql):
        self.send(b"Q", sql.encode() + b"\0")
        return self.rows()


class Load:
    """The clients. Each one writes only its own rows, so it has no rival."""

    def __init__(self, cluster):
        self.cluster, self.is_running = cluster, True
        self.commits, self.errors, self.anomalies = collections.defaultdict(list), [], []
        # The newest acknowledged step of each client, and all of them.
        self.newest, self.acknowledged = {}, set()
        clients = range(CLIENTS_PER_NODE * len(HOSTS))
        self.threads = [threading.Thread(target=self.run, args=(client,), daemon=True) for client in clients]
        for thread in self.threads:
            thread.start()

    def run(self, client):
        host, session, step = HOSTS[client % len(HOSTS)], None, 0
        with open(f"/proc/{self.cluster.network.holders[host]}/ns/net") as namespace:
            assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
        while self.is_running:
            step += 1
            try:
                session = session or Session(self.cluster.port, self.cluster.password)
                # The two rows of a step are in two shards nearly always.
                key = client * 10**9 + 2 * step
                session.query(f"insert into steps values ({key}, 1), ({key + 1}, -1)")
                self.commits[host].append(time.monotonic())
                self.newest[client] = key
                self.acknowledged.add(key)
                self.read(session)
                time.sleep(0.05)
            except (OSError, Refused) as error:
                self.errors.append((time.monotonic(), str(error) if isinstance(error, Refused) else "08006"))
                session = None
                time.sleep(0.05)

    def read(self, session):
        """Reads the newest acknowledged step of each client, and the one that may be committing."""
        newest = list(self.newest.values())
        keys = ",".join(str(key + offset) for key in newest for offset in range(4))
        found = set(map(int, session.query(f"select id from steps where id in ({keys})")))
        if not found.issuperset(newest) or any(key ^ 1 not in found for key in found):
            self.anomalies.append(f"after {newest} a read has found {sorted(found)}")

    def stop(self):
        self.is_running = False
        for thread in self.threads:
            thread.join()


def control_group(stack, controller, name, limits):
    """Returns a command that runs its arguments in a new control group. `limits` has the files of version 2, and those of 1."""
    root = pathlib.Path("/sys/fs/cgroup")
    is_unified = (root / "cgroup.controllers").exists()
    group = (root if is_unified else root / controller) / f"shardforge-{os.getpid()}-{name}"
    group.mkdir()
    stack.callback(lambda: (until(lambda: not (group / "cgroup.procs").read_text()), group.rmdir()))
    file, value = limits[0 if is_unified else 1]
    (group / file).write_text(str(value))
    return ["sh", "-c", f'echo $$ > {group}/cgroup.procs && exec "$@"', "-"]


def wrapper(stack, condition, host):
    """Returns the command that runs a node under a condition."""
    if condition.shim:
        library = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()), "shim.so")
        source = pathlib.Path(__file__).parent / "shim" / f"{condition.shim}.c"
        command("-O2", "-shared", "-fPIC", source, "-o", library, "-ldl", program="cc")
        return ["env", f"LD_PRELOAD={library}"]
    if quota_us := 1000 * condition.processor_percent:
        return control_group(stack, "cpu", host, [("cpu.max", f"{quota_us} 100000"), ("cpu.cfs_quota_us", quota_us)])
    if size := condition.memory_mb << 20:
        return control_group(stack, "memory", host, [("memory.max", size), ("memory.limit_in_bytes", size)])
    return []


def changes_of_leaders(cluster):
    """Returns the number of terms with a leader, and that of planned handovers."""
    text = "".join(node.log() for node in cluster.nodes)
    return len(set(re.findall(r"(s\d+) is led by n\d+ in term (\d+)", text))), len(re.findall(r"(handing|transferring) the leadership", text))


def system_leader(cluster):
    terms = re.findall(r"s0 is led by n(\d+) in term (\d+)", "".join(node.log() for node in cluster.nodes))
    return int(max(terms, key=lambda found: int(found[1]))[0])


def measure(stack, condition, seconds):
    """Returns the figures of a condition, and whether they are acceptable."""
    wrappers = {host: wrapper(stack, condition, host) for host in HOSTS}
    network = Network(stack, condition.round_trip_ms / 2000)
    cluster = Cluster(network, condition.transport, "sharding.initial_shard_count = 16\n", wrappers.get)
    cluster.client(1, "psql", "-c", "create table steps (id bigint primary key, amount int)")
    network.loss.value = condition.loss
    if condition.is_cut:
        leader = system_leader(cluster)
        network.cut[:] = [leader, leader % len(HOSTS) + 1]
    load = Load(cluster)
    time.sleep(SETTLING)

    began, before = time.monotonic(), changes_of_leaders(cluster)
    time.sleep(seconds)
    ended, after = time.monotonic(), changes_of_leaders(cluster)
    terms, handovers = (new - old for new, old in zip(after, before))
    times = [[began, *(at for at in load.commits[host] if began < at < ended), ended] for host in HOSTS]
    pause = max(later - earlier for each in times for earlier, later in zip(each, each[1:]))
    errors = collections.Counter(state for at, state in load.errors if began < at < ended)

    # With the cut link, the two survivors would be no majority.
    network.cut[:] = [0, 0]
    time.sleep(5 * condition.is_cut)
    leader = system_leader(cluster)
    cluster.nodes[leader - 1].stop(9)
    # A reply of the leader may still be on its way.
    killed = time.monotonic()
    later = killed + condition.round_trip_ms / 1000 + 0.05
    survivors = [host for host in HOSTS if host != leader]
    failover = until(lambda: all(later < max(load.commits[host], default=0) for host in survivors))
    load.stop()
    stored = set(map(int, cluster.client(survivors[0], "psql", "-Atc", "select id from steps").split()))
    load.anomalies += [f"step {key} is lost" for key in load.acknowledged - stored] + [f"row {key} is alone" for key in stored if key ^ 1 not in stored]
    figures = {"commits": sum(len(each) - 2 for each in times), "pause_s": round(pause, 2), "errors": errors, "new_terms": terms}
    figures |= {"handovers": handovers, "failover_s": round(failover, 2), "anomalies": load.anomalies[:3]}
    return figures, not (errors or terms or load.anomalies)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--secs", type=int, default=30)
    parser.add_argument("conditions", nargs="*", metavar="CONDITION", help=f"some of: {', '.join(CONDITIONS)}")
    flags = parser.parse_args()
    isolate()
    verdicts = []
    for name in flags.conditions or CONDITIONS:
        with contextlib.ExitStack() as stack:
            figures, is_acceptable = measure(stack, CONDITIONS[name], flags.secs)
        print(f"{name:11} {json.dumps(figures)}", flush=True)
        verdicts.append(is_acceptable)
    sys.exit(not all(verdicts))


if __name__ == "__main__":
    main()
