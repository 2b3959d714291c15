#!/usr/bin/env bash
# `shardforge sim` as docs/reference/sim.md shows it: anomalies and a fix, pgbench's scripts, and mistakes.
set -euo pipefail

bin=$(realpath "$SHARDFORGE_BIN")
"$bin" sim --scenario node-failure --sql sim-tests/examples/shop/schema.sql --workload sim-tests/examples/shop/workload.sql
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp sim-tests/examples/tickets/* "$work"
cd "$work"
echo 'title = "<b>No faults</b></script>"' >calm.toml

# expect CODE TEXT ARGUMENTS…: the command ends with CODE, and prints TEXT but no Rust value.
expect() {
    local code=0
    "$bin" sim "${@:3}" >out 2>err || code=$?
    if [[ $code != "$1" ]] || ! grep -qF -- "$2" out err || grep -qE 'Some\(|[a-z] \{ [a-z]+:' out err; then
        echo "sim ${*:3}: expected exit code $1 and \"$2\", got $code:"
        cat out err
        exit 1
    fi
}
# script CODE TEXT LINES…: the same for a script with these lines.
script() {
    printf '%s\n' "${@:3}" >s.sql
    expect "$1" "$2" --scenario calm.toml --clients 2 --sql schema.sql -f s.sql -D given=7
}

expect 2 'lists the workloads' --extras unknown
expect 3 'a lost update' --sql schema.sql -f buy.sql@9 -f audit.sql@1 --seeds 5
mv out first
read -ra replay < <(sed -n 's/^To replay it: shardforge sim //p' first)
expect 3 'audit.sql:2' "${replay[@]}"
diff <(grep client first) <(grep client out)
expect 0 'no anomaly' --sql schema.sql -f buy-fixed.sql@9 -f audit.sql@1 --scenario node-failure

script 3 'write skew' 'BEGIN ISOLATION LEVEL REPEATABLE READ;' 'SELECT count(*) AS sold FROM tickets \gset' \
    '\sleep 100 ms' '\if :sold = 0' 'INSERT INTO tickets VALUES (:run, 1);' '\endif' 'COMMIT;' \
    '\check SELECT count(*) <= 1 FROM tickets'
# The hashes are the examples in the manual of pgbench.
script 0 'no anomaly' '\set a 1 + 2 * 3 - 7 / 2 + (1 << 4 | 1) + :given % 4 + int(5.4) + \' '  greatest(1, abs(-2))' \
    '\set b case when :a < 0 then 1 when not :a is null and 2.0 = sqrt(4) then 2 else 3 end' \
    '\set h hash(10, 5432)' '\set f hash_fnv1a(10, 5432)' \
    '\set p permute(0, 3) + permute(1, 3) + permute(2, 3)' \
    '\set r random_gaussian(1, 3, 2.5) * random_exponential(1, 3, 2) * random_zipfian(1, 3, 1.5)' \
    '\if :b = 1' '\set c 1' '\elif :b = 2' '\if false' '\set c 2' '\else' '\set c 3' '\endif' '\else' '\set c 4' '\endif' \
    "SELECT 1 AS x \\; SELECT length(';\\gset') AS x \\gset my_" '\sleep 100 ms' \
    '\check SELECT :a = 31 AND :c = 3 AND :p = 3 AND :r BETWEEN 1 AND 27 AND :my_x = 6 AND \' \
    '  :h = -5817877081768721676 AND :f = -7793829335365542153'

script 2 's.sql:3: column "fre" does not exist' 'SELECT 1;' 'SELECT id,' 'fre FROM shows;'
script 2 '-D other=VALUE' 'SELECT :other;'
script 2 's.sql:1: there is no function rand()' '\set a rand(1, 2)' 'SELECT 1;'
script 2 "needs quotes: ':name'" "SELECT 'word' AS w \\gset" 'SELECT :w;'
script 2 "or as ':name'" "SELECT :'given';"
script 2 'after a backslash' '\check SELECT true AND'
script 2 's.sql:2: division by zero' 'SELECT 1;' '\set a 1 / 0'
script 2 's.sql:1: this \if has no \endif' '\if true' 'SELECT 1;'
script 2 'no command \shell' '\shell true'
script 2 'add COMMIT' 'BEGIN;'
script 2 'needs one row' 'SELECT id FROM shows \gset'
script 2 'one client and no faults' '\check SELECT false'
sed '2s/bigint/bigin/' schema.sql >typo.sql
expect 2 'typo.sql:2: type "bigin" does not exist' --sql typo.sql -f buy.sql
(cat schema.sql && echo 'INSERT INTO shows VALUES (1, 1);') >twice.sql
expect 2 'twice.sql:5: duplicate key' --sql twice.sql -f buy.sql
echo 'ALTER TABLE shows OWNER TO app;' | cat schema.sql - >owned.sql
expect 2 '--no-owner' --sql owned.sql -f buy.sql
expect 2 'cannot read missing.sql' --sql missing.sql -f buy.sql
expect 2 'does not exist' --html missing/run.html

cat >pgbench.sql <<'SQL'
CREATE TABLE pgbench_branches (bid int PRIMARY KEY, bbalance int);
CREATE TABLE pgbench_tellers (tid int PRIMARY KEY, bid int, tbalance int);
CREATE TABLE pgbench_accounts (aid int PRIMARY KEY, bid int, abalance int);
CREATE TABLE pgbench_history (tid int, bid int, aid int, delta int, mtime timestamp);
INSERT INTO pgbench_branches VALUES (1, 0);
INSERT INTO pgbench_tellers SELECT g, 1, 0 FROM generate_series(1, 10) g;
INSERT INTO pgbench_accounts SELECT g, 1, 0 FROM generate_series(1, 100000, 100) g;
SQL
for name in tpcb-like simple-update select-only; do pgbench --show-script=$name >$name.sql 2>&1; done
expect 0 'Seed 2.' --sql pgbench.sql -f tpcb-like.sql@2 -f simple-update.sql -f select-only.sql \
    --scenario calm.toml --clients 2 --seeds 2 --html run.html
[[ $(grep -c '</script>' run.html) == 1 ]]
if grep -q '<b>No faults' run.html; then exit 1; fi
echo "sim: all checks have passed"
