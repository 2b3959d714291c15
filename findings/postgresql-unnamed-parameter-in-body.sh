#!/usr/bin/env bash
# PostgreSQL 18.6: the body of a function shows an unnamed parameter as "" if another parameter has a name.
#
# The function is f(x int, int) with RETURN x + $2. An empty quoted name is not valid SQL.
#
# Output seen:
#     18.6 RETURN (x + "")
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
CREATE FUNCTION f(x int, int) RETURNS int RETURN x + \$2
CREATE TABLE log AS SELECT pg_get_function_sqlbody('f'::regproc)
COPY log TO '$dir/data/rows'
END
    echo "$version $(paste -sd ' ' data/rows)"
done | tee output
diff expected output
