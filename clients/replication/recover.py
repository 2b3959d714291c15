#!/usr/bin/env python3
"""Restores a table, a database and a cluster from a continuous backup of three nodes, and damages that backup.

    SHARDFORGE_BIN=… clients/replication/recover.py [points] [retention] [pause] [owner] [earlier_format] [jump] [minority]
"""

import contextlib
import datetime
import hashlib
import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import time

sys.dont_write_bytecode = True
HERE = pathlib.Path(__file__).resolve().parent
sys.path.append(str(HERE.parents[1] / "scripts"))
from nodes import BIN, cluster, command, until

SCHEMA = """create function begin() returns int return 1; create role clerk; create table customers (id int primary key); insert into customers values (1);
    create table orders (id serial primary key, customer int default 1 references customers, note text check (note <> '')); create index on orders (customer);
    grant select on orders to clerk; alter table orders enable row level security; create policy few on orders using (id < 3)"""
DIGEST = "select count(*), md5(string_agg(o::text, '' order by id)) from {} o"


@contextlib.contextmanager
def continuous(folder, nodes, *flags):
    url = "postgresql://postgres@" + ",".join(f"127.0.0.1:{node.port}" for node in nodes)
    with subprocess.Popen([BIN, "backup", "continuous", folder, "--url", url, "--every", "300ms", *flags], stdout=subprocess.PIPE, text=True) as process:
        try:
            assert any("follows" in line for line in process.stdout)
            yield
        finally:
            process.terminate()
        assert process.wait() == 0


def points(folder):
    with cluster(3, "sharding.initial_shard_count = 2\nstorage.gc_ttl_sec = 1\n") as nodes, cluster(1) as [new]:
        sql = lambda text, database="shop": nodes[0].sql(text, database)
        restore = lambda at, *flags, node=nodes[1], code=0: command("restore", folder, "--url", node.url, "--as-of", at, *flags, code=code)
        sql("create database shop", "postgres")
        with continuous(folder, nodes):
            sql(SCHEMA)
            for node in nodes:
                sql("insert into orders (note) select repeat(g::text, case g when 1 then 20000 else 1 end) from generate_series(1, 1000) g")
                node.stop(9)
                node.start()
                [own.ready() for own in nodes]
            command("shard", "split", 1, "--peer-addr", nodes[0].peer)
        # The slot keeps these changes while no command runs.
        sql("delete from orders where id % 7 = 0; alter table orders add total int default 5")
        expected = sql(DIGEST.format("orders"))
        time.sleep(2)
        before = sql("select now() - interval '1 s'; drop table orders").splitlines()[0]
        sql("vacuum")
        with continuous(folder, nodes):
            sql("create table later as select 1")
        assert command("verify", folder).count("from=") == 1
        restore(before, "-d", "shop", "--table", "orders")
        assert "--as" in restore(before, "-d", "shop", "--table", "orders", code=1)
        restore(before, "-d", "shop", "--table", "public.orders", "--as", "old")
        (killer := folder / "killer").write_text("#!/bin/sh\nkill -9 $PPID")
        killer.chmod(0o700)
        command("restore", folder, "--url", nodes[1].url, "-d", "shop", "--as", "earlier", env=os.environ | {"PG_DUMP": str(killer)}, code=-9)
        assert "incomplete" in restore(before, "-d", "shop", "--as", "earlier", code=1)
        sql("drop database earlier")
        restore(before, "-d", "shop", "--as", "earlier")
        assert sql("select count(*) from pg_database where datconnlimit = 0") == "0"
        restore(before, node=new)
        for node, database, table in [(nodes[2], "shop", "orders"), (nodes[2], "shop", "old"), (nodes[2], "earlier", "orders"), (new, "shop", "orders")]:
            assert node.sql(DIGEST.format(table), database) == expected
            assert node.sql(f"insert into {table} default values; set role clerk; select count(*) from {table}", database).endswith("\n2")
            assert "23503" in node.ask(f"insert into {table} (customer) values (2)", database)
        assert "42P01" in new.ask("table later", "shop") and "problems=0" in command("check", "--url", new.url)
        assert "last time that can be restored" in restore("2100-01-01T00:00Z", code=1)
        block = sorted(folder.glob("changes/*/00000000.rows"))[1]
        block.write_bytes(block.read_bytes() + b"x")
        assert "is damaged" in command("verify", folder, code=1)
        block.with_name("manifest").unlink()
        assert "are missing" in command("verify", folder, code=1)
        restore(restore(before, code=1).split()[-1], "-d", "shop", "--as", "reachable")


