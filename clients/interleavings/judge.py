"""Compares a server with PostgreSQL. `RULES` lists all reasons to accept another outcome."""

import re
from dataclasses import dataclass, replace
from itertools import combinations

from cases import DISCONNECTED, HANGS, WAITS, Case, Event, Step, has_deadlock, sqlstate
from execute import CONFIRMATION, SETUP_STEP
from layouts import ALTERNATIVES, DEFAULT, LOCK_ALTERNATIVES, Layout
from wire import QueryFailed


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

    def statement_code(self):
        """As `statement`. A call of the routine becomes the text of the case."""
        return str(self.case) if "routine()" in self.statement() else self.statement()

    def code(self):
        """Returns the statements of all steps so far. A call of the routine becomes its text."""
        routine = " ".join(sql for sql in self.case.setup if "function routine()" in sql)
        steps = [event.step for event in self.expected]
        return [routine if "routine()" in step.sql else step.sql for step in steps]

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


def other_victim(mismatch, postgres):
    """Both servers report a deadlock: PostgreSQL in this step, or while the same sessions wait.

    PostgreSQL ends the session whose timer expires first, so each one in the cycle is legal.
    It waits for the holders of a shared row lock one by one, so it may see the cycle later.
    """
    if not has_deadlock(mismatch.actual.outcomes):
        return False
    last = len(mismatch.expected) - 1
    for event in postgres.run(mismatch.case)[last:] if postgres else mismatch.expected[last:]:
        if has_deadlock(event.outcomes):
            return True
        if event.outcomes.get(mismatch.session()) != WAITS:
            break
    return False


def avoided_deadlock(mismatch, postgres):
    """Only PostgreSQL deadlocks. It has the tested outcome if the waiting statement begins later.

    ShardForge takes the strongest lock of a table at once, and checks a batch of rows together.
    So a statement can wait with fewer locks. Its client cannot tell that from a slow network.
    """
    wanted, found = mismatch.expected[-1].outcomes, mismatch.actual.outcomes
    return has_deadlock(wanted) and not has_deadlock(found) and fits_later_start(mismatch, postgres)


def fits_later_start(mismatch, postgres):
    """Returns whether PostgreSQL has the tested outcome if a waiting statement begins later."""
    if postgres is None:
        return False
    *earlier, last = mismatch.expected
    found = mismatch.actual.outcomes
    steps = [event.step for event in earlier]
    for session in sorted(name for name in found if name != last.step.session):
        at = max(at for at, step in enumerate(steps) if step.session == session)
        postponed = (*steps[:at], *steps[at + 1 :], last.step, steps[at])
        events = postgres.run(replace(mismatch.case, steps=postponed))[len(steps) - 1 :]
        if events[0].step == last.step and events[0].outcomes | events[1].outcomes == found:
            return True
    return False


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
    is_upsert = re.search(r"insert into \w+_view .* do update", mismatch.statement_code())
    return bool(is_upsert) and mismatch.symptom()[1] == "55000"


def replaced_storage(mismatch, _postgres):
    """The session is at REPEATABLE READ, and another one has truncated or rewritten a table since.

    PostgreSQL then shows that table as empty. Its manual admits that this breaks the snapshot.
    """
    session = mismatch.session()
    steps = [event.step for event in mismatch.expected]
    starts = [step.sql for step in steps if step.session == session and step.sql.startswith("begin")]
    rewrites = (step for step, code in zip(steps, mismatch.code()) if re.search(r"truncate | type bigint", code))
    is_fixed = bool(starts) and "repeatable read" in starts[-1]
    return is_fixed and any(step.session != session for step in rewrites)


def two_rows_of_one_key(mismatch, postgres):
    """In PostgreSQL a session has seen two rows with one primary key up to this step.

    Its snapshot has a row that another session has deleted, and it has inserted that key again.
    """
    tables = re.findall(r"create table (\w+) \(id int primary key", str(mismatch.case))
    if postgres is None or not tables or "repeatable read" not in str(mismatch.case):
        return False
    steps = tuple(event.step for event in mismatch.expected)
    queries = [f"select id from {table} group by id having count(*) > 1" for table in tables]
    fixed = {step.session for step in steps if "repeatable read" in step.sql}
    for count, event in enumerate(mismatch.expected, start=1):
        for session in sorted(fixed.intersection(event.outcomes)):
            if outcome_class(event.outcomes[session]) != "succeeds":
                continue
            probe = Step(session, " union all ".join(queries))
            events = postgres.run(replace(mismatch.case, steps=(*steps[:count], probe)))
            outcome = next(event for event in events if event.step == probe).outcomes[session]
            if outcome[-1].startswith("SELECT") and len(outcome) > 1:
                return True
    return False


