#!/usr/bin/env python3
"""Subscribes to PostgreSQL, and migrates it under pgbench. POSTGRES_BIN and PG_DUMP select another version.

    SHARDFORGE_BIN=… clients/replication/subscribe.py [changes] [conflicts] [observers] [other_keys] [temporary_objects] [disabling] [logins] [kills] [migration]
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


def observers(source):
    """Changes may be combined only where nothing observes them."""
    tables = "create table plain (id int primary key, n int); create table watched (like plain including all); create table passed (like plain including all);"
    source.sql(f"{tables} create publication p for all tables; insert into plain values (0, 0)")
    with cluster(1) as [node]:
        node.sql(f"""{tables} create table seen (id serial, what text); create publication onward for table passed;
            create function note() returns trigger language plpgsql as $$ begin insert into public.seen (what) select new.n || '/' || sum(n) from public.plain; return new; end $$;
            create trigger note after insert or update on watched for each row execute function note(); alter table watched enable replica trigger note""")
        node.sql("select pg_create_logical_replication_slot('onward', 'pgoutput')")
        source.subscribe(node, "copy_data = false")
        for statement in ["insert into {0} values (1, 1);", "update {0} set n = 2; update {0} set n = 3;"]:
            source.sql("".join(statement.format(table) for table in ["plain", "watched", "passed"]))
        source.catch_up(node)
        assert node.sql("select what from seen order by id").split() == ["1/1", "2/3", "3/3"]
        messages = "pg_logical_slot_get_binary_changes('onward', null, null, 'proto_version', '1', 'publication_names', 'onward')"
        assert node.sql(f"select count(*) from {messages} where get_byte(data, 0) = ascii('U')") == "2"
        assert node.sql("select missing_rows from shardforge_subscriptions") == "2"
        node.sql("insert into plain values (20)")
        source.sql("insert into plain select generate_series(2, 100)")
        until(lambda: "(id=20, n=NULL)" in node.sql("select error from shardforge_subscriptions"))
        node.sql(f"drop subscription {source.name}")


def other_keys(source):
    source.sql("""create table rounded (n numeric, t timestamp, c char(5), v int, primary key (n, t, c)); create table merged (id int primary key, v int);
        create table lists (a text[], b varbit, primary key (a, b)); insert into lists values ('{abcd}', '11'), ('{abc}', '111'), ('{a}', '10');
        insert into rounded values (1.26, '2020-01-01', 'abcd', 0); create publication p for all tables""")
    with cluster(1) as [node]:
        node.sql("""create table rounded (n numeric(5, 1), t timestamp(0), c varchar(3), v int, primary key (n, t, c));
            create table lists (a varchar(3)[], b bit(2), primary key (a, b)); insert into lists values ('{abc}', '11'), ('{a}', '10');
            create table merged (id int, v int primary key); insert into merged values (1, 7)""")
        source.subscribe(node, "copy_data = false")
        source.sql("insert into rounded select g + 0.26, '2020-01-01 0:0:0.1', 'abc' from generate_series(1, 2) g; update rounded set v = 5; delete from rounded where 2 < n or c = 'abcd'")
        source.sql("delete from lists")
        source.sql("insert into merged values (1, 1); delete from merged")
        until(lambda: "21000" in node.sql("select error from shardforge_subscriptions"))
        assert node.sql("select n, v from rounded; table merged; table lists") == "1.3|5\n1|7\n{abc}|11"
        node.sql("drop subscription other_keys")


def temporary_objects(source):
    source.sql("create table t (id int primary key); insert into t values (1); create publication p for all tables")
    with cluster(1) as [node]:
        node.sql("""create table t (id int primary key); create role clerk; alter table t owner to clerk;
            create function f() returns trigger language plpgsql as 'begin create temp table own (); return new; end';
            create trigger f after update on t for each row execute function f(); alter table t enable always trigger f""")
        source.subscribe(node)
        source.catch_up(node)
        source.sql("update t set id = id")
        until(lambda: "42501: cannot create temporary" in node.sql("select error from shardforge_subscriptions"))
        node.sql("drop subscription temporary_objects")


def disabling(source):
    source.sql("create table t (n int8); create publication p for all tables")
    with cluster(1) as [node]:
        state = lambda: node.sql("select state, error from shardforge_subscriptions")
        node.sql("create table t (n int)")
        source.subscribe(node, "disable_on_error, binary, enabled = false")
        flags = "-S disabling --start -f - -o proto_version=1 -o publication_names=p".split()
        with subprocess.Popen(["pg_recvlogical", "-d", source.url, *flags]) as earlier_worker:
            try:
                until(lambda: source.sql("select active from pg_replication_slots where slot_name = 'disabling'") == "t")
                node.sql("alter subscription disabling enable")
                until(lambda: "55006" in state())
            finally:
                earlier_worker.kill()
        source.sql("insert into t values (1)")
        until(lambda: state().startswith("disabled"))
        assert "binary = false" in state(), state()
        node.sql("alter subscription disabling set (binary = false); alter subscription disabling enable")
        until(lambda: node.sql("table t") == "1")
        node.sql("drop subscription disabling")


def logins(source):
    data, methods = pathlib.Path(source.sql("show data_directory")), {"by_scram": "scram-sha-256", "by_md5": "md5", "by_text": "password", "by_cert": "cert"}
    for name, subject in [("server", "localhost"), ("by_cert", "by_cert")]:
        flags = f"req -x509 -newkey rsa:2048 -nodes -subj /CN={subject} -sha384 -keyout {name}.key -out {name}.crt"
        command(*flags.split(), program="openssl", cwd=data, user=data.stat().st_uid)
    rules = data / "pg_hba.conf"
    rules.write_text("".join(f"hostssl all {role} all {method}\nhost all {role} all reject\n" for role, method in methods.items()) + rules.read_text())
    source.sql("create publication p;" + "".join(f"create role {role} login replication password 'x'; set password_encryption = md5;" for role in methods))
    for statement in ["alter system set ssl = on", "alter system set ssl_ca_file = 'by_cert.crt'", "select pg_reload_conf()"]:
        source.sql(statement)
    trusted, other = f"sslrootcert={data}/server.crt", f"sslrootcert={data}/by_cert.crt"
    accepted = ["", "user=by_md5", "user=by_text sslmode=require", f"user=by_cert sslcert={data}/by_cert.crt sslkey={data}/by_cert.key"]
    accepted += [f"sslmode=verify-ca {trusted}", f"host=localhost sslmode=verify-full {trusted}", f"host=127.0.0.1,127.0.0.1 port=1,{source.port}"]
    accepted += ["channel_binding=require target_session_attrs=read-write keepalives_idle=30", "channel_binding=disable"]
    refused = ["password=y", "user=by_cert", "sslmode=disable", f"sslmode=verify-full {trusted}", f"sslmode=require {other}", "host=localhost sslmode=verify-full"]
    refused += ["user=by_text channel_binding=require", "user=postgres channel_binding=require", "target_session_attrs=standby"]
    with cluster(1) as [node]:
        for number, keys in enumerate(accepted + refused):
            info = f"host=127.0.0.1 port={source.port} dbname=logins user=by_scram password=x {keys}"
            command(info, "-wc", "select", program="psql", code=0 if keys in accepted else 2)
            answer = node.ask(f"create subscription s{number} connection '{info}' publication p with (create_slot = false, enabled = false)")
            assert ("CREATE SUBSCRIPTION" if keys in accepted else "08006") in answer, (keys, answer)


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
               "create table events (j json); comment on database migration is 'the shop';"
               "create materialized view counted as select count(*) from notes; create rule r as on delete to notes do instead nothing")
    with cluster(1, SETTINGS) as [node], source.load() as load:
        migrate = lambda *flags, code=0: command("migrate", source.url, "--url", node.url, *flags, code=code)
        sql, url = lambda text: node.sql(text, "migration"), f"postgresql://postgres@127.0.0.1:{node.port}/migration"
        try:
            assert "unsupported: `CREATE RULE r" in (report := migrate(code=3)), report
            assert node.sql("select count(*) from pg_database where datname = 'migration'") == source.sql("select count(*) from pg_publication") == "0"
            source.sql("drop rule r on notes")
            source.sql("create publication shardforge_migration")
            assert "no running migration" in migrate("--abort") and source.sql("select count(*) from pg_publication") == "0"
            assert "differences=0" in migrate()
            sql("update notes set id = 9")
            assert '"notes" has another checksum' in migrate("--cutover", code=3)
            sql("update notes set id = 1")
            assert "public.events would stop the way back" in migrate("--cutover", "--way-back", url, code=3)
            source.sql("drop table events")
            sql("drop table events")
            assert load.poll() is None
            print(migrate("--cutover", "--way-back", url).splitlines()[-1])
            assert load.wait(10) != 0
        finally:
            load.kill()
        assert "complete cutover" in migrate("--cutover", code=1)
        assert sql("select shobj_description(oid, 'pg_database') from pg_database where datname = 'migration'") == "the shop"
        assert sql(BANK) == source.sql(BANK)
        assert sql("insert into notes default values returning id; table counted; show work_mem") == "2\nINSERT 0 1\n1\n5MB"
        command("-n", "-t100", url, program="pgbench")
        expected = sql(BANK)
        until(lambda: source.sql(BANK) == expected)
        assert source.sql("select count(*) from pg_replication_slots") == "0"


with postgres_server("-c wal_level=logical -c wal_retrieve_retry_interval=500 -c fsync=off -c timezone=UTC") as peer:
    for test in sys.argv[1:] or ["changes", "conflicts", "observers", "other_keys", "temporary_objects", "disabling", "logins", "kills", "migration"]:
        globals()[test](Source(peer, test))
        print(f"{test}: ok", flush=True)
