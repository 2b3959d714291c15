#!/usr/bin/env bash
# PostgreSQL 18.6: the flag e of regexp_match selects basic regular expressions, and the option (?e) extended ones.
#
# The pattern a+ is searched in 'aaa a+': with the option, with the flag e, and with the flag b.
# With both flags, the plus sign is an ordinary character.
#
# Output seen:
#     18.6 {aaa} {a+} {a+}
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
CREATE TABLE log AS SELECT regexp_match('aaa a+', p, f) FROM (VALUES ('(?e)a+', ''), ('a+', 'e'), ('a+', 'b')) v (p, f)
COPY log TO '$dir/data/rows'
END
    echo "$version $(paste -sd ' ' data/rows)"
done | tee output
diff expected output
