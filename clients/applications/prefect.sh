# Prefect: runs its migrations and a flow with a retried task, and reads the results through its API.
install_from pypi prefect==3.9.9

export PREFECT_HOME=$PWD PREFECT_API_URL=http://127.0.0.1:$http_port/api PREFECT_SERVER_ANALYTICS_ENABLED=false DO_NOT_TRACK=1
export PREFECT_SERVER_DATABASE_CONNECTION_URL=${DATABASE_URL/postgresql/postgresql+asyncpg} PREFECT_SERVER_DATABASE_TIMEOUT=60
serve api/ready prefect server start --port "$http_port" --no-ui

cat >sums.py <<'END'
import time

from prefect import flow, get_client, runtime, tags, task
from prefect.variables import Variable


@task(retries=1)
def square(n):
    assert n != 2 or runtime.task_run.run_count == 2, "the first attempt fails on purpose"
    return n * n


@flow
def total():
    return sum(square(n) for n in Variable.get("numbers"))


Variable.set("numbers", [1, 2, 3])
with tags("nightly"):
    assert total() == 14

# The server records the runs of tasks in the background.
with get_client(sync_client=True) as client:
    for _ in range(60):
        attempts = sorted(run.run_count for run in client.read_task_runs() if run.state and run.state.is_completed())
        if len(attempts) == 3:
            break
        time.sleep(1)
assert attempts == [1, 1, 2], attempts
END
python sums.py || { cat server.log; false; }
http api/flow_runs/filter --json '{"flow_runs": {"tags": {"all_": ["nightly"]}}}' | has '"state_type":"COMPLETED"'
http api/flow_runs/filter --json '{"flow_runs": {"tags": {"all_": ["weekly"]}}}' | has '^\[\]$'
log_lacks 'ERROR|Traceback'
