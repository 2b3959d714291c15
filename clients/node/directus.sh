# Directus: runs its migrations, creates a collection through its API, and reads an item.
set -euo pipefail

export DB_CLIENT=pg DB_CONNECTION_STRING=$DATABASE_URL SECRET=test TELEMETRY=false HOST=127.0.0.1 PORT=${HTTP_PORT:-18055}
export ADMIN_EMAIL=admin@example.com ADMIN_PASSWORD=test ADMIN_TOKEN=test
cli=node_modules/@directus/api/dist/cli/run.js
node $cli bootstrap
node $cli start &
trap 'kill $!' EXIT
api() { curl -gsS --fail-with-body -H 'Authorization: Bearer test' "http://$HOST:$PORT/$1" "${@:2}"; }
api server/ping --retry 60 --retry-delay 2 --retry-connrefused
api collections --json '{"collection": "notes", "schema": {}, "meta": {}}'
api fields/notes --json '{"field": "title", "type": "string", "schema": {"is_unique": true}}'
api items/notes --json '[{"title": "first"}, {"title": "second"}]'
[[ $(api 'items/notes?search=sec&fields=title') == '{"data":[{"title":"second"}]}' ]]
api schema/snapshot | grep '"is_unique":true'
api collections/notes -X DELETE
