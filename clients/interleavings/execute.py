"""Runs a case on one server, and records the outcomes after each step."""

import re
import select
import time

from cases import DISCONNECTED, HANGS, SESSIONS, WAITS, Event, Step, has_deadlock, sqlstate
from layouts import DEFAULT, LOAD_BOUNDS
from wire import Connection, QueryFailed

# Seconds after which a step that neither ends nor waits for a lock counts as a hang.
HANG_TIMEOUT = 5.0
# Seconds for which the views must show an unexpected wait. A server may release locks shortly
# after its answer, and ShardForge does not show the blockers of each kind of wait.
CONFIRMATION = 0.1
# Seconds in which the locks of an ended transaction are released at other nodes: decision 1350.
RELEASE_TIME = 0.02
# The confirmation for a step with a deadlock in PostgreSQL. The views may omit a part of the cycle.
DEADLOCK_DETECTION = 1.0
# Seconds between two looks at the views. The pause doubles from the first value to the second.
POLL_MIN, POLL_MAX = 0.001, 0.016

SETUP_STEP = Step("A", "-- setup")


class Server:
    """A server with a connection for each session. The sessions use the ports in turn."""

    def __init__(self, ports, settings=()):
        self.settings = [f"set {setting}" for setting in settings]
        # A session's own node shows its wait at once. Other nodes show it later.
        self.monitors = {port: Connection(port) for port in ports}
        self.admin = self.monitors[ports[0]]
        self.sessions = {}
        for number, name in enumerate(SESSIONS):
            self.sessions[name] = Connection(ports[number % len(ports)])
        self.admin.query("create schema extensions; create extension btree_gist schema extensions")

    def run(self, case, layout=DEFAULT, expected=None, confirmation=CONFIRMATION):
        """Returns the events of a case.

        With `expected` events, the run ends after the last of them or at the first other event.
        """
        self.reset(layout)
        try:
            for query in layout.setup_queries(case.setup):
                self.admin.query(query)
        except QueryFailed as error:
            return [Event(SETUP_STEP, {"A": (str(error),)})]
        if layout.is_warm:
            for connection in self.sessions.values():
                connection.query(LOAD_BOUNDS)

        remaining = list(case.steps) + closing_steps(case)
        final_reads = [Step("A", f"table {name}") for name in table_names(case)]
        running = {}
        events = []
        for number in range(len(remaining) + len(final_reads)):
            # The step of a waiting session is postponed until the wait has ended.
            queue = remaining or final_reads
            step = next(step for step in queue if step.session not in running)
            queue.remove(step)
            if len(self.monitors) > 1 and re.search("nowait|skip locked", step.sql):
                time.sleep(RELEASE_TIME)
            self.sessions[step.session].send(step.sql)
            running[step.session] = step.sql
            wanted = expected[number].outcomes if expected else None
            outcomes = self.settle(running, wanted, confirmation)
            events.append(Event(step, outcomes))
            if HANGS in outcomes.values() or DISCONNECTED in outcomes.values():
                break
            if expected and (outcomes != wanted or len(events) == len(expected)):
                break
        return events

    def reset(self, layout):
        """Ends the transactions of the last run, and empties the schema."""
        for name, connection in self.sessions.items():
            if connection.is_busy or connection.is_closed:
                self.admin.query(f"select pg_terminate_backend({connection.pid})")
                connection.close()
                self.sessions[name] = Connection(connection.port)
        statements = ["rollback", "reset session authorization", "reset role", "reset all"]
        statements += ["close all", "deallocate all", "select pg_advisory_unlock_all()"]
        statements += self.settings + layout.settings()
        for connection in self.sessions.values():
            connection.query("; ".join(statements))
        self.admin.query("drop schema public cascade; create schema public")

    def settle(self, running, wanted, confirmation):
        """Returns the outcomes when each running statement has ended or waits for a lock.

        Removes the ended statements from `running`.
        """
        if wanted and has_deadlock(wanted):
            confirmation = DEADLOCK_DETECTION
        outcomes = {}
        deadline = time.monotonic() + HANG_TIMEOUT
        # A look at the views takes time from the server. An answer ends the pause at once.
        pause = POLL_MAX if wanted and WAITS not in wanted.values() else POLL_MIN
        last_waits, last_change = None, 0.0
        while running and time.monotonic() < deadline:
            if self.collect(running, outcomes, pause):
                last_waits = None
                continue
            waits = {name: self.blockers(name) for name in running}
            is_repeated = waits == last_waits
            if not is_repeated:
                last_waits, last_change = waits, time.monotonic()
            if None in waits.values() or has_cycle(waits):
                pause = min(2 * pause, POLL_MAX)
                continue
            # The sessions are not read at one moment, so only two equal looks count.
            if not is_repeated:
                pause = POLL_MIN
                continue
            is_expected = wanted is None or all(wanted.get(name) == WAITS for name in running)
            is_confirmed = wanted is not None and time.monotonic() - last_change > confirmation
            if (is_expected and all(waits.values())) or is_confirmed:
                return outcomes | dict.fromkeys(running, WAITS)
            pause = min(2 * pause, POLL_MAX)
        return outcomes | dict.fromkeys(running, HANGS)

    def collect(self, running, outcomes, timeout):
        """Moves answered statements from `running` to `outcomes`. Returns whether data arrived."""
        names = {self.sessions[name]: name for name in running}
        readable = select.select(list(names), [], [], timeout)[0]
        for connection in readable:
            outcome = connection.receive()
            if outcome is not None:
                name = names[connection]
                outcomes[name] = normalize(running.pop(name), outcome)
        return bool(readable)

    def blockers(self, name):
        """Returns the sessions that block a session, or None if it does not wait for a lock."""
        connection = self.sessions[name]
        monitor = self.monitors[connection.port]
        row = monitor.query(f"select pg_blocking_pids({connection.pid})")[0]
        pids = [int(pid) for pid in re.findall(r"\d+", row)]
        found = [other for other in SESSIONS if self.sessions[other].pid in pids]
        if found:
            return found
        row = monitor.query(
            f"select wait_event_type from pg_stat_activity where pid = {connection.pid}"
        )[0]
        return [] if row == "Lock" else None


def closing_steps(case):
    """Returns the steps that release all locks of the sessions, so that each wait ends."""
    names = sorted({step.session for step in case.steps})
    steps = [Step(name, "rollback") for name in names]
    if "advisory" in str(case):
        steps += [Step(name, "select pg_advisory_unlock_all()") for name in names]
    return steps


def table_names(case):
    """Returns the tables that the setup creates, including partitions."""
    return re.findall(r"create table (\w+)", "\n".join(case.setup))


def has_cycle(waits):
    """Returns whether the sessions, given with their blockers, are in a deadlock."""
    stuck = set(waits)
    for _ in waits:
        stuck = {name for name in stuck if stuck.intersection(waits[name])}
    return bool(stuck)


def normalize(sql, outcome):
    """Returns an outcome with its rows sorted, unless the statement defines their order."""
    is_ordered = sql.startswith(("fetch", "\\execute")) or (sql.startswith("select") and "order by" in sql)
    if is_ordered or sqlstate(outcome):
        return outcome
    return (*sorted(outcome[:-1]), *outcome[-1:])
