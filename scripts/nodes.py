"""Gets real nodes from scripts/launcher.sh and sends them SQL, for the suites in Python. SHARDFORGE_BIN names the program."""

import contextlib
import glob
import itertools
import json
import os
import pathlib
import runpy
import shutil
import socket
import subprocess
import tempfile
import threading
import time

BIN = os.path.abspath(os.environ["SHARDFORGE_BIN"])
Connection = runpy.run_path(str(pathlib.Path(__file__).with_name("slt-answers.py")))["Connection"]
# Above the ports of the launcher, and below those that the system assigns.
PORTS = itertools.count(30_000 + os.getpid() % 100 * 25)
socket.setdefaulttimeout(600)
os.umask(0o077)


def free_port():
    return next(port for port in PORTS if socket.socket().connect_ex(("127.0.0.1", port)))


def command(*arguments, code=0, program=BIN, timeout=900, **options):
    """Runs a program and returns its output. Fails for another exit code than `code`, unless that is None."""
    done = subprocess.run([program, *map(str, arguments)], capture_output=True, text=True, timeout=timeout, **options)
    assert code in (None, done.returncode), done
    return done.stdout + done.stderr


def until(condition, limit=90):
    """Returns the seconds until a condition holds."""
    began = time.monotonic()
    while not condition():
        assert time.monotonic() - began < limit, "the condition does not hold in time"
        time.sleep(0.01)
    return time.monotonic() - began


class Node:
    """A node of the launcher. Changes of `flags` take effect at its next start."""

    def __init__(self, request, described):
        self.request, self.port = request, int(described["sql"].split(":")[1])
        self.number, self.peer, self.api, self.url, self.flags = (described[key] for key in ("id", "peer", "api", "url", "flags"))
        self.data, self.file, self.errors = (pathlib.Path(described[key]) for key in ("data", "config", "log"))

    def set(self, **fields):
        self.request("set", node=self.number, flags=list(map(str, self.flags)), **fields)

    def start(self, **fields):
        self.set(**fields)
        self.request("start", node=self.number)

    def stop(self, signal=15):
        """Returns the exit code. With the signal None it only waits."""
        return self.request("wait", node=self.number, signal=signal)

    def log(self):
        return self.errors.read_text()

    def connect(self, database="postgres"):
        return Connection(database, self.port)

    def ask(self, sql, database="postgres"):
        """Returns the answer or the error."""
        try:
            return self.connect(database).answer(sql).strip()
        except (OSError, SystemExit) as error:
            return f"ERROR {error}"

    def sql(self, sql, database="postgres"):
        answer = self.ask(sql, database)
        assert "ERROR" not in answer, answer
        return answer

    def pgbench(self, *arguments, **options):
        return command("-h", "127.0.0.1", "-p", self.port, "-U", "postgres", *arguments, "postgres", program="pgbench", **options)

    def ready(self):
        until(lambda: self.ask("select 1") == "1")


@contextlib.contextmanager
def prepared(count, settings=""):
    """Nodes that are not started yet. Their logs are printed if the block fails."""
    script, lock = pathlib.Path(__file__).with_name("launcher.sh"), threading.Lock()
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    # In its own session the launcher survives Ctrl-C, and removes the nodes when its input closes.
    with subprocess.Popen([script, str(count)], env=os.environ | {"SHARDFORGE_BIN": BIN}, start_new_session=True, **pipes) as launcher:
        def request(action, **fields):
            with lock:
                print(json.dumps({"do": action, **fields}), file=launcher.stdin, flush=True)
                return json.loads(launcher.stdout.readline())

        nodes = [Node(request, described) for described in request("describe")]
        for node in nodes:
            node.file.write_text(node.file.read_text() + settings)
        try:
            yield nodes
        except Exception:
            request("logs")
            raise


@contextlib.contextmanager
def cluster(count, settings="", before=lambda node: None):
    """Running nodes without passwords."""
    with prepared(count, settings) as nodes:
        for node in nodes:
            node.flags.append("--insecure")
            before(node)
            node.set()
        nodes[0].request("found")
        for node in nodes:
            node.ready()
        yield nodes


@contextlib.contextmanager
def postgres_server(options, prepare=None, variables={}):
    """Yields the port of a new PostgreSQL server. Its log is printed if the block fails.

    `prepare` gets the port first. The server is then restarted with further environment `variables`.
    """
    programs = os.environ.get("POSTGRES_BIN") or next(iter(glob.glob("/usr/lib/postgresql/15/bin") + glob.glob("/usr/lib/postgresql/*/bin")))
    with tempfile.TemporaryDirectory() as folder:
        owner, port = {"cwd": folder}, free_port()
        if os.getuid() == 0:
            shutil.chown(folder, "postgres")
            owner["user"] = "postgres"
        command("-D", "data", "-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C.UTF-8", program=f"{programs}/initdb", **owner)
        options += f" -p {port} -k {folder} -c listen_addresses=127.0.0.1"
        command("-D", "data", "-l", "log", "-o", options, "-w", "start", program=f"{programs}/pg_ctl", **owner)
        try:
            if prepare:
                prepare(port)
                command("-D", "data", "-l", "log", "-w", "restart", program=f"{programs}/pg_ctl", env=os.environ | variables, **owner)
            yield port
        except Exception:
            print(pathlib.Path(folder, "log").read_text()[-2000:])
            raise
        finally:
            command("-D", "data", "-m", "immediate", "stop", program=f"{programs}/pg_ctl", **owner)
