#!/usr/bin/env python3
"""Compares the messages of pgoutput with PostgreSQL's, and lets real consumers follow three nodes through kills and a split.

    SHARDFORGE_BIN=… clients/replication/run.py [messages] [first_slot] [lag] [consumers] [restarts]

`restarts` runs only on request. It needs Java and Node.js, and downloads 200 MB.
"""

import json
import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor, wait

sys.dont_write_bytecode = True
HERE = pathlib.Path(__file__).resolve().parent
sys.path.append(str(HERE.parents[1] / "scripts"))
from consumers import debezium_command, node_command
from nodes import Connection, cluster, command, postgres_server, until

SETTINGS = "sharding.initial_shard_count = 2\nsql.max_prepared_transactions = 4\n"


def changes(connection, function, publications, binary):
    """Returns the messages of the slot `s` without OIDs and positions. Each change has the description of its table."""
    options = f"'proto_version', '1', 'publication_names', '{publications}', 'binary', '{binary}'"
    text = connection.answer(f"select encode(data, 'hex') from pg_logical_slot_{function}_binary_changes('s', null, null, {options})")
    if text.startswith("ERROR"):
        return [text[:12]]
    named, found = {}, []
    for message in map(bytes.fromhex, text.split()):
        kind, oid, rest = message[:1], message[1:5], message[5:]
        if kind in b"RY":
            named[oid] = re.sub(rb"(?s)....(?=\xff{4})", lambda own: named.get(own[0], own[0]), rest)
        elif kind == b"T":
            found.append((kind, rest[0], sorted(named[rest[at : at + 4]] for at in range(1, len(rest), 4))))
        else:
            found.append(kind if kind in b"BC" else (kind, named[oid], rest))
    return found


def outcome(connection, line):
    if not line.startswith(">"):
        text = connection.answer(line)
        return re.findall(r"ERROR: \w+", text) or text.splitlines()
    mark, publications = line.split()
    binary = [] if mark.endswith("text") else changes(connection, "peek", publications, True)
    return changes(connection, "get" if mark.startswith(">>") else "peek", publications, False) + binary


def messages(port):
    with cluster(1, SETTINGS) as [node]:
        both, differences, count = [node.connect(), Connection("postgres", port)], 0, 0
        for line in re.findall(r"(?m)^[^-\n].*", (HERE / "cases.sql").read_text()):
            ours, theirs = (outcome(connection, line) for connection in both)
            count += len(theirs)
            if ours != theirs:
                differences += 1
                print(line, *(f"{own!s:.400}" for own in next(pair for pair in zip(ours + [None], theirs + [None]) if pair[0] != pair[1])), sep="\n    ")
        assert not differences and 3000 < count, (differences, count)


def first_slot(_):
    """A new slot waits for a writer that does not record."""
    with cluster(1) as [node], ThreadPoolExecutor(1) as pool:
        node.sql("create table t (id int primary key); create publication p for table t")
        writer = node.connect()
        writer.answer("begin; insert into t values (1)")
        job = pool.submit(node.sql, "select pg_create_logical_replication_slot('s', 'pgoutput')")
        assert wait([job], 1).not_done, job.result()
        assert writer.answer("commit") == "COMMIT\n" and job.result()
        writer.answer("insert into t values (2)")
        assert len(changes(writer, "get", "p", False)) == 3


def lag(_):
    with cluster(1, "replication.max_slot_lag_sec = 1\n") as [node]:
        node.sql("create table t (id int); create publication p for table t")
        node.sql("select pg_create_logical_replication_slot('s', 'pgoutput')")
        node.sql("insert into t values (1)")
        node.sql("select pg_create_logical_replication_slot('idle', 'pgoutput'), pg_create_logical_replication_slot('brief', 'pgoutput', true)")
        until(lambda: node.sql("select slot_name, wal_status from pg_replication_slots order by 1") == "idle|reserved\ns|lost")
        assert changes(node.connect(), "peek", "p", False) == ["ERROR: 55000"]
        node.sql("alter system set replication.max_slot_lag_sec = 14")
        node.sql("select pg_reload_conf(); insert into t values (2)")
        until(lambda: re.search("idle has used half.* s is lost", node.sql("table shardforge_alarms")))


