"""Draws a schema and its first rows.

Each table has the columns `id`, `u`, `ref` and `v`, so each statement fits each table. `id` is
the key, `u` may be unique, `ref` may refer to a table, and `v` is a plain value. A table with an
exclusion constraint also has the range `span`.
"""

from dataclasses import dataclass, field

KEYS = (1, 2, 3, 4, 5, 6)
ACTIONS = ("no action", "restrict", "cascade", "cascade", "set null", "set default")
DEFERRAL = ("", "", "", " deferrable", " deferrable initially deferred")
# The strategies and bounds of a partitioned table, with their weights.
PARTITIONINGS = {
    ("range", "for values from (minvalue) to (3)", "for values from (3) to (maxvalue)"): 5,
    ("range", "for values from (minvalue) to (2)", "default"): 3,
    ("hash", *(f"for values with (modulus 2, remainder {number})" for number in (0, 1))): 3,
}


@dataclass
class Table:
    name: str
    ids: list[int]
    has_key: bool
    has_span: bool
    # The bounds of each partition, by its name.
    partitions: dict[str, str] = field(default_factory=dict)
    # An empty table that can be attached beside the default partition.
    spare: str | None = None
    # The only partition of the default partition, if that has one.
    leaf: str | None = None
    is_u_unique: bool = False
    view: str | None = None


@dataclass
class Schema:
    tables: list[Table] = field(default_factory=list)
    setup: list[str] = field(default_factory=list)
    # The names of the optional objects that exist.
    objects: list[str] = field(default_factory=list)


def chance(rng, probability):
    return rng.random() < probability


def draw_schema(rng):
    """Returns one to three tables with rows, and constraints, triggers and views on them."""
    schema = Schema()
    for number in range(1, rng.choice((1, 1, 2, 2, 2, 3)) + 1):
        add_table(rng, schema, f"t{number}")
    schema.setup.append("create table log (entry text)")
    for table in schema.tables:
        add_rows(rng, schema, table)
    for table in schema.tables:
        add_constraints(rng, schema, table)
    for table in schema.tables:
        if chance(rng, 0.25):
            add_trigger(rng, schema, table)
        if chance(rng, 0.25):
            table.view = f"{table.name}_view"
            schema.setup.append(f"create {view_definition(rng, table)}")
    add_other_objects(rng, schema)
    return schema


def add_table(rng, schema, name):
    # The first two keys exist in each table, so references to them are valid.
    ids = [1, 2] + [key for key in (3, 4, 5) if chance(rng, 0.5)]
    table = Table(name, ids, has_key=name == "t1" or chance(rng, 0.85), has_span=chance(rng, 0.15))
    key = " primary key" if table.has_key else ""
    span = ", span int4range" if table.has_span else ""
    sql = f"create table {name} (id int{key}, u int, ref int, v int{span})"
    if not table.has_span and chance(rng, 0.15):
        strategy, *bounds = rng.choices(list(PARTITIONINGS), list(PARTITIONINGS.values()))[0]
        sql += f" partition by {strategy} (id)"
        table.partitions = {f"{name}_a": bounds[0], f"{name}_b": bounds[1]}
        table.spare = f"{name}_c" if "default" in bounds else None
        table.leaf = f"{name}_d" if table.spare and chance(rng, 0.25) else None
    schema.setup.append(sql)
    for partition, bound in table.partitions.items():
        parts = " partition by range (id)" if table.leaf and bound == "default" else ""
        schema.setup.append(f"create table {partition} partition of {name} {bound}{parts}")
    if table.leaf:
        schema.setup.append(f"create table {table.leaf} partition of {name}_b default")
    if table.spare:
        schema.setup.append(f"create table {table.spare} (like {name} including all)")
    schema.tables.append(table)


def add_rows(rng, schema, table):
    for key in table.ids:
        values = [key, key, rng.choice((1, 1, 2, 2, "null")), rng.randrange(3)]
        if table.has_span:
            values.append(f"'[{2 * key},{2 * key + 2})'")
        schema.setup.append(f"insert into {table.name} values ({', '.join(map(str, values))})")


