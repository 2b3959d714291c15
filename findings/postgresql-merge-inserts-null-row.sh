#!/usr/bin/env bash
# PostgreSQL 18.6: MERGE inserts a row of NULLs when another transaction deletes a row that has no source row.
#
# The statement has the actions NOT MATCHED BY SOURCE and NOT MATCHED. At READ COMMITTED it waits for the deletion of a
# target row without a source row. It then runs NOT MATCHED for that row, although neither side has a row any more.
# The source has only the key 2, and the target had only the key 1.
#
# Output seen:
#     18.6 2 NULL
#
# Needs micromamba.

set -euo pipefail
dir=$(mktemp -d)
cd "$dir"
mkdir data
chmod 755 .
# PostgreSQL does not run as root.
user=()
[[ $EUID != 0 ]] || { chown nobody data; user=(runuser -u nobody --); }
trap '"${user[@]}" pg/bin/pg_ctl -D data/db -m immediate stop >/dev/null; rm -rf "$dir"' EXIT
sql() { pg/bin/psql -h "$dir/data" -U postgres -XAtq -P null=NULL "$@"; }

micromamba create -q -y -p "$dir/pg" -c conda-forge postgresql=18.6 >/dev/null
"${user[@]}" pg/bin/initdb --no-sync -A trust -U postgres -D data/db >/dev/null
"${user[@]}" pg/bin/pg_ctl -D data/db -l data/log -o "-k $dir/data -c listen_addresses=" -w start >/dev/null
sql -c 'CREATE TABLE t (k int); INSERT INTO t VALUES (1)'

# The deletion commits as soon as the MERGE waits for it.
sql -c 'BEGIN; DELETE FROM t; SELECT pg_advisory_xact_lock(1)' \
    -c 'DO $$ BEGIN FOR n IN 1..1000 LOOP EXIT WHEN EXISTS (SELECT FROM pg_locks WHERE NOT granted); PERFORM pg_sleep(0.01); END LOOP; END $$' \
    -c COMMIT >/dev/null &
for _ in $(seq 100); do
    [[ -z $(sql -c "SELECT 1 FROM pg_locks WHERE locktype = 'advisory'") ]] || break
    sleep 0.05
done
sql -c 'MERGE INTO t USING (VALUES (2)) s (k) ON t.k = s.k WHEN NOT MATCHED THEN INSERT VALUES (s.k) WHEN NOT MATCHED BY SOURCE THEN DELETE'
wait

output="$(sql -c 'SHOW server_version') $(sql -c 'TABLE t ORDER BY k' | paste -sd ' ')"
echo "$output"
[[ $output == '18.6 2 NULL' ]]
