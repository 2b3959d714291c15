#!/usr/bin/env python3
"""Stages incidents that operators of other systems have reported, on three nodes with 16 shards and default timeouts.

    SHARDFORGE_BIN=… benches/macro/incidents.py [--logs FOLDER] [INCIDENT...]

The clients of conditions.py run throughout. For each node a line shows its commits during the incident, its longest pause, and
the longest part of a pause in which /readyz was 200. The victim comes first, and the leader second unless it is the victim.
Each incident has limits of its own. All fail after an anomaly, if a node claims to be ready for long without a commit,
or if a node does not serve soon after the end. It needs what conditions.py needs.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import ctypes
import http.client
import json
import multiprocessing
import os
import pathlib
import re
import signal
import sys
import tempfile
import threading
import time

sys.dont_write_bytecode = True
from conditions import Load, Refused, Session, changes_of_leaders, control_group, system_leader
from wan import HOSTS, Cluster, Network, command, isolate, until

HTTP_PORT = 9090
# The limits in seconds: for a pause that includes a failover, for a wrong answer of /readyz, and for the return of all nodes.
PAUSE_MAX, FALSE_READINESS_MAX, RECOVERY_MAX = 5, 5, 10
INCIDENTS = {}


class Wire:
    """The faults of the network. The fields of `faults` are shared with the process of the relay, which calls `hold`."""

    class Faults(ctypes.Structure):
        # Each fault but `epoch` concerns only the packets from and to `host`. A new epoch drops all earlier connections.
        _fields_ = [(name, ctypes.c_double) for name in ("host", "delay", "packet_bytes", "bytes_per_second", "delivered_bytes", "epoch")]

    def __init__(self):
        self.faults, self.epochs, self.busy_until = multiprocessing.RawValue(self.Faults), {}, collections.defaultdict(float)

    def hold(self, packet):
        faults, source, target = self.faults, packet[15], packet[19]
        connection = frozenset([(source, packet[20:22]), (target, packet[22:24])])
        if self.epochs.setdefault(connection, faults.epoch) != faults.epoch:
            return None
        if faults.host not in (source, target):
            return 0
        if 0 < faults.packet_bytes < len(packet):
            return None
        if not faults.bytes_per_second:
            return faults.delay
        # Each direction has a queue for a fifth of a second.
        now, is_inbound = time.monotonic(), target == faults.host
        queued = max(0, self.busy_until[is_inbound] - now) + len(packet) / faults.bytes_per_second
        if 0.2 < queued:
            return None
        self.busy_until[is_inbound] = now + queued
        faults.delivered_bytes += is_inbound * len(packet)
        return queued


class Stage:
    """A cluster under load. `wrapper` gets the stack and a host, and returns a command that runs its node."""

    def __init__(self, stack, settings="", wrapper=lambda stack, host: []):
        self.stack, self.folder = stack, pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        source, library = pathlib.Path(__file__).parent / "shim/stalls.c", self.folder / "stalls.so"
        command("-O2", "-shared", "-fPIC", source, "-o", library, "-ldl", program="cc")
        variables = ["env", f"LD_PRELOAD={library}", "SHARDFORGE_MONITORING_METRICS_ENABLED=true", f"STALL_LOOKUPS={self.folder}/lookups"]
        wrappers = {host: [*wrapper(stack, host), *variables, f"STALL_SYNCS={self.folder}/syncs-{host}"] for host in HOSTS}
        wire = Wire()
        self.faults, self.network = wire.faults, Network(stack, 0, wire.hold)
        self.cluster = Cluster(self.network, "tcp", "sharding.initial_shard_count = 16\n" + settings, wrappers.get, "host{}.test".format)
        self.sql(1, "create table steps (id bigint primary key, amount int)")
        self.load, self.probes = Load(self.cluster), collections.defaultdict(list)
        stack.callback(setattr, self.load, "is_running", False)
        for host in HOSTS:
            threading.Thread(target=self.probe, args=(host,), daemon=True).start()
        time.sleep(8)
        assert all(any(is_ready for _, is_ready in self.probes[host]) for host in HOSTS)
        self.leader = system_leader(self.cluster)
        self.follower = self.leader % len(HOSTS) + 1
        self.figures, self.failures = {}, []

    def enter(self, host):
        """Moves the calling thread into the network namespace of a host."""
        with open(f"/proc/{self.network.holders[host]}/ns/net") as namespace:
            assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0

    def probe(self, host):
        """Asks for the readiness as a load balancer does."""
        self.enter(host)
        while self.load.is_running:
            is_ready = False
            with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(http.client.HTTPConnection("127.0.0.1", HTTP_PORT, timeout=1)) as web:
                web.request("GET", "/readyz")
                is_ready = web.getresponse().status == 200
            self.probes[host].append((time.monotonic(), is_ready))
            time.sleep(0.25)

    def elections(self, host):
        """Returns the elections that a node has seen. Handovers do not count."""
        def fetch():
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", HTTP_PORT, timeout=10)) as web:
                web.request("GET", "/metrics")
                return web.getresponse().read().decode()

        with concurrent.futures.ThreadPoolExecutor(1, initializer=self.enter, initargs=(host,)) as pool:
            return int(re.search(r"^shardforge_elections_total (\d+)", pool.submit(fetch).result(), re.M)[1])

    def sql(self, host, text, code=0):
        return self.cluster.client(host, "psql", "-Atc", text, code=code)

    def fill(self, host, first, rows):
        """Inserts rows of 2 kB that hardly compress. Returns the error, or an empty text."""
        filler = "(select string_agg(md5(id || '-' || part), '') from generate_series(1, 64) part)"
        return self.sql(host, f"insert into t select id, {filler} from generate_series({first}, {first + rows - 1}) id", code=None).partition("ERROR:")[2].strip()

    def node(self, host):
        return self.cluster.nodes[host - 1]

    def pid(self, host):
        return self.node(host).request("describe")[host - 1]["pid"]

    @contextlib.contextmanager
    def stalled(self, *names):
        """Creates files that shim/stalls.c looks for."""
        with contextlib.ExitStack() as stack:
            for name in names:
                (self.folder / name).touch()
                stack.callback((self.folder / name).unlink)
            yield

    def seconds_until_commits(self, hosts, limit):
        """Returns the time until each host has committed again, or infinity after the limit."""
        began = time.monotonic()
        with contextlib.suppress(AssertionError):
            return round(until(lambda: all(began < max(self.load.commits[host], default=0) for host in hosts), limit), 1)
        return float("inf")

    def expect(self, holds, failure):
        if not holds:
            self.failures.append(failure)

    @contextlib.contextmanager
    def watch(self, victim, pause=PAUSE_MAX, may_elect=False, needs_alarm=False):
        """Judges the time of a block. The nodes other than the victim may pause for `pause` seconds."""
        hosts = sorted(HOSTS, key=lambda host: (host != victim, host != self.leader))
        began, before, raised = time.monotonic(), changes_of_leaders(self.cluster), self.cluster.logged("alarm: ")
        earlier_elections = self.elections(hosts[-1])
        yield
        elections = self.elections(hosts[-1]) - earlier_elections
        ended, after = time.monotonic(), changes_of_leaders(self.cluster)
        status = self.cluster.operate("status", at=hosts[-1], code=None)
        alarms = sorted({re.sub(r"\bs\d+", "s*", alarm) for alarm in re.findall("ALARM (.*)", status)})
        terms, handovers = (new - old for new, old in zip(after, before))
        commits = [[at for at in self.load.commits[host] if began < at < ended] for host in hosts]
        refusals = [[at for at, is_ready in self.probes[host] if began < at < ended and not is_ready] for host in hosts]
        pauses = [longest_gap(began, times, ended) for times in commits]
        false_readiness = [longest_gap(began, times + refused, ended) for times, refused in zip(commits, refusals)]
        errors = collections.Counter(state for at, state in self.load.errors if began < at < ended)
        self.figures |= {"nodes": hosts, "seconds": round(ended - began), "commits": list(map(len, commits)), "pause_s": pauses, "ready_in_pause_s": false_readiness}
        self.figures |= {"unready_probes": list(map(len, refusals)), "errors": errors, "new_terms": terms, "elections": elections, "handover_attempts": handovers}
        self.figures |= {"raised_alarms": self.cluster.logged("alarm: ") - raised, "open_alarms": alarms}
        self.expect(all(each <= pause for host, each in zip(hosts, pauses) if host != victim), f"a healthy node pauses for more than {pause} s")
        self.expect(max(false_readiness) <= FALSE_READINESS_MAX, "a node is ready, but commits nothing")
        self.expect(may_elect or not elections, "there are needless elections")
        self.expect(alarms or not needs_alarm, "no alarm is open at the end")

    def finish(self):
        """Checks that all nodes serve again, and that no acknowledged row is lost."""
        self.figures["recovery_s"] = recovery = self.seconds_until_commits(HOSTS, 60)
        self.expect(recovery <= RECOVERY_MAX, "a node does not return in time")
        self.load.stop()
        stored = set(map(int, self.sql(self.leader, "select id from steps").split()))
        self.failures += self.load.anomalies[:3]
        self.expect(self.load.acknowledged <= stored and all(key ^ 1 in stored for key in stored), "rows are lost")


def longest_gap(began, times, ended):
    times = [began, *sorted(times), ended]
    return round(max(later - earlier for earlier, later in zip(times, times[1:])), 1)


def incident(**options):
    """Registers a function with the options of its stage."""
    return lambda function: INCIDENTS.setdefault(function.__name__.replace("_", "-"), (function, options))[0]


@incident()
def hung_disk(stage):
    """The leader's disk completes no sync for 15 s, while its process and network work (hashicorp/raft 503)."""
    with stage.stalled(f"syncs-{stage.leader}"), stage.watch(stage.leader, may_elect=True, needs_alarm=True):
        time.sleep(15)