def retention(folder):
    with cluster(1, "storage.gc_ttl_sec = 1\n") as [node], cluster(1) as [new]:
        node.sql("create table t (id int primary key) partition by list (id); create table part partition of t default; insert into t select generate_series(1, 100)")
        with continuous(folder, [node], "--full-every", "1s", "--keep", "1s", "--slot", "backup"):
            [first] = folder.glob("full/*")
            until(lambda: not first.exists())
        node.sql("delete from t where id < 10")
        assert "all rows are compared" not in command("backup", "incremental", folder, "--url", node.url)
        node.sql("select pg_drop_replication_slot('backup'); delete from t where id < 20")
        node.sql("vacuum")
        assert "all rows are compared" in command("backup", "incremental", folder, "--url", node.url)
        command("restore", folder, "--url", new.url)
        node.sql("drop table part")
        command("restore", folder, "--url", node.url, "--table", "part")
        assert new.sql(DIGEST.format("t")) == node.sql(DIGEST.format("t"))


def pause(folder):
    with cluster(1, "storage.gc_ttl_sec = 1\nreplication.max_slot_lag_sec = 10\n") as [node]:
        with continuous(folder, [node]):
            node.sql("create table t as select 1 as n")
        until(lambda: "has used half" in node.sql("table shardforge_alarms"))
        within = node.sql("select now(); update t set n = 2").splitlines()[0]
        until(lambda: node.sql("select wal_status from pg_replication_slots") == "lost")
        node.sql("vacuum")
        with continuous(folder, [node]):
            node.sql("update t set n = 3")
        assert command("verify", folder, code=1).count("from=") == 2
        last = command("restore", folder, "--url", node.url, "--table", "t", "--as", "old", "--as-of", within, code=1).split()[-1]
        command("restore", folder, "--url", node.url, "--table", "t", "--as", "old", "--as-of", last)
        assert node.sql("table old") == "1"
        with continuous(folder / "second", [node]):
            assert node.sql("select count(*) from pg_replication_slots") == "2"


def owner(folder):
    with cluster(1) as [first], cluster(1) as [second], cluster(1) as [new]:
        backup = lambda node, *flags, code=0: command("backup", "full", folder, "--url", node.url, "--keep", "1ms", *flags, code=code)
        first.sql("create table t as select 'first'")
        backup(first)
        [kept] = folder.glob("full/*")
        number = first.sql("select system_identifier from pg_control_system()")
        assert f"--take-over {number}" in backup(second, code=1)
        assert f"--take-over {number}" in command("backup", "continuous", folder, "--url", second.url, code=1, timeout=60)
        (folder / "cluster").unlink()
        backup(second, "--take-over", 1, code=1)
        command("backup", "incremental", folder, "--url", second.url, "--take-over", number, code=2)
        outputs = [backup(second, "--take-over", number) for _ in range(3)]
        assert re.findall(r"removed backup=(\S+)", "".join(outputs)) == re.findall(r"wrote backup=(\S+)", outputs[0])
        backup(first, code=1)
        *intact, damaged = sorted(folder.glob("full/*"))
        (damaged / "00000000.rows").write_bytes(b"x")
        assert "is damaged" in backup(second, code=1) and kept in intact and all(path.exists() for path in intact)
        command("restore", folder, "--url", new.url, "--of-cluster", number)
        assert new.sql("table t") == "first"


