"""Draws bodies in PL/pgSQL, for DO blocks and functions."""

from changes import draw_schema_change
from schema import chance

HANDLED = ("unique_violation", "lock_not_available", "integrity_constraint_violation")


def draw_body(draw, returns_value):
    """Returns a block of one to three statements. They share the variable `n`."""
    parts = []
    if chance(draw.rng, 0.25):
        parts.append(f"perform pg_advisory_xact_lock({draw.rng.choice((1, 1, 2))})")
    for _ in range(draw.rng.choice((1, 1, 2))):
        parts.append(draw.rng.choice(FORMS)(draw))
    parts.append("return n" if returns_value else "perform note(n)")
    return f"$$ declare n int := 0; begin {'; '.join(parts)}; end $$"


def plain_write(draw):
    return f"{draw.write()}; get diagnostics n = row_count"


def select_into(draw):
    query = draw.ordered_query(draw.table(), draw.rng.choice(("id", "id", "v", "note(id)")))
    return f"{query}{draw.optional(0.7, draw.row_lock())} into n"


def read_then_write(draw):
    return f"{select_into(draw)}; update {draw.table().name} set v = v + 1 where id = n"


def loop(draw):
    table = draw.table()
    query = draw.ordered_query(table, "id") + draw.optional(0.6, draw.row_lock())
    action = draw.rng.choice(("perform note(n)", f"update {table.name} set v = v + 1 where id = n"))
    return f"for n in {query} loop {action};{draw.optional(0.4, ' exit;')} end loop"


def guarded_by_rows(draw):
    query = f"select from {draw.table().name} where {draw.condition()}"
    return f"if {draw.optional(0.5, 'not ')}exists ({query}) then {draw.write()}; end if"


def read_catalog(draw):
    return f"{draw.catalog_query()} into n"


def change_schema(draw):
    return draw_schema_change(draw).replace(" concurrently", "")


def handled_error(draw):
    action = draw.rng.choice((plain_write, read_then_write))(draw)
    return f"begin {action}; exception when {draw.rng.choice(HANDLED)} then n := -1; end"


FORMS = (
    plain_write,
    select_into,
    select_into,
    read_then_write,
    loop,
    guarded_by_rows,
    read_catalog,
    change_schema,
    handled_error,
)
