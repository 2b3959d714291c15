#!/usr/bin/env python3
"""Calls the functions and operators in the catalog of a PostgreSQL 15 server, there and on ShardForge.

    scripts/signatures.py POSTGRES_PORT SHARDFORGE_PORT

Writes docs/reference/functions.md, which lists what is present, different and missing. The calls with equal answers become
core/tests/slt/signatures.slt, and the others are printed. Errors count as different if their SQLSTATEs differ.
"""

import collections
import importlib
import os
import pathlib
import random
import sys
import textwrap

sys.dont_write_bytecode = True
ROOT = pathlib.Path(__file__).parent.parent
CALLS = 6
INTEGERS, REALS = ["1", "2", "0", "-3", "7", "30"], ["0.5", "2", "-1.25", "0", "30", "1"]
TEXTS = ["a", "Fat cats", "day", "i", "UTC", "a,b"]
DOCUMENTS = ['{"a": {"b": 1}, "b": null}', '[1, "a", [2]]', '{"a": "x y"}']
MOMENTS = ["2024-02-29 13:05:09.5", "1999-12-31 23:59:59", "2024-03-10"]
SAMPLES = {
    **dict.fromkeys(["int2", "int4", "int8"], INTEGERS),
    **dict.fromkeys(["float4", "float8", "numeric", "money"], REALS),
    **dict.fromkeys(["text", "bpchar", "varchar", "name", "bytea"], TEXTS),
    **dict.fromkeys(["json", "jsonb"], DOCUMENTS),
    **dict.fromkeys(["date", "timestamp", "timestamptz"], MOMENTS),
    "bool": ["t", "f"], "time": ["13:05:09.5", "00:00", "23:30"], "timetz": ["13:05+02", "01:00-05"],
    "interval": ["1 day 02:03:04", "-14 months", "90 minutes"], "uuid": ["0" * 32, "a1" * 16],
    "inet": ["10.1.2.3", "10.1.2.3/16", "::1"], "cidr": ["10.1.0.0/16", "10.0.0.0/8"], "macaddr": ["08002b010203"],
    "varbit": ["1010", "0110"], "_text": ["{a}", "{a,b}", "{1}"], "_int4": ["{1,2}", "{2}", "{3,2,1}"],
    "_float4": ["{0.1,0.3,0.5,1}"], "int4range": ["[1,5)", "[5,9)", "(,3)", "empty"], "jsonpath": ["$.a", "$[*]"],
    "tsvector": ["cat:2A,7 fat:1", "a:1 cat:5"], "tsquery": ["cat", "fat & cat", "a | fat"], "regconfig": ["english"],
}  # fmt: skip
ACTUAL = {"anyarray": "_int4", "anycompatiblearray": "_int4", "anyrange": "int4range", "bit": "varbit"}
ACTUAL |= dict.fromkeys(["any", "anyelement", "anycompatible", "anynonarray"], "int4")

# Functions that implement operators, casts, aggregates and indexes are left out, and so are those for administration.
SIGNATURES = """
with signature(name, kind, types, variadic_type) as (
  select proname, case when provolatile = 'v' or pronargs = 0 then 'v' else prokind end, proargtypes::oid[], provariadic
  from pg_proc where pronamespace = 11 and prokind in ('f', 'a') and prorettype not in (2275, 2279, 2281)
    and prorettype::regtype::text !~ 'handler' and oid not in (select amproc from pg_amproc)
    and proname not in (select typname from pg_type where typtype = 'b')
    and obj_description(oid) !~ '^(implementation of|I/O|aggregate |larger of|smaller of|hash|.internal)'
    and proname !~ '^(pg_|binary_|lo_|lo(read|write)|has_|txid|set_config|numeric_|d[elrt][xor]|int[248](in|de)c)|_(subdiff|canonical|transfn)$'
    and oid not in (select aggfnoid from pg_aggregate where aggkind <> 'n')
  union all select oprname, 'o', array_remove(array[oprleft, oprright], 0), 0 from pg_operator)
select format('%s %s %s', name, kind, (select string_agg(typname, ' ' order by n) from unnest(types) with ordinality u(t, n)
  join pg_type on oid = case when n = cardinality(types) and variadic_type <> 0 then variadic_type else t end)) collate "C"
from signature order by 1"""


def connect(port):
    os.environ["PGPORT"] = port
    return importlib.import_module("slt-answers").Connection("postgres")


def calls(name, kind, types):
    """Returns statements that call one signature with different values."""
    draw, found = random.Random(name + str(types)), set()
    for _ in range(CALLS):
        values = [f"'{draw.choice(SAMPLES[ty])}'::{ty}" for ty in types]
        call = " ".join([*values[:-1], name, values[-1]]) if kind == "o" else f'"{name}"({", ".join(values)})'
        # Volatile functions and those of the session are only bound. `age` with one argument depends on the date.
        is_stable = kind != "v" and (name, len(types)) != ("age", 1)
        found.add(f"select {call}, 1" + ("" if is_stable else " where false"))
    return sorted(found)


def main():
    theirs, ours = map(connect, sys.argv[1:3])
    records, states = {}, collections.defaultdict(lambda: collections.defaultdict(list))
    for name, kind, *declared in map(str.split, theirs.answer(SIGNATURES).splitlines()):
        types, state = [ACTUAL.get(ty, ty) for ty in declared], "Present"
        if not set(types) <= set(SAMPLES):
            continue
        for sql in calls(name, kind, types):
            expected, found = theirs.answer(sql), ours.answer(sql)
            if expected == found:
                records[sql] = expected
            elif found.startswith("ERROR") and found[:12] == expected[:12]:
                continue
            elif found[7:12] == "42883":
                state = "Missing"
            else:
                state = "Different"
                print(sql, repr(expected), repr(found), sep="\t")
        states[state][name].append(f"{name}({','.join(declared)})")
    blocks = ["# Written by scripts/signatures.py.\n"] + [f"{sql}\n----\n{answer}" for sql, answer in records.items()]
    (ROOT / "core/tests/slt/signatures.slt").write_text("\n".join(blocks))
    page = "# Functions and operators\n\n`scripts/signatures.py` writes this page from `pg_proc` and `pg_operator` of PostgreSQL 15. It calls each signature\n"
    page += "with a few values on both servers. Types that [SQL](sql.md) does not list and administration are left out.\n"
    for state in ("Different", "Missing", "Present"):
        is_whole = lambda name: state == "Present" or sum(name in names for names in states.values()) == 1
        words = [word for name, each in states[state].items() for word in ([name] if is_whole(name) else each)]
        text = textwrap.fill(" ".join(words), 150, break_on_hyphens=False)
        page += f"\n## {state}: {sum(map(len, states[state].values()))} signatures\n\n```text\n{text}\n```\n"
    (ROOT / "docs/reference/functions.md").write_text(page)


main()
