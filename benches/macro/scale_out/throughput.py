#!/usr/bin/env python3
"""Measures whether more nodes serve more. Each node gets an equal small share of a core, so that one machine suffices.

    SHARDFORGE_BIN=… benches/macro/scale_out/throughput.py [--clusters 1x1,3x1,6x1] [--loads read,update,web,tpcc] [--quota 0.2] [--turns 9] [--min 1.6]

A cluster is NODESxSHARDS. `6x1` has the default of one shard. `:spread` levels the leaders by commands, and
`:home` connects all clients to the leader of s0. Otherwise the clients connect evenly, and the server places the leaders.
Before its measurement, each load runs for up to `--settle` seconds, until the cluster has stopped to split and move shards.
`1x1@PATH` runs another program than SHARDFORGE_BIN.

The clusters take turns of a second. The last lines compare each two of them: the median ratio of their turns for each load, and the geometric mean.
`--min` applies to the last line. `bound` is the throughput at which the busiest node would use one core. With `--quota 0` the last lines compare that.
`used` is the share of its quota that the busiest node has used. Below 0.85, waits or other processes were the limit.

It needs psql and pgbench. A quota needs the right to create cgroups. The data is in TMPDIR, best a file system in memory.
"""

import argparse
import collections
import contextlib
import itertools
import math
import operator
import os
import pathlib
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import time

HERE = pathlib.Path(__file__).resolve().parent
os.environ.update(PGHOST="127.0.0.1", PGUSER="postgres", PGDATABASE="postgres", PGSSLMODE="disable", PGCONNECT_TIMEOUT="20")

# An overloaded node moves or splits a shard every ten seconds.
CALM_SECONDS = 22
# The clients of a cluster continue at the same moment, so a turn is measured after a pause.
RESUME_SECONDS, TURN_SECONDS = 0.3, 1

# `beside` is a statement that runs at the leader of s0 meanwhile.
Case = collections.namedtuple("Case", "script flags beside")


def with_more_warehouses(text):
    """The simulator has 40 warehouses. The clients of six nodes would wait for each other there."""
    return text.replace("(1, 40)", "(1, 240)")


def read_cases():
    cases = {}
    for text in (HERE / "cases.sql").read_text().split("\n\n")[1:]:
        title, script = text.split("\n", 1)
        name, _, options = title.removeprefix("-- ").partition(" | ")
        flags, _, beside = options.partition("beside: ")
        cases[name] = Case(with_more_warehouses(script), tuple(flags.split()), beside)
    return cases


SCHEMA = with_more_warehouses((HERE / "schema.sql").read_text())
CASES = read_cases()
# The cases of each load have equal weights.
LOADS = {
    "read": ["point read"],
    "update": ["update by key"],
    "web": ["point read", "unique index look-up", "small join", "ORDER BY id LIMIT 20", "the same in a block"],
    "tpcc": ["TPC-C new_order", "TPC-C payment"],
}


def until(condition, what, limit=180):
    end = time.monotonic() + limit
    while not condition():
        if end < time.monotonic():
            sys.exit(f"timeout: {what}")
        time.sleep(0.3)


