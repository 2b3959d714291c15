#!/usr/bin/env bash
# Runs concurrent clients against the threads of a node with four cells, and stops it in both ways.
set -euo pipefail

PYTHONPATH=scripts python3 -B - <<'END'
from nodes import cluster, until

BALANCED = """select count(*), sum(delta) = (select sum(abalance) from pgbench_accounts),
    sum(delta) = (select sum(bbalance) from pgbench_branches) from pgbench_history"""

with cluster(1, "sql.cells = 4\nsql.direct_connections = 1\n") as [node]:
    node.pgbench("-i")
    node.sql("create table heap (id serial)")
    node.pgbench("-n", "-Mprepared", "-c", 8, "-t", 200)
    node.pgbench("-n", "-f-", "-c", 8, "-t", 50, input="insert into heap select from generate_series(1, 100)")
    assert node.sql("select count(distinct id), max(id) from heap") == "40000|40000"
    node.stop(9)
    node.start()
    node.ready()
    assert node.sql(BALANCED) == "1600|t|t"
    idle = [node.connect() for _ in range(7)]
    until(lambda: node.sql("select count(*) from pg_stat_activity") == "8")
    node.sql("select pg_terminate_backend(pid) from pg_stat_activity where pid <> pg_backend_pid()")
    until(lambda: node.sql("select count(*) from pg_stat_activity") == "1")
    idle = [node.connect() for _ in range(7)]
    assert node.stop() == 0
print("four cells: ok")
END
