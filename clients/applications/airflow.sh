# Airflow: creates its tables, runs a DAG with mapped tasks, and deletes the records of that run.
install_from pypi apache-airflow==3.3.2 psycopg2-binary==2.9.11 asyncpg==0.31.0

export AIRFLOW_HOME=$PWD AIRFLOW__CORE__LOAD_EXAMPLES=false AIRFLOW__DATABASE__SQL_ALCHEMY_CONN=${DATABASE_URL/postgresql/postgresql+psycopg2}
mkdir dags
cat >dags/sums.py <<'END'
from airflow.sdk import DAG, task


@task
def square(n):
    return n * n


@task
def total(squares):
    return sum(squares)


with DAG("sums"):
    total(square.expand(n=[1, 2, 3]))
END

airflow db migrate
airflow dags test sums
sql -c 'SELECT state FROM dag_run' -c "SELECT value FROM xcom WHERE task_id = 'total'" | is success 14
sql -c 'SELECT task_id, state, count(*) FROM task_instance GROUP BY 1, 2 ORDER BY 1' | is 'square|success|3' 'total|success|1'

airflow db clean --yes --clean-before-timestamp 2100-01-01
sql -c 'SELECT count(*) FROM task_instance' | is 0
