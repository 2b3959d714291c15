#!/usr/bin/env bash
# Writes the signatures of PostgreSQL's built-in functions and comparisons, and the names of its types, to core/planner/src/bind/reserved.txt.
#
#     PGHOST=127.0.0.1 PGPORT=5432 PGUSER=postgres scripts/reserved-signatures.sh
#
# The server must be PostgreSQL 15 with the extension citext available. Nothing in it changes.

set -euo pipefail
psql -X -qAt -v ON_ERROR_STOP=1 <<'SQL' | fold -s -w 150 | sed 's/ $//' >"$(dirname -- "${BASH_SOURCE[0]}")/../core/planner/src/bind/reserved.txt"
begin;
create extension if not exists citext;
-- A function with defaults has a signature for each number of arguments. That of a variadic one has one element.
-- SQL cannot pass `internal` or `cstring`.
select string_agg(distinct format('%s(%s)', proname, array_to_string(types[1:count], ',')) collate "C", ' ')
from pg_proc, generate_series(pronargs - pronargdefaults, pronargs::int) count,
    array_remove((proargtypes::oid[])[0:pronargs - 1 - (provariadic <> 0)::int] || provariadic, 0::oid) types
where (pronamespace = 'pg_catalog'::regnamespace or proname = 'citext') and not types && '{2275,2281}';
select string_agg(format('%s(%s,%s)', oprname, oprleft, oprright), ' ' order by oprname, oprleft, oprright)
from pg_operator where oprnamespace = 'pg_catalog'::regnamespace and oprname ~ '^([<>=]|<[>=]|>=|!?~~?\*?)$' and oprleft <> 0;
select string_agg(typname, ' ' order by typname) from pg_type where typnamespace = 'pg_catalog'::regnamespace and typname !~ '^_pg_';
rollback;
SQL
