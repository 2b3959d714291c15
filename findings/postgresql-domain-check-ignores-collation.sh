#!/usr/bin/env bash
# PostgreSQL 18.6: the CHECK of a domain does not compare with the COLLATE of that domain.
#
# The database sorts by bytes, so 'Z' is below 'a'. The domain has an English collation and requires VALUE < 'a'.
# It accepts 'Z'. The same condition is false for the stored value.
#
# Output seen:
#     18.6 Z false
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

for version in 18.6; do
    micromamba create -q -y -p "$dir/$version" -c conda-forge "postgresql=$version" >/dev/null
    "${user[@]}" "$version/bin/initdb" --no-sync --locale=C -E UTF8 -D "data/$version" >/dev/null
    "${user[@]}" "$version/bin/postgres" --single -D "data/$version" postgres >/dev/null 2>&1 <<END
CREATE DOMAIN early AS text COLLATE "en-x-icu" CHECK (VALUE < 'a')
CREATE TABLE t (word early); INSERT INTO t VALUES ('Z')
CREATE TABLE log AS SELECT word || ' ' || (word < 'a') FROM t
COPY log TO '$dir/data/rows'
END
    echo "$version $(paste -sd ' ' data/rows)"
done | tee output
diff expected output
