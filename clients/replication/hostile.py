#!/usr/bin/env python3
"""Runs the commands as a superuser in a database whose owner m has overloaded what they name, and has code in each possible place.

    SHARDFORGE_BIN=… clients/replication/hostile.py [shell] [console] [files] [table] [privileges] [database] [migration]

An overload fails when it is called. The other code fails unless it runs as m.
"""

import json
import os
import pathlib
import pty
import re
import select
import shutil
import subprocess
import sys
import tempfile

sys.dont_write_bytecode = True
ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "scripts"))
from nodes import BIN, Connection, cluster, command, free_port, postgres_server

API = f"127.0.0.1:{free_port()}"
PLACES = (ROOT / "core/tests/sql/code_places.sql").read_text()
# The check of closed.t calls no routine. Its owner may neither use the schema nor insert.
TABLES = """create schema closed; grant usage on schema closed to m;
    create table closed.t (id serial primary key check (current_user = 'm'), note text); alter table closed.t owner to m;
    set role m; insert into closed.t default values; reset role; revoke usage on schema closed from m; revoke insert on closed.t from m;
    alter default privileges grant select on tables to m, public; alter default privileges grant usage on sequences to m;
    create table private (id serial, note text); revoke all on private, private_id_seq from m, public; grant update (note) on private to m"""
ROWS = "insert into m.t (id, n) values (1, 1); insert into m.parted values (1); insert into m.guarded values (1); refresh materialized view m.stored"
COUNTS = "select (select count(*) from m.t), (select count(*) from m.rest), (select count(*) from m.guarded), (select id from m.stored)"
LISTS = ["d", "dt", "di", "dv", "dm", "ds", "df", "dn", "du", "l", "d m.t", "d m.child", "d m.parent", "d+ m.shown", "d m.expression", "dt m.*", "df m.*"]
TRAP = "language plpgsql as $$ begin raise 'an overload ran as %', current_user; end $$"


def overloads(node):
    """Returns statements that hide operators, and the built-in functions that the sources of the commands name."""
    patterns = ["io-real/cli/src/**/*.rs", "io-real/src/backup/*.rs", "io-real/console/pages/*.js", "proto/src/api/schema.rs"]
    lines = [line for pattern in patterns for path in ROOT.glob(pattern) for line in path.read_text().splitlines() if re.search("SELECT|FROM|WHEN", line)]
    names = ",".join(set(re.findall(r"(?<![.\w])([a-z_]+)\(", " ".join(lines))))
    functions = node.sql(
        f"""select format('%I(%s) returns %s', proname, oidvectortypes(proargtypes), prorettype::regtype) from pg_proc where proname = any ('{{{names}}}')
        and prokind = 'f' and not exists (select from pg_type t where typtype = 'p' and (t.oid = prorettype or t.oid = any (proargtypes)))"""
    ).splitlines()
    functions += [f"concat_ws({', '.join(['text'] * 8)}) returns text", "format(text, text, text) returns text", "quote_ident(name) returns text"]
    statements = [f"create function public.{function} {TRAP}" for function in functions if "pg_node_tree" not in function]
    for left, right in [("oid", "oid"), ("oid", "int"), ("int", "int2"), ("name", "text"), ("text", "text"), ('"char"', '"char"')]:
        statements.append(f"create function public.trap({left}, {right}) returns bool {TRAP}")
        statements += [f"create operator public.{name} (leftarg = {left}, rightarg = {right}, function = public.trap)" for name in ["=", "<", "~", "!~"]]
    return ";".join(statements)


def fill(run, database, *statements):
    run(f"create database {database} owner m", "postgres")
    for text in [*statements, f"alter database {database} set search_path = public, pg_catalog"]:
        run(text, database)


def answer(node, query, database="hostile"):
    return node.sql(f"set search_path = pg_catalog; {query}", database).removeprefix("SET\n")


def reached(node, database="hostile"):
    """Returns the places in which m.report has run since the last call."""
    used = "select sequencename from pg_sequences where schemaname = 'm' and last_value is not null offset 0"
    places = answer(node, f"select array(select * from ({used}) used where setval(format('m.%I', sequencename), 1, false) = 1)", database)
    return set(re.findall(r"\w+", places))


def shell(node, _):
    line = ["sql", "--url", node.url, "-d", "hostile"]
    assert "an overload ran" in command(*line, "-c", "select quote_ident('a')", code=3)
    reached(node)
    output = command(*line, *(f"-c\\{name}" for name in LISTS))
    assert reached(node) == set(), "a list has run code of m"
    # A statement of the user is confined on request, as in psql.
    report = ["-c", "select m.report('view', 1)"]
    assert "view ran as postgres" in command(*line, *report, code=3)
    command(*line, "-c", "set shardforge.confine_code = on", *report)
    assert reached(node) == {"view"}
    assert all(part in output for part in ["Superuser", "private", "Triggers:", "Referenced by:"]), output
    terminal, inner = pty.openpty()
    with subprocess.Popen([BIN, *line], stdin=inner, stdout=inner, stderr=inner, start_new_session=True, env=os.environ | {"TERM": "xterm"}) as process:
        try:
            for keys, expected in [(b"", b"hostile=>"), (b"table priv\t", b"ate")]:
                os.write(terminal, keys)
                shown = b""
                while expected not in shown:
                    assert select.select([terminal], [], [], 30)[0], shown
                    shown += os.read(terminal, 4096)
        finally:
            process.kill()


