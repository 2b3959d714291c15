#!/usr/bin/env bash
# PostgreSQL 15.18 and 18.6: ORDER BY ignores an output column that repeats an earlier one, although ROLLUP makes them differ.
#
# `GROUP BY ROLLUP (1, 2)` takes two equal items for two keys, so the second one is NULL in some rows. The plan sorts by
# the first one alone. So `ORDER BY 1, 2 DESC` and `ORDER BY 1, 2` return the same order, and with DESC the NULLs are not
# first. A comparison of sorted results with PostgreSQL reports a difference for a correct answer.
#
# Output seen:
#     15.18 ASC: 1/1 1/NULL 2/2 2/NULL NULL/NULL
#     15.18 DESC: 1/1 1/NULL 2/2 2/NULL NULL/NULL
#     18.6 ASC: 1/1 1/NULL 2/2 2/NULL NULL/NULL
#     18.6 DESC: 1/1 1/NULL 2/2 2/NULL NULL/NULL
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

for version in 15.18 18.6; do
    micromamba create -q -y -p "$dir/$version" -c conda-forge "postgresql=$version" >/dev/null
    "${user[@]}" "$version/bin/initdb" --no-sync -D "data/$version" >/dev/null
    for order in ASC DESC; do
        query="SELECT i, i FROM generate_series(1, 2) i GROUP BY ROLLUP (1, 2) ORDER BY 1, 2 $order"
        echo "COPY ($query) TO '$dir/data/rows' (DELIMITER '/', NULL 'NULL')" |
            "${user[@]}" "$version/bin/postgres" --single -D "data/$version" postgres >/dev/null 2>&1
        echo "$version $order: $(paste -sd ' ' data/rows)"
    done
done | tee output
diff expected output
