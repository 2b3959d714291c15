#!/usr/bin/env bash
# PostgreSQL 15.18 and 18.6: after an error, ROLLBACK AND CHAIN begins a transaction with the default modes.
#
# The manual says that a chained transaction has the modes of the previous one. That holds after a transaction without
# an error, and after one that fails behind a savepoint. Otherwise SERIALIZABLE READ ONLY becomes READ COMMITTED READ WRITE.
# So a client that repeats a transaction by chaining after 40001 silently loses its isolation level.
#
# Output seen:
#     15.18 no-error:serializable:on savepoint:serializable:on error:read committed:off
#     18.6 no-error:serializable:on savepoint:serializable:on error:read committed:off
#
# Needs micromamba.

set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
sed -n 's/^#     //p' "$0" >"$dir/expected"
cd "$dir"
mkdir data
chmod 755 .
# PostgreSQL does not run as root.
user=()
[[ $EUID != 0 ]] || { chown nobody data; user=(runuser -u nobody --); }

# Prints the statements that report the modes of the transaction after one that runs the other arguments.
chained() {
    printf '%s\n' 'BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY' "${@:2}" 'ROLLBACK AND CHAIN' \
        "SELECT concat_ws(':', '$1', current_setting('transaction_isolation'), current_setting('transaction_read_only')) AS modes" ROLLBACK
}

for version in 15.18 18.6; do
    micromamba create -q -y -p "$dir/$version" -c conda-forge "postgresql=$version" >/dev/null
    "${user[@]}" "$version/bin/initdb" --no-sync -D "data/$version" >/dev/null
    { chained no-error 'SELECT 1'; chained savepoint 'SAVEPOINT s' 'SELECT 1 / 0'; chained error 'SELECT 1 / 0'; } |
        "${user[@]}" "$version/bin/postgres" --single -D "data/$version" postgres 2>/dev/null >answers
    echo "$version $(sed -n 's/.*modes = "\([^"]*\)".*/\1/p' answers | paste -sd ' ')"
done | tee output
diff expected output
