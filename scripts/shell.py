#!/usr/bin/env python3
"""Tests `shardforge sql` against psql and on a terminal, the ways to a node, and the help. Arguments select tests."""

import contextlib
import csv
import io
import json
import os
import pathlib
import pty
import re
import select
import shlex
import signal
import subprocess
import sys
import tempfile
import termios

from nodes import BIN, cluster, command, free_port, prepared, until

for name in [name for name in os.environ if name.startswith("PG") or name in ("SHARDFORGE_URL", "SHARDFORGE_CERTS", "SHARDFORGE_HISTORY")]:
    del os.environ[name]

SCRIPT = r"""
create table customers (id int generated always as identity primary key, name text not null unique check (name <> ''), note text default 'a;b');
create table orders (id bigint primary key, customer int references customers, total numeric(10, 2), "Odd ""name;" bool);
create index on orders (customer, total) where 0 < total; create view big as select id from orders where 100 < total;
insert into customers (name, note) values ('Ann', E'it\'s; a\nline\tand tab'), ('漢字', E'\x1b[31m\r'), ('back\', null) returning id;
/* a /* nested; */ comment; */ select * from customers order by id; -- and one; more '
select 1 as a$b$, $$;'$$ as "x;", $t$ $$; $t$, 'a''b;', E'a''\';' as e, (select 2), null::int;
create function twice(n int) returns int language plpgsql as $body$
begin
    return 2 * n; -- a semicolon; \q
end $body$;
create function touch() returns trigger language plpgsql as 'begin return new; end';
create trigger touched before insert on orders for each row execute function touch();
copy orders from stdin;
1	1	250.5	t
2	\N	3	f
\.
copy (select * from orders order by id) to stdout with csv header;
select note, id from customers order by id;
select id, twice(customer) from orders where false;
begin; update orders set total = total + 1; rollback;
create schema archive; create role ann login createdb; create sequence numbers;
\x
select * from customers order by id;
select 1 as n;
select 1 where false;
\x off
\d
\dt
\dt public.cust*
\di
\dv
\ds
\dn
\du
\df
\d customers
\d orders
\d big
\echo done
select 'no semicolon'
"""


def run(*arguments, code=0, **options):
    """Returns stdout and stderr."""
    done = subprocess.run([BIN, *map(str, arguments)], capture_output=True, text=True, timeout=120, **{"input": "", **options})
    assert done.returncode == code, done
    return done.stdout, done.stderr


def refused(words, *arguments, code=1, **options):
    """The command fails with one sentence that has the words and no text of a library."""
    out, error = run(*arguments, code=code, **options)
    assert out == "" and error.count("\n") == 1 and all(word in error for word in words), error
    assert not re.search("os error|transport|h2 |frame|db error|Error|configuration", error), error


class Terminal:
    """The shell on a pseudo-terminal."""

    def __init__(self, home, *arguments):
        self.pid, self.fd = pty.fork()
        if self.pid == 0:
            os.execve(BIN, [BIN, "sql", *map(str, arguments)], {"HOME": str(home), "TERM": "xterm"})
        termios.tcsetwinsize(self.fd, (50, 200))
        self.unread = ""

    def expect(self, text):
        """Returns the output up to a text."""
        while text not in self.unread:
            assert select.select([self.fd], [], [], 60)[0], f"{text!r} is not in {self.unread!r}"
            self.unread += os.read(self.fd, 65536).decode(errors="replace")
        before, self.unread = self.unread.split(text, 1)
        return before

    def keys(self, keys):
        os.write(self.fd, keys.encode())

    def enter(self, keys, prompt="postgres=> "):
        """Types a line, and returns the output up to the next prompt."""
        self.keys(keys + "\r")
        self.expect("\x1b[?2004l")
        return self.expect(prompt)

    def quit(self):
        self.keys("\x04")
        assert os.waitpid(self.pid, 0)[1] == 0


