#!/usr/bin/env python3
"""Lets real nodes fail, checks their recovery, and prints the figures of docs/OPERATIONS.md.

    SHARDFORGE_BIN=… scripts/recovery.py NAME [COUNT]

kill, pause, partition, slow    the leader fails COUNT times
statements                      reloads, timeouts and deadlocks, COUNT times each
flips                           changes a bit at COUNT random offsets of each kind of file
all_damaged                     damages the same table on all nodes
disk_full                       fills the disk of the leader, of a follower and of all nodes, COUNT times
backup                          COUNT thousand rows of 1 kB; TARGET names a bucket instead of a folder

partition and disk_full run in namespaces of their own (`unshare`).
"""

import collections
import concurrent.futures
import contextlib
import os
import random
import signal
import statistics
import sys
import time

sys.dont_write_bytecode = True
from nodes import cluster, command, until, writers

FIGURES = collections.defaultdict(list)
# 1 kB that LZ4 cannot compress.
NOISE = " || ".join(f"sha512((g * 16 + {part})::text::bytea)" for part in range(16))
DIGEST = "select count(*), sum(id * n), sum(get_byte(v, id % 1000)) from t"


def load(node, rows):
    node.sql("create table t (id int primary key, n bigint, v bytea); create index on t (n);"
             f"insert into t select g, g, {NOISE} from generate_series(1, {rows}) g")


def leader(nodes, asked=0):
    """The leader of the first data shard, as one node sees it."""
    status = nodes[asked].status()
    address = {node["id"]: node["peer_addr"] for node in status["nodes"]}.get(status["shards"][1]["leader"])
    return next((node for node in nodes if node.peer == address), None)


def settle(nodes):
    for node in nodes:
        node.ready()
    try:
        until(lambda: not nodes[0].status()["alarms"] and leader(nodes))
    except AssertionError:
        print(nodes[0].status())
        raise


def timed(name, action):
    began, result = time.monotonic(), action()
    FIGURES[name].append(time.monotonic() - began)
    return result


def failover(count, fail, recover):
    with cluster(3) as nodes, writers(nodes) as written:
        for _ in range(count):
            time.sleep(1)
            victim, began = leader(nodes), time.monotonic()
            fail(victim)
            time.sleep(0.1)
            before = len(written)
            until(lambda: before < len(written))
            FIGURES["next write"].append(time.monotonic() - began)
            time.sleep(1)
            recover(victim)
            timed("the node serves again", lambda: settle(nodes))


def kill(count):
    failover(count, lambda node: node.stop(9), lambda node: node.start())


def pause(count):
    failover(count, lambda node: node.process.send_signal(signal.SIGSTOP), lambda node: node.process.send_signal(signal.SIGCONT))


def partition(count):
    """The leader receives nothing, but its own frames arrive."""
    def rule(text):
        command("rule", *text.split(), program="ip")

    rule("add pref 9 lookup local")
    rule("del pref 0")
    failover(count, lambda node: rule(f"add pref 1 dport {node.peer.split(':')[1]} blackhole"), lambda _: rule("del pref 1"))


def slow(count):
    """The leader runs for 2 ms in 150 ms, which is enough for its heartbeats."""
    for _ in range(count):
        with cluster(3) as nodes, writers(nodes):
            def has_moved():
                nodes[0].process.send_signal(signal.SIGSTOP)
                time.sleep(0.15)
                nodes[0].process.send_signal(signal.SIGCONT)
                time.sleep(0.002)
                nodes[0].process.send_signal(signal.SIGSTOP)
                return any("s1 is led by" in node.log() for node in nodes[1:])

            took = until(has_moved)
            nodes[0].process.send_signal(signal.SIGCONT)
            FIGURES["transfer" if "is slow" in nodes[0].log() else "election"].append(took)


