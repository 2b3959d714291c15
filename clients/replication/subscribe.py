#!/usr/bin/env python3
"""Subscribes to PostgreSQL, and migrates it under pgbench. POSTGRES_BIN and PG_DUMP select another version.

    SHARDFORGE_BIN=… clients/replication/subscribe.py [changes] [conflicts] [kills] [migration]
"""

import pathlib
import re
import subprocess
import sys
import time

sys.dont_write_bytecode = True
HERE = pathlib.Path(__file__).resolve().parent
sys.path.append(str(HERE.parents[1] / "scripts"))
from nodes import Connection, cluster, command, postgres_server, until

SETTINGS = "sharding.initial_shard_count = 2\n"
BANK = "select (select sum(abalance::int8 * aid) from pgbench_accounts), (select sum(tbalance) from pgbench_tellers), count(*), sum(delta) from pgbench_history"


class Source:
    """A new database in PostgreSQL."""

    def __init__(self, port, name):
        self.port, self.name, self.url = port, name, f"postgresql://postgres@127.0.0.1:{port}/{name}"
        Connection("postgres", port).answer(f"create database {name}")

    def sql(self, text):
        assert "ERROR" not in (answer := Connection(self.name, self.port).answer(text)), answer
        return answer.strip()

    def subscribe(self, node, options="binary = false"):
        node.sql(f"create subscription {self.name} connection '{self.url}' publication p with ({options})")

    def catch_up(self, node):
        end = self.sql("select pg_logical_emit_message(true, '', '')")
        try:
            until(lambda: node.ask(f"select '{end}' <= applied_lsn and state = 'following' from shardforge_subscriptions") == "t")
        except AssertionError:
            raise AssertionError(node.ask("table shardforge_subscriptions")) from None

    def load(self):
        return subprocess.Popen(["pgbench", "-n", "-c2", "-R100", "-T900", self.url], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def changes(source):
    schema, first, later = (HERE / "subscribed.sql").read_text().split("\n\n")
    for binary in ["false", "true"]:
        with cluster(1, SETTINGS) as [node]:
            node.sql(schema)
            source.sql(f"drop publication if exists p; drop schema public cascade; create schema public; {schema} {first}")
            source.subscribe(node, f"binary = {binary}")
            source.catch_up(node)
            for line in later.splitlines():
                source.sql(line)
            source.catch_up(node)
            for table in node.sql("select quote_ident(tablename) from pg_tables where schemaname = 'public'").splitlines():
                rows = "(select id, v, null from filtered where id < 10)" if table == "filtered" else f"only {table}"
                ours, theirs = (sorted(side.sql(f"select t::text from {own} t").splitlines()) for side, own in [(node, f"only {table}"), (source, rows)])
                assert ours == theirs, f"{table}: {ours!s:.900} {theirs!s:.900}"
            assert node.sql("select missing_rows, apply_error_count, sync_error_count from shardforge_subscriptions, pg_stat_subscription_stats") == "0|0|0"
            assert "CREATE SUBSCRIPTION changes" in command("-s", node.url, program="pg_dump")
            node.sql("drop subscription changes")
            assert source.sql("select count(*) from pg_replication_slots") == "0"


def conflicts(source):
    with cluster(1) as [node]:
        error = lambda: node.sql("select error from shardforge_subscriptions")
        source.sql("create table t (id int primary key); create publication p for all tables")
        assert "42P01" in node.ask(f"create subscription s connection '{source.url}' publication p")
        node.sql("create role reader; create table t (id int primary key, writer name default current_user); insert into t values (2), (4); alter table t owner to reader")
        source.subscribe(node, "enabled = false")
        node.sql("alter subscription conflicts enable")
        source.catch_up(node)
        source.sql("".join(f"begin; insert into t values ({n}); commit;" for n in range(1, 6)))
        until(lambda: "(id=2)" in error())
        assert node.sql("select id, writer from t where id in (1, 3)") == "1|reader"
        assert node.sql("set role reader; select count(error), count(subconninfo) from shardforge_subscriptions, pg_subscription") == "SET\n0|0"
        assert "42501" in node.ask("set role reader; alter subscription conflicts disable")
        until(lambda: "subscription conflicts has stopped" in node.sql("table shardforge_alarms"))
        node.sql(re.search(r"ALTER SUBSCRIPTION .*\)", error())[0])
        until(lambda: "(id=4)" in error())
        node.sql("delete from t where id = 4")
        source.sql("alter table t add n int; update t set n = id; create table u as select 7 as n; alter table u replica identity full")
        until(lambda: 'lacks the published column "n"' in error())
        node.sql("alter table t add n int")
        until(lambda: "public.u" in error())
        node.sql("create table u (n numeric(3, 1)) partition by list (n); create table part partition of u default; alter table part owner to reader")
        node.sql("alter subscription conflicts refresh publication")
        until(lambda: "another owner" in error())
        node.sql("alter table u owner to reader")
        source.catch_up(node)
        source.sql("update u set n = 8")
        source.catch_up(node)
        assert node.sql("select sum(n) from t; table u") == "15\n8.0"
        node.sql("drop subscription conflicts")


def kills(source):
    command("-iq", source.url, program="pgbench")
    source.sql("create publication p for all tables")
    with cluster(3, SETTINGS) as nodes, source.load() as load:
        try:
            nodes[0].pgbench("-i", "-Idtp")
            source.subscribe(nodes[0])
            for turn in range(3):
                until(lambda: nodes[0].ask("select 0 < copied_rows from shardforge_subscriptions") == "t")
                leader = nodes[int(nodes[0].sql("select leader from shardforge_shards where shard = 0")[1:]) - 1]
                leader.stop(9)
                leader.start()
                [node.ready() for node in nodes]
                if turn == 1:
                    command("shard", "split", 1, "--peer-addr", leader.peer)
                source.catch_up(leader)
        finally:
            load.kill()
        time.sleep(0.5)
        source.catch_up(nodes[1])
        assert nodes[1].sql(BANK) == source.sql(BANK)
        nodes[2].sql("drop subscription kills")


def migration(source):
    command("-iq", "--foreign-keys", source.url, program="pgbench")
    source.sql("create role app login password 'x'; alter role app set search_path = a, public; alter database migration set work_mem = '5MB';"
               "create table notes (id serial primary key); alter table notes owner to app; insert into notes default values;"
               "create materialized view counted as select count(*) from notes; create rule r as on delete to notes do instead nothing")
    with cluster(1, SETTINGS) as [node], source.load() as load:
        migrate = lambda *flags, code=0: command("migrate", source.url, "--url", node.url, *flags, code=code)
        sql, url = lambda text: node.sql(text, "migration"), f"postgresql://postgres@127.0.0.1:{node.port}/migration"
        try:
            assert "unsupported: `CREATE RULE r" in (report := migrate(code=3)), report
            assert node.sql("select count(*) from pg_database where datname = 'migration'") == source.sql("select count(*) from pg_publication") == "0"
            source.sql("drop rule r on notes")
            assert "differences=0" in migrate()
            sql("update notes set id = 9")
            assert '"notes" has another checksum' in migrate("--cutover", code=3)
            sql("update notes set id = 1")
            assert load.poll() is None
            print(migrate("--cutover", "--way-back", url).splitlines()[-1])
            assert load.wait(10) != 0
        finally:
            load.kill()
        assert sql(BANK) == source.sql(BANK)
        assert sql("insert into notes default values returning id; table counted; show work_mem") == "2\nINSERT 0 1\n1\n5MB"
        command("-n", "-t100", url, program="pgbench")
        expected = sql(BANK)
        until(lambda: source.sql(BANK) == expected)
        assert source.sql("select count(*) from pg_replication_slots") == "0"


with postgres_server("-c wal_level=logical -c wal_retrieve_retry_interval=500 -c fsync=off -c timezone=UTC") as peer:
    for test in sys.argv[1:] or ["changes", "conflicts", "kills", "migration"]:
        globals()[test](Source(peer, test))
        print(f"{test}: ok", flush=True)
