"""Compares a server with PostgreSQL. `RULES` lists all reasons to accept another outcome."""

import re
from dataclasses import dataclass

from cases import DISCONNECTED, HANGS, WAITS, Case, Event, has_deadlock, sqlstate
from execute import CONFIRMATION, SETUP_STEP
from layouts import ALTERNATIVES, DEFAULT


class InvalidCase(Exception):
    """PostgreSQL cannot run the case."""


@dataclass(frozen=True)
class Mismatch:
    """PostgreSQL's events up to the first one that the tested server does not repeat."""

    case: Case
    expected: list[Event]
    actual: Event

    def session(self):
        """Returns a session with different outcomes. Prefers that of the last step."""
        wanted, found = self.expected[-1].outcomes, self.actual.outcomes
        names = [self.actual.step.session, *sorted(wanted)]
        return next(name for name in names if wanted.get(name) != found.get(name))

    def statement(self):
        """Returns the statement with different outcomes."""
        steps = [event.step for event in self.expected[:-1]] + [self.actual.step]
        return [step.sql for step in steps if step.session == self.session()][-1]

    def symptom(self):
        """Returns the classes of the expected and of the actual outcome."""
        wanted = self.expected[-1].outcomes.get(self.session(), ())
        return outcome_class(wanted), outcome_class(self.actual.outcomes[self.session()])

    def is_failure(self):
        """Returns whether the tested server has an outcome that is never legal."""
        for outcome in self.actual.outcomes.values():
            if outcome in (HANGS, DISCONNECTED) or outcome_class(outcome).startswith("XX"):
                return True
        return self.actual.step == SETUP_STEP


def outcome_class(outcome):
    """Returns an outcome without its rows and command tag."""
    if outcome in (WAITS, HANGS, DISCONNECTED):
        return outcome[0]
    return sqlstate(outcome) or "succeeds"


def other_victim(mismatch, _postgres):
    """Both servers report a deadlock in this step.

    PostgreSQL ends the session whose timer expires first, so each one in the cycle is legal.
    """
    return has_deadlock(mismatch.expected[-1].outcomes) and has_deadlock(mismatch.actual.outcomes)


def race_of_waiters(mismatch, _postgres):
    """This step or an earlier one may have woken two waiting sessions.

    They then run at the same time, and the operating system decides which one gets a row first.
    """
    return any(may_wake_two(event) for event in mismatch.expected)


def may_wake_two(event):
    """Returns whether two sessions waited before a step that may have released locks."""
    if len(event.outcomes) < 3:
        return False
    others = [outcome for name, outcome in event.outcomes.items() if name != event.step.session]
    has_ended_wait = any(outcome != WAITS for outcome in others)
    has_failed = sqlstate(event.outcomes[event.step.session]) is not None
    return has_ended_wait or has_failed or event.step.sql.startswith(("commit", "rollback"))


def hidden_row(mismatch, _postgres):
    """DO UPDATE through a view gives 55000, because the view hides the conflicting row.

    PostgreSQL 18.6 updates that row, also for a role that may only use the view.
    """
    statement = mismatch.statement()
    code = str(mismatch.case) if "routine()" in statement else statement
    is_upsert = re.search(r"insert into \w+_view .* do update", code)
    return bool(is_upsert) and mismatch.symptom()[1] == "55000"


def replaced_storage(mismatch, _postgres):
    """The session is at REPEATABLE READ, and another one has truncated or rewritten a table since.

    PostgreSQL then shows that table as empty. Its manual admits that this breaks the snapshot.
    """
    session = mismatch.session()
    steps = [event.step for event in mismatch.expected]
    starts = [step.sql for step in steps if step.session == session and step.sql.startswith("begin")]
    rewrites = (step for step in steps if re.search(r"truncate | type bigint", step.sql))
    is_fixed = bool(starts) and "repeatable read" in starts[-1]
    return is_fixed and any(step.session != session for step in rewrites)


def plan_or_row_order(mismatch, postgres):
    """PostgreSQL itself has another outcome up to this step in one of `layouts.ALTERNATIVES`.

    SQL does not define the order in which a statement visits rows. That order decides which rows
    a waiting statement has locked, and which of two errors occurs.
    """
    if postgres is None:
        return False
    runs = (postgres.run(mismatch.case, layout, mismatch.expected) for layout in ALTERNATIVES)
    return any(depends_on_layout(events, mismatch.expected) for events in runs)


def depends_on_layout(events, expected):
    """Returns whether the events of another layout differ. One whose setup fails shows nothing."""
    return events != expected and events[-1].step != SETUP_STEP


# If a rule applies, the outcome is accepted and the rest of the case is not compared.
RULES = (other_victim, race_of_waiters, hidden_row, replaced_storage, plan_or_row_order)


def accepting_rule(mismatch, postgres):
    """Returns the name of the rule that accepts a mismatch, or None for a difference.

    If `postgres` is None, other layouts are not tried.
    """
    if mismatch.is_failure():
        return None
    return next((rule.__name__ for rule in RULES if rule(mismatch, postgres)), None)


def expected_events(case, postgres):
    """Returns PostgreSQL's events. Raises InvalidCase if the setup fails or a step hangs."""
    events = postgres.run(case)
    if not events:
        raise InvalidCase("the case has no steps")
    last = events[-1]
    if last.step == SETUP_STEP or {HANGS, DISCONNECTED}.intersection(last.outcomes.values()):
        raise InvalidCase(f"{last.step}: {last.outcomes}")
    return events


def stable_events(case, postgres):
    """Returns PostgreSQL's events before the first one that depends on the layout."""
    events = expected_events(case, postgres)
    for layout in ALTERNATIVES:
        other = postgres.run(case, layout, events)
        if depends_on_layout(other, events):
            events = events[: len(other) - 1]
        if not events:
            break
    return events


def find_mismatch(case, expected, tested, layout=DEFAULT, confirmation=CONFIRMATION):
    """Runs a case on the tested server. Returns None if it has the expected events."""
    if not expected:
        return None
    actual = tested.run(case, layout, expected, confirmation)
    if actual == expected:
        return None
    return Mismatch(case, expected[: len(actual)], actual[-1])