def stale_routine(mismatch, _postgres):
    """PostgreSQL gives 42804, because a routine has kept its plan when a column got a new type."""
    is_retyped = any("type bigint" in code for code in mismatch.code())
    return is_retyped and mismatch.symptom()[0] == "42804"


def waiting_key_share(mismatch, _postgres):
    """FOR KEY SHARE waits in PostgreSQL despite NOWAIT or SKIP LOCKED, and not in the other server.

    PostgreSQL ignores these clauses when it locks the later versions of an updated row.
    """
    is_impatient = re.search(r"for key share (nowait|skip locked)", mismatch.statement_code())
    updates = any(re.search(r"update|merge", code) for code in mismatch.code()[:-1])
    return bool(is_impatient) and updates and mismatch.symptom()[0] == "waits"


def order_within_with(mismatch, _postgres):
    """A statement has changed rows in WITH and in its main part, in tables that are connected.

    PostgreSQL's manual calls the order of these writes unpredictable. It shows in the outcome of the
    statement if the change in WITH has several rows, and later only if both parts write one table.
    """
    target = r"(?:insert into|update|delete from) (t\d)"
    pattern = rf"^with changed as \({target}(.*) returning id, v\) {target}"
    parts = re.search(pattern, mismatch.statement())
    if parts:
        connection = rf"(function on_|table ){parts[1]}.* (update|references) {parts[3]} "
        is_connected = parts[1] == parts[3] or re.search(connection, str(mismatch.case))
        return bool(is_connected) and ("waits" not in mismatch.symptom() or "), (" in parts[2])
    earlier = filter(None, (re.search(pattern, code) for code in mismatch.code()))
    return any(parts[1] == parts[3] and "on conflict" in parts[2] for parts in earlier)


def rewrite_of_referenced_table(mismatch, _postgres):
    """Only the tested server waits or deadlocks, and a referenced table gets a new type of a column.

    ShardForge then also locks the referring tables. It cannot rely on all nodes to answer.
    """
    referenced = set(re.findall(r"references (\w+)", str(mismatch.case)))
    retyped = re.findall(r"alter table (\w+) alter v type", " ".join(mismatch.code()))
    return mismatch.symptom()[1] in ("waits", "40P01") and not referenced.isdisjoint(retyped)


def has_locked_row(mismatch, postgres, table):
    """Returns whether a row of a table is locked against FOR SHARE in PostgreSQL after the last step."""
    if postgres is None:
        return False
    postgres.run(mismatch.case, DEFAULT, mismatch.expected)
    try:
        postgres.admin.query(f"set lock_timeout = '1s'; select from {table} for share nowait")
    except QueryFailed as error:
        return "55P03" in str(error)
    finally:
        postgres.admin.query("reset lock_timeout")
    return False


def phase_of_online_build(mismatch, postgres):
    """CREATE INDEX CONCURRENTLY waits for other sessions, and holds less meanwhile.

    ShardForge's build waits for locked rows, also for those that DO UPDATE has skipped, and first for transactions at REPEATABLE READ. Only
    then does its unique index reject duplicates. It waits for no snapshot at READ COMMITTED, and
    for no undone write. It holds no lock between its steps, as another node may continue it.
    """
    statements = {event.step.session: event.step.sql for event in mismatch.expected}
    outcomes = mismatch.expected[-1].outcomes
    builds = {name: sql for name, sql in statements.items() if "index concurrently" in sql}
    running = [sql for name, sql in builds.items() if name in outcomes]
    code = " ".join(mismatch.code())
    wanted, found = mismatch.symptom()
    if mismatch.session() not in builds:
        is_unique = any("unique" in sql for sql in running) and "repeatable read" in code
        return bool(running) and (wanted in ("waits", "55P03") or (is_unique and wanted == "23505"))
    if found == "waits":
        only_locks = re.search(r" for (no key )?update|do update set [^;]* where a\.", code)
        table = re.search(r"concurrently on (\w+)", builds[mismatch.session()])[1]
        return "repeatable read" in code or bool(only_locks) and has_locked_row(mismatch, postgres, table)
    has_snapshot = "declare c cursor" in code or "\\execute" in code or list(outcomes.values()).count(WAITS) > 1
    return wanted == "waits" and (has_snapshot or mismatch.code()[-1].startswith("rollback to"))


