# Starts a PostgreSQL server that ends with the script. `theirs COMMAND...` runs a client against it.
bin=${POSTGRES_BIN:-$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -1)}

# PostgreSQL listens only on a socket in its directory. It does not run as root.
peer=$(mktemp -d)
as=()
[[ $EUID != 0 ]] || { chown postgres "$peer"; as=(runuser -u postgres --); }
trap '(cd /; "${as[@]}" "$bin/pg_ctl" stop -s -D "$peer" -m immediate); rm -rf "$peer"' EXIT
(
    cd /
    "${as[@]}" "$bin/initdb" -D "$peer" -U "$PGUSER" -A trust -E UTF8 --locale C --no-sync >/dev/null
    "${as[@]}" "$bin/pg_ctl" start -s -w -D "$peer" -l "$peer/log" -o "-h '' -k $peer -c fsync=${peer_fsync:-off}"
)
theirs() { PGHOST=$peer "$@"; }