class Cluster(contextlib.ExitStack):
    """Real nodes with the numbers 1 to `count`. All its processes and files end with the block."""

    def __init__(self, count, port, name="", program=None):
        super().__init__()
        self.name, self.program = name, program or os.environ["SHARDFORGE_BIN"]
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
        self.numbers, self.port, self.nodes, self.groups = range(1, count + 1), port, {}, {}
        self.folder = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.callback(lambda: [group.rmdir() for group in self.groups.values()])

    def inside(self, node):
        """The prefix of a command that runs beside a node."""
        return []

    def peer_port(self, node):
        return self.port + 50 + node

    def spawn(self, node, *arguments, **options):
        environment = os.environ | {"PGPORT": str(self.port + node)}
        process = self.enter_context(subprocess.Popen([*self.inside(node), *map(str, arguments)], env=environment, text=True, **options))
        self.callback(process.kill)
        return process

    def sql(self, text, node=1, check=True):
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        process = self.spawn(node, "psql", "-XAtq", "-vON_ERROR_STOP=1", **pipes)
        rows, errors = process.communicate(text, timeout=600)
        if check and process.returncode:
            sys.exit(errors)
        return rows.strip()

    def configure(self, more=""):
        (self.folder / "new.toml").write_text(f"sql.cells = 1\nsql.auto_analyze = false\nsharding.initial_shard_count = {self.shards}\n{more}\n")
        (self.folder / "new.toml").rename(self.folder / "node.toml")

    def start_node(self, node, role):
        files = ["--data", self.folder / f"n{node}", "--config", self.folder / "node.toml"]
        ports = ["--sql-addr", f"127.0.0.1:{self.port + node}", "--http-addr", "off", "--api-addr", "off"]
        with open(self.folder / f"n{node}.log", "w") as log:
            self.nodes[node] = self.spawn(node, self.program, "start", "--insecure", *role, *files, *ports, stdout=log, stderr=log)
        # The reserve for a full disk would take 256 MiB of each node.
        until(lambda: "system/reserve holds" in pathlib.Path(log.name).read_text(), f"the start of node {node}", 60)
        os.truncate(self.folder / f"n{node}/system/reserve", 0)

    def peer(self, node):
        return f"127.0.0.1:{self.peer_port(node)}"

    def operate(self, *command):
        """Runs a command of an operator at the first node. Returns whether it has succeeded."""
        quiet = dict.fromkeys(("stdout", "stderr"), subprocess.DEVNULL)
        return self.spawn(1, self.program, *command, "--peer-addr", self.peer(1), **quiet).wait() == 0

    def start(self, shards):
        peers, self.shards = ",".join(map(self.peer, self.numbers)), shards
        self.configure()
        for node in self.numbers:
            self.start_node(node, ["--node-id", node, "--peer-addr", self.peer(node), "--join", peers] if self.numbers[1:] else ["--single-node"])
        if self.numbers[1:]:
            until(lambda: self.operate("init"), "init", 60)
        self.settle()

    def add_node(self):
        node = len(self.numbers) + 1
        self.start_node(node, ["--node-id", node, "--peer-addr", self.peer(node), "--join", self.peer(1)])
        self.numbers = range(1, node + 1)

    def settle(self):
        """Waits until each node answers, and neither replicas nor leaders have moved for five seconds."""
        until(lambda: all(self.sql("select 1", node, check=False) for node in self.numbers), "the nodes answer")
        moving = "select count(*) from shardforge_shards where is_moving or leader is null or (0 < shard and 3 < voters)"

        def is_calm():
            before = self.sql(moving, check=False), self.leaders()
            time.sleep(5 if before[0] == "0" and self.numbers[1:] else 0)
            return before == (self.sql(moving, check=False), self.leaders()) and before[0] == "0"

        until(is_calm, "the placement settles")

    def leaders(self):
        """The node of each shard's last election. It reads the logs, because SQL waits while s0 has no leader."""
        logs = "".join((self.folder / f"n{node}.log").read_text() for node in self.numbers)
        found = [tuple(map(int, own)) for own in re.findall(r"s(\d+) is led by n(\d+) in term (\d+)", logs)]
        retired = set(map(int, re.findall(r"s(\d+) was split", logs)))
        return {shard: node for shard, node, _ in sorted(found, key=lambda own: own[2]) if shard not in retired}

    def led(self):
        return collections.Counter(node for shard, node in self.leaders().items() if shard)

    def layout(self):
        """The data shards that each node leads. A star marks the leader of s0."""
        led, home = self.led(), self.leaders()[0]
        return " ".join(f"{led[node]}{'*' * (node == home)}" for node in self.numbers)

    def places_shards(self):
        """Whether a load can split or move its shards."""
        return not self.name.endswith(":spread") and (3 < len(self.numbers) or 1 < min(len(self.numbers), self.shards))

    def pin(self, is_pinned=True):
        self.configure(f"sharding.leaders_follow_clients = {'false' if is_pinned else 'true'}")
        is_shown = lambda node: is_pinned == (self.sql("show sharding.leaders_follow_clients", node) in ("off", "false"))
        until(lambda: all(map(is_shown, self.numbers)), "the setting")

    def spread(self):
        """Gives each shard to the voter that has got the fewest so far."""
        self.pin()
        voters, led = collections.defaultdict(list), collections.Counter()
        for row in self.sql("select shard, node from shardforge_replicas where role = 'voter' and 0 < shard").split():
            shard, node = row.split("|")
            voters[shard].append(node)
        for shard, nodes in voters.items():
            node = min(nodes, key=led.__getitem__)
            led[node] += 1
            until(lambda: self.operate("shard", "lead", shard, node), f"{node} leads s{shard}")
        self.settle()

    def limit(self, cores):
        """Gives each node a cgroup with this quota. Its weight lets the node reach the quota on a busy machine."""
        root, period = pathlib.Path("/sys/fs/cgroup"), 20_000
        files = {"cpu.max": f"{int(cores * period)} {period}", "cpu.weight": 1600}
        if (root / "cpu/cpu.cfs_quota_us").exists():
            root, files = root / "cpu", {"cpu.cfs_period_us": period, "cpu.cfs_quota_us": int(cores * period), "cpu.shares": 16384}
        for node, process in self.nodes.items():
            group = root / f"shardforge-scale-{process.pid}"
            group.mkdir(exist_ok=True)
            self.groups[node] = group
            for name, value in (files | {"cgroup.procs": process.pid}).items():
                (group / name).write_text(str(value))

    def processor_seconds(self):
        # Linux derives the id of a process's clock from its own id.
        return [time.clock_gettime(~process.pid << 3 | 2) for process in self.nodes.values()]


