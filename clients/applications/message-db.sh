# Message DB: installs its functions and its role, and writes and reads streams as that role.
install_from npm @eventide/message-db@1.3.1

DATABASE_NAME=$PGDATABASE CREATE_DATABASE=off bash node_modules/@eventide/message-db/database/install.sh 2>&1 | tee server.log
trap 'sql -c "DROP OWNED BY message_store" -c "DROP ROLE message_store"' EXIT
log_lacks ERROR
store() { sql -U message_store -c "$1"; }
write() { store "SELECT write_message(gen_random_uuid()::varchar, '$1', 'Paid', '{\"sum\": $2}', NULL, $3)"; }
write account-1 5 -1 | is 0
write account-1 7 0 | is 1
write account-2 9 -1 | is 0
{ write account-1 1 0 2>&1 || true; } | has 'Wrong expected version'
store "SELECT data FROM get_stream_messages('account-1')" | is '{"sum": 5}' '{"sum": 7}'
store "SELECT position FROM get_last_stream_message('account-1')" | is 1
store "SELECT count(*) FROM generate_series(0, 1) n, get_category_messages('account', consumer_group_member => n, consumer_group_size => 2)" | is 3
store 'SELECT * FROM stream_summary' | is 'account-1|2|66.67' 'account-2|1|33.33'
