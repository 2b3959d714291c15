# GNU Mailman: creates its schema and a list, changes the members, and removes the list.
install_from pypi mailman==3.3.10 SQLAlchemy==2.0.44 psycopg2-binary==2.9.11

cat >mailman.cfg <<END
[database]
class: mailman.database.postgresql.PostgreSQLDatabase
url: $DATABASE_URL
[mta]
incoming: mailman.mta.null.NullMTA
END
admin() { mailman -C mailman.cfg --run-as-root "$@"; }
admin create --owner ann@example.com lunch@example.com
printf '%s\n' {bob,eve}@example.com | admin addmembers - lunch.example.com
printf '%s\n' {bob,joe}@example.com | admin syncmembers - lunch.example.com
admin members lunch.example.com | is {bob,joe}@example.com
admin remove lunch.example.com
sql -c 'SELECT count(*) FROM member' | is 0
