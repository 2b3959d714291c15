# Kinto: runs its migrations, and stores, filters, shares and deletes records with their history.
install_from pypi kinto==26.5.0 SQLAlchemy==2.0.44 zope.sqlalchemy==4.1 psycopg2-binary==2.9.11

cat >kinto.ini <<END
[server:main]
use = egg:waitress#main
listen = 127.0.0.1:$http_port
[app:main]
use = egg:kinto
multiauth.policies = basicauth
kinto.userid_hmac_secret = test
kinto.includes = kinto.plugins.history
END
for part in storage cache permission; do
    printf '%s\n' "kinto.${part}_backend = kinto.core.$part.postgresql" "kinto.${part}_url = $DATABASE_URL" >>kinto.ini
done
kinto migrate --ini kinto.ini
serve v1/__heartbeat__ kinto start --ini kinto.ini

api() { http "v1/buckets/shop$1" -u ann:test "${@:2}" || { cat server.log >&2; return 1; }; }
api '' -X PUT
api /collections/fruit -X PUT
records=/collections/fruit/records
api $records/apple -X PUT --json '{"data": {"price": 3, "tags": ["green"]}, "permissions": {"read": ["system.Everyone"]}}'
api $records/plum -X PUT --json '{"data": {"price": 5, "tags": ["blue"]}}'
api $records/plum -X PATCH --json '{"data": {"price": 12}}'
api "$records?_sort=-price" | has 'plum.*apple'
api "$records?min_price=4&contains_any_tags=[\"blue\"]" -I | has '^Total-Objects: 1'
http "v1/buckets/shop$records" -I | has '^Total-Objects: 1'
api "$records?lt_price=4" -X DELETE
api "$records?_since=0" | has '"deleted": ?true'
api '/history?action=update' | has plum
api '' -X DELETE
log_lacks Traceback
