#!/usr/bin/env python3
"""Runs PostgreSQL's regression files with psql, and counts the statements whose output is the expected one.

    scripts/e2e/conformance.sh [--update]      all files; fails if a count of counts.txt falls
    scripts/e2e/conformance.sh --show test_setup join hstore/hstore

PGHOST, PGPORT and PGUSER name the server. The files create roles, so use a server that can be deleted afterwards.
Most files need the tables of `test_setup`. A name with a slash is a file of an extension.

The whole output counts: rows, headers, messages, details, hints, positions and contexts. EXPLAIN is not counted, and the rows
of a statement without an outer ORDER BY may have any order. COPY with a file of the server is sent as psql's \\copy.
"""

import argparse
import difflib
import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.dont_write_bytecode = True
import report

HERE = Path(__file__).parent
COUNTS = HERE / "counts.txt"
# The most statements that can be equal by chance. A sample depends on the generated keys of the rows.
VARYING = {"tablesample": 8}
# The files about features that docs/reference/sql.md excludes.
EXCLUDED = {
    "C functions": "create_function_c create_type indirect_toast",
    "access methods and operator classes": "create_am amutils alter_generic",
    "conversions": "conversion euc_kr",
    "rules": "rules",
    "event triggers": "event_trigger",
    "tablespaces": "tablespace",
    "foreign data wrappers": "foreign_data",
    "logical replication": "publication subscription",
}
TOKEN = re.compile(
    r"""--[^\n]* | /\*.*?\*/ | [eE]'(?:[^'\\]|\\.|'')*' | '[^']*' | "[^"]*" | (\$(?:[^\W\d]\w*)?\$).*?\1 | \\; | \\[^\n]* | \w[\w$]* | .""",
    re.VERBOSE | re.DOTALL,
)
COPY_DATA = re.compile(r"(?im)^((?!--).*\bfrom\s+std(?:in|out)\b.*\n(?:[ \t]+.*;\n)?(?:(?<=\\;\n).*\n)*)(?:(?!(?:copy|select|create|drop)\b.*;).*\n)*?\\\.\n(?:(?:[^;\n]+\n)*?\\\.\n)*")
NOT_ECHOED = re.compile(r"(?ms)^(\\set ECHO (?:none|errors)\n).*?^\\set ECHO all\n")


def echoed_lines(script):
    """Returns the lines that psql repeats in its output, except for empty ones."""
    return [line for line in NOT_ECHOED.sub(r"\1", COPY_DATA.sub(r"\1", script)).split("\n") if line]


def statements(lines):
    """Returns the statements and the commands of psql, by the number of their last line."""
    found, line, depth, text = {}, 0, 0, ""
    for match in TOKEN.finditer("\n".join(lines)):
        token = match[0]
        line += token.count("\n")
        text += "" if token.startswith(("--", "/*")) else token
        if token.lower() in ("atomic", "case", "end") and re.search(r"(?i)\bbegin\s+atomic\b", text):
            depth += -1 if token.lower() == "end" else 1
        depth = max(0, depth + (token == "(") - (token == ")"))
        if token == ";" and depth == 0 or token[0] == "\\" and token != "\\;":
            found[line], text, depth = found.get(line, "") + text.strip(), "", 0
    return found


def outputs(lines, transcript):
    """Returns the lines of output after each line of the input, as far as the transcript goes."""
    found = []
    for line in filter(None, transcript.split("\n")):
        is_joined = found and lines[len(found) - 1].startswith(("\\echo -n", "\\qecho -n", "\\warn -n"))
        if len(found) < len(lines) and (line == lines[len(found)] or is_joined and line.endswith(lines[len(found)])):
            found.append([])
        elif found:
            found[-1].append(line)
    return found


def with_client_files(script, folders):
    """Replaces COPY with the file of the variable `filename` by \\copy."""
    lines, path = script.split("\n"), None
    for at, line in enumerate(lines):
        if named := re.match(r"\\set filename :abs_(src|build)dir '(.*)'", line):
            path = f"'{folders[named[1]]}{named[2]}'"
        elif path and re.match(r"(?i)copy .*:'filename'.*;$", line):
            lines[at] = "\\copy" + line[4:].replace(":'filename'", path)
    return "\n".join(lines)


