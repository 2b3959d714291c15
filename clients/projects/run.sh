#!/usr/bin/env bash
# Runs the tests of a project itself, and lists those that fail with the server of PGHOST and PGPORT but pass with PostgreSQL.
#
#   clients/projects/run.sh django [LABEL...]         such as `schema` or `queries.test_explain`
#   clients/projects/run.sh activerecord [LABEL...]   files below test/cases, such as `base_test.rb` or 'migration/*'
#
# Without labels it runs all tests. PostgreSQL runs those with the label of a failed test, or all of them with WHOLE=1.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
packages=${CLIENTS_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/shardforge/clients}/$1-tests
export PGHOST=${PGHOST:-127.0.0.1} PGPORT=${PGPORT:-5432} PGUSER=${PGUSER:-postgres}
source "$here/../applications/common.sh"
# This defines `tests LABEL...`. For each test it writes the result, the label and the name to RESULTS, separated by tabs.
source "$here/$1.sh"
shift
logs=$(mktemp -d)
echo "The logs are in $logs."

run() {
    local start=$SECONDS
    RESULTS=$logs/$1.tsv tests "${@:2}" >"$logs/$1.log" 2>&1 || true
    grep -qx end "$logs/$1.tsv" || { tail -n 40 "$logs/$1.log"; echo "The tests did not reach their end."; exit 1; }
    echo "$1: $(grep -vx end "$logs/$1.tsv" | cut -f1 | sort | uniq -c | xargs) in $((SECONDS - start)) s"
}
failed() { awk -F '\t' -v field="$2" '$1 == "failed" { print $field }' "$logs/$1.tsv" | sort -u; }

run server "$@"
if [[ ${WHOLE:-} != 1 ]]; then
    mapfile -t labels < <(failed server 2)
    [[ ${#labels[@]} != 0 ]] || exit 0
    set -- "${labels[@]}"
else
    # The times are compared, so both servers wait for the disk.
    peer_fsync=on
fi
source "$here/../peer.sh"
theirs run postgresql "$@"
! comm -23 <(failed server 3) <(failed postgresql 3) | grep .
