"""A case, the events of its run, and the text of a case file."""

from dataclasses import dataclass
from typing import NamedTuple

SESSIONS = ("A", "B", "C")

# The outcome of a step is a tuple of lines: rows and a command tag, an error, or one of these.
WAITS = ("waits",)
HANGS = ("hangs",)
DISCONNECTED = ("disconnected",)


class Step(NamedTuple):
    """One statement of a session."""

    session: str
    sql: str

    def __str__(self):
        return f"{self.session}: {self.sql}"


class Event(NamedTuple):
    """A step, and the outcomes of its own session and of each session that waited before it."""

    step: Step
    outcomes: dict[str, tuple[str, ...]]


@dataclass(frozen=True)
class Case:
    """The statements that create a schema with its rows, and the steps in their order."""

    setup: tuple[str, ...]
    steps: tuple[Step, ...]

    def __str__(self):
        lines = [f"setup: {sql}" for sql in self.setup]
        lines += [str(step) for step in self.steps]
        return "\n".join(lines)


def parse_case(text):
    """Returns the case of a case file. Raises ValueError for a line with an unknown label."""
    setup, steps = [], []
    for line in text.splitlines():
        line = line.strip()
        if not line or line.startswith("#"):
            continue
        label, _, sql = line.partition(": ")
        if label == "setup":
            setup.append(sql)
        elif label in SESSIONS:
            steps.append(Step(label, sql))
        else:
            raise ValueError(f"not a line of a case: {line}")
    return Case(tuple(setup), tuple(steps))


def sqlstate(outcome):
    """Returns the code of an error, or None for any other outcome."""
    if outcome and outcome[0].startswith("ERROR "):
        return outcome[0].removeprefix("ERROR ")
    return None


def has_deadlock(outcomes):
    """Returns whether one of the outcomes of an event is the error for a deadlock."""
    return any(sqlstate(outcome) == "40P01" for outcome in outcomes.values())
