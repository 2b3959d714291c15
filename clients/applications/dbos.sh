# DBOS: runs its migrations, and durable workflows with a queue, messages, events and a fork.
install_from pypi dbos==3.4.0

cat >flows.py <<'END'
import os

from dbos import DBOS

DBOS(config={"name": "shop", "system_database_url": os.environ["DATABASE_URL"]})


@DBOS.step()
def times(a, b):
    return a * b


@DBOS.workflow()
def square(n):
    return times(n, n)


@DBOS.workflow()
def total():
    DBOS.set_event("state", "ready")
    return sum(own.get_result() for own in [queue.enqueue(square, n) for n in DBOS.recv()])


DBOS.launch()
queue = DBOS.register_queue("squares", worker_concurrency=2)
run = DBOS.start_workflow(total)
assert DBOS.get_event(run.workflow_id, "state") == "ready"
DBOS.send(run.workflow_id, [1, 2, 3])
assert run.get_result() == 14
assert len(DBOS.list_workflows(status="SUCCESS")) == 4
assert DBOS.fork_workflow(run.workflow_id, 4).get_result() == 14
DBOS.destroy()
END
timeout 120 python flows.py 2>&1 | tee server.log
log_lacks 'ERROR|Traceback'
