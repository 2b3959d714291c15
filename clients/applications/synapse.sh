# Synapse: runs its migrations and background updates. Two users then share a room and search its messages.
install_from pypi matrix-synapse==1.163.2 psycopg2-binary==2.9.11

# Synapse requires the locale C.
dropdb "$PGDATABASE"
createdb --locale C --encoding UTF8 --template template0 "$PGDATABASE"
cat >server.yaml <<END
server_name: test
report_stats: false
trusted_key_servers: []
signing_key_path: signing.key
macaroon_secret_key: test
enable_registration: true
enable_registration_without_verification: true
bcrypt_rounds: 4
listeners: [{port: $http_port, bind_addresses: [127.0.0.1], type: http, resources: [{names: [client]}]}]
database: {name: psycopg2, args: {dbname: $PGDATABASE}}
END
generate_signing_key -o signing.key
timeout 300 update_synapse_database --database-config server.yaml --run-background-updates
sql -c 'SELECT count(*) FROM background_updates' | is 0
serve health synapse_homeserver -c server.yaml

api() { http "_matrix/client/v3/$2" -H "Authorization: Bearer $1" "${@:3}" || { cat server.log >&2; return 1; }; }
register() {
    http _matrix/client/v3/register --json '{"username": "'"$1"'", "password": "test", "auth": {"type": "m.login.dummy"}}' | field '["access_token"]'
}
ann=$(register ann)
bob=$(register bob)
room=$(api "$ann" createRoom --json '{"name": "Lunch", "invite": ["@bob:test"]}' | field '["room_id"]')
api "$bob" "join/$room" --json '{}'
api "$ann" "rooms/$room/send/m.room.message/1" -X PUT --json '{"msgtype": "m.text", "body": "green apples"}'
api "$bob" "rooms/$room/send/m.room.message/2" -X PUT --json '{"msgtype": "m.text", "body": "brown bread"}'
api "$bob" sync | has '"Lunch"' 'green apples.*brown bread'
api "$ann" "rooms/$room/messages?dir=b" | field '["chunk"][0]["content"]["body"]' | is 'brown bread'
api "$bob" search --json '{"search_categories": {"room_events": {"search_term": "apple"}}}' | has '"count":1\b' 'green apples'
log_lacks ' - (ERROR|CRITICAL) - '