def futile_wait(mismatch, postgres):
    """The tested server fails at once. PostgreSQL waits, and then fails in the same way.

    That holds if the other transactions commit and if they roll back, so the wait decides nothing.
    """
    wanted, found = mismatch.symptom()
    session = mismatch.session()
    if postgres is None or wanted != "waits" or found in ("succeeds", "55P03", "40P01"):
        return False
    steps = tuple(event.step for event in mismatch.expected)
    others = sorted({step.session for step in steps} - {session})
    for end in ("commit", "rollback"):
        case = replace(mismatch.case, steps=steps + tuple(Step(name, end) for name in others))
        outcomes = (event.outcomes.get(session) for event in postgres.run(case)[len(steps):])
        outcome = next((outcome for outcome in outcomes if outcome != WAITS), None)
        if outcome is None or sqlstate(outcome) != found:
            return False
    return True


def later_row_first(mismatch, postgres):
    """PostgreSQL stops at an exclusion constraint or a deferrable key. Without that kind it has the tested outcome.

    ShardForge checks a batch of rows for one kind of constraint after the other.
    """
    wanted, found = mismatch.symptom()
    if postgres is None or wanted not in ("23P01", "23505", "waits") or found not in ("23505", "waits"):
        return False
    tested = mismatch.expected[:-1] + [mismatch.actual]
    for kind in (" exclude using ", "add unique .* deferrable"):
        setup = tuple(sql for sql in mismatch.case.setup if not re.search(kind, sql))
        if setup != mismatch.case.setup and postgres.run(replace(mismatch.case, setup=setup), DEFAULT, tested) == tested:
            return True
    return False


def undone_second_change(mismatch, postgres):
    """Only the tested server waits. Its blocker has changed a table before a savepoint, and has undone a later change.

    That transaction keeps its locks. PostgreSQL must wait too if ROLLBACK TO is left out.
    """
    steps = [event.step for event in mismatch.expected]
    undone = r"alter table (t\d).*; savepoint s; .*alter table \1.*; rollback to s"
    by_session = ("; ".join(own.sql for own in steps if own.session == step.session) for step in steps)
    if postgres is None or mismatch.symptom()[1] != "waits" or not any(re.search(undone, sql) for sql in by_session):
        return False
    kept = tuple(step for step in steps if not step.sql.startswith("rollback to"))
    last = postgres.run(replace(mismatch.case, steps=kept))[len(kept) - 1 :]
    return bool(last) and last[0].outcomes.get(mismatch.session()) == WAITS


def needless_refusal(mismatch, _postgres):
    """PostgreSQL refuses a new label of an enum, or a schema change before the check of a key."""
    state = mismatch.symptom()[0]
    has_deferred_key = re.search(r"add (unique|exclude).* initially deferred", str(mismatch.case))
    return state == "55P04" or (state == "55006" and bool(has_deferred_key))


def early_reference(mismatch, _postgres):
    """A single INSERT waits in PostgreSQL. Here it deadlocks with a use of the table it refers to.

    Its commit checks its key, so it has locked the referenced row before that wait.
    """
    table = re.match(r"insert into (t\d)", mismatch.statement())
    parent = table and re.search(rf"{table[1]} add foreign key .* references (t\d)", str(mismatch.case))
    steps = [event.step for event in mismatch.expected if event.step.session == mismatch.session()]
    bounds = [step.sql for step in steps if re.fullmatch(r"begin.*|commit|rollback", step.sql)]
    is_single = not bounds or not bounds[-1].startswith("begin")
    is_used = bool(parent) and parent[1] in mismatch.code()[-1]
    return is_single and is_used and mismatch.symptom() == ("waits", "40P01")


def second_index_build(mismatch, _postgres):
    """Only the tested server waits in CREATE INDEX, and another session has run that on its table."""
    sessions = [event.step.session for event in mismatch.expected]
    tables = {name: set() for name in sessions}
    for name, code in zip(sessions, mismatch.code()):
        tables[name].update(re.findall(r"create (?:unique )?index on (t\d)", code))
    is_second = any(tables[one] & tables[other] for one, other in combinations(tables, 2))
    return is_second and mismatch.symptom()[1] in ("waits", "40P01")