Transaction = collections.namedtuple("Transaction", "number ms end")


class Bench:
    """A running pgbench."""

    def __init__(self, cluster, node, scripts, *flags):
        self.folder = pathlib.Path(tempfile.mkdtemp(dir=cluster.folder))
        for number, script in enumerate(scripts):
            (self.folder / f"{number}.sql").write_text(script + "\n")
            flags += ("-f", f"{number}.sql")
        self.process = cluster.spawn(node, "pgbench", "-nl", "-Mprepared", *flags, cwd=self.folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def finish(self, limit=180):
        """Returns the transactions. One that has failed with 40001 or 40P01 has an infinite time."""
        self.output = self.process.communicate(timeout=limit)[0]
        if self.process.returncode:
            sys.exit(f"pgbench has ended with {self.process.returncode}: {self.output}")
        rows = [line.split() for log in self.folder.glob("pgbench_log.*") for line in log.read_text().splitlines()]
        return [Transaction(int(row[1]), float(row[2].replace("failed", "inf")) / 1e3, int(row[4]) + int(row[5]) / 1e6) for row in rows]


Turn = collections.namedtuple("Turn", "began ended spent")


class Contestant:
    """The clients of one cluster, which run only in their turns."""

    def __init__(self, cluster, clients, seconds, flags):
        self.cluster, self.flags, self.turns = cluster, flags, []
        self.benches = [Bench(cluster, node, scripts, "-c", flags.clients, "-T", seconds) for node, scripts in clients]

    def signal(self, number):
        for bench in self.benches:
            bench.process.send_signal(number)

    def take_turn(self):
        self.signal(signal.SIGCONT)
        time.sleep(RESUME_SECONDS)
        began, before = time.time(), self.cluster.processor_seconds()
        time.sleep(TURN_SECONDS)
        self.turns.append(Turn(began, time.time(), [now - then for now, then in zip(self.cluster.processor_seconds(), before)]))
        self.signal(signal.SIGSTOP)

    def report(self, label):
        """Prints a line, and returns the figure of each turn."""
        transactions = [own for bench in self.benches for own in bench.finish()]
        ends = [own.end for own in transactions if own.ms < float("inf")]
        counts = [max(1, sum(turn.began <= end < turn.ended for end in ends)) for turn in self.turns]
        count, seconds = sum(counts), sum(turn.ended - turn.began for turn in self.turns)
        spent = [sum(of_node) for of_node in zip(*(turn.spent for turn in self.turns))]
        bound, used = count / max(spent), max(spent) / seconds / (self.flags.quota or 1)
        shares = " ".join(f"{100 * own / sum(spent):.0f}" for own in spent)
        figures = f"{count / seconds:7.0f} {bound:7.0f} {1e6 * sum(spent) / count:8.0f} {1e6 / bound:10.0f} {used:5.2f} {len(transactions) - len(ends):6}"
        print(f"{label:20} {figures}  {shares:18} {self.cluster.layout()}", flush=True)
        return [count / (turn.ended - turn.began if self.flags.quota else max(turn.spent)) for count, turn in zip(counts, self.turns)]


def measure(clusters, load, flags):
    """Lets the clusters take turns, so that a slow moment of the machine hits all. Returns the figures of each one's turns."""
    # The first transaction of each client of TPC-C prepares 40 statements, and takes seconds on a slow machine.
    warm = flags.warm * (10 if load == "tpcc" else 1)
    seconds = math.ceil(len(clusters) * (warm + flags.turns * (RESUME_SECONDS + TURN_SECONDS + 0.02)) + 0.5)
    for cluster in clusters:
        if flags.settle and cluster.places_shards():
            print(f"{cluster.name} {load}: {await_placement(cluster, clients_of(cluster, load), flags):.0f} s for the placement", file=sys.stderr)
    contestants = []
    for cluster in clusters:
        contestants.append(Contestant(cluster, clients_of(cluster, load), seconds - len(contestants) * warm, flags))
        time.sleep(warm)
        contestants[-1].signal(signal.SIGSTOP)
    for _, contestant in itertools.product(range(flags.turns), contestants):
        contestant.take_turn()
    for contestant in contestants:
        contestant.signal(signal.SIGCONT)
    return [contestant.report(f"{contestant.cluster.name} {load}") for contestant in contestants]


def clients_of(cluster, load):
    """Returns pairs of a node and the scripts of its clients."""
    nodes = [cluster.leaders()[0] if cluster.name.endswith(":home") else node for node in cluster.numbers]
    return [(node, [CASES[case].script for case in LOADS[load]]) for node in nodes]


def await_placement(cluster, clients, flags):
    """Runs a load until neither shards, replicas nor leaders have changed for `CALM_SECONDS`, up to a limit. Returns the seconds.

    It then pins the leaders. They would gather while another cluster has its turn.
    """
    benches = [Bench(cluster, node, scripts, "-c", flags.clients, "-T", flags.settle + 60) for node, scripts in clients]
    time.sleep(flags.warm)
    cluster.pin(False)
    began = changed = time.monotonic()
    placement = None
    while time.monotonic() < min(changed + CALM_SECONDS, began + flags.settle):
        time.sleep(1)
        replicas = cluster.sql("select shard, node, role, moving_to from shardforge_replicas order by 1, 2", check=False)
        if placement != (placement := (cluster.leaders(), replicas)):
            changed = time.monotonic()
    cluster.pin()
    for bench in benches:
        if bench.process.poll():
            bench.finish()
        bench.process.kill()
    return time.monotonic() - began


def parse(description, defaults):
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    for flag, default in defaults.items():
        parser.add_argument(f"--{flag}", type=type(default), default=default, help=f"default: {default}")
    return parser.parse_args()


def prepare(cluster, shards, flags):
    cluster.start(shards)
    cluster.sql(SCHEMA, cluster.leaders()[0])
    if cluster.name.endswith(":spread"):
        cluster.spread()
    if flags.quota:
        cluster.limit(flags.quota)


def main():
    flags = parse(__doc__, dict(clusters="1x1,3x1,6x1", loads=",".join(LOADS), quota=0.2, clients=16, settle=120, warm=2, turns=9, port=31000, min=0.0))
    with contextlib.ExitStack() as stack:
        clusters = []
        for number, description in enumerate(flags.clusters.split(",")):
            name, count, shards, program = re.fullmatch(r"((\d+)x(\d+)(?::spread|:home)?)(?:@(.+))?", description).groups()
            clusters.append(stack.enter_context(Cluster(int(count), flags.port + 100 * number, name, program)))
            prepare(clusters[-1], int(shards), flags)
        print(f"{'cluster and load':20}     tps   bound  all, us busiest, us used failed  {'% of the time':18} leaders")
        figures = {load: measure(clusters, load, flags) for load in flags.loads.split(",")}
    for earlier, later in itertools.combinations(range(len(clusters)), 2):
        ratios = {load: statistics.median(map(operator.truediv, turns[later], turns[earlier])) for load, turns in figures.items()}
        mean = statistics.geometric_mean(ratios.values())
        print(f"{clusters[later].name} to {clusters[earlier].name}:", *(f"{load} {ratio:.2f}," for load, ratio in ratios.items()), f"mean {mean:.2f}")
    sys.exit(mean < flags.min)


if __name__ == "__main__":
    main()
