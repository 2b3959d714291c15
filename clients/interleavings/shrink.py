"""Reduces a difference to a small case with the same symptom."""

import re
from dataclasses import replace

from cases import SESSIONS, Step
from execute import CONFIRMATION
from judge import InvalidCase, accepting_rule, expected_events, find_mismatch, outcome_class

ATTEMPTS_MAX = 200
# An attempt confirms a wait only briefly. The result is checked again with the full time.
BRIEF_CONFIRMATION = 0.01

# Clauses that a statement is still valid without.
OPTIONAL_CLAUSES = (
    r" isolation level repeatable read",
    r" returning [\w.*, ]+$",
    r" nowait| skip locked",
    r" limit \d",
    r" on update (cascade|restrict|no action|set null|set default)",
    r" on delete (cascade|restrict|no action|set null|set default)",
    r" deferrable( initially deferred)?",
    r" partition by \w+ \(id\)",
)


def shrink(mismatch, postgres, tested, layout):
    """Returns a smaller difference, or the same one if no smaller case shows the symptom."""
    # Most differences do not depend on the layout, so the first pass checks only its result.
    for is_strict in (False, True):
        shrinker = Shrinker(mismatch, postgres, tested, layout, is_strict)
        shrinker.reduce()
        result = shrinker.check(shrinker.case, is_strict=True)
        if result:
            return result
    return mismatch


class Shrinker:
    """Holds the smallest case so far."""

    def __init__(self, mismatch, postgres, tested, layout, is_strict):
        self.postgres, self.tested, self.layout = postgres, tested, layout
        self.is_strict = is_strict
        self.symptom = mismatch.symptom()
        self.case = executed_part(mismatch)
        self.tried = set()

    def check(self, case, is_strict):
        """Returns the difference of a case, or None if it has none with the symptom."""
        try:
            expected = expected_events(case, self.postgres)
        except InvalidCase:
            return None
        confirmation = CONFIRMATION if is_strict else BRIEF_CONFIRMATION
        if not may_show(self.symptom, expected):
            return None
        mismatch = find_mismatch(case, expected, self.tested, self.layout, confirmation)
        if mismatch is None or mismatch.symptom() != self.symptom:
            return None
        if accepting_rule(mismatch, self.postgres if is_strict else None):
            return None
        return mismatch

    def attempt(self, **changes):
        """Applies changes to the case if the symptom stays. Returns whether it did."""
        case = replace(self.case, **changes)
        if case == self.case or case in self.tried or len(self.tried) >= ATTEMPTS_MAX:
            return False
        self.tried.add(case)
        if self.check(case, self.is_strict) is None:
            return False
        self.case = case
        return True

    def reduce(self):
        """Removes sessions, steps, parts of the schema, rows and clauses."""
        for name in SESSIONS:
            self.attempt(steps=tuple(step for step in self.case.steps if step.session != name))
        self.remove_unused_objects()
        self.remove_each("steps")
        self.remove_unused_objects()
        self.remove_each("setup")
        self.remove_clauses()
        self.remove_each("steps")
        self.remove_unused_objects()

    def remove_each(self, field):
        """Tries the case without each item of a field. Later items may need earlier ones."""
        for at in reversed(range(len(getattr(self.case, field)))):
            items = getattr(self.case, field)
            self.attempt(**{field: items[:at] + items[at + 1 :]})

    def remove_unused_objects(self):
        """Tries the case without the objects that no step names: all at once, then each one."""
        steps = " ".join(step.sql for step in self.case.steps)
        pattern = r"create (?:table|view|materialized view|function|sequence|type) (\w+)"
        names = re.findall(pattern, "\n".join(self.case.setup))
        unused = [name for name in names if name not in steps]
        if not unused or self.remove_objects(unused):
            return
        for name in reversed(unused):
            self.remove_objects([name])

    def remove_objects(self, names):
        mention = re.compile(rf"\b({'|'.join(names)})\b")
        return self.attempt(setup=tuple(sql for sql in self.case.setup if not mention.search(sql)))

    def remove_clauses(self):
        for clause in OPTIONAL_CLAUSES:
            self.attempt(setup=tuple(re.sub(clause, "", sql) for sql in self.case.setup))
            for at, step in enumerate(self.case.steps):
                steps = list(self.case.steps)
                steps[at] = Step(step.session, re.sub(clause, "", step.sql))
                self.attempt(steps=tuple(steps))


def may_show(symptom, expected):
    """Returns whether PostgreSQL's events contain the expected outcome of a symptom."""
    for event in expected:
        if any(outcome_class(outcome) == symptom[0] for outcome in event.outcomes.values()):
            return True
    return False


def executed_part(mismatch):
    """Returns the case with only the steps up to the difference, in the order of their run."""
    remaining = list(mismatch.case.steps)
    steps = []
    for event in mismatch.expected:
        if event.step in remaining:
            remaining.remove(event.step)
            steps.append(event.step)
    return replace(mismatch.case, steps=tuple(steps))