def statements(count):
    with cluster(3, "sharding.initial_shard_count = 4\n") as nodes, concurrent.futures.ThreadPoolExecutor() as pool:
        node, text = nodes[1], nodes[1].file.read_text()
        load(node, 100)
        for number in range(1, count + 1):
            node.file.write_text(f"{text}sql.query_timeout_sec = {60 + number}\nstorage.gc_ttl_sec = 5")
            FIGURES["reload"].append(until(lambda: node.sql("show statement_timeout") == f"{60 + number}s"))
            assert node.sql("select name, setting from pg_settings where pending_restart") == "storage.gc_ttl_sec|600"
            settle(nodes)
            node.file.write_text(f"{text}sql.query_timeout_sec = 1\nsql.max_conections = 1")
            FIGURES["alarm"].append(until(lambda: "did you mean sql.max_connections" in str(nodes[0].status()["alarms"])))
            assert node.sql("show sql.query_timeout_sec") == str(60 + number)

            one, other = node.connect(), nodes[2].connect()
            one.answer("set statement_timeout = 100")
            assert "57014" in timed("timeout of 0.1 s", lambda: one.answer("select count(*) from t, t u, t v, t w, t x"))
            one.answer("set statement_timeout = 0")
            update = "update t set n = n + 1 where id = "
            for connection, row in (one, number), (other, number + 50):
                connection.answer(f"set transaction_retry = off; begin; {update}{row}")
            first = pool.submit(one.answer, f"{update}{number + 50}; commit")
            assert timed("deadlock", lambda: other.answer(f"{update}{number}; commit") + first.result()).count("40P01") == 1
        assert "55P02" in node.ask("set sql.query_timeout_sec = 3")


def flip(path, choose):
    content = path.read_bytes()
    at = choose(len(content.rstrip(b"\0")))
    with path.open("r+b") as file:
        file.seek(at)
        file.write(bytes([content[at] ^ 1 << random.randrange(8)]))


def flips(count):
    """Half of the flips hit a running node. It restarts afterwards, because it reads some files only at its start."""
    store = "shards/shard_0001/data/"
    kinds = [store + "*.sst", store + "MANIFEST-*", store + "CURRENT", "cluster/metadata/raft/segment-*", "cluster/metadata/raft/votes-*"]
    outcomes = collections.Counter()
    for kind in kinds:
        with cluster(3, "storage.block_cache_size_mb = 1\nstorage.row_cache_size_mb = 1\nraft.max_log_entries = 100\n") as nodes:
            load(nodes[0], 3000)
            connection = nodes[0].connect()
            for row in range(1200):  # lets the nodes purge their logs
                connection.answer(f"update t set n = n + 1 where id = {row}")
            expected = nodes[0].sql(DIGEST)
            for number in range(count):
                victim, is_running = random.choice(nodes), number % 2
                until(lambda: any(victim.data.glob(kind)))
                if not is_running:
                    victim.stop()
                start, began = len(victim.log()), time.monotonic()
                flip(max(victim.data.glob(kind), key=lambda path: (path.stat().st_size, random.random())), random.randrange)
                if is_running and kind.startswith(store):
                    assert victim.sql(DIGEST) == expected
                    victim.sql("select shardforge_check_replicas()")
                    settle(nodes)
                victim.stop()
                victim.start()
                victim.ready()
                assert victim.sql(DIGEST) == expected
                until(lambda: victim.ask("select shardforge_check_replicas()") == "{}")
                until(lambda: victim.log()[start:].count("voting disabled") <= victim.log()[start:].count("voting enabled"))
                is_found = any(word in victim.log()[start:] for word in ("damaged", "torn"))
                outcomes[kind.split("/")[-1], "repaired" if is_found else "without effect"] += 1
                FIGURES["flip, restart and check"].append(time.monotonic() - began)
    print(*outcomes.items(), sep="\n")


