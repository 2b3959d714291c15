# Moves a database from PostgreSQL to ShardForge and back, as text and with four jobs. All copies must answer alike.
set -euo pipefail

here=$(dirname "${BASH_SOURCE[0]}")
export PGTZ=UTC

source "$here/../peer.sh"
sql() { psql -X -q -At -v ON_ERROR_STOP=1 "$@"; }
answers() { sql -f "$here/queries.sql" "$@"; }

for name in original from_text from_jobs; do theirs createdb "$name"; done
theirs sql -d original -f "$here/schema.sql"
theirs answers -d original >expected

# pg_dump cannot read a server that is newer than itself.
if theirs pg_dump original >original.sql; then
    sql -f original.sql >/dev/null
    answers | diff expected -
    dropdb "$PGDATABASE"
    createdb "$PGDATABASE"
    theirs pg_dump -Fd -j 4 -f original.dump original
    pg_restore -e -j 4 -d "$PGDATABASE" original.dump
else
    [[ -n ${POSTGRES_BIN:-} ]]
    sql -f "$here/schema.sql"
fi
answers | diff expected -

pg_dump | theirs sql -d from_text >/dev/null
theirs answers -d from_text | diff expected -
pg_dump -Fd -j 4 -f ours.dump
theirs pg_restore -e -j 4 -d from_jobs ours.dump
theirs answers -d from_jobs | diff expected -

for command in '\d+ orders' '\d+ order_totals' '\d address' '\df+' '\dp' '\sv order_totals' '\sf price_of' '\dT+' '\dD' \
    '\dm' '\di+' '\dn+' '\dx' '\du' '\l' '\ds' '\drds' '\d+ readings' '\d readings_2024'; do
    sql -c "$command" >/dev/null
done
vacuumdb --quiet --analyze
createuser "$PGDATABASE"
dropuser "$PGDATABASE"
