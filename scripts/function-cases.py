#!/usr/bin/env python3
"""Computes the results in core/value/src/functions/cases.tsv with a PostgreSQL 15 server.

    PGHOST=127.0.0.1 PGPORT=5432 PGUSER=postgres scripts/function-cases.py [--check]

To record a new call, append a line with its inputs and run the script: OID and name of the function, the number
of arguments, then type and text of each argument, separated by tabs. The text \\N is a null, and \\n a line break.
The script keeps the inputs of all lines and writes the server's results behind them.

With --check, it changes nothing, lists the lines that differ, and fails if there are any.

psql connects with the usual environment variables. The script creates only a temporary function.
"""

import difflib
import pathlib
import subprocess
import sys

CASES = pathlib.Path(__file__).resolve().parent.parent / "core/value/src/functions/cases.tsv"

# Evaluates an expression. The result has the format of the file: "ok" and the text, or SQLSTATE and message.
PROLOGUE = r"""
SET TimeZone = 'America/New_York';
SET lc_messages = 'C';
CREATE FUNCTION pg_temp.answer(call text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE answer text;
BEGIN
    EXECUTE 'SELECT CASE WHEN x IS NULL THEN ''\N'' ELSE format(''%s'', x) END FROM (SELECT ' || call || ') AS s (x)'
        INTO answer;
    RETURN E'ok\t' || replace(answer, E'\n', '\n');
EXCEPTION WHEN OTHERS THEN
    RETURN SQLSTATE || E'\t' || SQLERRM;
END $$;
"""


def quoted(text):
    return "'" + text.replace("'", "''") + "'"


def inputs(line):
    """Returns the fields of a line without the result."""
    fields = line.split("\t")
    return fields[: 3 + 2 * int(fields[2])]


def call(fields, variadic):
    """Returns the SQL expression for the inputs of a line. `variadic` has the OIDs of functions that take an array."""
    arguments = [
        ("NULL" if text == r"\N" else quoted(text.replace(r"\n", "\n"))) + "::" + name
        for name, text in zip(fields[3::2], fields[4::2])
    ]
    if fields[0] in variadic:
        arguments[-1] = "VARIADIC " + arguments[-1]
    return f'pg_catalog."{fields[1]}"({", ".join(arguments)})'


def psql(script):
    """Runs SQL and returns the lines that it prints. Ends the program after an error."""
    command = ["psql", "-X", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-d", "postgres"]
    result = subprocess.run(command, input=script, stdout=subprocess.PIPE, text=True)
    if result.returncode != 0:
        sys.exit("psql has failed.")
    return result.stdout.removesuffix("\n").split("\n")


def answers(cases):
    """Returns the server's results, in the order of the cases."""
    version = psql("SHOW server_version;")[0]
    if not version.startswith("15"):
        sys.exit(f"The results must come from PostgreSQL 15, not from version {version}.")
    variadic = psql("SELECT oid FROM pg_proc WHERE provariadic NOT IN (0, '\"any\"'::regtype);")
    found = psql(PROLOGUE + "".join(f"SELECT pg_temp.answer({quoted(call(case, variadic))});\n" for case in cases))
    if len(found) != len(cases):
        sys.exit(f"The server returned {len(found)} results for {len(cases)} calls.")
    return found


def main():
    if sys.argv[1:] not in ([], ["--check"]):
        sys.exit(__doc__)
    old = CASES.read_text().splitlines()
    comments = [line for line in old if line.startswith("#")]
    cases = [inputs(line) for line in old if not line.startswith("#")]
    new = comments + ["\t".join([*case, answer]) for case, answer in zip(cases, answers(cases))]
    changes = list(difflib.unified_diff(old, new, "recorded", "server", n=0, lineterm=""))
    print("\n".join(changes) if changes else f"All {len(cases)} results agree with the server.")
    if sys.argv[1:] == ["--check"]:
        sys.exit(1 if changes else 0)
    CASES.write_text("\n".join(new) + "\n")


if __name__ == "__main__":
    main()
