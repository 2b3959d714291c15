#!/usr/bin/env bash
# Writes the signatures of PostgreSQL's built-in functions, and the names of its types, to core/planner/src/bind/reserved.txt.
#
#     PGHOST=127.0.0.1 PGPORT=5432 PGUSER=postgres scripts/reserved-signatures.sh
#
# The server must be PostgreSQL 15 with the extension citext available. Nothing in it changes.

set -euo pipefail
psql -X -qAt -v ON_ERROR_STOP=1 <<'SQL' | fold -s -w 150 | sed 's/ $//' >"$(dirname -- "${BASH_SOURCE[0]}")/../core/planner/src/bind/reserved.txt"
begin;
create extension if not exists citext;
-- A function with defaults has a signature for each number of arguments. SQL cannot pass `internal` or `cstring`.
select string_agg(distinct format('%s(%s)', proname, array_to_string((proargtypes::oid[])[0:count - 1], ',')) collate "C", ' ')
from pg_proc, generate_series(pronargs - pronargdefaults, pronargs::int) count
where (pronamespace = 'pg_catalog'::regnamespace or proname = 'citext') and not proargtypes::oid[] && '{2275,2281}';
select string_agg(typname, ' ' order by typname) from pg_type where typnamespace = 'pg_catalog'::regnamespace and typtype in ('b', 'p') and typname !~ '^_pg_';
rollback;
SQL
