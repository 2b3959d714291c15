#!/usr/bin/env bash
# Compares three nodes with a PostgreSQL that has two synchronous standbys. One standby must have flushed
# before a commit is acknowledged (ANY 1), which is as durable as a majority of three. All run on this machine.
#
#   benches/macro/standbys.sh SHARDFORGE COMPARE [options of compare]
#
# Needs PostgreSQL's server programs, and a user `postgres` if run as root. Ends all processes that it has started.

set -euo pipefail
# The launcher starts the nodes and runs this script again.
[ -n "${SQL_PORTS:-}" ] || SHARDFORGE_BIN=$1 exec "$(dirname "$0")/../../scripts/launcher.sh" 3 bash "$0" "$@"
read -ra ports <<< "$SQL_PORTS"
server=$1 compare=$2
shift 2

dir=$(mktemp -d)
pg_bin=$(ls -d /usr/lib/postgresql/*/bin | tail -1)
as_postgres() { if [ "$(id -u)" = 0 ]; then setpriv --reuid postgres --regid postgres --clear-groups "$@"; else "$@"; fi; }
stop() {
    for standby in pg1 pg2 pg0; do as_postgres "$pg_bin/pg_ctl" -D "$dir/$standby" -m fast -w stop > /dev/null 2>&1 || true; done
    rm -rf "$dir"
}
trap stop EXIT
[ "$(id -u)" != 0 ] || chown postgres "$dir"

start_postgres() { # directory, port
    as_postgres "$pg_bin/pg_ctl" -D "$dir/$1" -l "$dir/$1.log" -w -t 30 start > /dev/null \
        -o "-p $2 -k $dir -c listen_addresses=127.0.0.1 -c shared_buffers=512MB -c max_connections=200"
}
cd "$dir"
as_postgres "$pg_bin/initdb" -D "$dir/pg0" -U postgres -A trust > /dev/null
start_postgres pg0 32601
for n in 1 2; do
    as_postgres "$pg_bin/pg_basebackup" -h 127.0.0.1 -p 32601 -U postgres -D "$dir/pg$n" -R -c fast
    sed -i "s/primary_conninfo = '/&application_name=s$n /" "$dir/pg$n/postgresql.auto.conf"
    start_postgres "pg$n" $((32601 + n))
done
psql -q -h 127.0.0.1 -p 32601 -U postgres -c "alter system set synchronous_standby_names = 'ANY 1 (s1, s2)'" \
    -c "select pg_reload_conf()" -c "create database bench" > /dev/null
flushing="select count(*) from pg_stat_replication where state = 'streaming' and sync_state = 'quorum'"
for _ in $(seq 50); do
    standbys=$(psql -At -h 127.0.0.1 -p 32601 -U postgres -c "$flushing")
    [ "$standbys" = 2 ] && break
    sleep 0.2
done
[ "$standbys" = 2 ] || { echo "$standbys synchronous standbys, not 2" >&2; exit 1; }

# PostgreSQL's clients connect to the primary, ours to the leader and, for comparison, to another node.
leads=
for _ in $(seq 50); do
    status=$("$server" status --peer-addr "$PEER_ADDR" --format json || true)
    leads=$(tr -d ' \n' <<< "$status" | sed -n 's/.*"id":1,"leader":\([1-3]\).*/\1/p')
    [ -z "$leads" ] || break
    sleep 0.2
done
[ -n "$leads" ] || { echo "the data shard has no leader: $status" >&2; exit 1; }
leader=${ports[leads - 1]} other=${ports[leads % 3]} third=${ports[(leads + 1) % 3]}
"$compare" --target pg=127.0.0.1:32601,db=bench,also=32602,also=32603 \
    --target "leader=127.0.0.1:$leader,also=$other,also=$third" \
    --target "other=127.0.0.1:$other,also=$leader,also=$third" "$@"