@incident()
def sync_spikes(stage):
    """The storage that all virtual machines share holds their syncs for 0.7 s in every 3 s (etcd-io/etcd 7617)."""
    with stage.watch(None, pause=2):
        for _ in range(7):
            with stage.stalled(*(f"syncs-{host}" for host in HOSTS)):
                time.sleep(0.7)
            time.sleep(2.3)


@incident()
def frozen_machine(stage):
    """Snapshots freeze the machine of the first leader four times for 3 s (patroni/patroni 3407)."""
    with stage.watch(stage.leader, pause=2.5, may_elect=True):
        for _ in range(4):
            os.kill(stage.pid(stage.leader), signal.SIGSTOP)
            time.sleep(3)
            os.kill(stage.pid(stage.leader), signal.SIGCONT)
            time.sleep(2)


@incident()
def distant_leader(stage):
    """The round trips of the leader jump to 300 ms, so the two others must take over to be fast again (tikv/pd 9562)."""
    stage.faults.host, stage.faults.delay = stage.leader, 0.15
    with stage.watch(stage.leader, may_elect=True):
        time.sleep(20)
    stage.figures["last_5_s"] = recent = sum(time.monotonic() - 5 < at for at in stage.load.commits[stage.follower])
    stage.expect(50 <= recent, "the near nodes stay slow")
    stage.faults.host = 0