def output_is_that_of_psql():
    with cluster(1) as [ours], cluster(1) as [theirs]:
        expected = command("-X", "-v", "ON_ERROR_STOP=1", theirs.url, program="psql", input=SCRIPT, env={**os.environ, "LC_ALL": "C.UTF-8"})
        found = run("sql", "--url", ours.url, input=SCRIPT)[0]
        for at, (line, wanted) in enumerate(zip(found.split("\n"), expected.split("\n"), strict=True)):
            assert line == wanted, (at, line, wanted)
        for sql in ["select 1,\n\t'漢', nme from customers", "insert into orders values (1)", "select twice('a', 2)"]:
            expected = command("-X", theirs.url, "-c", sql, program="psql", code=1, env={**os.environ, "LC_ALL": "C.UTF-8"})
            found = run("sql", "--url", ours.url, "-c", sql, code=3)[1]
            assert re.sub(r"SQLSTATE:  \w{5}\n$", "", found, count=1) == expected != found, (found, expected)


def scripts_and_formats():
    with cluster(1) as [node]:
        folder = node.data.parent
        sql = lambda *arguments, **options: run("sql", "--data", node.data, *arguments, cwd=folder, **options)
        value = lambda text: sql("--format", "values", "-c", text)[0].strip()
        query = r"""select 12345678901234567890.5 as n, 'NaN'::float8 as f, true as b, null as z, '' as e, E'a,"\n\u009b' as t, '{"k": [1]}'::jsonb as j"""
        out = sql("--format", "json", "-c", query)[0]
        assert "\x9b" not in out and json.loads(out, parse_float=str) == [
            {"n": "12345678901234567890.5", "f": "NaN", "b": True, "z": None, "e": "", "t": 'a,"\n\x9b', "j": {"k": [1]}}]
        out = sql("--format", "csv", "-c", query)[0]
        assert ',t,,"",' in out and list(csv.reader(io.StringIO(out)))[1][5:] == ['a,"\n\x9b', '{"k": [1]}']
        assert sql("--format", "json", "-c", "create table t (id int primary key)", "-c", "table t")[0] == "[]\n"
        # More than one part.
        large = "select n, repeat('x', 1000000) from generate_series(1, 35) n"
        assert [row["n"] for row in json.loads(sql("--format", "json", "-c", large)[0])] == list(range(1, 36))

        (folder / "s.sql").write_text("insert into t values (1);\nselect 1 / 0;\ninsert into t values (2);")
        assert sql("-f", "s.sql", "-f", "missing.sql", code=1)[0] == "" and value("select count(*) from t") == "0"
        assert sql("-f", "s.sql", code=3)[1].startswith("s.sql:2: ERROR:  division by zero") and value("table t") == "1"
        sql("--keep-going", "-f", "s.sql", code=3)
        sql("-c", "insert into t values (3); select 1 / 0", code=3)
        assert value("select sum(id) from t") == "3"
        assert "NOTICE:  hello" in sql("-c", "do $$ begin raise notice 'hello'; end $$")[1]
        (folder / "loop.sql").write_text("\\i loop.sql\n")
        assert "cycle" in sql("-f", "loop.sql", code=3)[1]
        assert "\\? lists" in sql("-c", "\\nothing", code=3)[1]
        assert "unrestrict" in sql(input="\\restrict key\n\\i s.sql\n", code=3)[1]
        assert "no relation" in sql("-c", "\\d x';drop/**/table/**/t;--\\", code=3)[1]
        assert "does not exist" in sql("--keep-going", input="\\c nowhere\ndrop table t;", code=1)[1]
        assert "UTF-8" in sql(input="drop table t\0;", code=1)[1]
        # The body is one statement, whether or not the node supports it.
        atomic = "create function f() returns int language sql begin atomic select case when true then 1 end; select 2; end; select 77;"
        assert subprocess.run([BIN, "sql", "--url", node.url, "--keep-going", "--format", "values"], input=atomic, capture_output=True, text=True).stdout.replace("CREATE FUNCTION\n", "") == "77\n"

        assert sql("-c", "\\copy (select n from generate_series(10, 40009) n) to 'a b.csv' csv header")[0] == "COPY 40000\n"
        assert sql("-c", "\\copy t (id) from 'a b.csv' with (format csv, header)")[0] == "COPY 40000\n"
        assert "duplicate key" in sql("-c", "\\copy t from 'a b.csv' csv header", code=3)[1]
        sql("-c", "\\copy nothing to 'a b.csv'", code=3)
        assert (folder / "a b.csv").read_text().count("\n") == 40001
        assert "cannot write" in sql("-c", "\\copy t to no/folder", code=3)[1]
        assert "it is a folder" in sql("-c", "\\copy t from .", code=3)[1]
        assert sql("-c", "copy t from stdin", input="3\n4\n")[0] == "COPY 2\n"
        out, error = sql("--keep-going", "--format", "values", input="copy t from stdin;\nx\n" + "5\n" * 200_000 + "\\.\nselect count(*) from t;", code=3)
        assert (out, error.count("ERROR")) == ("40004\n", 1), (out, error)
        assert "Time: " in sql("-c", "\\timing", "-c", "select 1")[0] and "postgres" in sql("-c", "\\l")[0]

        waiting = subprocess.Popen([BIN, "sql", "--url", node.url], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        print("\\echo ready", file=waiting.stdin, flush=True)
        assert waiting.stdout.readline() == "ready\n"
        waiting.send_signal(signal.SIGINT)
        assert waiting.wait(60) == 1


def is_sleeping(node):
    return node.ask("select count(*) from pg_stat_activity where state = 'active' and query like 'select pg_sleep%'") == "1"


def the_terminal_completes_cancels_and_keeps_no_password():
    with cluster(1) as [node]:
        node.sql("create table customers (id int primary key, surname text); insert into customers values (1, E'\\x1b]0;x\\x07')")
        shell = Terminal(node.data.parent, "--data", node.data)
        shell.expect("postgres=> ")
        assert "\\x1B]0;x\\x07" in shell.enter("sele\t * from cust\t;")
        assert "(1 row)" in shell.enter("select 1 from customers c where c.sur\t <> '';")
        assert "Timing is off" in shell.enter("\\timi\t off")
        assert "\x1b]" not in shell.enter("copy customers to stdout;") + shell.enter("select surname::int from customers;")
        shell.enter("select $a$", "postgres$> ")
        shell.enter(";$a$, (", "postgres(> ")
        assert "42" in shell.enter("6 * 7);")
        assert "42" in shell.enter("\x1b[A")
        shell.enter("begin;", "postgres=*> ")
        shell.keys("select pg_sleep(600);\r")
        until(lambda: is_sleeping(node))
        shell.keys("\x03")
        assert "57014" in shell.expect("postgres=!> ")
        shell.enter("rollback;")
        shell.enter("drop table customers", "postgres-> ")
        shell.keys("\x03")
        shell.expect("postgres=> ")
        shell.enter("create role ann PassWord", "postgres-> ")
        shell.enter("'secret1';")
        shell.enter("alter role ann pasword 'secret2';")
        assert "(1 row)" in shell.enter("table customers;")
        shell.quit()
        history = node.data.with_name(".shardforge_history")
        assert "secret" not in history.read_text() and "rollback" in history.read_text() and history.stat().st_mode & 0o077 == 0


def a_lost_session_is_replaced_and_nothing_is_repeated():
    with cluster(3) as nodes:
        one, two, three = nodes
        one.sql("create table t (id int)")
        url = "postgresql://" + ",".join(f"127.0.0.1:{node.port}" for node in nodes)
        shell = Terminal(one.data.parent, "--url", url)
        shell.expect("postgres=> ")
        end_session = lambda node: node.sql("select pg_terminate_backend(pid) from pg_stat_activity where application_name = 'shardforge sql'")
        shell.enter("begin; insert into t values (1);", "postgres=*> ")
        end_session(one)
        until(lambda: one.ask("select count(*) from pg_stat_activity where application_name = 'shardforge sql'") == "0")
        assert "rolled back" in shell.enter("insert into t values (2); insert into t values (3);", "postgres=?> ")
        assert f"connected to 127.0.0.1:{two.port}" in shell.enter("insert into t values (4);")
        shell.keys("select pg_sleep(600); insert into t values (5);\r")
        until(lambda: is_sleeping(two))
        two.stop(9)
        assert "may or may not" in shell.expect("postgres=?> ")
        assert f"connected to 127.0.0.1:{three.port}" in shell.enter("select 1;")
        until(lambda: three.ask("select sum(id) from t") == "4")
        shell.quit()
        out, error = run("sql", "--url", url, "--keep-going", input="select pg_terminate_backend(pg_backend_pid());\ninsert into t values (6);", code=1)
        assert "INSERT" not in out and "was lost" in error, (out, error)


@contextlib.contextmanager
def single(folder, *flags):
    """The node of scripts/start.sh, on free ports. Yields its addresses."""
    ports = ["--sql-addr", "127.0.0.1:0", "--api-addr", "127.0.0.1:0", "--http-addr", "off"]
    with subprocess.Popen([BIN, "start", "--single-node", *ports, *flags], cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as node:
        try:
            yield dict(re.findall(r"(\w+)=(\S+)", node.stdout.readline()))
        finally:
            node.kill()


def certificates_at_fault(folder, certs):
    start = ["start", "--single-node", "--sql-addr", "127.0.0.1:0", "--api-addr", "off", "--http-addr", "off"]
    refused(["typo has no certificates"], *start, "--certs", "typo", cwd=folder, code=78)
    for name, text, message in [("ca.crt", "x", "ca.crt is no certificate"), ("node-1.crt", "x", "node-1.crt is no certificate"),
                                ("node-1.key", "x", "node-1.key is no"), ("node-1.key", (certs / "ca.key").read_text(), "is not the key of")]:
        own = (certs / name).read_text()
        (certs / name).write_text(text)
        refused([message], *start, cwd=folder, code=78)
        (certs / name).write_text(own)


def commands_find_the_local_node():
    with tempfile.TemporaryDirectory() as name:
        folder, here = pathlib.Path(name), {"cwd": name}
        with_variables = lambda **variables: {"cwd": name, "env": {**os.environ, **variables}}
        refused(["no node is running", "--url"], "status", **here)
        with single(folder) as node:
            run("sql", "-c", "create table t (id int primary key); insert into t values (1); create table u (id int); create role ann login password 'a'", **here)
            assert json.loads(run("status", "--format", "json", **here)[0])["shards"][0]["leader"] == 1
            for line in ["backup full backups", "check", "export t.parquet --table t", "import t.parquet --table u", "shard split 1", "cluster set-factor 1", "cluster finalize"]:
                run(*line.split(), **here)
            refused(["SQLSTATE"], "node", "remove", 7, **here)
            refused(["peer port"], "init", **here)
            url, security = f"postgresql://{node['sql']}", folder / "shardforge-data/cluster/security"
            run("export", "t.csv", "--table", "u", **with_variables(SHARDFORGE_URL=url))
            assert (folder / "t.csv").read_text() == "id\n1\n"
            assert "with TLS as ann" in run("sql", "-U", "ann", "--url", url + "?sslmode=verify-full", "-c", "\\conninfo", **with_variables(PGPASSWORD="a"))[0]
            shell = Terminal(folder, "--url", url, "-U", "ann")
            shell.expect("Password for ann: ")
            assert "a" not in shell.enter("a", "Connected")
            shell.expect("postgres=> ")
            shell.quit()

            for line in ["backup full other", "restore backups", "check"]:
                refused(["ann is no superuser"], *line.split(), "--url", f"postgresql://ann:a@{node['sql']}", **here)
            assert not (folder / "other").exists()
            run("verify", "backups", "--backup", next(folder.glob("backups/full/*")), **here)
            refused(["is an SQL port"], "export", "x.csv", "--table", "t", "--url", f"http://{node['sql']}", **here)
            refused(["is an SQL port"], "status", "--peer-addr", node["sql"])
            refused(["its SQL port"], "check", "--url", f"postgresql://{node['api']}")
            refused(["no node listens"], "sql", "--url", f"postgresql://127.0.0.1:{free_port()}")
            refused(["another program uses", "--sql-addr"], "start", "--single-node", "--data", "new", "--sql-addr", node["sql"], **here)
            assert not (folder / "new").exists()
            keys = {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b"}
            refused(["AWS_ALLOW_HTTP"], "verify", "s3://b/p", **with_variables(**keys, AWS_ENDPOINT="http://127.0.0.1:9"))
            refused(["is no URL"], "verify", "s3://b/p", **with_variables(**keys, AWS_ENDPOINT="ftp://127.0.0.1"))
            refused(["malformed"], "sql", "--url", "db:5432")
            refused(["ca.crt"], "sql", "--certs", "missing", **here)
            refused(["does not exist"], "sql", "-d", "missing", **here)
            refused(["does not exist"], "import", "missing.csv", "--table", "t", **here)
            refused(["needs a password", "--data"], "sql", "--url", url)
            for line in ["sql", "status", "export x.csv --table t"]:
                refused(["correct or unset PGPASSWORD"], *line.split(), **with_variables(PGPASSWORD="wrong"))
            (security / "postgres.password").rename(folder / "password")
            for line in ["backup full backups", "status"]:
                refused(["PGPASSWORD", "postgres.password is missing"], *line.split(), **here)
            (folder / "password").rename(security / "postgres.password")
            assert not list(folder.glob("x.csv*"))
        refused(["no node is running"], "sql", **here)
        certificates_at_fault(folder, security / "certificates")
        (folder / "shardforge.toml").write_text('cluster.data_directory = "other"\nsecurity.client_auth_required = true\n')
        with single(folder):
            run("restore", "backups", **here)
            assert "with TLS" in run("sql", "-c", "\\conninfo", **here)[0]
            run("status", **here)
            assert "exported 1 rows" in run("export", "u.csv", "--table", "t", **here)[0]


def operators_find_the_ports_of_a_cluster():
    with prepared(2) as nodes:
        certs = nodes[0].data.with_name("certs")
        command("cert", "init", "--certs", certs)
        for node in nodes:
            node.flags += ["--certs", certs, "--api-addr", node.api]
            node.start()
        one, two = nodes
        until(lambda: "does not belong to a cluster" in command("status", "--data", one.data, code=None))
        run("init", "--data", one.data)
        until(lambda: "(1 row)" in command("sql", "--url", two.url, "--data", one.data, "-c", "select 1", code=None))
        until(lambda: "NONE" not in command("status", "--data", one.data, code=None))
        assert "n2" in run("status", "--url", two.url, "--data", one.data, "--certs", certs)[0]
        refused(["postgres.password is missing"], "check", "--data", two.data)
        one.stop(9)
        until(lambda: "NONE" in command("status", "--data", two.data, code=None))


def each_command_has_valid_examples_and_a_page():
    with tempfile.TemporaryDirectory() as folder:
        run("man", folder)
        paths = [[]]
        for path in paths:
            text = run(*path, "--help")[0]
            members = re.search(r"Commands:\n(.*?)\n\n", text, re.S)
            paths += [[*path, name] for name in re.findall(r"^  ([a-z-]+)", members[1] if members else "", re.M) if name != "help"]
            examples = re.findall(r"^  shardforge (.*?)(?: > .*)?$", text.partition("\nExamples:")[2], re.M)
            assert examples, path
            for words in map(shlex.split, examples):
                # An unknown flag or a wrong value before --help is an error.
                run(*words, *["--help"] * (words[0] != "help"))
            assert ".SH EXAMPLES" in pathlib.Path(folder, "-".join(["shardforge", *path]) + ".1").read_text(), path
        script = run("completions", "bash")[0] + 'COMP_WORDS=(shardforge sql --form); COMP_CWORD=2; _shardforge shardforge --form sql; echo "${COMPREPLY[@]}"'
        assert command(program="bash", input=script) == "--format\n"


for test in [output_is_that_of_psql, scripts_and_formats, the_terminal_completes_cancels_and_keeps_no_password, a_lost_session_is_replaced_and_nothing_is_repeated,
             commands_find_the_local_node, operators_find_the_ports_of_a_cluster, each_command_has_valid_examples_and_a_page]:
    if not sys.argv[1:] or any(word in test.__name__ for word in sys.argv[1:]):
        test()
        print("ok", test.__name__, flush=True)
