# The server of Atuin: runs its migrations with sqlx, registers a user, and stores a record.
set -euo pipefail

export ATUIN_DB_URI=$DATABASE_URL ATUIN_PORT=${HTTP_PORT:-18888} ATUIN_OPEN_REGISTRATION=true ATUIN_CONFIG_DIR=$PWD
atuin-server start &
trap 'kill $!' EXIT
api() { curl -sS --fail-with-body -H "Authorization: Token ${token:-}" "http://127.0.0.1:$ATUIN_PORT/$1" "${@:2}"; }
api '' --retry 20 --retry-delay 1 --retry-connrefused
token=$(api register --json '{"email": "a@example.com", "username": "a", "password": "test"}' | cut -d '"' -f 4)
id=01900000-0000-7000-8000-000000000001
api api/v0/record --json '[{"id": "'$id'", "idx": 0, "host": {"id": "'$id'", "name": ""}, "timestamp": 1, "version": "v0",
    "tag": "history", "data": {"data": "text", "content_encryption_key": "key"}}]'
api "api/v0/record/next?host=$id&tag=history&count=1" | grep '"text"'
api account -X DELETE --json '{"password": "test"}'
