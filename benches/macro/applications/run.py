#!/usr/bin/env python3
"""Runs the statements of applications on PostgreSQL and ShardForge in turn, and compares rows and times. See README.md."""

import argparse
import hashlib
import itertools
import re
import select
import statistics
import sys
import time
from collections import namedtuple
from contextlib import ExitStack, closing
from pathlib import Path

import psycopg
from psycopg import pq, sql

HERE = Path(__file__).parent
DATABASE = "applications"
RUNS_MIN, RUNS_MAX = 3, 25
# PostgreSQL considers a generic plan from the sixth run of a prepared statement.
WARM_UPS = {"simple": 1, "unnamed": 1, "prepared": 6}

Case = namedtuple("Case", "name protocol rollback steps")
Step = namedtuple("Step", "text parameters timed")


class Failure(Exception):
    """An error, a timeout or a difference between the servers."""


class Session:
    """A connection that calls libpq directly, so that times do not include the conversion of rows."""

    def __init__(self, server, port, timeout, database=DATABASE):
        self.server, self.timeout, self.prepared = server, timeout, {}
        self.connection = psycopg.connect(host="127.0.0.1", port=port, user="postgres", dbname=database, sslmode="disable", connect_timeout=10)
        self.run(f"set default_transaction_isolation = 'read committed'; set jit = off; set timezone = 'UTC'; set statement_timeout = {int(timeout * 1000)}")

    def close(self):
        self.connection.close()

    def call(self, send, *arguments):
        """Returns the result of one request and its time in seconds."""
        link, result, start = self.connection.pgconn, None, time.perf_counter()
        send(*arguments)
        while True:
            while (unsent := link.flush()) or link.is_busy():
                if not any(select.select([link.socket], [link.socket] if unsent else [], [], self.timeout + 2)):
                    raise Failure(f"{self.server}: no answer after the statement timeout")
                link.consume_input()
            if (part := link.get_result()) is None:
                break
            result = part
        seconds = time.perf_counter() - start
        if result.status == pq.ExecStatus.FATAL_ERROR:
            raise Failure(f"{self.server}: {result.error_message.decode().splitlines()[0]}")
        return result, seconds

    def run(self, text, values=(), protocol="simple"):
        """Returns the result of a statement and its time. The simple protocol gets the values as literals."""
        link = self.connection.pgconn
        if protocol == "simple":
            return self.call(link.send_query, re.sub(r"\$(\d+)", lambda m: sql.quote(values[int(m[1]) - 1]), text).encode())
        values = [None if value is None else str(value).encode() for value in values]
        if protocol == "unnamed":
            return self.call(link.send_query_params, text.encode(), values)
        if text not in self.prepared:
            self.prepared[text] = b"s%d" % len(self.prepared)
            self.call(link.send_prepare, self.prepared[text], text.encode())
        return self.call(link.send_query_prepared, self.prepared[text], values)


def parse_steps(text, scale):
    """Returns the statements of a text, with scaled numbers and expanded lists."""
    text = re.sub(r"(?m)^--.*\n", "", text)
    text = re.sub(r"\{\{(\d+)\}\}", lambda m: str(round(int(m[1]) * scale)), text)
    text = re.sub(r"\{\{(\d+)\.\.(\d+)(,?) (.*?)\}\}", lambda m: f"{m[3]} ".join(m[4].replace("#", str(n)) for n in range(int(m[1]), int(m[2]) + 1)), text)
    parts = [re.fullmatch(r"(untimed )?(.*);(?:\s+-- with (.*))?", part.strip(), re.S) for part in re.split(r"\n(?=\S)", text.strip())]
    return [Step(part[2], part[3] or "", not part[1]) for part in parts]


def parse_cases(path, scale):
    head, *parts = re.split(r"(?m)^-- name: (.*)\n", path.read_text())
    default = re.search(r"-- protocol: (\w+)", head)[1]
    for title, body in zip(parts[::2], parts[1::2]):
        name, *flags = title.split()
        protocol = next((flag for flag in flags if flag in WARM_UPS), default)
        yield Case(f"{path.stem}/{name}", protocol, "rollback" in flags, parse_steps(body, scale))


def values_of(step, run):
    functions = {"md5": lambda n: hashlib.md5(str(n).encode()).hexdigest(), "array": lambda items: "{" + ",".join(map(str, items)) + "}"}
    return eval(f"[{step.parameters}]", {"i": run, **functions})


def rows_of(result):
    return [tuple(result.get_value(row, column) for column in range(result.nfields)) for row in range(result.ntuples)]


def is_ordered(text):
    """Returns whether the statement has ORDER BY outside of all parentheses."""
    outer = re.sub(r"\([^()]*\)", "", text)
    return "order by" in text if outer == text else is_ordered(outer)


def run_once(session, case, run):
    """Returns the command tags and rows of one run, and its time."""
    output, total = [], 0
    if case.rollback:
        session.run("begin")
    for step in case.steps:
        result, seconds = session.run(step.text, values_of(step, run), case.protocol)
        rows = rows_of(result)
        output += [result.command_status, *(rows if is_ordered(step.text) else sorted(rows, key=repr))]
        total += seconds if step.timed else 0
    if case.rollback:
        session.run("rollback")
    return output, total


