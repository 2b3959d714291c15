#!/usr/bin/env python3
"""Runs PostgreSQL's isolation specs with its isolationtester, and compares the whole output with the expected one.

    scripts/e2e/isolation.sh [--update]      fails if a spec of isolation.txt does not pass
    scripts/e2e/isolation.sh --show nowait skip-locked

PGHOST, PGPORT and PGUSER name the server. Only --update runs all specs.
"""

import argparse
import difflib
import fnmatch
import os
import re
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).parent
PASSING = HERE / "isolation.txt"
TESTER = "/usr/lib/postgresql/15/lib/pgxs/src/test/isolation/isolationtester"
DATABASE = "isolation_regression"
# The specs with CLUSTER test its locks. PostgreSQL lacks this notice.
NO_EFFECT = re.compile(r"^\w+: NOTICE:  CLUSTER has no effect.*\n", re.M)
# The specs expect the errors that a repeated transaction would avoid.
SETTINGS = {"PGOPTIONS": "-c transaction_retry=off", "PGTZ": "America/Los_Angeles", "PGDATESTYLE": "Postgres, MDY"}


def differences(folder, name, timeout):
    """Runs a spec in a new database. Returns its differences from the nearest of the expected outputs."""
    commands = ["set client_min_messages = error", f"drop database if exists {DATABASE} (force)", f"create database {DATABASE}"]
    subprocess.run(["psql", "-Xq", "-d", "postgres", *(f"--command={sql}" for sql in commands)], check=True)
    command, spec = ["timeout", str(timeout), TESTER, f"dbname={DATABASE}"], (folder / f"specs/{name}.spec").read_text()
    variables = os.environ | SETTINGS | {"PGAPPNAME": f"isolation/{name}"}
    actual = subprocess.run(command, input=spec, text=True, env=variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT).stdout
    actual = NO_EFFECT.sub("", actual)
    files = [folder / f"expected/{name}.out", *folder.glob(f"expected/{name}_[0-9].out")]
    return min((list(difflib.unified_diff(file.read_text().splitlines(), actual.splitlines(), n=1, lineterm=""))[2:] for file in files), key=len)


def misdescribed(folder):
    """Returns the specs that pass although docs/reference/sql.md lists a difference, or that fail although it lists none."""
    table = (HERE / "../../docs/reference/sql.md").read_text().split("| difference | specs |")[1].split("\n\n")[0]
    patterns, passing = re.findall("`(.+?)`", table), PASSING.read_text().split()
    names = sorted(path.stem for path in folder.glob("specs/*.spec"))
    return [name for name in names if (name in passing) == any(fnmatch.fnmatch(name, pattern) for pattern in patterns)]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*")
    parser.add_argument("--show", action="store_true", help="print the first differences; - is expected and + is actual")
    parser.add_argument("--update", action="store_true", help="run all specs and record those that pass")
    parser.add_argument("--timeout", type=int, default=60, help="seconds for each spec")
    options = parser.parse_args()
    folder = Path(subprocess.check_output([HERE / "source.sh"], text=True).strip(), "src/test/isolation")
    names = sorted(path.stem for path in folder.glob("specs/*.spec")) if options.update else options.names or PASSING.read_text().split()
    passed = []
    for name in names:
        lines = differences(folder, name, options.timeout)
        passed += [] if lines else [name]
        print(f"== {name}: {f'{len(lines)} lines of differences' if lines else 'passes'}", *lines[: 30 * options.show], sep="\n", flush=True)
    print(f"{len(passed)} of {len(names)} specs pass")
    if options.update:
        PASSING.write_text("".join(f"{name}\n" for name in passed))
    if wrong := misdescribed(folder):
        return f"correct the table of isolation specs in docs/reference/sql.md for {wrong}"
    return int(not options.update and passed != names)


if __name__ == "__main__":
    sys.exit(main())
