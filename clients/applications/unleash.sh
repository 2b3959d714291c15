# Unleash: runs its migrations, enables a feature flag, and serves it with the search and the overviews.
install_from npm unleash-server@8.2.0

export DATABASE_SSL=false HTTP_HOST=127.0.0.1 HTTP_PORT=$http_port AUTH_TYPE=none CHECK_VERSION=false SEND_TELEMETRY=false
echo 'import { start } from "unleash-server"; await start();' >server.mjs
serve health node server.mjs

api() { http "api/admin/$1" "${@:2}" || { cat server.log >&2; return 1; }; }
flags=projects/default/features
api $flags --json '{"name": "apples"}'
api $flags/apples/environments/development/on --json '{}'
api features/apples/tags --json '{"type": "simple", "value": "fruit"}'
api $flags/apples | has '"enabled":true'
api 'search/features?query=app' | has '"total":1' fruit
api search/events | has feature-created
for page in projects projects/default/{overview,status,insights} instance-admin/statistics; do api "$page"; done
api $flags/apples -X DELETE
log_lacks '\[ERROR\]'