def measure(sessions, case, budget):
    """Returns the median time of each server. Fails if the rows of any run differ."""
    times, warm_ups, deadline = [], WARM_UPS[case.protocol], time.monotonic() + budget
    for run in range(warm_ups + RUNS_MAX):
        if run >= warm_ups + RUNS_MIN and time.monotonic() > deadline:
            break
        outputs, seconds = zip(*(run_once(session, case, run) for session in sessions))
        for expected, actual in itertools.zip_longest(*outputs):
            if expected != actual:
                raise Failure(f"rows differ in run {run}: pg {expected!r:.200}, sf {actual!r:.200}")
        times.append(seconds)
    return [statistics.median(column) for column in zip(*times[warm_ups:])]


def explain(session, case):
    """Prints the plans with the values of the first run as literals, and rolls back all changes."""
    session.run("begin")
    for step in case.steps:
        if step.timed and re.match(r"\(|select|with|insert|update|delete|merge", step.text):
            plan, _ = session.run("explain analyze " + step.text, values_of(step, 0))
            print(f"-- {case.name} on {session.server}", *(row[0].decode() for row in rows_of(plan)), "", sep="\n")
        elif step.text not in ("begin", "commit"):
            session.run(step.text, values_of(step, 0), case.protocol)
    session.run("rollback")


def load(server, port, scale):
    with closing(Session(server, port, 3600, "postgres")) as session:
        session.run(f"drop database if exists {DATABASE}")
        session.run(f"create database {DATABASE} template template0 encoding 'UTF8' lc_collate 'C' lc_ctype 'C'")
    texts = [step.text for path in sorted(HERE.glob("schema/*.sql")) for step in parse_steps(path.read_text(), scale)]
    total = 0
    with closing(Session(server, port, 3600)) as session:
        for text in [*texts, "vacuum", "analyze"]:
            _, seconds = session.run(text)
            total += seconds
            print(f"{server} {seconds:8.3f} s  {text.splitlines()[0]:.90}", flush=True)
    print(f"{server} {total:8.3f} s  in all")


def compare(ports, cases, options):
    """Prints the report. Returns whether all cases passed."""
    results, failures = [], []
    for case in cases:
        try:
            with ExitStack() as stack:
                sessions = [stack.enter_context(closing(Session(server, port, options.timeout))) for server, port in ports.items()]
                for session in sessions if options.explain else []:
                    explain(session, case)
                pg, sf = measure(sessions, case, options.budget)
            results.append((sf / pg, pg, sf, case.name))
        except (Failure, psycopg.Error) as error:
            failures.append(f"FAILED {case.name}: {error}")
    results.sort(reverse=True)
    print(*failures, f"{'sf / pg':>8} {'pg ms':>10} {'sf ms':>10}  name", sep="\n")
    for ratio, pg, sf, name in results:
        print(f"{ratio:8.2f} {pg * 1000:10.3f} {sf * 1000:10.3f}  {name}")
    ratios = [result[0] for result in results]
    print(f"{len(results)} passed, {len(failures)} failed, {sum(ratio > 4 for ratio in ratios)} with a ratio above 4")
    if results:
        print(f"geometric mean {statistics.geometric_mean(ratios):.2f}, worst {ratios[0]:.2f} ({results[0][3]})")
    return bool(results) and not failures


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pg", type=int, metavar="PORT")
    parser.add_argument("--sf", type=int, metavar="PORT")
    parser.add_argument("--load", action="store_true", help="drop and load the database first; with one port, only load that server")
    parser.add_argument("--scale", type=float, default=1, help="the size of the data for --load, at least 0.1; 1 is about 3.4 million rows")
    parser.add_argument("--only", default="", metavar="REGEX", help="run the cases whose names match")
    parser.add_argument("--explain", action="store_true", help="also print EXPLAIN ANALYZE of both servers")
    parser.add_argument("--budget", type=float, default=0.15, help="seconds for which a case is repeated")
    parser.add_argument("--timeout", type=float, default=10, help="seconds after which a statement fails")
    parser.add_argument("files", nargs="*", type=Path, metavar="FILE", default=sorted(HERE.glob("statements/*.sql")))
    options = parser.parse_args()
    ports = {server: port for server, port in (("pg", options.pg), ("sf", options.sf)) if port}
    if len(ports) < (1 if options.load else 2):
        parser.error("give --pg and --sf, or one of them with --load")
    for server, port in ports.items() if options.load else []:
        load(server, port, options.scale)
    if len(ports) == 1:
        return 0
    with closing(Session("pg", options.pg, options.timeout)) as session:
        scale = float(session.run("select max(id) / 100000.0 from users")[0].get_value(0, 0))
    print(f"scale {scale:g}", flush=True)
    cases = [case for path in options.files for case in parse_cases(path, scale) if re.search(options.only, case.name)]
    return 0 if compare(ports, cases, options) else 1


if __name__ == "__main__":
    sys.exit(main())
