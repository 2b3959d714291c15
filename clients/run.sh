#!/usr/bin/env bash
# Runs clients of PostgreSQL against the server that PGHOST, PGPORT and PGUSER name. README.md describes the suites.
#
#   clients/run.sh [SUITE...]     all suites by default
#
# Each suite gets a new database. Packages are installed below CLIENTS_CACHE.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${CLIENTS_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/shardforge/clients}
export PGHOST=${PGHOST:-127.0.0.1} PGPORT=${PGPORT:-5432} PGUSER=${PGUSER:-postgres} PYTHONDONTWRITEBYTECODE=1
applications=(airflow dbt synapse prefect pg-boss graphile-worker pgcli pgloader pgtap postgres_fdw postgres_exporter activerecord redmine lemmy)
applications+=(kinto alerta roundup trac mailman dbos pgqueuer optuna unleash message-db)
applications+=(pgvector-python pgvector-node langchain)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

with_python() {
    [[ -d $cache/python ]] || "${PYTHON:-python3}" -m venv "$cache/python"
    if ! cmp -s "$here/python/requirements.txt" "$cache/python/requirements.txt"; then
        "$cache/python/bin/pip" install --quiet -r "$here/python/requirements.txt"
        cp "$here/python/requirements.txt" "$cache/python"
    fi
    PATH=$cache/python/bin:$PATH "$@"
}

with_node() {
    mkdir -p "$cache/node"
    cp "$here"/node/* "$cache/node"
    cd "$cache/node"
    cmp -s package.json installed.json || { npm install --silent --ignore-scripts && cp package.json installed.json; }
    "$@"
}

suite() {
    case $1 in
        dump) bash "$here/dump/run.sh" ;;
        template) bash "$here/dump/template.sh" ;;
        psycopg | asyncpg | sqlalchemy | django) with_python python "$here/python/with_$1.py" ;;
        wagtail) with_python bash "$here/python/wagtail.sh" ;;
        pg | knex | sequelize | typeorm | drizzle | prisma) with_node node suites.mjs "$1" ;;
        jdbc) java -ea -cp "${JDBC_JAR:-/usr/share/java/postgresql.jar}" "$here/jdbc/Suite.java" ;;
        rust) CARGO_TARGET_DIR=$cache/rust cargo run --quiet --locked --manifest-path "$here/rust/Cargo.toml" ;;
        directus)
            mkdir -p "$cache/directus" && cd "$cache/directus"
            [[ -d node_modules/directus ]] || npm install --silent --prefix . directus@11.17.4
            bash "$here/node/directus.sh"
            ;;
        atuin)
            cargo install --quiet --debug --locked --root "$cache/atuin" atuin-server@18.24.4
            PATH=$cache/atuin/bin:$PATH bash "$here/rust/atuin.sh"
            ;;
        *)
            [[ " ${applications[*]} " == *" $1 "* ]] || { echo "unknown suite"; return 2; }
            packages=$cache/$1
            source "$here/applications/common.sh"
            source "$here/applications/$1.sh"
            ;;
    esac
}

[[ $# -gt 0 ]] || set -- dump template psycopg asyncpg sqlalchemy django wagtail pg knex sequelize typeorm drizzle prisma jdbc rust atuin directus "${applications[@]}"
failed=0
for name in "$@"; do
    export PGDATABASE=client_${name//-/_}_$$
    export DATABASE_URL=postgresql://$PGUSER@$PGHOST:$PGPORT/$PGDATABASE
    createdb "$PGDATABASE"
    mkdir "$work/$name"
    # In the background, because a condition would disable `set -e` within the suite.
    (cd "$work/$name"; suite "$name") >"$work/$name.log" 2>&1 &
    if wait $!; then
        echo "ok      $name"
    else
        echo "FAILED  $name"
        tail -n "${CLIENTS_LINES:-40}" "$work/$name.log"
        failed=1
    fi
    dropdb "$PGDATABASE"
done
exit "$failed"