def earlier_format(folder):
    with cluster(1) as [node]:
        command("backup", "full", folder, "--url", node.url)
        [path] = folder.glob("full/*/manifest")
        manifest = json.loads(path.read_text().partition("\n")[2])
        text = json.dumps(manifest | {"format": manifest["format"] - 1})
        path.write_text(f"{hashlib.sha256(text.encode()).hexdigest()}\n{text}")
        files = sorted(folder.rglob("*"))
        for extent in ["full", "incremental", "continuous"]:
            assert "pg_dump" in command("backup", extent, folder, "--url", node.url, code=1, timeout=60)
        assert sorted(folder.rglob("*")) == files and node.sql("select count(*) from pg_replication_slots") == "0"


def shiftable_clocks(folder):
    """Returns a function that prepares a node, and one that sets its clock so many days ahead."""
    command("-shared", "-fPIC", "-o", folder / "clock.so", HERE / "clock.c", program="cc")
    prepare = lambda node: node.set(wrapper=["env", f"LD_PRELOAD={folder}/clock.so", f"CLOCK_FILE={folder}/{node.number}"])
    return prepare, lambda node, days: (folder / str(node.number)).write_bytes(bytes(24 * days))


def store(node, value):
    """Returns a true time at which the table has a value."""
    node.sql(f"update t set n = {value}")
    time.sleep(1.2)
    moment = datetime.datetime.now(datetime.UTC).isoformat()
    time.sleep(1.2)
    node.sql("update t set n = 0")
    return moment


def jump(folder):
    prepare, shift = shiftable_clocks(folder)
    target = folder / "backups"
    with cluster(1, before=prepare) as [node], cluster(1) as [new]:
        backup = lambda: command("backup", "full", target, "--url", node.url, "--keep", "14d")
        node.sql("create table t (n int primary key); insert into t values (0); create publication p for all tables")
        node.sql("select pg_create_logical_replication_slot('s', 'pgoutput')")
        with continuous(target, [node]):
            node.sql("update t set n = 1")
        backup()
        node.stop()
        shift(node, 30)
        node.start()
        node.ready()
        during = datetime.datetime.now(datetime.UTC).isoformat()
        backup()
        shift(node, 0)
        until(lambda: "timestamps deviate by +259" in node.sql("table shardforge_alarms"))
        with continuous(target, [node]):
            after = store(node, 2)
        assert len(list(target.glob("full/*"))) == 3 and node.sql("select distinct wal_status from pg_replication_slots") == "reserved"
        assert "its clocks were wrong" in command("restore", target, "--url", new.url, "--as-of", during, code=1)
        command("verify", target, "--backup", min(target.glob("changes/*")).relative_to(target))
        command("restore", target, "--url", new.url, "--as-of", after)
        assert new.sql("table t") == "2" and new.sql("select count(*) from shardforge_alarms where message ~ 'clock'") == "0"


def minority(folder):
    prepare, shift = shiftable_clocks(folder)
    with cluster(3, "sharding.initial_shard_count = 1\n", before=prepare) as nodes:
        def leader():
            """Returns the leader of s0. `status` exits with 3 while any shard has none, as after the start."""
            output = command("status", "--format", "json", "--peer-addr", nodes[0].peer, code=None)
            return json.JSONDecoder().raw_decode(output)[0]["shards"][0]["leader"]

        wrong = nodes[leader() % 3]
        shift(wrong, 30)
        until(lambda: "from the majority" in wrong.sql("table shardforge_alarms"))
        # The leadership follows the clients.
        session = wrong.connect()
        until(lambda: [session.answer("select pg_export_snapshot()") for _ in range(300)] and leader() == wrong.number)
        assert abs((int(wrong.sql("select pg_export_snapshot()"), 16) >> 18) / 1000 - time.time()) < 3600


for test in sys.argv[1:] or ["points", "retention", "pause", "owner", "earlier_format", "jump", "minority"]:
    with tempfile.TemporaryDirectory() as place:
        globals()[test](pathlib.Path(place))
    print(f"{test}: ok", flush=True)