def outcome_with(mismatch, postgres, replacements):
    """Returns the class of PostgreSQL's outcome after these replacements in the setup.

    Returns None if the setup stays the same, or if the case then ends before the step.
    """
    setup = mismatch.case.setup
    for pattern, text in replacements:
        setup = tuple(re.sub(pattern, text, sql) for sql in setup)
    if postgres is None or setup == mismatch.case.setup:
        return None
    steps = tuple(event.step for event in mismatch.expected)
    last = postgres.run(Case(setup, steps), Layout(is_warm=True))[len(steps) - 1 :]
    outcome = last[0].outcomes.get(mismatch.session()) if last else None
    return None if outcome is None else outcome_class(outcome)


def detach_of_partition(mismatch, postgres):
    """Only PostgreSQL waits, and a partition of a referenced table or of one by hash is detached.

    It then drops a foreign key of the referring table to that partition. ShardForge has no such key.
    PostgreSQL also locks the table above a partition to compute the hash of a written row.
    With ranges in place of the hash it must not wait.
    """
    detached = re.findall(r"alter table (\w+) detach", " ".join(mismatch.code()))
    if mismatch.symptom()[0] != "waits" or not detached:
        return False
    if not set(re.findall(r"references (\w+)", str(mismatch.case))).isdisjoint(detached):
        return True
    by_range = (
        ("by hash", "by range"),
        (r"with \(modulus 2, remainder 0\)", "from (minvalue) to (3)"),
        (r"with \(modulus 2, remainder 1\)", "from (3) to (maxvalue)"),
    )
    return outcome_with(mismatch, postgres, by_range) not in (None, "waits")


def attached_during_wait(mismatch, postgres):
    """A statement at READ COMMITTED has waited for ATTACH PARTITION, and uses the new partition.

    PostgreSQL reads the former partitions with a new snapshot, and so misses the moved rows.
    It must have the tested outcome if the statement begins after the wait.
    """
    steps = [event.step for event in mismatch.expected if event.step.session == mismatch.session()]
    bounds = [step.sql for step in steps if re.fullmatch("begin.*|commit|rollback", step.sql)]
    is_repeatable = bool(bounds) and "repeatable read" in bounds[-1]
    has_attach = any("attach partition" in code for code in mismatch.code())
    return has_attach and not is_repeatable and fits_later_start(mismatch, postgres)


def reference_beyond_snapshot(mismatch, postgres):
    """At REPEATABLE READ, PostgreSQL checks a reference to a partitioned table beyond the snapshot.

    It must give 40001 too if that table is a plain one, with views in place of partitions.
    """
    as_views = (
        (r" partition by \w+ \(id\)", ""),
        (r"table (\w+) partition of (\w+) .*", r"view \1 as table \2"),
    )
    wanted, found = mismatch.symptom()
    is_refusal = wanted in ("succeeds", "23503") and found == "40001" and "references" in str(mismatch.case)
    return is_refusal and outcome_with(mismatch, postgres, as_views) == "40001"


def has_null_id(mismatch, postgres):
    """Returns whether the target of a MERGE has a row without an id in PostgreSQL afterwards."""
    table = re.match(r"merge into (t\d)", mismatch.statement())
    if postgres is None or not table:
        return False
    probe = Step(mismatch.session(), f"select 1 from {table[1]} where id is null")
    steps = (*(event.step for event in mismatch.expected), probe)
    events = postgres.run(replace(mismatch.case, steps=steps))
    return next(event for event in events if event.step == probe).outcomes[probe.session][0] == "1"


