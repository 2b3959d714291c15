# postgres_exporter: collects its default metrics without an error. The number of commits must grow.
needs prometheus-postgres-exporter prometheus-postgres-exporter

export DATA_SOURCE_NAME=$DATABASE_URL?sslmode=disable
serve '' prometheus-postgres-exporter --web.listen-address "127.0.0.1:$http_port"
http metrics >before
sql -c 'CREATE TABLE notes (id int)' -c 'INSERT INTO notes VALUES (1)'
# PostgreSQL publishes statistics with a delay.
sleep 2
http metrics >after
log_lacks 'level=error|err='

ours="\{.*datname=\"$PGDATABASE\".*\}"
has '^pg_up 1' '^pg_exporter_last_scrape_error 0' '^pg_settings_max_connections.* [1-9]' '^pg_stat_bgwriter_' '^pg_stat_archiver_' \
    "^pg_database_size_bytes$ours" "^pg_locks_count$ours" "^pg_stat_activity_count$ours [1-9]" "^pg_stat_database_numbackends$ours [1-9]" <after
commits() { sed -En "s/^pg_stat_database_xact_commit$ours //p" "$1"; }
echo "commits: $(commits before), then $(commits after)"
[[ $(commits after) -gt $(commits before) ]]
