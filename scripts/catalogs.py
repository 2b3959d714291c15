#!/usr/bin/env python3
"""Writes the tables of parameters, operators and system relations again, with the facts of a PostgreSQL 15 server.

    PGHOST=127.0.0.1 PGUSER=postgres scripts/catalogs.py

Lines that the server lacks remain. So do the flags, the default and the description of a parameter.
"""

import subprocess
from pathlib import Path

SOURCES = Path(__file__).parent.parent / "core/sql/src"
# The types that exist only in PostgreSQL's catalogs.
AS_TEXT = {"aclitem", "pg_dependencies", "pg_mcv_list", "pg_ndistinct", "pg_node_tree", "pg_statistic"}


def rows(sql):
    return [line.split("\t") for line in subprocess.check_output(["psql", "-XAtF", "\t", "-c", sql], text=True).splitlines()]


def parameters(path):
    lines = {line[0]: line for line in (text.split("\t") for text in path.read_text().splitlines())}
    sql = "select name, context, vartype, unit, min_val, max_val, array_to_string(enumvals, ','), boot_val, category from pg_settings"
    for name, context, *form, default, category in rows(f"{sql} where name <> 'server_version_num'"):
        old = lines.get(name, [""] * 8 + [default, "", "-"])
        lines[name] = [name, context, old[2], *form, old[8], category, old[10]]
    path.write_text("".join("\t".join(lines[name]) + "\n" for name in sorted(lines, key=str.lower)))


def relations(path):
    lines = {(line[2], line[0]): line for line in (text.split("|") for text in path.read_text().splitlines())}
    columns = {}
    for schema, name, oid, column, ty in rows(
        """select relnamespace::regnamespace, relname, c.oid, attname, t.typname
        from pg_class c join pg_attribute on attrelid = c.oid join pg_type t on t.oid = atttypid
        where c.oid < 16384 and relkind in ('r', 'v') and attnum > 0 and relname !~ '^(_pg|sql)_' order by attnum"""
    ):
        ty = ty.replace("anyarray", "_text")
        element = ty.lstrip("_")
        columns.setdefault((schema, name, oid), []).append(f"{column}:{ty.replace(element, 'text') if element in AS_TEXT else ty}")
    for (schema, name, oid), own in columns.items():
        lines.setdefault((schema, name), [name, oid, schema, ""])[3] = " ".join(own)
    path.write_text("".join("|".join(lines[key]) + "\n" for key in sorted(lines)))


parameters(SOURCES / "context/settings.txt")
relations(SOURCES / "../../planner/src/catalog/system_views.txt")
operators = rows("select oid, oprcode::oid, oprcom, oprnegate, oprcanmerge::int, oprcanhash::int, oprname from pg_operator where oid < 16384 order by 1")
(SOURCES / "pg_catalog/operators.txt").write_text("".join(" ".join(row) + "\n" for row in operators))
