#!/usr/bin/env bash
# PostgreSQL 18.6: ALTER TABLE ONLY … DROP COLUMN leaves a CHECK in the child that counts as inherited, although the parent has lost it.
#
# The child still enforces the constraint and cannot drop it. pg_dump omits it, so a restored table accepts the refused rows.
#
# Output seen:
#     parent 0
#     child conislocal=false coninhcount=1
#     ERROR:  new row for relation "heir" violates check constraint "positive"
#     ERROR:  cannot drop inherited constraint "positive" of relation "heir"
#     mentions in the dump 0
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
{
    pg/bin/psql -XqAt 2>&1 <<'END' | grep -v '^DETAIL'
CREATE TABLE base (a int, n int CONSTRAINT positive CHECK (0 < n));
CREATE TABLE heir () INHERITS (base);
ALTER TABLE ONLY base DROP n;
SELECT 'parent ' || count(*) FROM pg_constraint WHERE conrelid = 'base'::regclass;
SELECT 'child conislocal=' || conislocal || ' coninhcount=' || coninhcount FROM pg_constraint WHERE conrelid = 'heir'::regclass;
INSERT INTO heir VALUES (1, -1);
ALTER TABLE heir DROP CONSTRAINT positive;
END
    pg/bin/pg_dump --schema-only >dump
    echo "mentions in the dump $(grep -c positive dump || true)"
} | tee output
diff expected output
