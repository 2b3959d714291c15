#!/usr/bin/env bash
# PostgreSQL 18.6: a deferred foreign key fails at the commit although its referenced row exists in another partition.
#
# A transaction deletes a referenced row, and inserts its key again. The check of NO ACTION at the commit searches for the
# key only in the partition from which the row was deleted. So the commit succeeds if the key returns to that partition.
# It fails with 23503 if the key goes to a partition that the transaction has attached in between.
#
# Output seen:
#     18.6 same: 00000 attached: 23503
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
sql() { pg/bin/psql -h "$dir/data" -U postgres -XAtq "$@"; }

micromamba create -q -y -p "$dir/pg" -c conda-forge postgresql=18.6 >/dev/null
"${user[@]}" pg/bin/initdb --no-sync -A trust -U postgres -D data/db >/dev/null
"${user[@]}" pg/bin/pg_ctl -D data/db -l data/log -o "-k $dir/data -c listen_addresses=" -w start >/dev/null
sql -c 'CREATE TABLE parent (k int PRIMARY KEY) PARTITION BY LIST (k); CREATE TABLE rest PARTITION OF parent DEFAULT' \
    -c 'CREATE TABLE seven (LIKE parent INCLUDING ALL); CREATE TABLE child (k int REFERENCES parent INITIALLY DEFERRED)' \
    -c 'INSERT INTO parent VALUES (7); INSERT INTO child VALUES (7)'

# Prints the SQLSTATE of the commit. The first argument runs between the deletion and the insertion.
replace_row() {
    sql -c "BEGIN; DELETE FROM parent; $1; INSERT INTO parent VALUES (7)" -c '\echo -n :ERROR' -c COMMIT -c '\echo :SQLSTATE' 2>/dev/null |
        sed 's/^false//'
}
same=$(replace_row '')
attached=$(replace_row 'ALTER TABLE parent ATTACH PARTITION seven FOR VALUES IN (7)')

output="$(sql -c 'SHOW server_version') same: $same attached: $attached"
echo "$output"
[[ $output == '18.6 same: 00000 attached: 23503' ]]
