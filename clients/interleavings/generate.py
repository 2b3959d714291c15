"""Draws a case from a seed: a schema, the transactions of each session, and their interleaving."""

import random

from cases import SESSIONS, Case, Step
from changes import (
    draw_attach,
    draw_object_read,
    draw_online_build,
    draw_schema_change,
    draw_table_lock,
    draw_truncate,
)
from routines import draw_body
from schema import chance, draw_schema
from statements import Statements


def draw_case(seed):
    """Returns the case of a seed."""
    rng = random.Random(seed)
    schema = draw_schema(rng)
    draw = Statements(rng, schema)
    # A case uses only a few forms, so that rare combinations occur (swarm testing).
    forms = rng.choices(list(FORMS), list(FORMS.values()), k=rng.choice((2, 3, 4, 6)))
    if any(table.spare for table in schema.tables) and chance(rng, 0.7):
        forms.append(draw_attach)
    repeatable_share = rng.choice((0, 0, 0, 0.5, 1))
    scripts = {}
    for name in SESSIONS[: rng.choice((2, 2, 3))]:
        scripts[name] = []
        for _ in range(rng.choice((1, 1, 2))):
            scripts[name] += draw_transaction(draw, forms, chance(rng, repeatable_share))
    return Case(tuple(schema.setup), interleave(rng, scripts))


def draw_transaction(draw, forms, is_repeatable):
    """Returns a transaction block, or statements that commit on their own."""
    rng = draw.rng
    if chance(rng, 0.02):
        # Tools for migrations guard their statements with an advisory lock.
        guard = ["select pg_advisory_lock(1)", "select pg_advisory_unlock(1)"] if chance(rng, 0.3) else []
        return [*guard[:1], draw_online_build(draw), *guard[1:]]
    if chance(rng, 0.2):
        return rng.choice([form for form in forms if form not in NEED_BLOCK] or [update])(draw)
    statements = ["begin isolation level repeatable read" if is_repeatable else "begin"]
    if is_repeatable and chance(rng, 0.5):
        statements.append(draw.read())
    parts = []
    for _ in range(rng.choice((1, 2, 2, 3))):
        form = rng.choice(forms) if chance(rng, 0.85) else rng.choice((read, update))
        parts.append(form(draw))
    if chance(rng, 0.2):
        part = rng.choice(parts)
        part.insert(0, "savepoint s")
        part.append(rng.choice(("rollback to s", "rollback to s", "release s")))
    for part in parts:
        statements += part
    if chance(rng, 0.05):
        timing = rng.choice(("deferred", "immediate"))
        statements.insert(rng.randint(1, len(statements)), f"set constraints all {timing}")
    statements.append("commit" if chance(rng, 0.85) else "rollback")
    return statements


def interleave(rng, scripts):
    """Merges the statements of the sessions. A commit tends to be late, so that locks are met."""
    steps = []
    for _ in range(sum(len(script) for script in scripts.values())):
        names = [name for name, script in scripts.items() if script]
        weights = [1 if scripts[name][0] in ("commit", "rollback") else 3 for name in names]
        (name,) = rng.choices(names, weights)
        steps.append(Step(name, scripts[name].pop(0)))
    return tuple(steps)


# Each form returns consecutive statements of one session.


def read(draw):
    return [draw.read()]


def object_read(draw):
    return [draw_object_read(draw)]


def locking_read(draw):
    return [draw.locking_read()]


def insert(draw):
    return [draw.returning(draw.insert())]


def upsert(draw):
    return [draw.returning(draw.upsert())]


def update(draw):
    return [draw.returning(draw.update())]


def delete(draw):
    return [draw.returning(draw.delete())]


def joined_write(draw):
    return [draw.returning(draw.joined_write())]


def merge(draw):
    return [draw.returning(draw.merge())]


def write_in_with(draw):
    return [draw.write_in_with()]


def reuse_key(draw):
    """Frees a key and gives it to another row. Independent statements would rarely do that."""
    table, key = draw.table(), draw.key()
    free = draw.rng.choice((f"delete from {table.name}", f"update {table.name} set id = id + 10"))
    if chance(draw.rng, 0.7):
        take = f"insert into {table.name} values {draw.row(table, key)}"
    else:
        take = f"update {table.name} set id = {key} where id = {draw.rng.choice((1, 2, 3))}"
    return [f"{free} where id = {key}", take]


def truncate(draw):
    return [draw_truncate(draw)]


def table_lock(draw):
    return [draw_table_lock(draw)]


def schema_change(draw):
    return [draw_schema_change(draw)]


def advisory_lock(draw):
    rng = draw.rng
    call = f"{draw.optional(0.3, '_shared')}({rng.choice((1, 1, 2))})"
    prefix = rng.choice(("pg", "pg", "pg_try"))
    if chance(rng, 0.6):
        return [f"select {prefix}_advisory_xact_lock{call}"]
    lock = f"select {prefix}_advisory_lock{call}"
    return [lock, draw.write(), f"select pg_advisory_unlock{call}"]


def cursor(draw):
    rng, table = draw.rng, draw.table()
    # PostgreSQL refuses WHERE CURRENT OF if the plan of the cursor omits a partition.
    name = rng.choice(list(table.partitions)) if table.partitions else table.name
    if chance(rng, 0.5):
        query = f"select id, v from {name} where {draw.condition()} order by {draw.order()}"
        query += draw.row_lock()
    else:
        # Without a lock, PostgreSQL allows WHERE CURRENT OF only for a plan that does not sort.
        query = f"select id, v from {name} where id = {draw.key()}"
    statements = [f"declare c cursor for {query}"]
    for _ in range(rng.choice((1, 1, 2))):
        statements.append("fetch c")
        if chance(rng, 0.6):
            change = f"update {name} set {draw.assignment(table)}"
            write = rng.choice((change, f"delete from {name}"))
            statements.append(draw.returning(f"{write} where current of c"))
    return statements + ["close c"]


def partial_read(draw):
    """Fetches the first rows of a locking query from a portal, or from a cursor WITH HOLD."""
    query = draw.ordered_query(draw.table()) + draw.row_lock()
    more = draw.rng.choice((0, 0, 1))
    if chance(draw.rng, 0.6):
        return [f"\\execute {draw.rng.choice((1, 1, 2))} {query}", *["\\execute 1"] * more, "close c"]
    return [f"declare c cursor with hold for select * from ({query}) locked", *["fetch c"] * (1 + more), "close c"]


def do_block(draw):
    return [f"do {draw_body(draw, returns_value=False)}"]


def function_call(draw):
    """Calls the function of the case, and adds it to the schema at the first call."""
    definition = "create function routine() returns int language plpgsql as"
    if not any(sql.startswith(definition) for sql in draw.schema.setup):
        draw.schema.setup.append(f"{definition} {draw_body(draw, returns_value=True)}")
    return ["select routine()"]


# The forms with their weights.
FORMS = {
    read: 3,
    object_read: 2,
    locking_read: 8,
    insert: 5,
    upsert: 6,
    update: 7,
    delete: 5,
    joined_write: 3,
    merge: 4,
    write_in_with: 4,
    reuse_key: 3,
    truncate: 1,
    table_lock: 3,
    schema_change: 4,
    advisory_lock: 2,
    cursor: 4,
    partial_read: 2,
    do_block: 3,
    function_call: 3,
}
NEED_BLOCK = (table_lock, cursor, partial_read)
