#!/usr/bin/env bash
# PostgreSQL 18.6: a dump changes the rows of a view with WITH ORDINALITY, if the function's row type has got a column since.
#
# The printed list of aliases lacks the new column. So the alias of the row number names that column after a restore.
# No error is raised, unless that alias is "ordinality".
#
# Output seen:
#     original first|1
#     FROM public.all_tasks() WITH ORDINALITY t(title, place);
#     restored first|500
#
# Needs micromamba.

set -euo pipefail
dir=$(mktemp -d)
sed -n 's/^#     //p' "$0" >"$dir/expected"
cd "$dir"
mkdir data
chmod 755 .
# PostgreSQL does not run as root.
user=()
[[ $EUID != 0 ]] || { chown nobody data; user=(runuser -u nobody --); }
trap '"${user[@]}" pg/bin/pg_ctl stop -s -D data/db -m immediate || true; rm -rf "$dir"' EXIT

micromamba create -q -y -p "$dir/pg" -c conda-forge postgresql=18.6 >/dev/null
"${user[@]}" pg/bin/initdb --no-sync --locale=C -U postgres -D data/db >/dev/null
"${user[@]}" pg/bin/pg_ctl start -s -w -D data/db -l data/log -o "-h '' -p 5432 -k $dir/data"
export PGHOST=$dir/data PGPORT=5432 PGUSER=postgres PGDATABASE=postgres
pg/bin/psql -Xq <<'END'
CREATE TABLE tasks AS SELECT 'first' AS title;
CREATE FUNCTION all_tasks() RETURNS SETOF tasks LANGUAGE sql AS 'TABLE public.tasks';
CREATE VIEW ranked AS SELECT title, place FROM all_tasks() WITH ORDINALITY t (title, place);
ALTER TABLE tasks ADD cost bigint DEFAULT 500;
CREATE DATABASE restored;
END
pg/bin/pg_dump >dump
pg/bin/psql -Xq -v ON_ERROR_STOP=1 -d restored -f dump >/dev/null
{
    echo "original $(pg/bin/psql -XAtc 'TABLE ranked')"
    grep -o 'FROM .* ORDINALITY .*' dump
    echo "restored $(pg/bin/psql -XAtc 'TABLE ranked' -d restored)"
} | tee output
diff expected output
