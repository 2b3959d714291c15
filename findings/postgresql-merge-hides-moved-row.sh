#!/usr/bin/env bash
# PostgreSQL 15.18 and 18.6: a row that MERGE moves to another partition is in no transition table.
#
# The table has statement triggers for INSERT, UPDATE and DELETE, and each logs its transition table. UPDATE and MERGE
# both change two rows, of which one moves. After UPDATE the log has both rows. After a MERGE whose only action is
# UPDATE it lacks the moved one. So an audit log that uses transition tables misses a change.
#
# Output seen:
#     15.18 UPDATE:11 UPDATE:2 then-merge UPDATE:3
#     18.6 UPDATE:11 UPDATE:2 then-merge UPDATE:3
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
    "${user[@]}" "$version/bin/postgres" --single -D "data/$version" postgres >/dev/null 2>&1 <<END
CREATE TABLE t (k int) PARTITION BY RANGE (k); CREATE TABLE log (line text)
CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (10); CREATE TABLE high PARTITION OF t DEFAULT
INSERT INTO t VALUES (5), (1)
CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO log SELECT TG_OP || '':'' || k FROM r ORDER BY k DESC; RETURN NULL; END'
CREATE TRIGGER i AFTER INSERT ON t REFERENCING NEW TABLE r EXECUTE FUNCTION f()
CREATE TRIGGER u AFTER UPDATE ON t REFERENCING NEW TABLE r EXECUTE FUNCTION f()
CREATE TRIGGER d AFTER DELETE ON t REFERENCING OLD TABLE r EXECUTE FUNCTION f()
UPDATE t SET k = b FROM (VALUES (5, 11), (1, 2)) s (a, b) WHERE k = a
INSERT INTO log VALUES ('then-merge')
MERGE INTO t USING (VALUES (11, 5), (2, 3)) s (a, b) ON k = a WHEN MATCHED THEN UPDATE SET k = b
COPY log TO '$dir/data/rows'
END
    echo "$version $(paste -sd ' ' data/rows)"
done | tee output
diff expected output