def add_constraints(rng, schema, table):
    alter = f"alter table {table.name} add"
    if not table.partitions and chance(rng, 0.3):
        deferral = rng.choice(DEFERRAL)
        table.is_u_unique = not deferral
        schema.setup.append(f"{alter} unique (u){deferral}")
    if table.has_span:
        elements = rng.choice(("span with &&", "ref with =, span with &&"))
        schema.setup.append(f"{alter} exclude using gist ({elements}){rng.choice(DEFERRAL)}")
    if chance(rng, 0.1):
        schema.setup.append(f"{alter} check (v < 12)")
    if chance(rng, 0.25):
        schema.setup.append(f"create index on {table.name} ({rng.choice(('ref', 'v'))})")

    earlier = schema.tables[: schema.tables.index(table)]
    parents = [parent for parent in earlier if parent.has_key]
    if parents and chance(rng, 0.8):
        parent = rng.choice(parents)
    elif table.has_key and chance(rng, 0.12):
        parent = table
    else:
        return
    column = "u" if parent.is_u_unique and chance(rng, 0.3) else "id"
    schema.setup.append(
        f"{alter} foreign key (ref) references {parent.name} ({column})"
        f" on update {rng.choice(ACTIONS)} on delete {rng.choice(ACTIONS)}{rng.choice(DEFERRAL)}"
    )


def add_trigger(rng, schema, table):
    """Adds a trigger that logs, changes or skips a row, or writes to an earlier table."""
    position = schema.tables.index(table)
    other = rng.choice([other for other in schema.tables if other is not table] or [table])
    log = f"insert into log select tg_op || ' ' || count(*) || ' ' || sum(ref) from {other.name}"
    forms = [
        ("after", "row", log),
        ("after", "row", "insert into log values (tg_op || old::text), (tg_op || new::text)"),
        ("deferred", "row", log),
        (rng.choice(("before", "after")), "statement", log),
        ("before", "row", "insert into log values (tg_op || ' ' || coalesce(old.v, new.v))"),
        ("before", "row", "if tg_op <> 'DELETE' then new.v := new.v + 1; end if"),
        ("before", "row", "if old.v = 1 then return null; end if"),
    ]
    if position > 0:
        counter = "update t1 set v = v + 1 where id = coalesce(new.ref, old.ref)"
        forms += [(timing, "row", counter) for timing in ("before", "after")]
    timing, level, action = rng.choice(forms)

    function = f"on_{table.name}"
    schema.setup.append(
        f"create function {function}() returns trigger language plpgsql as"
        f" $$ begin {action}; return coalesce(new, old); end $$"
    )
    # Triggers fire in the order of their names. Those of foreign keys start with "RI_".
    name = rng.choice(('"Early"', "late"))
    events = " or ".join(rng.sample(("insert", "update", "delete"), rng.choice((2, 3))))
    if timing == "deferred":
        head = f"constraint trigger {name} after {events} on {table.name} initially deferred"
    else:
        head = f"trigger {name} {timing} {events} on {table.name}"
    schema.setup.append(f"create {head} for each {level} execute function {function}()")


def view_definition(rng, table):
    """Returns the definition of an updatable view, without the word CREATE."""
    columns = "id, u, ref, v, span" if table.has_span else "id, u, ref, v"
    condition = rng.choice(("v < 2", "v < 10", "id > 1", "id > 0"))
    check = rng.choice(("", " with check option"))
    return f"view {table.view} as select {columns} from {table.name} where {condition}{check}"


def add_other_objects(rng, schema):
    schema.setup.append(
        "create function note(n int) returns int language sql as"
        " $$ insert into log values ('note ' || n) returning n $$"
    )
    if chance(rng, 0.1):
        schema.objects.append("summary")
        schema.setup.append("create materialized view summary as select id, v from t1")
        schema.setup.append("create unique index on summary (id)")
    if chance(rng, 0.1):
        schema.objects.append("counter")
        schema.setup.append("create sequence counter")
    if chance(rng, 0.1):
        schema.objects.append("label")
        schema.setup.append("create type label as enum ('x', 'y')")
