"""Draws single queries and writes."""

from schema import KEYS, chance

WINDOW_CALLS = ("row_number()", "rank()", "lag(id)", "lead(id)", "first_value(id)", "count(*)")
ROW_LOCKS = ("update", "update", "no key update", "share", "key share")


class Statements:
    """Draws statements for a schema. Most use one table and one key, so that sessions meet."""

    def __init__(self, rng, schema):
        self.rng = rng
        self.schema = schema
        self.hot_table = rng.choice(schema.tables)
        self.hot_key = rng.choice((1, 1, 2, 2, 3))
        self.hot_new_key = rng.choice((4, 5, 6, 6))

    def optional(self, probability, text):
        return text if chance(self.rng, probability) else ""

    def table(self):
        return self.hot_table if chance(self.rng, 0.55) else self.rng.choice(self.schema.tables)

    def relation(self, table):
        """Returns the name of a table, of its view, or of one of its partitions."""
        if table.view and chance(self.rng, 0.4):
            return table.view
        if table.partitions and chance(self.rng, 0.3):
            return self.rng.choice([*table.partitions, *filter(None, [table.leaf])])
        return table.name

    def key(self):
        """Returns a key that probably exists."""
        return self.hot_key if chance(self.rng, 0.55) else self.rng.choice((1, 2) + KEYS)

    def new_key(self):
        """Returns a key that probably does not exist."""
        return self.hot_new_key if chance(self.rng, 0.5) else self.rng.choice(KEYS + (6, 7, 8))

    def keys(self):
        """Returns one to three different keys."""
        draws = [self.key(), self.new_key(), self.key()]
        self.rng.shuffle(draws)
        return list(dict.fromkeys(draws[: self.rng.choice((1, 1, 2, 3))]))

    def span(self):
        """Returns a range that overlaps that of a first row, or is beyond all of them."""
        start = self.rng.choice((2 * self.key(), self.rng.choice((13, 14, 16, 19)), 13))
        return f"'[{start},{start + self.rng.choice((1, 2, 3))})'"

    def row(self, table, key):
        """Returns the values of a row in parentheses. The key may be an expression."""
        unique = key if chance(self.rng, 0.75) else self.new_key()
        values = [key, unique, self.rng.choice((1, 2, self.key(), "null")), self.rng.randrange(3)]
        if table.has_span:
            values.append(self.span())
        return f"({', '.join(map(str, values))})"

    def condition(self, prefix=""):
        """Returns a condition on the columns of one table."""
        forms = [f"id = {self.key()}"] * 7
        forms += [
            f"id = {self.key()} and {prefix}v = {self.rng.randrange(3)}",
            f"id in ({self.key()}, {self.rng.choice(KEYS)})",
            f"id <= {self.rng.choice((2, 3))}",
            "id > 0",
            f"u = {self.key()}",
            f"ref = {self.rng.choice((1, 2))}",
            f"v = {self.rng.randrange(3)}",
        ]
        return prefix + self.rng.choice(forms)

    def search(self, table):
        """Returns a condition that may contain a subquery."""
        if chance(self.rng, 0.85):
            return self.condition()
        other = self.table().name
        lock = f"order by id limit {self.rng.choice((1, 2))}{self.row_lock()}"
        return self.rng.choice((
            f"id = (select min(id) from {table.name} where {self.condition()})",
            f"id in (select ref from {other} where {self.condition()})",
            f"id = any (array(select id from {table.name} where {self.condition()} {lock}))",
        ))

    def assignment(self, table, prefix=""):
        forms = [f"v = {prefix}v + {self.rng.choice((1, 10))}"] * 4
        forms += [
            f"v = {self.rng.randrange(3)}",
            f"id = {self.new_key()}",
            f"id = {prefix}id + {self.rng.choice((0, 10, 10))}",
            f"u = {self.new_key()}",
            f"ref = {self.key()}",
        ]
        if table.has_span:
            forms += [f"span = {self.span()}"] * 3
        return self.rng.choice(forms)

    def row_lock(self):
        policy = self.rng.choice(("", "", "", "", " nowait", " skip locked"))
        return f" for {self.rng.choice(ROW_LOCKS)}{policy}"

    def order(self):
        """Returns an ORDER BY that leaves no choice between rows with different values."""
        return self.rng.choice(("id", "id", "id desc", "v, id", "u desc, id"))

    def read(self):
        if chance(self.rng, 0.2):
            names = [table.name for table in self.schema.tables]
            sums = [f"(select sum(id * 100 + v) from {name})" for name in names]
            return f"select {', '.join(sums)}"
        where = self.optional(0.4, f" where {self.condition()}")
        table = self.table()
        if table.partitions and chance(self.rng, 0.4):
            return f"select tableoid::regclass, * from {table.name}{where}"
        return f"select * from {self.relation(table)}{where}"

    def catalog_query(self):
        """Returns a query for one number that schema changes affect."""
        return self.rng.choice((
            "select count(*) from pg_tables where schemaname = 'public'",
            "select count(*) from pg_attribute where attname = 'extra'",
        ))

    def ordered_query(self, table, columns="id, v"):
        condition = self.search(table) if chance(self.rng, 0.65) else "id > 0"
        relation = self.relation(table)
        return f"select {columns} from {relation} where {condition} order by {self.order()}"

    def locking_read(self):
        table = self.table()
        if chance(self.rng, 0.15):
            return (
                f"select a.id, a.v, b.id, b.v from {table.name} a join {self.table().name} b"
                f" on b.id = a.ref where {self.condition('a.')} order by a.id, b.id"
                f" for {self.rng.choice(ROW_LOCKS)}{self.rng.choice(('', ' of a', ' of b'))}"
            )
        if chance(self.rng, 0.25):
            where = self.search(table)
            if table.partitions and chance(self.rng, 0.4):
                query = f"select tableoid::regclass, id, v from {table.name} where {where}"
                return query + self.row_lock()
            return f"select id, v from {self.relation(table)} where {where}{self.row_lock()}"
        if chance(self.rng, 0.06):
            locked = f"select v from {table.name} where id = n{self.row_lock()}"
            inner = self.rng.choice((f"select sum(v) from ({locked}) locked", f"with locked as ({locked}) table locked"))
            return f"select * from generate_series(1, 4) n, lateral ({inner}) found limit {self.rng.choice((1, 2))}"
        query = self.ordered_query(table, "note(id), v" if chance(self.rng, 0.15) else "id, v")
        limit = self.optional(0.3, f" limit {self.rng.choice((1, 2))}")
        if limit and chance(self.rng, 0.3):
            join = self.optional(0.4, ", lateral (select wanted.v offset 0) same")
            number = self.optional(0.2, f", {self.rng.choice(WINDOW_CALLS)} over ()")
            return f"with wanted as ({query}{self.row_lock()}) select *{number} from wanted{join}{limit}"
        return query + limit + self.row_lock()

    def insert(self):
        table = self.table()
        if chance(self.rng, 0.15):
            return (
                f"insert into {table.name} (id, u, ref, v) select id + 10, u + 10, ref, v"
                f" from {self.table().name} where {self.condition()} order by id"
            )
        keys = dict.fromkeys(self.new_key() for _ in range(self.rng.choice((1, 1, 1, 2))))
        rows = ", ".join(self.row(table, key) for key in keys)
        return f"insert into {self.relation(table)} values {rows}"

    def upsert(self):
        table = self.table()
        rows = ", ".join(self.row(table, key) for key in self.keys())
        insert = f"insert into {self.relation(table)} as a values {rows} on conflict"
        targets = ["id"] * 2 if table.has_key else []
        if table.is_u_unique:
            targets.append("u")
        if not targets or chance(self.rng, 0.25):
            return f"{insert} do nothing"
        insert += f" ({self.rng.choice(targets)})"
        if chance(self.rng, 0.2):
            return f"{insert} do nothing"
        change = self.rng.choice((self.assignment(table, "a."), "v = a.v + excluded.v + 1"))
        return f"{insert} do update set {change}{self.optional(0.2, ' where a.v = 0')}"

    def update(self):
        table = self.table()
        change = self.assignment(table)
        return f"update {self.relation(table)} set {change} where {self.search(table)}"

    def delete(self):
        table = self.table()
        return f"delete from {self.relation(table)} where {self.search(table)}"

    def joined_write(self, source=None):
        """Returns an UPDATE or DELETE with a join. The source has the columns `id` and `v`."""
        table = self.table()
        target = f"{self.relation(table)} a"
        condition = f"{self.rng.choice(('a.id', 'a.id', 'a.ref'))} = b.id"
        if source is None:
            source = self.table().name
            condition += f" and {self.condition(self.rng.choice(('a.', 'b.')))}"
        elif chance(self.rng, 0.3):
            condition = f"a.id = {self.key()}"
        if chance(self.rng, 0.25):
            return f"delete from {target} using {source} b where {condition}"
        change = self.rng.choice((self.assignment(table, "a."), "v = a.v + b.v + 1", "id = b.id"))
        return f"update {target} set {change} from {source} b where {condition}"

    def merge(self):
        table = self.table()
        if chance(self.rng, 0.7):
            rows = ", ".join(f"({key})" for key in self.keys())
            source = f"(values {rows}) b (id)"
        else:
            source = f"(select id from {self.table().name} where {self.condition()}) b"
        update = f"update set {self.assignment(table, 'a.')}"
        clauses = []
        if chance(self.rng, 0.3):
            action = self.rng.choice(("delete", "do nothing", "update set v = 7"))
            clauses.append(f"when matched and a.v = {self.rng.randrange(3)} then {action}")
        clauses.append(f"when matched then {self.rng.choice((update, update, update, 'delete'))}")
        if chance(self.rng, 0.6):
            clauses.append(f"when not matched then insert values {self.row(table, 'b.id')}")
        if chance(self.rng, 0.1):
            clauses.append(f"when not matched by source and a.id = {self.key()} then delete")
        target = self.relation(table)
        return f"merge into {target} a using {source} on a.id = b.id {' '.join(clauses)}"

    def write_in_with(self):
        first = self.rng.choice((self.insert, self.update, self.delete, self.upsert))()
        table = self.table()
        second = self.rng.choice((
            "select id, v from changed",
            f"insert into {table.name} (id, v) select id, v from changed order by id",
            self.joined_write("changed"),
            self.joined_write("changed"),
        ))
        return f"with changed as ({first} returning id, v) {second}"

    def write(self):
        """Returns any write that returns no rows."""
        forms = (self.insert, self.upsert, self.update, self.update, self.delete)
        return self.rng.choice(forms + (self.joined_write, self.merge))()

    def returning(self, sql):
        """Returns a write, sometimes with a RETURNING clause."""
        columns = self.rng.choice(("new.id, new.v, old.v", "old.id, old.v"))
        return sql + self.optional(0.3, f" returning {columns}")
