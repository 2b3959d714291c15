#!/usr/bin/env python3
"""Compares full text search with PostgreSQL 15 on random texts and queries.

    PGHOST=127.0.0.1 PGUSER=postgres scripts/conformance/text-search.py POSTGRES_PORT SHARDFORGE_PORT [COUNT [SEED]]

PostgreSQL's database needs the locale C.UTF-8. The script prints the shortest differences, and fails if there are any.
"""

import random
import subprocess
import sys

PIECES = [*"aaeeEx1105..--//__@:+~ ", "com", ".org", "The", "cats", "é", "Σ", "İ", "\u0301", "٣", "²", "://", "..", ":80", "@a.bc"]
MARKUP = [*"<<>>&;#'\"\\=?! ", "<a ", "</", "<!--", "-->", "<?x", "<!d", "<script", "</style>", "&#", "\u00a0"]


def text(pieces, most, separator=""):
    return "'" + separator.join(random.choices(pieces, k=random.randint(1, most))).replace("'", "''") + "'"


def document():
    return text(random.choice([PIECES, PIECES, PIECES + MARKUP * 2]), 16)


def prose():
    return text(["cat", "dog", "the", "houses", "a", "17", "garden,", "<i>", "cat-door", "windows", "of"], 40, " ")


def query(depth=2):
    if depth == 0 or random.random() < 0.25:
        return random.choice(["cat", "dog", "house", "garden", "the", "do:*", "!window"])
    return f"({query(depth - 1)} {random.choice(['&', '&', '|', '|', '<->', '<2>'])} {query(depth - 1)})"


def parsed(depth=2):
    return f"to_tsquery('english', '{query(depth)}')"


def options():
    return f"'MinWords={random.randint(1, 4)}, MaxWords={random.randint(5, 9)}, MaxFragments={random.choice([0, 0, 1, 3])}'"


# An expression, the share of the cases that it gets, and its arguments.
CHECKS = [
    ("to_tsvector('english', a)", 1, lambda: [document()]),
    ("array(select tokid || ' ' || token from ts_parse('default', a))", 0.3, lambda: [document()]),
    ("websearch_to_tsquery('english', a)", 0.1, lambda: [text([*"  --\"':(!<\\", " or ", "or", "cat", "dog", " the "], 10)]),
    ("ts_headline('english', a, b, c)", 0.1, lambda: [prose(), parsed(), options()]),
    ("a @@ b, ts_rank(a, b, c), ts_rank_cd(a, b, c)", 0.05, lambda: [f"to_tsvector('english', {prose()})", parsed(), str(random.randrange(64))]),
    ("querytree(a), ts_rewrite(a, b, c)", 0.05, lambda: [parsed(3), parsed(1), parsed(1)]),
]


def answers(port, expression, cases):
    script = ""
    for at in range(0, len(cases), 200):
        rows = ",".join(f"({','.join(case)})" for case in cases[at : at + 200])
        script += f"select {expression} from (values {rows}) t({','.join('abc'[: len(cases[0])])});\n"
    done = subprocess.run(["psql", "-XAt", "-vON_ERROR_STOP=1", "-p", port], input=script, text=True, capture_output=True)
    if done.returncode:
        sys.exit(done.stderr[-500:])
    return done.stdout.split("\n")[:-1]


def main(postgres, own, count="10000", seed="1"):
    random.seed(seed)
    failed = False
    for expression, share, draw in CHECKS:
        cases = [draw() for _ in range(int(int(count) * share))]
        both = zip(cases, answers(postgres, expression, cases), answers(own, expression, cases), strict=True)
        wrong = sorted((f"  {', '.join(case)}\n  - {a}\n  + {b}" for case, a, b in both if a != b), key=len)
        print(f"{expression}: {len(wrong)} of {len(cases)} differ", *wrong[:3], sep="\n")
        failed |= bool(wrong)
    sys.exit(failed)


main(*sys.argv[1:])