@incident()
def lost_large_packets(stage):
    """A wrong MTU silently drops the leader's packets above 1,400 bytes, while a client writes some wide rows (kubernetes/kubeadm 1353)."""
    stage.faults.host, stage.faults.packet_bytes = stage.leader, 1400
    with stage.watch(stage.leader, may_elect=True):
        began, refused = time.monotonic(), []
        while time.monotonic() - began < 20:
            refused.append(stage.fill(stage.follower, 4 * len(refused), 4))
            time.sleep(1)
    stage.figures["wide_writes"] = collections.Counter(error or "done" for error in refused)
    stage.expect(not any(refused[-5:]), "wide rows cannot be written")
    stage.faults.host = 0


@incident()
def forgetful_firewall(stage):
    """A firewall silently drops all established connections between the nodes, and lets new ones pass (etcd-io/etcd 18052)."""
    with stage.watch(None, pause=8, may_elect=True):
        stage.faults.epoch += 1
        time.sleep(15)


@incident()
def slow_resolver(stage):
    """Each lookup of a peer's name takes 5 s, and a follower restarts meanwhile (yugabyte/yugabyte-db 22930)."""
    with stage.stalled("lookups"), stage.watch(stage.follower, pause=2):
        stage.node(stage.follower).stop()
        stage.node(stage.follower).start()
        stage.figures["rejoin_s"] = rejoin = stage.seconds_until_commits([stage.follower], 35)
    stage.expect(rejoin < 35, "the follower does not return while lookups are slow")


@incident(wrapper=lambda stack, host: ["bash", "-c", 'exec "$@" 2> >(exec cat >&2)', "-"])
def blocked_log(stage):
    """The readers of the nodes' stderr stop with full pipes, and then the leader is killed (etcd-io/etcd 22326)."""
    with stage.watch(stage.leader, may_elect=True), contextlib.ExitStack() as stack:
        for pid in map(stage.pid, HOSTS):
            reader = int(pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text())
            os.kill(reader, signal.SIGSTOP)
            stack.callback(os.kill, reader, signal.SIGCONT)
            pipe = os.open(f"/proc/{pid}/fd/2", os.O_WRONLY | os.O_NONBLOCK)
            with contextlib.suppress(BlockingIOError):
                while True:
                    os.write(pipe, b"\n")
            os.close(pipe)
        time.sleep(3)
        stage.node(stage.leader).stop(9)
        time.sleep(10)
    stage.node(stage.leader).start()