def all_damaged(_):
    for count in 1, 3:
        with cluster(count) as nodes:
            load(nodes[0], 3000)
            assert "problems=0" in command("check", "--url", nodes[0].url)
            for node in nodes:
                node.stop()
                flip(max(node.data.glob("shards/*/data/*.sst"), key=lambda path: path.stat().st_size), lambda size: size // 2)

            # A store that has met the damage in a compaction serves its other rows only after a restart.
            def serves_other_rows():
                for node in nodes:
                    node.stop()
                for node in nodes:
                    node.start()
                until(lambda: nodes[0].ask("select 1") == "1" or nodes[0].process.poll())
                return nodes[0].ask("update t set n = 0 where id = 1") + nodes[0].ask("select sum(n) from t where id <= 3") == "UPDATE 15"

            until(serves_other_rows)
            assert "is damaged" in command("check", "--url", nodes[0].url, code=3)
            until(lambda: "XX001" in nodes[0].ask(DIGEST))


def disk_full(count):
    def mount(node):
        node.data.mkdir()
        command("-t", "tmpfs", "-o", "size=700m", "none", node.data, program="mount")

    def fill(node):
        with contextlib.suppress(OSError), (node.data / "filler").open("ab", buffering=0) as file:
            while True:
                file.write(bytes(1 << 20))

    with cluster(3, "raft.max_log_entries = 100\n", mount) as nodes, writers(nodes) as written:
        load(nodes[0], 1000)
        for number in range(count):
            for name in "leader", "follower", "all":
                head = leader(nodes)
                victims = {"leader": [head], "follower": [nodes[head.number % 3]], "all": nodes}[name]
                # The second pass takes the reserve too.
                for _ in range(1 + number % 2):
                    for node in victims:
                        fill(node)
                    time.sleep(1)
                before = len(written)
                if name != "all":
                    until(lambda: before + 20 < len(written) and leader(nodes) not in victims)
                elif number % 2 == 0:
                    assert "53100" in head.ask("insert into t values (0)")
                    assert head.sql(f"delete from t where id = {number + 1}") == "DELETE 1"
                for node in victims:
                    (node.data / "filler").unlink()
                FIGURES[f"writable, {name}"].append(until(lambda: victims[0].ask("update t set n = n + 1 where id = 999") == "UPDATE 1"))
                until(lambda: head.ask("select shardforge_check_replicas()") == "{}")
                settle(nodes)
        # The database itself fills the disks, and DROP TABLE frees them.
        nodes[0].sql("create table large (v bytea)")
        until(lambda: "53100" in nodes[0].ask(f"insert into large select {NOISE} from generate_series(1, 1000) g"), 600)
        nodes[0].sql("drop table large")
        timed("no alarm after DROP TABLE", lambda: settle(nodes))


def backup(count):
    sums = f"{DIGEST}; select count(*), sum(id) from written; select * from heap order by 1"
    with cluster(1, "sharding.initial_shard_count = 2\n") as [old], cluster(3, "sharding.initial_shard_count = 5\n") as new:
        target = os.environ.get("TARGET", old.data / "system/backups")
        load(old, count * 1000)
        old.sql("create table heap (id serial); insert into heap default values; create role reader")
        old.sql("create database other")
        with writers([old], "insert into written values ({0}); update t set n = n + 1 where id = {0}"):
            print(timed("full", lambda: command("backup", "full", target, "--url", old.url)), end="")
            until(lambda: "ERROR" not in old.ask("begin isolation level read committed; update t set n = -n where id % 25 = 0;"
                                                 "delete from t where id % 100 = 1; commit"))
            print(line := timed("incremental", lambda: command("backup", "incremental", target, "--url", old.url)), end="")
        snapshot = line.split("snapshot=")[1].split()[0]
        expected = old.sql(f"begin; set transaction snapshot '{snapshot}'; {sums}").removeprefix("BEGIN\nSET\n")
        for pattern in "full/*/00000001.rows", "incremental/*/manifest":
            for path in (old.data / "system/backups").glob(pattern):
                content = path.read_bytes()
                flip(path, random.randrange)
                assert f"{path.name} is damaged" in command("restore", target, "--url", new[1].url, code=1)
                path.write_bytes(content)
        timed("verify", lambda: command("verify", target))
        timed("restore", lambda: command("restore", target, "--url", new[1].url))
        assert new[2].sql(sums) == expected
        assert "new cluster" in command("restore", target, "--url", new[0].url, code=1)
        assert new[0].sql("insert into heap default values; select count(distinct id) from heap").endswith("\n2")
        new[0].sql("drop role reader; create table later (id int)", "other")
        assert "tables=4 problems=0" in timed("check", lambda: command("check", "--url", new[0].url))


def main():
    experiments = {it.__name__: it for it in (kill, pause, partition, slow, statements, flips, all_damaged, disk_full, backup)}
    if len(sys.argv) < 2 or sys.argv[1] not in experiments:
        sys.exit(__doc__)
    if sys.argv[1] in ("partition", "disk_full"):
        if os.environ.get("RECOVERY_NAMESPACE") != str(os.getpid()):
            os.environ["RECOVERY_NAMESPACE"] = str(os.getpid())
            os.execvp("unshare", ["unshare", "--map-root-user", "--mount", "--net", sys.executable, *sys.argv])
        command("link", "set", "lo", "up", program="ip")
    experiments[sys.argv[1]](int(sys.argv[2]) if sys.argv[2:] else 20)
    for name, times in FIGURES.items():
        print(f"{sys.argv[1]}, {name}: median {statistics.median(times):.3f} s, worst {max(times):.3f} s of {len(times)}")


main()
