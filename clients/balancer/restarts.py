"""An application with psycopg's pool gets no error while each node behind HAProxy restarts. It repeats no transaction.

The configurations of HAProxy and of the nodes are those of the guide.
"""

import collections
import concurrent.futures
import logging
import pathlib
import re
import socket
import subprocess
import threading
import time

import psycopg
import psycopg_pool

import nodes

GUIDE = (pathlib.Path(__file__).resolve().parents[2] / "docs/guides/deploy.md").read_text()
# For each thread of the application, its pauses: after it has borrowed a connection, within its transaction, and after that.
PAUSES = [(0, 0, 0.02)] * 3 + [(0.1, 0, 0)] * 4 + [(0, 0.05, 0), (0, 2, 0), (0, 0, 1.5)]
# The pool warns about each connection that it replaces.
logging.getLogger("psycopg.pool").setLevel(logging.ERROR)


def block(language):
    return re.search(rf"^```{language}\n(.*?)^```", GUIDE, re.M | re.S)[1]


class Application:
    def __init__(self, port):
        url, check = f"postgresql://postgres@127.0.0.1:{port}/postgres", psycopg_pool.ConnectionPool.check_connection
        self.pool = psycopg_pool.ConnectionPool(url, min_size=len(PAUSES) + 3, check=check, open=True)
        self.stop, self.commits, self.errors, self.longest = threading.Event(), [0] * len(PAUSES), [], 0

    def work(self, thread):
        before, within, after = PAUSES[thread]
        while not self.stop.wait(after):
            began = time.monotonic()
            try:
                with self.pool.connection() as connection:
                    time.sleep(before)
                    connection.execute("update counters set n = n + 1 where thread = %s", [thread])
                    time.sleep(within)
                    connection.execute("insert into events values (gen_random_uuid(), %s)", [thread])
                self.commits[thread] += 1
            except psycopg.Error as error:
                self.errors.append(f"{error.sqlstate} {error}")
            self.longest = max(self.longest, time.monotonic() - began - before - within)

    def wait_for_progress(self):
        before = list(self.commits)
        nodes.until(lambda: all(old < new for old, new in zip(before, self.commits)))


def is_up(control, node):
    """Whether HAProxy sends new connections to a node."""
    with socket.socket(socket.AF_UNIX) as stream:
        if stream.connect_ex(str(control)):
            return False
        stream.sendall(b"show stat\n")
        return any(f",n{node.number}," in line and ",UP," in line for line in stream.makefile())


def restart_all(cluster, application, control):
    for node in cluster:
        application.wait_for_progress()
        clients = "select count(*) - 1 from pg_stat_activity where pid >> 20 = pg_backend_pid() >> 20"
        assert 0 < int(node.sql(clients)), f"n{node.number} has no connection of the pool"
        assert node.stop() == 0
        node.start()
        nodes.until(lambda: is_up(control, node))
    application.wait_for_progress()


def main():
    port, health = nodes.free_port(), {number: nodes.free_port() for number in (1, 2, 3)}

    def configure(node):
        node.file.write_text(f'monitoring.http_address = "127.0.0.1:{health[node.number]}"\n{block("toml")}')
        node.flags += ["--api-addr", "off"]

    with nodes.cluster(3, before=configure) as cluster:
        first = cluster[0]
        first.sql("create table counters (thread int primary key, n int); create table events (id uuid primary key, thread int)")
        first.sql(f"insert into counters select generate_series(0, {len(PAUSES) - 1}), 0")
        file, control = first.data.with_name("haproxy.cfg"), first.data.with_name("haproxy.sock")
        text = block("haproxy").replace(":6432", f":{port}")
        for node in cluster:
            text = text.replace(f"127.0.0.{node.number}:5432 check port 9090", f"127.0.0.1:{node.port} check port {health[node.number]}")
        file.write_text(f"global\n    stats socket {control}\n{text}")

        with subprocess.Popen(["haproxy", "-q", "-db", "-f", file]) as balancer, concurrent.futures.ThreadPoolExecutor(len(PAUSES)) as threads:
            application = Application(port)
            try:
                application.pool.wait()
                working = threads.map(application.work, range(len(PAUSES)))
                restart_all(cluster, application, control)
                application.stop.set()
                list(working)
            finally:
                application.stop.set()
                application.pool.close()
                balancer.terminate()

        commits, lost = sum(application.commits), application.pool.get_stats().get("connections_lost", 0)
        print(f"{commits} commits, {len(application.errors)} errors, {lost} connections replaced, longest wait {application.longest:.1f} s")
        assert not application.errors, collections.Counter(application.errors)
        assert first.sql("select sum(n) from counters") == first.sql("select count(*) from events") == str(commits)


main()
