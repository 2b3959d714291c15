"""Prints differences, and groups those that look alike."""

import re
from collections import Counter, defaultdict

from cases import WAITS

SEEDS_SHOWN = 8

# The first pattern that matches gives the kind of a statement. Otherwise its first word does.
STATEMENT_KINDS = (
    (r"^do |^select routine", "routine"),
    (r"^with ", "write in WITH"),
    (r"current of", "write at a cursor"),
    (r"^insert .* do nothing", "insert or nothing"),
    (r"^insert .* do update", "upsert"),
    (r"^select .* for (update|no key update|share|key share)", "locking read"),
    (r"^select .*advisory", "advisory lock"),
    (r"^(create|alter|drop|refresh|comment|analyze|reindex) ", "schema change"),
    (r"^table ", "final table"),
)


def statement_kind(sql):
    for pattern, kind in STATEMENT_KINDS:
        if re.search(pattern, sql):
            return kind
    return sql.split()[0]


def headline(mismatch):
    """Returns one line with the kind of the statement and both outcomes."""
    expected, actual = mismatch.symptom()
    if expected == actual:
        actual = "has another result"
    return f"{statement_kind(mismatch.statement())}: PostgreSQL {expected}, tested {actual}"


def shape(mismatch):
    """Returns a value that is equal for cases with the same kinds of steps and the same symptom."""
    kinds = defaultdict(list)
    for step in mismatch.case.steps:
        kinds[step.session].append(statement_kind(step.sql))
    return headline(mismatch), tuple(sorted(tuple(session) for session in kinds.values()))


def describe(mismatch):
    """Returns a case file with the outcomes as comments. It ends at the difference."""
    lines = [f"setup: {sql}" for sql in mismatch.case.setup]
    for event in mismatch.expected[:-1]:
        is_added = event.step not in mismatch.case.steps
        if is_added and len(event.outcomes) == 1:
            continue
        lines.append(str(event.step))
        if not event.step.sql.startswith(("begin", "savepoint")):
            lines.append(f"    # {describe_outcomes(event)}")
    lines.append(str(mismatch.actual.step))
    lines.append(f"    # PostgreSQL: {describe_outcomes(mismatch.expected[-1])}")
    lines.append(f"    # tested:     {describe_outcomes(mismatch.actual)}")
    return "\n".join(lines)


def describe_outcomes(event):
    parts = []
    for name, outcome in sorted(event.outcomes.items()):
        separator = " " if outcome == WAITS else ": "
        parts.append(name + separator + ", ".join(outcome))
    return "; ".join(parts)


class Report:
    """Counts the results of all cases."""

    def __init__(self):
        self.total = 0
        self.with_waits = 0
        self.accepted = Counter()
        # The names of all differing cases by headline, and the shrunk cases by shape.
        self.differences = defaultdict(list)
        self.groups = defaultdict(list)

    def count(self, events):
        self.total += 1
        if any(WAITS in event.outcomes.values() for event in events):
            self.with_waits += 1

    def print(self, seconds):
        for group in sorted(self.groups.values(), key=len, reverse=True):
            name, smallest = min(group, key=lambda entry: len(str(entry[1].case)))
            names = [entry[0] for entry in group]
            print(f"# {headline(smallest)}")
            print(f"# {len(group)} of this shape: {list_names(names)}. This is {name}.")
            print(describe(smallest), end="\n\n")
        for line, names in sorted(self.differences.items(), key=lambda item: -len(item[1])):
            print(f"{len(names):6}  {line}  ({list_names(names)})")
        different = sum(len(names) for names in self.differences.values())
        print(f"{self.total} cases in {seconds:.1f} s, {self.with_waits} with a wait")
        for rule, count in self.accepted.most_common():
            print(f"{count} accepted by the rule {rule}")
        print(f"{different} different")


def list_names(names):
    more = " ..." if len(names) > SEEDS_SHOWN else ""
    return " ".join(names[:SEEDS_SHOWN]) + more