@incident(settings='raft.log_memory_size = "4MB"\n')
def narrow_snapshot(stage):
    """A follower that has missed 6 MB and the end of its logs returns over a link of 4 Mbit/s (etcd-io/etcd 3568)."""
    stage.node(stage.follower).stop()
    assert not any(stage.fill(stage.leader, first, 500) for first in range(0, 3000, 500))
    time.sleep(3)
    stage.faults.host, stage.faults.bytes_per_second = stage.follower, 500_000
    with stage.watch(stage.follower, pause=2):
        stage.node(stage.follower).start()
        time.sleep(45)
    installed = re.findall(r"(s\d+): snapshot installed", stage.node(stage.follower).log())
    stage.figures |= {"snapshots": len(installed), "of_shards": len(set(installed)), "delivered_mb": round(stage.faults.delivered_bytes / 1e6)}
    stage.expect(installed, "no snapshot has arrived")
    # The follower is now needed for each commit, which shows whether it has caught up.
    stage.node(stage.leader).stop(9)
    stage.figures["failover_s"] = failover = stage.seconds_until_commits(set(HOSTS) - {stage.leader}, 20)
    stage.expect(failover <= PAUSE_MAX, "the follower has not caught up")
    stage.faults.host = 0
    stage.node(stage.leader).start()


@incident(wrapper=lambda stack, host: ["prlimit", "--nofile=1024:1024"])
def login_storm(stage):
    """After the leader's death, 600 clients log in at a survivor that has only 1,024 descriptors (cockroachdb/cockroach 158752)."""
    sessions = []

    def log_in(_):
        try:
            sessions.append(session := Session(stage.cluster.port, stage.cluster.password))
            return session.query("select 'served'")[0]
        except (OSError, Refused) as error:
            return str(error)

    with stage.watch(stage.leader, may_elect=True):
        stage.node(stage.leader).stop(9)
        with concurrent.futures.ThreadPoolExecutor(200, initializer=stage.enter, initargs=(stage.follower,)) as pool:
            stage.figures["logins"] = logins = collections.Counter(pool.map(log_in, range(600)))
        time.sleep(8)
    stage.expect("served" in logins and set(logins) <= {"served", "53300", "57P03"}, "a login is neither served nor refused properly")
    sessions.clear()
    stage.node(stage.leader).start()


@incident(wrapper=lambda stack, host: control_group(stack, "memory", host, [("memory.max", 512 << 20), ("memory.limit_in_bytes", 512 << 20)]))
def backlog_in_little_memory(stage):
    """Nodes with 512 MB take 200 MB of rows while a follower loses all packets, and then it returns (tikv/tikv 12255)."""
    with stage.watch(stage.follower):
        stage.faults.host, stage.faults.packet_bytes = stage.follower, 1
        batch = "insert into t select id, repeat(md5(id::text), 64) from generate_series({0}, {0} + 1999) id"
        answers = [stage.sql(stage.leader, batch.format(first), code=None).strip() for first in range(0, 100_000, 2000)]
        stage.faults.host = 0
        time.sleep(15)
    stage.figures["batches"] = collections.Counter(answers)
    statuses = [pathlib.Path(f"/proc/{stage.pid(host)}/status").read_text() for host in stage.figures["nodes"]]
    stage.figures["peak_mb"] = peaks = [int(text.split("VmHWM:")[1].split()[0]) >> 10 for text in statuses if "VmHWM:" in text]
    stage.expect(len(peaks) == len(HOSTS), "a node has ended")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--logs", type=pathlib.Path, metavar="FOLDER", help="keeps the logs of the nodes there")
    parser.add_argument("incidents", nargs="*", metavar="INCIDENT", help=f"some of: {', '.join(INCIDENTS)}")
    flags = parser.parse_args()
    isolate()
    failures = []
    for name in flags.incidents or INCIDENTS:
        function, options = INCIDENTS[name]
        with contextlib.ExitStack() as stack:
            stage = Stage(stack, **options)
            try:
                function(stage)
                stage.finish()
            finally:
                print(f"{name:24} {json.dumps(stage.figures | {'failures': stage.failures})}", flush=True)
                for host in HOSTS if flags.logs else ():
                    (flags.logs / f"{name}-n{host}.log").write_text(stage.node(host).log())
        failures += stage.failures
    sys.exit(bool(failures))


if __name__ == "__main__":
    main()
