#!/usr/bin/env bash
# PostgreSQL 18.6: an implicit cast from an enum to text changes the answer of a comparison with a literal.
#
# The enum has 'sad' before 'glad'. With the cast, the same condition compares texts and becomes false, without a notice.
# A comparison of two values of the enum then fails with 42725, "operator is not unique".
#
# Output seen:
#     18.6 true false 42725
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

version=18.6
micromamba create -q -y -p "$dir/$version" -c conda-forge "postgresql=$version" >/dev/null
"${user[@]}" "$version/bin/initdb" --no-sync --locale=C -E UTF8 -D "data/$version" >/dev/null
"${user[@]}" "$version/bin/postgres" --single -D "data/$version" postgres >/dev/null 2>&1 <<END
CREATE TYPE mood AS ENUM ('sad', 'glad')
CREATE TABLE t (m mood); INSERT INTO t VALUES ('sad')
CREATE TABLE log AS SELECT (m < 'glad')::text FROM t
CREATE CAST (mood AS text) WITH INOUT AS IMPLICIT
INSERT INTO log SELECT (m < 'glad')::text FROM t
DO 'BEGIN PERFORM m = m FROM t; EXCEPTION WHEN OTHERS THEN INSERT INTO log VALUES (SQLSTATE); END'
COPY log TO '$dir/data/rows'
END
echo "$version $(paste -sd ' ' data/rows)" | tee output
diff expected output