def consumers(port):
    tables = "create table accounts (id int primary key, n int); create table history (id int, note text)"
    script = "\\set id random(1, 200)\nbegin;\nupdate accounts set n = n + 1 where id = :id;\ninsert into history values (:id, 'paid');\ncommit;"
    contents = "select md5(string_agg(r, '' order by r)) from (select a::text r from accounts a union all select h::text from history h) s"
    with cluster(3, SETTINGS) as nodes, tempfile.NamedTemporaryFile() as file:
        url = "postgresql://postgres@" + ",".join(f"127.0.0.1:{node.port}" for node in nodes) + "/postgres"
        receive = lambda *flags: command("-d", url, "-S", "file", *flags, program="pg_recvlogical", timeout=120)
        nodes[0].sql(f"{tables}; insert into accounts select generate_series(1, 200), 0; create publication p for all tables")
        subscriber = Connection("postgres", port)
        subscriber.answer(tables)
        receive("--create-slot", "-P", "pgoutput")
        for turn, node in enumerate(nodes):
            flags = ["-n", "-f-", "-c2", "-R20", "-T6", "--max-tries=9", f"postgresql://postgres@127.0.0.1:{nodes[turn - 1].port}"]
            with subprocess.Popen(["pgbench", *flags], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as load:
                load.stdin.write(script)
                load.stdin.close()
                if turn == 0:
                    assert "ERROR" not in (answer := subscriber.answer(f"create subscription copy connection '{url}' publication p")), answer
                    until(lambda: subscriber.answer("select bool_and(srsubstate = 'r') from pg_subscription_rel") == "t\n")
                elif turn == 1:
                    command("shard", "split", 1, "--peer-addr", node.peer)
                assert node.connect().answer("copy history from stdin", "\n".join(["0\tpaid"] * 3000)) == "COPY 3000\n"
                node.stop(9)
            node.start()
            node.ready()
            receive("--start", "-f", file.name, "-o", "proto_version=1", "-o", "publication_names=p", "-E", node.sql("select pg_current_wal_lsn()"))
        expected = nodes[0].sql(contents)
        until(lambda: subscriber.answer(contents).strip() == expected)
        assert 9000 < file.read().count(b"paid") == int(nodes[0].sql("select count(*) from history"))
        assert "ERROR" not in subscriber.answer("drop subscription copy")
        receive("--drop-slot")
        assert nodes[0].sql("select count(*) from pg_replication_slots") == "0"


def stop_between_saves(process, offsets):
    """Stops Debezium, unless it is rewriting its offsets. A kill would lose them: findings/debezium-kill-loses-offsets.sh."""
    process.send_signal(signal.SIGSTOP)
    os.waitpid(process.pid, os.WUNTRACED)
    return offsets.read_bytes().endswith(b"}x") or process.send_signal(signal.SIGCONT)


def restarts(port):
    """Kills four consumers in the middle of each COPY, and then a node."""
    table, rows, running = "create table items (id int primary key, note text)", 30_000, {}
    with cluster(3, SETTINGS) as nodes, tempfile.TemporaryDirectory() as folder:
        url, ports = "postgresql://postgres@" + ",".join(f"127.0.0.1:{node.port}" for node in nodes) + "/postgres", ",".join(str(node.port) for node in nodes)
        files = {"debezium": pathlib.Path(folder, "d/changes.jsonl"), "node": pathlib.Path(folder, "n/changes.jsonl"), "file": pathlib.Path(folder, "f")}
        commands = {"debezium": [*debezium_command(), ports, f"{folder}/d"], "node": [*node_command(), ports, f"{folder}/n"]}
        commands["file"] = ["pg_recvlogical", "-d", url, "-S", "file", "--start", "-n", "-s1", "-F1", "-f", files["file"], "-o", "proto_version=1", "-o", "publication_names=p"]
        nodes[0].sql(f"{table}; create publication p for table items")
        nodes[0].sql("select pg_create_logical_replication_slot(s, 'pgoutput') from unnest('{node,file}'::name[]) s")
        subscriber = Connection("postgres", port)
        subscriber.answer(table)
        subscriber.answer(f"create subscription items connection '{url}' publication p")

        def received(name):
            if name not in running or running[name].poll() is not None:
                running[name] = subprocess.Popen(commands[name])
            return files[name].read_bytes() if files[name].exists() else b""

        try:
            nodes[0].sql("insert into items values (-1, '<-1>')")
            until(lambda: all([b"<-1>" in received(name) for name in files]))
            for turn, node in enumerate(nodes):
                ids = range(turn * rows, (turn + 1) * rows)
                for process in running.values():
                    process.send_signal(signal.SIGSTOP)
                # The subscriber waits for this row.
                subscriber.answer(f"begin; insert into items values ({ids[999]})")
                assert node.connect().answer("copy items from stdin", "\n".join(f"{n}\t<{n}>" for n in ids)) == f"COPY {rows}\n"
                until(lambda: subscriber.answer("select pg_terminate_backend(pid) from pg_locks where not granted"))
                subscriber.answer("rollback")
                for name in files:
                    running[name].send_signal(signal.SIGCONT)
                    until(lambda: b"<%d>" % ids[999] in received(name))
                    if name == "debezium":
                        until(lambda: stop_between_saves(running[name], files[name].with_name("offsets")))
                    running[name].kill()
                    running[name].wait()
                    print(name, "was killed", "after" if b"<%d>" % ids[-1] in received(name) else "within", "the COPY", flush=True)
                if turn < 2:
                    command("shard", "split", turn + 1, "--peer-addr", node.peer)
                node.stop(9)
                node.start()
                [own.ready() for own in nodes]
                node.sql(f"delete from items where id = {turn}; update items set note = 'end {turn}' where id = -1")
                until(lambda: all([b"end %d" % turn in received(name) for name in files]))
            expected = nodes[0].sql("table items order by id")
            until(lambda: subscriber.answer("table items order by id").strip() == expected)
            assert len(set(re.findall(rb"<\d+>", received("file")))) == 3 * rows
            for name in ["debezium", "node"]:
                copy = {own["id"]: own["row"] for own in map(json.loads, received(name).splitlines())}
                wrong = {f"{key}|{row['note']}" for key, row in copy.items() if row} ^ set(expected.splitlines())
                assert not wrong, (name, len(wrong), sorted(wrong)[:10])
        finally:
            for process in running.values():
                process.kill()


with postgres_server("-c wal_level=logical -c max_prepared_transactions=4 -c wal_retrieve_retry_interval=500 -c fsync=off") as peer:
    for test in sys.argv[1:] or ["messages", "first_slot", "lag", "consumers"]:
        globals()[test](peer)
        print(f"{test}: ok", flush=True)