def run(folder, name, database, timeout):
    """Runs a file. Yields the text, the expected lines and the actual lines of each statement that counts."""
    read = lambda path: (folder / path).read_bytes().decode("latin-1")
    script = read(f"sql/{name}.sql")
    with tempfile.TemporaryDirectory() as build:
        Path(build, "results").mkdir()
        sent = with_client_files(script, {"src": folder, "build": build})
        settings = {"PGTZ": "America/Los_Angeles", "PGDATESTYLE": "Postgres, MDY", "PGAPPNAME": f"pg_regress/{name}", "LC_ALL": "C.UTF-8"}
        settings |= {"PG_ABS_SRCDIR": str(folder), "PG_ABS_BUILDDIR": build, "PG_LIBDIR": build, "PG_DLSUFFIX": ".so"}
        settings["PGOPTIONS"] = f"-c intervalstyle=postgres_verbose -c statement_timeout={timeout}s"
        command = ["timeout", "600", "psql", "-Xaq", "-d", database, "-v", "HIDE_TABLEAM=on", "-v", "HIDE_TOAST_COMPRESSION=on"]
        done = subprocess.run(command, input=sent.encode("latin-1"), cwd=folder, env=os.environ | settings, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    lines = echoed_lines(script)
    expected, actual = outputs(lines, read(f"expected/{name}.out")), outputs(echoed_lines(sent), done.stdout.decode("latin-1"))
    if len(expected) < len(lines):
        sys.exit(f"{name}: the expected output lacks the line {lines[len(expected)]!r}")
    for at, text in statements(lines).items():
        is_plan = re.match(r"(?is)explain\b|select\s+(\*\s+from\s+)?(explain_\w+|check_estimated_rows)\s*\(", text)
        if not is_plan and (text[0] != "\\" or re.match(r"\\(d|s[fv]|z|copy|lo_)", text)):
            yield text, expected[at], actual[at] if at < len(actual) else ["(not reached)"]


def is_ordered(text):
    """Whether a statement fetches from a cursor, or has ORDER BY outside of parentheses."""
    while (outer := re.sub(r"\([^()]*\)", " ", text)) != text:
        text = outer
    return re.search(r"(?i)^fetch\b|\border\s+by\b", text)


def count(results, gaps, show):
    """Returns the numbers of equal statements and of all statements."""
    equal = total = 0
    for text, expected, actual in results:
        is_equal = expected == actual or not is_ordered(text) and sorted(expected) == sorted(actual)
        equal, total = equal + is_equal, total + 1
        gaps.add(expected, actual)
        if show and not is_equal:
            changes = list(difflib.unified_diff(expected[:500], actual[:500], n=0))[2:]
            print(" ".join(text.split())[:300])
            for sign in "-+":
                print(*[f"    {line[:200]}\n" for line in changes if line[0] == sign][:4], sep="", end="")
    return equal, total


def fallen(counts):
    """Yields a line for each file with fewer equal statements than are recorded."""
    for line in COUNTS.read_text().splitlines():
        name, equal, total = line.split()
        now, now_total = counts.get(name, (0, 0))
        # Another minor version of PostgreSQL may have fewer statements.
        if now + VARYING.get(name, 0) < int(equal) - max(0, int(total) - now_total):
            yield f"{name}: {now} statements are equal, but {equal} are recorded"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*")
    parser.add_argument("--show", action="store_true", help="print the differences; - is expected and + is actual")
    parser.add_argument("--update", action="store_true", help="record the counts of all files, and write the page of the docs")
    parser.add_argument("--timeout", type=int, default=30, help="seconds for each statement")
    options = parser.parse_args()
    source = Path(subprocess.check_output([HERE / "source.sh"], text=True).strip())
    regress, counts, created = source / "src/test/regress", {}, set()
    gaps = report.Gaps(regress)
    scheduled = " ".join(re.findall("(?m)^test: (.*)", (regress / "parallel_schedule").read_text())).split()
    for name in options.names or [name for name in scheduled if name not in " ".join(EXCLUDED.values()).split()]:
        extension, _, file = name.rpartition("/")
        database, start = "contrib_regression" if extension else "regression", time.monotonic()
        if extension not in created:
            commands = ["set client_min_messages = error", f"drop database if exists {database}", f"create database {database}"]
            subprocess.run(["psql", "-Xq", "-d", "postgres", *(f"--command={sql}" for sql in commands)], check=True)
            created.add(extension)
        counts[name] = count(run(source / "contrib" / extension if extension else regress, file, database, options.timeout), gaps, options.show)
        print(f"== {name}: {counts[name][0]} of {counts[name][1]} ({time.monotonic() - start:.1f} s)", flush=True)
    equal, total = map(sum, zip(*counts.values()))
    print(f"{equal} of {total} statements are equal: {100 * equal / total:.1f} %")
    if options.names:
        return None
    if options.update:
        COUNTS.write_text("".join(f"{name} {own[0]} {own[1]}\n" for name, own in counts.items()))
        report.write(counts, gaps, EXCLUDED)
    return "\n".join(fallen(counts)) or None


if __name__ == "__main__":
    sys.exit(main())