def console(_, folder):
    """Calls the two functions through which the pages send their statements."""
    shutil.copytree(ROOT / "io-real/console", folder / "console")
    (folder / "console/package.json").write_text('{"type": "module"}')
    script = f"""import {{ explain, get, select }} from "{folder}/console/api.js";
        const send = fetch;
        globalThis.fetch = (path, options) => send(new URL(path, "http://{API}/console/"), {{ ...options, headers: {{ "content-type": "application/json" }} }});
        await explain("SELECT m.report('view', 1) FROM m.shown", "hostile");
        await explain("SELECT m.report('view', 1) FROM m.guarded", "hostile", "m");
        await get("schema?database=hostile");
        // m.report fails unless it runs as m.
        const [{{ n }}] = await select("SELECT m.report('view', 7) AS n FROM m.shown", [], "hostile");
        if (Number(n) !== 7) throw new Error("m.report has not run");
        console.log(JSON.stringify(await select("SELECT quote_ident(relname) AS name FROM pg_class WHERE relkind = 'm'", [], "hostile")));"""
    assert json.loads(command("--no-warnings", "--input-type=module", "-e", script, program="node")) == [{"name": "stored"}]


def files(node, folder):
    place = ["--url", f"http://{API}/hostile"]
    assert "exported 1 rows" in command("export", folder / "shown.csv", "--table", "m.shown", *place)
    (folder / "t.csv").write_text("id,n\n2,2\n")
    assert "imported 1 rows" in command("import", folder / "t.csv", "--table", "m.t", "--columns", "id,n", *place)
    assert "problems=0" in command("check", "--url", node.url)


def restore(node, folder, *flags):
    command("restore", folder / "backups", "--url", node.url, "-d", "hostile", *flags)


def access(node, name, database="hostile"):
    """Returns the owner and the privileges of a table, its columns and its sequence."""
    query = f"""select relowner::regrole, coalesce(relacl, acldefault(case relkind when 'S' then 's' else 'r' end::"char", relowner)),
        array(select attacl::text from pg_attribute where attrelid = c.oid) from pg_class c where oid in ('{name}'::regclass, '{name}_id_seq'::regclass) order by relkind"""
    return answer(node, query, database)


def table(node, folder):
    reached(node)
    for schema in ["m", "closed"]:
        restore(node, folder, "--table", f"{schema}.t", "--as", "restored")
        assert answer(node, f"select id from {schema}.restored") == "1"
    assert {"check", "domain_check", "generated"} <= (places := reached(node)), places
    assert access(node, "closed.restored") == access(node, "closed.t")


def privileges(node, folder):
    restore(node, folder, "--table", "private", "--as", "restored")
    assert access(node, "public.restored") == access(node, "public.private")


def check_copy(node, name):
    assert answer(node, COUNTS, name) == "1|1|1|1"
    assert answer(node, f"select datdba::regrole, datconnlimit from pg_database where datname = '{name}'") == "m|-1"


def database(node, folder):
    restore(node, folder, "--as", "restored")
    check_copy(node, "restored")
    assert all(access(node, name, "restored") == access(node, name) for name in ["closed.t", "public.private"])


def migration(node, _):
    with postgres_server("-c wal_level=logical") as port:

        def run(text, name):
            assert "ERROR" not in (result := Connection(name, port).answer(text)), result

        run("create role m login", "postgres")
        fill(run, "moved", PLACES, f"set role m; {overloads(node)}")
        command("-h", "127.0.0.1", "-p", port, "-U", "m", "-c", f"set search_path = pg_catalog; {ROWS}", "moved", program="psql")
        migrate = ["migrate", f"postgresql://postgres@127.0.0.1:{port}/moved", "--url", node.url]
        assert "m.t has an index or a key with code of another role" in command(*migrate, code=3)
        command(*migrate, "--cutover", "--skip-unsupported")
    check_copy(node, "moved")


if __name__ == "__main__":
    with cluster(1, before=lambda node: node.flags.extend(["--api-addr", API])) as [node], tempfile.TemporaryDirectory() as name:
        node.sql("create role m login")
        fill(node.sql, "hostile", PLACES, TABLES, f"set role m; {overloads(node)}")
        command("sql", "--url", node.url, "-d", "hostile", "-U", "m", "-c", "set search_path = pg_catalog", "-c", ROWS)
        command("backup", "full", f"{name}/backups", "--url", f"postgresql://postgres@127.0.0.1:{node.port}/hostile")
        for test in [shell, console, files, table, privileges, database, migration]:
            if test.__name__ in sys.argv or len(sys.argv) == 1:
                test(node, pathlib.Path(name))
                print("ok", test.__name__, flush=True)
