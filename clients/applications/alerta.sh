# Alerta: creates its schema, correlates and acknowledges alerts, and computes its reports.
install_from pypi alerta-server==9.1.0 psycopg2-binary==2.9.11
serve management/gtg alertad run --port "$http_port"

api() { http "$@" || { cat server.log >&2; return 1; }; }
alert() { api alert --json '{"resource": "web", "event": "down", "environment": "Production", "service": ["shop"], "tags": ["eu"], "attributes": {"rack": "7"}, "severity": "'"$1"'"}'; }
id=$(alert minor | field '["id"]')
alert minor | field '["alert"]["duplicateCount"]' | is 1
alert major | field '["alert"]["previousSeverity"]' | is minor
api "alert/$id/action" -X PUT --json '{"action": "ack"}'
api "alert/$id/tag" -X PUT --json '{"tags": ["night"]}'
api "alert/$id/note" -X PUT --json '{"text": "seen"}'
api 'alerts?status=ack&q=resource:web' | field '["total"]' | is 1
api alerts/history | has minor major ack
for report in alerts/top10/{count,flapping,standing} services alerts/tags environments; do api "$report" | has Production; done
api heartbeat --json '{"origin": "web"}'
api management/housekeeping
api "alert/$id" -X DELETE
log_lacks Traceback
