"""Draws schema changes and table locks, and reads of the objects that are not tables."""

from schema import chance, view_definition

TABLE_LOCKS = (
    "access share",
    "row share",
    "row exclusive",
    "share update exclusive",
    "share",
    "share row exclusive",
    "exclusive",
    "access exclusive",
)

OBJECT_CHANGES = {
    "summary": (
        "refresh materialized view summary",
        "refresh materialized view concurrently summary",
    ),
    "counter": ("alter sequence counter increment 2", "alter sequence counter restart"),
    "label": (
        "alter type label add value if not exists 'z'",
        "alter type label rename value 'x' to 'z'",
    ),
}

# The values of a sequence may have gaps, so they are not compared.
OBJECT_READS = {
    "summary": ("select * from summary",),
    "counter": ("select nextval('counter') > 0",),
    "label": ("select 'x'::label", "select 'z'::label", "select enum_range(null::label)"),
}


def draw_table_lock(draw):
    mode = draw.rng.choice(TABLE_LOCKS)
    return f"lock {draw.relation(draw.table())} in {mode} mode{draw.optional(0.3, ' nowait')}"


def draw_truncate(draw):
    table = draw.table()
    name = draw.rng.choice([table.name, *table.partitions])
    return f"truncate {name}{draw.optional(0.7, ' cascade')}"


def draw_attach(draw):
    """Returns ATTACH PARTITION, usually after a statement that moves the rows for it."""
    table = draw.rng.choice([table for table in draw.schema.tables if table.spare])
    low, high = draw.rng.choice(((2, 4), (2, 4), (6, 8)))
    delete = f"delete from {table.name}_b where id >= {low} and id < {high} returning *"
    move = f"with moved as ({delete}) insert into {table.spare} select * from moved"
    bound = f"for values from ({low}) to ({high})"
    attach = f"alter table {table.name} attach partition {table.spare} {bound}"
    return [move, attach] if chance(draw.rng, 0.8) else [attach]


def draw_online_build(draw):
    table = draw.table()
    name = draw.rng.choice(list(table.partitions) or [table.name])
    kind, column = draw.rng.choice((("index", "v"), ("unique index", "u")))
    return f"create {kind} concurrently on {name} ({column})"


def draw_object_read(draw):
    """Returns a read of the catalog, or of an object that is not a table."""
    if draw.schema.objects and chance(draw.rng, 0.8):
        return draw.rng.choice(OBJECT_READS[draw.rng.choice(draw.schema.objects)])
    return draw.catalog_query()


def draw_schema_change(draw):
    rng, table = draw.rng, draw.table()
    if draw.schema.objects and chance(rng, 0.5):
        return rng.choice(OBJECT_CHANGES[rng.choice(draw.schema.objects)])
    if table.view and chance(rng, 0.5):
        replacement = f"create or replace {view_definition(rng, table)}"
        return rng.choice((replacement, replacement, f"drop view {table.view}", f"drop table {table.name}"))
    alter = f"alter table {table.name}"
    if table.partitions and chance(rng, 0.4):
        partition = rng.choice(list(table.partitions))
        return rng.choice((
            f"{alter} detach partition {partition}",
            f"{alter} detach partition {partition} concurrently",
            f"create index on {partition} (v)",
            f"drop table {partition}",
        ))
    return rng.choice((
        "create table if not exists marker (n int)",
        "create table if not exists marker (n int)",
        f"{alter} add column if not exists extra int",
        f"{alter} add column if not exists extra int default 7",
        f"{alter} drop column if exists extra",
        f"{alter} alter v type bigint",
        f"{alter} alter ref set default 1",
        f"{alter} alter ref set not null",
        f"{alter} add check (v < 10){draw.optional(0.5, ' not valid')}",
        f"{alter} add foreign key (u) references t1 (id)",
        f"{alter} disable trigger user",
        f"{alter} rename to {table.name}_renamed",
        f"create index on {table.name} (v)",
        f"create unique index on {table.name} (id, v)",
        f"drop table {table.name} cascade",
        f"comment on table {table.name} is 'changed'",
        f"analyze {table.name}",
    ))