def misses_moved_key(mismatch, postgres):
    """Returns whether PostgreSQL gives 23503 for a key that exists in another row or partition.

    The session must find each referenced key before its COMMIT, or after its INSERT into tables without foreign keys.
    """
    case, code = mismatch.case, " ".join(mismatch.code())
    keys = re.findall(r"alter table (\w+) add foreign key \((\w+)\) references (\w+) \((\w+)\)", str(case))
    steps = tuple(event.step for event in mismatch.expected)
    is_attached = steps[-1] == Step(mismatch.session(), "commit") and "attach partition" in code
    has_waited = steps[-1].session != mismatch.session()
    is_replaced = has_waited and mismatch.statement().startswith("insert") and "set id =" in code
    if postgres is None or not keys or " restrict" in str(case) or not (is_attached or is_replaced):
        return False
    queries = (f"select {column} from {table} where {column} is not null except select {key} from {parent}" for table, column, parent, key in keys)
    probe = Step(mismatch.session(), " union all ".join(f"({query})" for query in queries))
    setup = tuple(sql for sql in case.setup if is_attached or " add foreign key " not in sql)
    events = postgres.run(Case(setup, (*(steps[:-1] if is_attached else steps), probe)))
    return any(event.step == probe and event.outcomes[probe.session] == ("SELECT 0",) for event in events)


def waits_for_undone_write(mismatch, postgres):
    """Returns whether PostgreSQL has the tested outcome without the writes that its waiting session has undone."""
    session = mismatch.session()
    steps = [event.step for event in mismatch.expected]
    marks = {step.sql: at for at, step in enumerate(steps) if step.session == session}
    undone = range(marks.get("savepoint s", len(steps)), marks.get("rollback to s", 0))
    is_write = [step.session == session and step.sql.startswith(("update", "delete", "merge")) for step in steps]
    kept = tuple(step for at, step in enumerate(steps) if not (at in undone and is_write[at]))
    if postgres is None or len(kept) == len(steps):
        return False
    last = postgres.run(replace(mismatch.case, steps=kept))[len(kept) - 1 :]
    return bool(last) and last[0] == mismatch.actual


def defect_of_postgresql(mismatch, postgres):
    """PostgreSQL inserts a row of NULLs, leaves a dangling reference, misses a moved key, or waits for an undone write."""
    wanted, found = mismatch.symptom()
    step = mismatch.expected[-1].step.sql
    is_full_merge = "not matched by source" in mismatch.statement()
    inserts_nulls = is_full_merge and (wanted == "23502" or has_null_id(mismatch, postgres))
    skips_cascade = "then return null" in str(mismatch.case) and "cascade" in str(mismatch.case)
    has_subtransaction = any("exception when" in code for code in mismatch.code())
    return (
        (inserts_nulls and step == "commit")
        or (skips_cascade and (wanted, found) == ("succeeds", "40001") and step == "commit")
        or (has_subtransaction and wanted == "waits" and step.startswith("rollback to"))
        or (wanted == "waits" and waits_for_undone_write(mismatch, postgres))
        or ((wanted, found) == ("23503", "succeeds") and misses_moved_key(mismatch, postgres))
    )


def plan_or_row_order(mismatch, postgres):
    """PostgreSQL itself has another outcome up to this step in one of `layouts.ALTERNATIVES`.

    SQL does not define the order in which a statement visits rows. That order decides which rows
    a waiting statement has locked, and which of two errors occurs.
    """
    if postgres is None:
        return False
    tested = mismatch.expected[:-1] + [mismatch.actual]
    for layout in LOCK_ALTERNATIVES if "partition" in str(mismatch.case) else ():
        events = postgres.run(mismatch.case, layout, tested)
        has_victims = all(has_deadlock(run[-1].outcomes) for run in (events, tested))
        if events == tested or (has_victims and len(events) == len(tested)):
            return True
    runs = (postgres.run(mismatch.case, layout, mismatch.expected) for layout in ALTERNATIVES)
    return any(depends_on_layout(events, mismatch.expected) for events in runs)


def depends_on_layout(events, expected):
    """Returns whether the events of another layout differ. One whose setup fails shows nothing."""
    return events != expected and events[-1].step != SETUP_STEP


# If a rule applies, the outcome is accepted and the rest of the case is not compared.
RULES = (
    other_victim,
    race_of_waiters,
    order_within_with,
    hidden_row,
    replaced_storage,
    stale_routine,
    waiting_key_share,
    two_rows_of_one_key,
    rewrite_of_referenced_table,
    phase_of_online_build,
    early_reference,
    second_index_build,
    detach_of_partition,
    attached_during_wait,
    reference_beyond_snapshot,
    needless_refusal,
    defect_of_postgresql,
    plan_or_row_order,
    avoided_deadlock,
    futile_wait,
    later_row_first,
    undone_second_change,
)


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
