# Trac: creates a project, changes a ticket, and serves its reports, search, timeline and wiki.
install_from pypi Trac==1.6 setuptools==80.9.0 psycopg2-binary==2.9.11

trac-admin project initenv Shop "${DATABASE_URL/postgresql/postgres}?schema=trac"
python - <<'END'
from trac.env import Environment
from trac.ticket.model import Ticket

ticket = Ticket(Environment("project"))
ticket.populate({"summary": "green apples", "reporter": "ann", "status": "new", "milestone": "milestone1"})
ticket.insert()
ticket["priority"] = "blocker"
ticket.save_changes("bob", "too sour")
END
trac-admin project milestone rename milestone1 harvest
serve wiki tracd --single-env --hostname 127.0.0.1 --port "$http_port" project
for page in report/{1,2,3,6,8} 'query?milestone=harvest' 'search?q=sour' timeline ticket/1; do http "$page" | has 'green apples'; done
http roadmap | has harvest
trac-admin project hotcopy copy
