#!/usr/bin/env python3
"""Compares the latency of commits over QUIC with that over gRPC, on a network with delay and loss.

    SHARDFORGE_BIN=… benches/macro/wan.py [--rtt-ms 50] [--loss 0.01] [--clients 4] [--secs 20] [--reps 3]

Each transport has a cluster of three nodes, and each node a network namespace. A relay between TUN devices delays and
drops the IP packets of both alike; it needs no netem. pgbench inserts single rows at the leader, and at a follower,
which passes them to the leader. The clusters take turns. It needs /dev/net/tun, `unshare`, `nsenter` and `ip`.
"""

import argparse
import collections
import contextlib
import fcntl
import heapq
import json
import multiprocessing
import os
import pathlib
import random
import select
import struct
import subprocess
import sys
import tempfile
import time

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "scripts"))
from nodes import BIN, command, prepared, until

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
HOSTS = (1, 2, 3)
# The peer port and the SQL port of each cluster.
PORTS = {"grpc": (7001, 5001), "quic": (7002, 5002)}
SETTINGS = "sharding.leaders_follow_clients = false\n"


def relay(devices, delay, loss, cut, hold):
    """Passes each packet to the device of its destination after `delay` seconds, unless it is lost or between the hosts in `cut`.

    `hold` returns the further seconds that a packet takes, or None to drop it.
    """
    waiting, rng = [], random.Random(1)
    while True:
        timeout = max(0, waiting[0][0] - time.monotonic()) if waiting else None
        for device in select.select(list(devices.values()), [], [], timeout)[0]:
            packet = os.read(device, 2048)
            if packet[0] >> 4 == 4 and packet[19] in devices and loss.value <= rng.random() and {packet[15], packet[19]} != set(cut):
                if (held := hold(packet)) is not None:
                    heapq.heappush(waiting, (time.monotonic() + delay + held, packet))
        while waiting and waiting[0][0] <= time.monotonic():
            packet = heapq.heappop(waiting)[1]
            os.write(devices[packet[19]], packet)


class Network:
    """Three hosts with the addresses 10.9.0.1 to 10.9.0.3. Their processes end with `stack`."""

    def __init__(self, stack, delay, hold=lambda packet: 0):
        self.stack, self.holders, self.loss, devices = stack, {}, multiprocessing.RawValue("d", 0), {}
        self.cut = multiprocessing.RawArray("i", 2)
        for host in HOSTS:
            self.holders[host] = pid = self.spawn(["unshare", "--net", "sleep", "infinity"]).pid
            until(lambda: os.readlink(f"/proc/{pid}/ns/net") != os.readlink("/proc/self/ns/net"))
            devices[host] = os.open("/dev/net/tun", os.O_RDWR)
            fcntl.ioctl(devices[host], TUNSETIFF, struct.pack("16sH22x", b"wan", IFF_TUN | IFF_NO_PI))
            command("link", "set", "wan", "netns", pid, program="ip")
            self.run(host, "ip", "-batch", "-", input=f"link set lo up\nlink set wan up txqueuelen 10000\naddr add 10.9.0.{host}/24 dev wan\n")
        process = multiprocessing.get_context("fork").Process(target=relay, args=(devices, delay, self.loss, self.cut, hold))
        process.start()
        stack.callback(process.kill)

    def spawn(self, arguments, **options):
        process = self.stack.enter_context(subprocess.Popen(list(map(str, arguments)), **options))
        self.stack.callback(process.kill)
        return process

    def inside(self, host):
        return ["nsenter", f"--net=/proc/{self.holders[host]}/ns/net"]

    def run(self, host, *arguments, **options):
        program, *flags = self.inside(host)
        return command(*flags, *arguments, program=program, **options)


