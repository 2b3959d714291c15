#!/usr/bin/env python3
"""Compares the grammar of a ShardForge server with that of a PostgreSQL 15 server.

    scripts/grammar.py expressions POSTGRES SHARDFORGE [--count 100000] [--seed 1]
    scripts/grammar.py regression POSTGRES SHARDFORGE FOLDER

An address is [USER@]HOST:PORT. The user is `postgres` by default. It must be a superuser that needs no password.
Both commands list the differences, and fail if there are any.

`expressions` evaluates random expressions without parentheses, until COUNT different ones have had a value in PostgreSQL.
Each must have the same value here. An expression with a syntax error there must have one here.

`regression` runs PostgreSQL's regression files. A statement may get 42601 here only if it does there. A statement with
another error here does not run there, so that both servers keep the same tables and settings. The files change
roles and system catalogs, so use two servers that can be deleted afterwards. With a `deb-src` line in the sources of apt:

    apt-get source --download-only postgresql-15
    tar xf postgresql-15_*.orig.tar.bz2 --wildcards --strip-components 3 '*/src/test/regress'
    scripts/grammar.py regression 127.0.0.1:5433 127.0.0.1:5432 regress
"""

import argparse
import importlib
import os
import pathlib
import random
import re
import sys

client = importlib.import_module("slt-answers")

DATABASE = "grammar_check"
BATCH = 500
EVALUATE = """create function evaluate(source text) returns text language plpgsql as $$
declare result text;
begin
  execute 'select (' || source || ')::text' into result;
  return coalesce('value ' || result, 'null');
exception when others then
  return 'error ' || sqlstate;
end $$"""

# The constants and the forms of an integer (I), a float (F), a truth value (B), a text (T) and a timestamp (S). Without
# parentheses, the precedences often give an operator other operands than its form has.
CONSTANTS = {
    "I": ["0", "1", "2", "3", "5", "7", "11", "null::int"],
    "F": ["2::float8", "3::float8", "float8 '0.5'"],
    "B": ["true", "false", "true", "false", "null::bool"],
    "T": ["text 'a'", "'ab'::text", "text 'a%'", "text '_'", "text '1'"],
    "S": ["timestamp '2020-01-02 03:04'"],
}
FORMS = {
    "I": [f"I {op} I" for op in "+ - * / % + - * & | # << >>".split()]
    + ["- I", "+ I", "@ I", "~ I", "I*- I", "I ::int8", "B ::int", "case when B then I else I end"],
    "F": ["I ^ I", "F ^ I", "F * I", "I - F", "F / F", "- F", "@ F", "|/ F"],
    "B": [f"I {op} I" for op in "= <> != < <= > >= <- >=-".split()]
    + [f"T {op} T" for op in ("like", "not like", "ilike", "similar to", "~", "!~", "~~", "=", "<")]
    + [f"B is {test}" for test in ("true", "not true", "false", "unknown", "not null", "distinct from B")]
    + ["B and B", "B or B", "not B"] * 4
    + ["B = B", "B < B", "F < F", "S < S", "I is null", "I isnull", "B notnull", "I is not distinct from I"]
    + ["I between I and I", "I not between I and I", "B between B and B", "T like T escape '!'"],
    "T": ["T || T", "T || I", "I || T", "I ::text", 'T collate "default"'],
    "S": ["S at time zone 'utc'", "S + interval '1' day", "S - I * interval '1 hour'"],
}

TOKEN = re.compile(
    r"""--[^\n]* | /\* | [eE]'(?:[^'\\]|\\.|'')*' | '[^']*' | "[^"]*" | (\$(?:[^\W\d]\w*)?\$).*?\1
      | \\; | \\[^\n]* | :: | :'\w+' | :"\w+" | \w[\w$]* | .""",
    re.VERBOSE | re.DOTALL,
)


def connect(address, database=DATABASE):
    """Opens a connection to [USER@]HOST:PORT."""
    user, _, place = address.rpartition("@")
    host, _, port = place.rpartition(":")
    os.environ.update(PGUSER=user or "postgres", PGHOST=host, PGPORT=port)
    return client.Connection(database)


def create_database(address):
    """Replaces the database of the checks by an empty one."""
    server = connect(address, "postgres")
    server.answer(f"drop database if exists {DATABASE} with (force)")
    server.answer(f"create database {DATABASE}")


def expression(rng, kind, depth):
    """Returns a random expression with at most `depth` levels of operators."""
    if depth == 0:
        return rng.choice(CONSTANTS[kind])
    return re.sub("[IFBTS]", lambda part: expression(rng, part[0], rng.randrange(depth)), rng.choice(FORMS[kind]))


