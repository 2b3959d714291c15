#!/usr/bin/env python3
"""Changes a cluster of real nodes with TLS, under a load that checks every acknowledged write.

    SHARDFORGE_BIN=… scripts/elastic.py NAME [SCALE]

grow       1, 3 and 5 nodes; one shard splits until it is level; a node loses its disk and returns, one dies;
           the others are upgraded one at a time; two are removed
split      one shard on three nodes is split by command; its parts merge again if they are small
large      a shard with SCALE times 50 MB of random bytes is split
leaders    the load begins at a node that leads nothing, and the leaders follow it
minority   two of three nodes stop, and the third one is read-only; its stale backup is restored
mistakes   the copy of a running node, a new node or cluster at the address of a member, and a directory of another cluster are refused
recover    three of five nodes are lost, and the other two become a new cluster
upgrade    three nodes get the next cluster version one at a time; one goes back in between

SCALE is that of pgbench: 100,000 accounts each. `grow` begins with the program SHARDFORGE_OLD_BIN if that is set.
"""

import contextlib
import itertools
import os
import shutil
import subprocess
import sys
import threading
import time

sys.dont_write_bytecode = True
from nodes import BIN, cluster, command, free_port, prepared, until

# The last version without merges.
OLD_VERSION = 3
SETTINGS = "cluster.dead_after_sec = 5\n"
VERSION = 6
PSQL = ["psql", "-XqAt", "-v", "ON_ERROR_STOP=1"]


def address(node):
    return f"host=127.0.0.1 port={node.port} user=postgres sslmode=verify-full sslrootcert={certs(node)}/ca.crt"


def certs(node):
    return node.data.parent / "certs"


def operate(node, *arguments, code=0):
    return command(*arguments, "--peer-addr", node.peer, "--certs", certs(node), code=code, program=node.program)


def sql(node, text, code=0):
    return command(*PSQL[1:], address(node), "-c", text, program="psql", code=code).strip()


def start(node, *flags):
    node.flags = ["--certs", certs(node), *flags]
    node.start()


def wait_ready(node, founder):
    password = founder.data / "cluster/security/postgres.password"
    until(password.exists)
    os.environ["PGPASSWORD"] = password.read_text().strip()
    until(lambda: sql(node, "select 1", code=None) == "1")


def settled(asked, count, absent=()):
    """Waits until `count` nodes are members, nothing moves, and the data shards are level on the running nodes."""

    def holds():
        status = asked.status("--certs", certs(asked))
        held = [replica["node"] for shard in status["shards"][1:] for replica in shard["replicas"]]
        counts = [held.count(node["id"]) for node in status["nodes"] if node["id"] not in absent]
        return (len(status["nodes"]) == count and all(node["state"] == "active" for node in status["nodes"])
                and all(shard["leader"] and not shard["moving_to"] and shard.get("resizing", "no") == "no" for shard in status["shards"])
                and sum(counts) == len(held) == 3 * len(status["shards"][1:]) and max(counts) - min(counts) <= 2)

    return until(lambda: holds() or time.sleep(0.2), limit=600)


