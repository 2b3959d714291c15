#!/usr/bin/env python3
"""Compares printed definitions with those of PostgreSQL 15, for all statements of its regression files.

    PGHOST=127.0.0.1 PGUSER=postgres scripts/conformance/definitions.py POSTGRES_PORT SHARDFORGE_PORT [FILE...]

Each query becomes a view, and each change of rows the body of a procedure. The constraints, defaults, indexes, triggers and
policies of the files count too. A definition counts if both servers accept it, and if it does not contain the time.
The script prints where the texts begin to differ; - is PostgreSQL.
It creates roles, so use servers that can be deleted afterwards.
"""

import importlib
import os
import re
import subprocess
import sys
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).parents[1]))
import regression

Connection = importlib.import_module("slt-answers").Connection
END = "\x1e"
VIEW = f"create view shown as {{}}; select '{END}view', pg_get_viewdef('shown'), pg_get_viewdef('shown', true)"
BODY = f"create procedure shown() begin atomic {{}}; end; select '{END}body', pg_get_function_sqlbody('shown'::regproc)"
# The catalogs, by the word of a statement that adds to them.
CATALOGS = {
    "check": "conrelid::regclass || conname, pg_get_constraintdef(oid), pg_get_constraintdef(oid, true) from pg_constraint where contype = 'c' and oid > 16383",
    "default|generated": "adrelid::regclass::text || adnum, pg_get_expr(adbin, adrelid), pg_get_expr(adbin, adrelid, true) from pg_attrdef",
    "index": "indexrelid::regclass, pg_get_indexdef(indexrelid) from pg_index where coalesce(indexprs, indpred) is not null",
    "trigger": "tgrelid::regclass || tgname, pg_get_triggerdef(oid) from pg_trigger where tgqual is not null",
    "policy": "polrelid::regclass || polname, pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid) from pg_policy",
}


def statements(path):
    lines = regression.echoed_lines(path.read_text(errors="replace"))
    return [text.rstrip(";") for text in regression.statements(lines).values() if text.endswith(";") and "\\;" not in text]


def definitions(server, text):
    """Returns the definitions that a statement leads to, by their names."""
    if re.match(r"(?i)(create|alter|drop)\s+(?!database|system|subscription|tablespace)", text):
        server.answer(text)
        chosen = [sql for word, sql in CATALOGS.items() if re.match(rf"(?is)(create|alter).*\b({word})\b", text)]
        answer = "".join(server.answer(f"select '{END}' || {sql}") for sql in chosen)
    elif re.match(r"(?i)(select|with|values|table|insert|update|delete|merge)\b|\(", text) and "'now'" not in text:
        changes = re.search(r"(?is)\b(insert\s+into|delete\s+from|merge\s+into|update\b.*\bset)\b", text)
        answer = server.answer("begin; " + (BODY if changes else VIEW).format(text))
        server.answer("rollback")
    else:
        return {}
    return dict(own.split("|", 1) for own in answer.split(END)[1:])


def compare(ports, setup, texts):
    """Runs statements in a new database of both servers. Returns the numbers of equal definitions and of all."""
    for port in ports:
        control = Connection("postgres", port)
        control.answer("drop database if exists definitions (force)")
        control.answer("create database definitions")
    servers, seen = [Connection("definitions", port) for port in ports], set()
    for server in servers:
        for text in ["set statement_timeout = '2s'; set timezone = 'UTC'", *setup]:
            server.answer(text)
    for text in texts:
        text = re.sub(r"(?is)^explain\s*(\(.*?\))?\s*", "", text)
        expected, actual = (definitions(server, text) for server in servers)
        for pair in sorted({(expected[name], actual[name]) for name in expected.keys() & actual.keys()} - seen):
            seen.add(pair)
            if pair[0] != pair[1]:
                start = max(0, len(os.path.commonprefix(pair)) - 40)
                print(" ".join(text.split())[:300], *(f"  {sign} {own[start : start + 130]!r}" for sign, own in zip("-+", pair)), sep="\n")
    return sum(one == other for one, other in seen), len(seen)


def main(postgres, own, *names):
    folder = Path(subprocess.check_output([regression.HERE / "source.sh"], text=True).strip(), "src/test/regress/sql")
    setup = [text for text in statements(folder / "test_setup.sql") if re.match(r"(?i)create\s+(table|type)\b", text)]
    counts = []
    for name in names or [line.split()[0] for line in regression.COUNTS.read_text().splitlines()]:
        counts.append(compare([int(postgres), int(own)], setup, statements(folder / f"{name}.sql")))
        print(f"== {name}: {counts[-1][0]} of {counts[-1][1]}", flush=True)
    equal, total = map(sum, zip(*counts))
    print(f"{equal} of {total} definitions are equal: {100 * equal / total:.1f} %")


main(*sys.argv[1:]) if 2 < len(sys.argv) else sys.exit(__doc__)
