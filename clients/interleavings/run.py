#!/usr/bin/env python3
"""Runs interleavings of transactions on ShardForge and on PostgreSQL 18, and compares them.

    SHARDFORGE_BIN=… POSTGRES_BIN=… clients/interleavings/run.py COMMAND CASE...

compare      compares ShardForge with PostgreSQL
self-check   compares PostgreSQL with itself, with other plans and another order of rows
record       prints the cases with PostgreSQL's answers
replay       compares ShardForge with files that `record` has printed; needs no PostgreSQL
show         prints the cases

A case is a seed, a range of seeds such as 1-500, or a case file. The exit code is 1 if there is
a difference.
"""

import argparse
import contextlib
import pathlib
import re
import sys
import time

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "scripts"))

import nodes
from cases import parse_case
from execute import Server
from generate import draw_case
from judge import InvalidCase, accepting_rule, expected_events, find_mismatch, stable_events
from layouts import DEFAULT, draw_layout
from recording import format_record, parse_record
from report import Report, headline, shape
from shrink import shrink

POSTGRES_VERSION = 18
POSTGRES_SETTINGS = (
    "fsync=off",
    "synchronous_commit=off",
    "jit=off",
    "deadlock_timeout=1ms",
    # Each case leaves dead rows in the catalog.
    "autovacuum_naptime=5s",
    "log_min_messages=fatal",
)


def parse_arguments():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("command", choices=COMMANDS)
    parser.add_argument("cases", nargs="+", metavar="CASE")
    parser.add_argument(
        "--cluster",
        action="store_true",
        help="three nodes with 16 shards and a session at each node, not one node with one shard",
    )
    parser.add_argument(
        "--shrink",
        type=int,
        default=3,
        metavar="N",
        help="shrink the first N differences of each kind (default: 3)",
    )
    parser.add_argument(
        "--set",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="a setting for the sessions of ShardForge",
    )
    parser.add_argument("--seconds", type=float, help="start no further case after this time")
    return parser.parse_args()


def named_cases(arguments):
    """Yields the name and the case for each seed and file."""
    for argument in arguments.cases:
        seeds = re.fullmatch(r"(\d+)(?:-(\d+))?", argument)
        if seeds:
            for seed in range(int(seeds[1]), int(seeds[2] or seeds[1]) + 1):
                yield str(seed), draw_case(seed)
        else:
            yield argument, parse_case(pathlib.Path(argument).read_text())


@contextlib.contextmanager
def start_postgres():
    options = " ".join(f"-c {setting}" for setting in POSTGRES_SETTINGS)
    with nodes.postgres_server(options) as port:
        server = Server([port])
        version = int(server.admin.query("show server_version_num")[0]) // 10_000
        if version != POSTGRES_VERSION:
            sys.exit(f"POSTGRES_BIN must name PostgreSQL {POSTGRES_VERSION}, not {version}")
        yield server


@contextlib.contextmanager
def start_shardforge(arguments):
    node_count, shard_count = (3, 16) if arguments.cluster else (1, 1)
    with nodes.cluster(node_count, f"sharding.initial_shard_count = {shard_count}\n") as cluster:
        # A repeated transaction hides a conflict, and continues as if it had begun later.
        settings = ["transaction_retry = off", *arguments.set]
        yield Server([node.port for node in cluster], settings)


def run_on_postgres(arguments, postgres, layout_of):
    """Yields a trial with PostgreSQL's events for each case. Exits at an invalid case."""
    for name, case in named_cases(arguments):
        try:
            expected = expected_events(case, postgres)
        except InvalidCase as error:
            sys.exit(f"PostgreSQL cannot run the case {name}: {error}")
        yield name, case, expected, layout_of(name)


def judge_all(arguments, trials, tested, postgres):
    """Runs each trial and prints the report. Returns the exit code.

    A trial is a name, a case, its expected events, and the layout of the tested server.
    Without `postgres`, a difference is not shrunk.
    """
    report = Report()
    began = time.monotonic()
    try:
        for name, case, expected, layout in trials:
            report.count(expected)
            mismatch = find_mismatch(case, expected, tested, layout)
            rule = accepting_rule(mismatch, postgres) if mismatch else None
            if rule:
                report.accepted[rule] += 1
            elif mismatch:
                similar = report.differences[headline(mismatch)]
                similar.append(name)
                if len(similar) <= arguments.shrink:
                    if postgres:
                        mismatch = shrink(mismatch, postgres, tested, layout)
                    report.groups[shape(mismatch)].append((name, mismatch))
            if arguments.seconds and time.monotonic() - began > arguments.seconds:
                break
    finally:
        report.print(time.monotonic() - began)
    return 1 if report.differences else 0


def compare(arguments):
    with start_postgres() as postgres, start_shardforge(arguments) as shardforge:
        trials = run_on_postgres(arguments, postgres, layout_of=lambda _name: DEFAULT)
        return judge_all(arguments, trials, shardforge, postgres)


def self_check(arguments):
    with start_postgres() as postgres:
        trials = run_on_postgres(arguments, postgres, layout_of=draw_layout)
        return judge_all(arguments, trials, postgres, postgres)


def record(arguments):
    with start_postgres() as postgres:
        for name, case in named_cases(arguments):
            print(format_record(name, case, stable_events(case, postgres)))
    return 0


def replay(arguments):
    trials = []
    for path in arguments.cases:
        for line in pathlib.Path(path).read_text().splitlines():
            trials.append((*parse_record(line), DEFAULT))
    with start_shardforge(arguments) as shardforge:
        return judge_all(arguments, trials, shardforge, postgres=None)


def show(arguments):
    for name, case in named_cases(arguments):
        print(f"# {name}\n{case}\n")
    return 0


COMMANDS = {
    "compare": compare,
    "self-check": self_check,
    "record": record,
    "replay": replay,
    "show": show,
}

if __name__ == "__main__":
    parsed = parse_arguments()
    sys.exit(COMMANDS[parsed.command](parsed))
