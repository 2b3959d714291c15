# Roundup: creates a tracker with full text search, edits and finds issues, and migrates to a changed schema.
install_from pypi roundup==2.6.0 psycopg2-binary==2.9.11

admin() { roundup-admin -i tracker "$@"; }
# Roundup creates the database itself.
dropdb "$PGDATABASE"
admin install classic postgresql "rdbms_name=$PGDATABASE,rdbms_host=$PGHOST,rdbms_port=$PGPORT,rdbms_user=$PGUSER,tracker_web=http://localhost/,mail_domain=example.com,mail_host=localhost,indexer=native-fts"
admin initialise test
admin create keyword name=fruit
admin create issue title='green apples' priority=bug keyword=fruit | is 1
admin create issue title='brown bread' priority=wish | is 2
admin set issue2 status=resolved
admin -s find issue keyword=1 | is 1
admin history issue2 | has status
sed -i 's/IssueClass(db, "issue",/& due=Date(), watchers=Multilink("user"),/' tracker/schema.py
admin set issue1 due=2030-01-01 watchers=admin
admin -s find issue watchers=1 | is 1
python -c 'from roundup import instance; db = instance.open("tracker").open("admin"); print(*db.indexer.search(["apple"], db.issue))' | is 1
admin export exported
