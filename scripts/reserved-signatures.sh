#!/usr/bin/env bash
# Writes the signatures of PostgreSQL's built-in functions and comparisons, and the names of its types, to core/planner/src/bind/reserved.txt.
# Writes its operator classes to core/planner/src/catalog/operator_classes.txt.
#
#     PGHOST=127.0.0.1 PGPORT=5432 PGUSER=postgres scripts/reserved-signatures.sh
#
# The server must be PostgreSQL 15 with the extensions of contrib available. Nothing in it changes.

set -euo pipefail
write() { psql -X -qAt -v ON_ERROR_STOP=1 | fold -s -w 150 | sed 's/ $//' >"$(dirname -- "${BASH_SOURCE[0]}")/../$1"; }

write core/planner/src/bind/reserved.txt <<'SQL'
begin;
create extension if not exists citext;
-- A parameter is `[name:]oid`. It has `?` if it has a default, and `*` after the type of an element if it is variadic.
-- SQL cannot pass `internal` or `cstring`.
select string_agg(distinct format('%s(%s)', proname, list) collate "C", ' ')
from pg_proc, lateral (
    select string_agg(concat(name || ':', case mode when 'v' then provariadic || '*' else type::text end,
        case when pronargs - pronargdefaults < at then '?' end), ',' order by at) list
    from unnest(proargtypes::oid[], proargnames, proargmodes) with ordinality own(type, name, mode, at) where type is not null) own
where (pronamespace = 'pg_catalog'::regnamespace or proname = 'citext') and not proargtypes::oid[] && '{2275,2281}';
select string_agg(format('%s(%s,%s)', oprname, oprleft, oprright), ' ' order by oprname, oprleft, oprright)
from pg_operator where oprnamespace = 'pg_catalog'::regnamespace and oprname ~ '^([<>=]|<[>=]|>=|!?~~?\*?)$' and oprleft <> 0;
select string_agg(typname, ' ' order by typname) from pg_type where typnamespace = 'pg_catalog'::regnamespace and typname !~ '^_pg_';
rollback;
SQL

write core/planner/src/catalog/operator_classes.txt <<'SQL'
begin;
select 'create extension if not exists ' || unnest('{bloom,btree_gin,btree_gist,citext,hstore,ltree,pg_trgm}'::text[]) \gexec
-- The OIDs of extensions are fixed here: see `extension_of`. Each of their classes has a family of its own.
with class as (
    select c.*, amname, opfname, first + row_number() over (partition by extname order by amname, opcname) - 1 fixed
    from pg_opclass c join pg_am a on a.oid = opcmethod join pg_opfamily f on f.oid = opcfamily
        left join pg_depend on (classid, objid, deptype) = (c.tableoid, c.oid, 'e') left join pg_extension e on e.oid = refobjid
        left join (values ('citext', 14150), ('hstore', 14350), ('pg_trgm', 14450), ('ltree', 15350), ('btree_gist', 15600),
            ('btree_gin', 15650), ('bloom', 15991)) range(extname, first) using (extname))
select concat_ws(' ', coalesce(fixed::oid, oid), amname, opcname, coalesce(fixed::oid, opcfamily), opfname,
    coalesce(own::oid, opcintype), case when opckeytype < 16384 then opckeytype else 0 end, opcdefault)
from class left join (values ('citext', 14001), ('hstore', 14201), ('ltree', 15200), ('_ltree', 15201)) type(name, own)
    on name::regtype = opcintype
order by amname <> 'btree', amname, opcname;
-- pgvector is no part of contrib.
select format('%s btree %s_ops %1$s %2$s_ops %s 0 t', own + 190, name, own)
from (values ('vector', 15400), ('halfvec', 15402), ('sparsevec', 15404)) type(name, own);
rollback;
SQL