class Load:
    """pgbench's TPC-B on one node, and inserts of numbers on all. It reports the errors and pauses of each phase."""

    def __init__(self, nodes, scale):
        self.first, self.acknowledged, self.errors = nodes[0], {}, []
        self.numbers, self.is_stopped = itertools.count(), threading.Event()
        command("-iq", "-s", scale, address(self.first), program="pgbench")
        sql(self.first, "create table written (id bigint primary key)")
        self.threads = [threading.Thread(target=self.insert, args=[node], daemon=True) for node in nodes]
        for thread in self.threads:
            thread.start()
        until(lambda: self.acknowledged)

    def insert(self, node):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        while not self.is_stopped.wait(0.3):
            with contextlib.suppress(OSError), subprocess.Popen([*PSQL, address(node)], text=True, **pipes) as client:
                while not self.is_stopped.wait(0.01):
                    number = next(self.numbers)
                    print(f"insert into written values ({number}) returning id;", file=client.stdin, flush=True)
                    answer = client.stdout.readline().strip()
                    if answer != str(number):
                        self.errors += [answer] if node is self.first else []
                        break
                    self.acknowledged[number] = time.monotonic()

    @contextlib.contextmanager
    def phase(self, name, is_planned=True):
        """The clients of the first node get no error in a planned change."""
        options = {**os.environ, "PGOPTIONS": r"-c default_transaction_isolation=read\ committed"}
        arguments = ["pgbench", "-n", "-c", "4", "-R", "200", "-T", "3600", "--verbose-errors", address(self.first)]
        began, self.errors = time.monotonic(), []
        bench = subprocess.Popen(arguments, env=options, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        try:
            yield
        finally:
            bench.terminate()
        errors = self.errors + [line for line in bench.communicate()[0].splitlines() if "error" in line.lower()]
        times = [began, *sorted(at for at in list(self.acknowledged.values()) if began < at), time.monotonic()]
        pause = max(later - earlier for earlier, later in zip(times, times[1:]))
        print(f"{name}: {times[-1] - began:.1f} s, {len(errors)} client errors, longest pause {pause:.2f} s", flush=True)
        assert not (is_planned and errors), errors[:5]

    def check(self):
        self.is_stopped.set()
        for thread in self.threads:
            thread.join()
        assert set(self.acknowledged) <= set(map(int, sql(self.first, "select id from written").split()))
        sums = [("abalance", "accounts"), ("bbalance", "branches"), ("tbalance", "tellers"), ("delta", "history")]
        query = " union ".join(f"select sum({column}) from pgbench_{table}" for column, table in sums)
        assert len(sql(self.first, query).split()) == 1
        assert (problems := sql(self.first, "select shardforge_check_replicas()")) == "{}", problems
        print(f"{len(self.acknowledged)} acknowledged writes, none lost")


def destroy(node):
    node.stop(9)
    shutil.rmtree(node.data)


def grow(scale):
    cap = f"cluster.max_version = {VERSION - 1}\n"
    with prepared(5, SETTINGS + cap) as nodes:
        one, two, three, four, five = nodes
        for node in nodes:
            node.program = os.environ.get("SHARDFORGE_OLD_BIN", BIN)
        start(one, "--single-node")
        wait_ready(one, one)
        load = Load(nodes, scale)
        with load.phase("1 to 3 nodes"):
            for node in two, three:
                start(node, "--join", one.peer)
                wait_ready(node, one)
            settled(one, 3)
        assert "only 2 others" in operate(two, "node", "remove", 3, code=1)
        with load.phase("3 to 5 nodes"):
            for node in four, five:
                start(node, "--join", two.peer, "--node-id", str(node.number))
            settled(one, 5)
        with load.phase("the shard splits by size"):
            for node in nodes:
                node.file.write_text(f'{node.file.read_text()}sharding.max_shard_size = "{2 * scale}MB"\n')
            sql(one, f"create table bulk as select g, md5(g::text) || md5((-g)::text) from generate_series(1, {150_000 * scale}) g")
            until(lambda: int(sql(one, "select count(*) from shardforge_shards")) > 6, limit=600)
            settled(one, 5)
        with load.phase("a node loses its disk and returns", is_planned=False):
            destroy(three)
            start(three, "--join", one.peer, "--node-id", "3")
            until(lambda: "as n3.1" in three.log())
            settled(one, 5)
        with load.phase("a node dies", is_planned=False):
            destroy(four)
            settled(one, 5, absent=[4])
        for node in two, three, five, one:
            load.first = two if node is one else one
            with load.phase(f"n{node.number} is upgraded"):
                node.stop()
                node.file.write_text(node.file.read_text().replace(cap, ""))
                node.program = BIN
                node.start()
                wait_ready(node, one)
                settled(one, 5, absent=[4])
        with load.phase("5 to 3 nodes"):
            assert "removed node=n4" in operate(one, "node", "remove", 4)
            assert f"version={VERSION}" in operate(one, "cluster", "finalize")
            assert "removed node=n5" in operate(five, "node", "remove", 5)
            assert five.process.wait(60) == 77
            settled(one, 3)
        five.start()
        assert five.process.wait(60) == 77 and five.log().count("was removed from its cluster") == 2
        load.check()


@contextlib.contextmanager
def three_nodes(settings=""):
    with prepared(3, settings) as nodes:
        start(nodes[0], "--single-node")
        wait_ready(nodes[0], nodes[0])
        for node in nodes[1:]:
            start(node, "--join", nodes[0].peer, "--node-id", str(node.number), "--zone", f"z{node.number}")
        settled(nodes[0], 3)
        yield nodes


def split(scale):
    with three_nodes() as nodes:
        load = Load(nodes, scale)
        for shard in 1, 2:
            with load.phase(f"s{shard} splits"):
                assert f"split shard=s{shard}" in operate(nodes[1], "shard", "split", shard)
                time.sleep(2)
        assert "no such shard" in operate(nodes[1], "shard", "split", 9, code=1)
        if scale <= 4:
            sql(nodes[0], "vacuum")
            for shards, child in ((4, 5), "s6:0-32767"), ((3, 6), "s7:0-65535"):
                with load.phase(f"{shards} merge"):
                    assert f"into={child}" in operate(nodes[1], "shard", "merge", *shards)
                    time.sleep(2)
        assert sql(nodes[2], "select count(*) from pgbench_accounts") == str(100_000 * scale)
        load.check()


def large(scale):
    with three_nodes('sharding.max_shard_size = "100GB"\n') as nodes:
        sql(nodes[0], "create table ballast (id int primary key, filler bytea)")
        filler = " || ".join(["gen_random_bytes(1000)"] * 4)
        for first in range(0, 12_500 * scale, 2_500):
            sql(nodes[0], f"insert into ballast select g, {filler} from generate_series({first + 1}, {first + 2_500}) g")
        load = Load(nodes, 1)
        with load.phase(f"{50 * scale} MB split"):
            operate(nodes[1], "shard", "split", 1)
            time.sleep(10)
        assert sql(nodes[2], "select count(*) from ballast") == str(12_500 * scale)
        load.check()


def leaders(scale):
    with three_nodes() as nodes:
        load = Load(nodes, scale)
        for node in nodes[2], nodes[1]:
            load.first = node
            with load.phase(f"the leaders move to n{node.number}"):
                others = f"select count(*) from shardforge_shards where leader is distinct from 'n{node.number}'"
                until(lambda: sql(node, others) == "0" or time.sleep(0.5))
        load.check()


def minority(_scale):
    def run(level, text, code=0):
        login = f"{address(nodes[2])} options='-c consistency_level={level}'"
        return command(*PSQL[1:], "-v", "VERBOSITY=verbose", login, "-c", text, program="psql", code=code).strip()

    with three_nodes() as nodes:
        sql(nodes[0], "create sequence q start 7; create table t as select nextval('q') as a")
        until(lambda: run("bounded_staleness", "begin read only; select a from t; end", code=None) == "7")
        time.sleep(7)
        for node in nodes[:2]:
            node.stop(9)
        until(lambda: "no majority" in run("strong", "select 1", code=None))
        assert run("bounded_staleness", "select a from t") == "7"
        assert "25006" in run("bounded_staleness", "insert into t values (8)", code=1)
        login = f"{address(nodes[2])} options='-c consistency_level=bounded_staleness'"
        assert "FROM stdin;\n7\n" in command(login, program="pg_dump")
        backups = nodes[2].data.with_name("backups")
        backup = ["backup", "full", backups, "--url", nodes[2].url, "--certs", certs(nodes[2])]
        assert "no majority" in command(*backup, code=1)
        command(*backup, "--stale")
        with cluster(1) as (fresh,):
            command("restore", backups, "--url", fresh.url)
            assert fresh.sql("select a from t") == "7"
        nodes[0].start()
        until(lambda: run("strong", "insert into t values (9) returning a", code=None) == "9")
        assert sql(nodes[2], "select count(*) from t where a = 8") == "0"


def mistakes(_scale):
    with three_nodes() as (one, two, three):
        three.stop()
        copy = shutil.copytree(three.data, three.data.with_name("copy"))
        three.start()
        wait_ready(three, one)
        elsewhere = [f"--{name}-addr=127.0.0.1:{free_port()}" for name in ("sql", "peer")]
        for _ in range(2):
            refusal = command("start", "--data", copy, "--config", three.file, *three.flags, *elsewhere, code=73)
            assert f"n3 is running at {three.peer}" in refusal
        two.stop()
        two.peer = f"127.0.0.1:{free_port()}"
        start(two, "--join", one.peer)
        wait_ready(two, one)
        until(lambda: two.peer in operate(one, "status", code=None))
        assert sql(one, "select count(*) from shardforge_nodes where zone = 'z2'") == "1"
        three.stop()
        alone = ["start", "--single-node", "--data", three.data, "--config", three.file, "--certs", certs(three)]
        assert "start it with --peer-addr" in command(*alone, "--sql-addr", f"127.0.0.1:{three.port}", code=73)
        destroy(three)
        # A node of another cluster refuses the members' frames until they pause for long. They must still reach the next process at its address.
        members_address, three.peer = three.peer, f"127.0.0.1:{free_port()}"
        start(three, "--single-node")
        wait_ready(three, three)
        three.stop()
        three.peer = members_address
        start(three, "--single-node")
        until(lambda: all(10 < three.log().count(f"{name} belongs to another cluster") for name in ("n1", "n2")))
        destroy(three)
        wait_ready(one, one)
        for count, flags in enumerate((["--single-node"], ["--join", one.peer, "--node-id", "9"])):
            shutil.rmtree(three.data, ignore_errors=True)
            start(three, *flags)
            assert three.process.wait(60) == 77 and count < three.log().count("start with --node-id 3 and --join")
        operate(one, "cluster", "set-factor", 1)
        operate(one, "node", "remove", 3)
        time.sleep(1)
        shutil.rmtree(three.data)
        start(three, "--single-node")
        wait_ready(three, three)
        three.stop()
        start(three, "--join", one.peer)
        assert three.process.wait(60) == 77 and "join with an empty directory" in three.log()


def lose_shards():
    """With a factor of 1, the survivor lacks some shards."""
    with cluster(2, "sharding.initial_shard_count = 4\nreplication.factor = 1\n") as nodes:
        until(lambda: nodes[0].sql("select count(distinct leader) = 2 and not bool_or(is_moving) from shardforge_shards") == "t")
        time.sleep(1)
        for node in nodes:
            node.stop()
        apply = ["recover", "apply", "--data", nodes[0].data]
        assert "nothing was changed" in command(*apply, code=1)
        assert "ALL ROWS" in command(*apply, "--lose-shards")


def recover(_scale):
    lose_shards()
    with prepared(5, "sharding.initial_shard_count = 2\n") as nodes:
        one, two, three, *_ = nodes
        for node in nodes:
            start(node, *node.flags)
        until((certs(one) / "client-postgres.crt").exists)
        operate(one, "init")
        wait_ready(one, one)
        sql(one, "create table t (id serial primary key); insert into t select from generate_series(1, 1000)")
        # A node that has only just started may not count as running yet.
        until(lambda: "shardforge:" not in operate(one, "cluster", "set-factor", 5, code=None))
        until(lambda: sql(one, "select bool_and(voters = 5 and not is_moving) from shardforge_shards") == "t")
        operate(one, "shard", "split", 1)
        assert "in use" in command("recover", "plan", "--data", two.data, code=73)
        for node in nodes:
            node.stop(9)
        files = [node.data.with_suffix(".json") for node in (two, three)]
        for node, file in zip((two, three), files):
            file.write_text(subprocess.check_output([BIN, "recover", "inventory", "--data", node.data], text=True))
        assert "lack the inventory of n2" in command("recover", "plan", "--data", two.data, files[1], code=1)
        plan = command("recover", "plan", "--data", two.data, *files)
        assert "removed for ever: n1, n4, n5" in plan and "ALL ROWS" not in plan, plan
        for node in two, three:
            assert "recovered cluster=" in command("recover", "apply", "--data", node.data, *files)
            node.start()
        wait_ready(three, one)
        assert sql(three, "insert into t default values; select count(*), 1000000 < max(id) from t") == "1001|t"
        operate(two, "cluster", "set-factor", 2)
        destroy(one)
        start(one, "--join", two.peer, "--node-id", "1")
        until(lambda: sql(one, "select bool_and(voters = 2 and not is_moving) from shardforge_shards", code=None) == "t")
        assert sql(one, "select count(*), shardforge_check_table('t'), shardforge_check_replicas() from t") == "1001|{}|{}"
        print(plan)


def upgrade(scale):
    with prepared(4, SETTINGS) as (*nodes, four):
        joined = ["--join", ",".join(node.peer for node in nodes)]

        def install(node, version):
            node.stop()
            node.file.write_text(f"monitoring.metrics_enabled = false\n{SETTINGS}sharding.initial_shard_count = 8\n"
                                 f"cluster.max_version = {version}\n")
            start(node, "--node-id", str(node.number), *joined)

        one, two, three = nodes
        for node in nodes:
            install(node, OLD_VERSION)
        until((certs(one) / "client-postgres.crt").exists)
        operate(one, "init")
        wait_ready(one, one)
        load = Load(nodes, scale)
        with load.phase("two nodes are upgraded, and one goes back"):
            for node, version in (two, VERSION), (three, VERSION), (two, OLD_VERSION), (two, VERSION):
                install(node, version)
                wait_ready(node, one)
                settled(one, 3)
        assert f"n1 supports only version {OLD_VERSION}" in operate(two, "cluster", "finalize", code=1)
        assert "cluster finalize" in operate(two, "shard", "merge", 1, 2, code=1)
        install(one, VERSION)
        until(lambda: "run `shardforge cluster finalize`" in operate(two, "status", code=None))
        wait_ready(one, one)
        assert f"version={VERSION}" in operate(two, "cluster", "finalize")
        start(four, *joined)
        settled(one, 4)
        load.check()
        install(three, OLD_VERSION)
        assert three.process.wait(60) == 73 and f"supports only up to {OLD_VERSION}" in three.log()


def main():
    experiments = {it.__name__: it for it in (grow, split, large, leaders, minority, mistakes, recover, upgrade)}
    if len(sys.argv) < 2 or sys.argv[1] not in experiments:
        sys.exit(__doc__)
    experiments[sys.argv[1]](int(sys.argv[2]) if sys.argv[2:] else 20)


main()