def evaluate(server, texts):
    """Returns the outcome of each expression. One statement evaluates them all."""
    rows = ", ".join(f"({at}, $${text}$$)" for at, text in enumerate(texts))
    lines = server.answer(f"select evaluate(source) from (values {rows}) v(n, source) order by n").splitlines()
    if len(lines) != len(texts):
        sys.exit("\n".join(lines))
    return lines


def expressions(addresses, count, seed):
    """Returns the number of expressions with different outcomes."""
    servers = [connect(address) for address in addresses]
    for server in servers:
        server.answer(f"set time zone 'Asia/Tokyo'; {EVALUATE}")
    rng, seen, values, refused, differences = random.Random(seed), set(), 0, 0, 0
    while values < count:
        texts = sorted({expression(rng, rng.choice("IIIFBBBBBTS"), 5) for _ in range(BATCH)} - seen)
        seen.update(texts)
        for text, theirs, ours in zip(texts, *(evaluate(server, texts) for server in servers)):
            has_value = not theirs.startswith("error")
            values += has_value
            refused += theirs == "error 42601"
            if theirs != ours and (has_value or "error 42601" in (theirs, ours)):
                differences += 1
                print(f"{text}\n    PostgreSQL: {theirs}\n    ShardForge: {ours}")
    print(f"{len(seen)} expressions, {values} values, {refused} syntax errors, {differences} differences")
    return differences


def statements(text):
    """Yields the statements of a script for psql, without its commands and the data of COPY. A quoted variable is replaced
    by its name."""
    at, depth, current = 0, 0, ""
    while at < len(text):
        token = TOKEN.match(text, at)[0]
        at += len(token)
        comments = int(token == "/*")
        while comments:
            mark = re.compile(r"/\*|\*/").search(text, at)
            at, comments = mark.end(), comments + (1 if mark[0] == "/*" else -1)
        word = token.lower()
        if word in ("atomic", "case", "end") and re.search(r"\bbegin\s+atomic\b", current + word, re.I):
            depth += -1 if word == "end" else 1
        depth = max(0, depth + (token == "(") - (token == ")"))
        if token in (";", "\\;") and depth == 0 or token.startswith(("\\g", "\\crosstabview")):
            if current.strip():
                yield current.strip()
            if re.match(r"\s*copy\b.*\bfrom\s+stdin", current, re.I | re.S):
                data = re.compile(r".*\n(?:(?!.*;\s*(?:--.*)?$).*\n)*?\\\.$", re.M).match(text, at)
                at = data.end() if data else at
            depth, current = 0, ""
        elif token.startswith(("--", "/*", "\\")):
            current += " "
        else:
            current += token[1:] if token.startswith((":'", ':"')) else token


def error_of(server, sql):
    """Runs a statement, and returns its error or "". Ends a transaction block, in which one error would hide the next."""
    server.send(b"Q", sql.encode() + b"\0")
    found = list(server.messages())
    if found[-1][0] == b"G":
        server.send(b"c")
        found += server.messages()
    if found[-1][1] != b"I":
        server.answer("rollback")
    errors = (body.decode(errors="replace").encode() for kind, body in found if kind == b"E")
    return next((client.message(body).splitlines()[0] for body in errors), "")


def regression_files(folder):
    """Returns the scripts in the order of PostgreSQL's schedule, and then those that it omits."""
    scheduled = " ".join(re.findall("^test: (.*)", (folder / "parallel_schedule").read_text(), re.M)).split()
    paths = [folder / "sql" / f"{name}.sql" for name in scheduled]
    return paths + sorted(set(folder.glob("sql/*.sql")) - set(paths))


def regression(addresses, folder):
    """Returns the number of statements that get 42601 only here."""
    count, differences = 0, 0
    for path in regression_files(folder):
        servers = [connect(address) for address in addresses]
        for server in servers:
            server.answer("set statement_timeout = 500")
        for sql in statements(path.read_text(errors="replace")):
            ours = error_of(servers[1], sql)
            count += 1
            if ours and not ours.startswith("ERROR: 42601"):
                continue
            theirs = error_of(servers[0], sql)
            if ours and not theirs.startswith("ERROR: 42601"):
                differences += 1
                print(f"{path.name}: {' '.join(sql.split())}\n    PostgreSQL: {theirs}\n    ShardForge: {ours}")
    print(f"{count} statements, {differences} get 42601 only here")
    return differences


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("check", choices=["expressions", "regression"])
    parser.add_argument("address", nargs=2)
    parser.add_argument("folder", nargs="?", type=pathlib.Path, default="regress")
    parser.add_argument("--count", type=int, default=100_000)
    parser.add_argument("--seed", type=int, default=1)
    args = parser.parse_args()
    for address in args.address:
        create_database(address)
    if args.check == "expressions":
        return expressions(args.address, args.count, args.seed)
    return regression(args.address, args.folder)


if __name__ == "__main__":
    sys.exit(1 if main() else 0)
