#!/usr/bin/env bash
# PostgreSQL 18.6: JSON_VALUE of a NULL document returns the default of an earlier row.
#
# The call has RETURNING numeric(4,1) and DEFAULT 9 ON EMPTY. The documents are NULL, {} and NULL.
# The first NULL gives NULL, and the second one 9.0.
#
# Output seen:
#     18.6 \N 9.0 9.0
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
CREATE TABLE t (doc jsonb); INSERT INTO t VALUES (NULL), ('{}'), (NULL)
CREATE TABLE log AS SELECT json_value(doc, '\$.a' RETURNING numeric(4,1) DEFAULT 9 ON EMPTY) FROM t
COPY log TO '$dir/data/rows'
END
    echo "$version $(paste -sd ' ' data/rows)"
done | tee output
diff expected output