class Cluster:
    """Three nodes with TLS. `wrapper` returns a command that runs the node of a host, and `name` its name for the others."""

    def __init__(self, network, transport, settings=SETTINGS, wrapper=lambda host: [], name="10.9.0.{}".format):
        settings += f'network.api_address = "off"\nnetwork.peer_transport = "{transport}"\n'
        self.nodes = nodes = network.stack.enter_context(prepared(3, settings))
        self.network, self.folder, self.transport = network, nodes[0].data.parent, transport
        (port, self.port), certs = PORTS.get(transport, (7000, 5000)), self.folder / "certs"
        peers = [f"{name(host)}:{port}" for host in HOSTS]
        command("cert", "init", "--certs", certs)
        for host, peer, node in zip(HOSTS, peers, nodes):
            command("cert", "node", host, *{name(host), f"10.9.0.{host}"}, "--certs", certs)
            node.flags = ["--node-id", host, "--certs", certs, "--join", ",".join(peers)]
            node.start(wrapper=network.inside(host) + wrapper(host), peer=peer, sql=f"127.0.0.1:{self.port}")
        self.operate = lambda *arguments, at=1, code=0: network.run(at, BIN, *arguments, "--peer-addr", f"10.9.0.{at}:{port}", "--certs", certs, code=code)
        self.operate("init", "--timeout", "300s")
        until(lambda: self.logged("shardforge ready") == 3)
        until(lambda: transport != "quic" or 6 <= self.logged('transport="quic"'))
        self.password = (self.folder / "n1/cluster/security/postgres.password").read_text().strip()
        self.client(1, "psql", "-c", "create table t (id bigint primary key, filler text)")

    def logged(self, text):
        return sum(log.read_text().count(text) for log in self.folder.glob("*.log"))

    def client(self, host, *arguments, **options):
        login = {"PGHOST": "127.0.0.1", "PGPORT": str(self.port), "PGUSER": "postgres", "PGSSLMODE": "disable", "PGPASSWORD": self.password}
        return self.network.run(host, *arguments, env=os.environ | login, **options)

    def latencies(self, place, clients, seconds):
        """Milliseconds of each commit of clients at the leader, or at a follower."""
        leader = json.loads(self.operate("status", "--format", "json"))["shards"][1]["leader"]
        script = "\\set id random(1, 1000000000000000)\ninsert into t values (:id, repeat('x', 100))"
        with tempfile.TemporaryDirectory() as logs:
            host = leader if place == "leader" else leader % 3 + 1
            self.client(host, "pgbench", "-n", "-f-", "-Mprepared", "-c", clients, "-T", seconds, "-l", input=script, cwd=logs)
            rows = [line.split() for log in pathlib.Path(logs).iterdir() for line in log.read_text().splitlines()]
        # The first transaction of a client also prepares the statement.
        return [int(row[2]) / 1000 for row in rows if 1 < int(row[1])]


def isolate():
    """Runs this program again in a network namespace of its own, unless it has one."""
    if "WAN_ISOLATED" not in os.environ:
        os.execvpe("unshare", ["unshare", "--map-root-user", "--net", sys.executable, *sys.argv], os.environ | {"WAN_ISOLATED": "1"})
    command("link", "set", "lo", "up", program="ip")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for flag, default in {"rtt-ms": 50.0, "loss": 0.01, "clients": 4, "secs": 20, "reps": 3}.items():
        parser.add_argument(f"--{flag}", type=type(default), default=default)
    flags = parser.parse_args()
    isolate()
    with contextlib.ExitStack() as stack:
        network = Network(stack, flags.rtt_ms / 2000)
        clusters = [Cluster(network, transport) for transport in PORTS]
        network.loss.value = flags.loss
        print("TCP uses", network.run(1, "cat", "/proc/sys/net/ipv4/tcp_congestion_control").strip())
        print("clients at  transport  commits   p50 ms   p99 ms  p99.9 ms")
        for place in ("leader", "follower"):
            times, p99 = collections.defaultdict(list), {}
            for _ in range(flags.reps):
                for cluster in clusters:
                    times[cluster.transport] += cluster.latencies(place, flags.clients, flags.secs)
            for transport, each in times.items():
                p50, p99[transport], p999 = (sorted(each)[int(len(each) * share)] for share in (0.5, 0.99, 0.999))
                print(f"{place:11} {transport:9} {len(each):8} {p50:8.1f} {p99[transport]:8.1f} {p999:9.1f}")
            print(f"{place:11} p99 of QUIC to that of gRPC: {p99['quic'] / p99['grpc']:.2f}", flush=True)
        assert not clusters[1].logged("uses gRPC"), "a link has fallen back"


if __name__ == "__main__":
    main()
