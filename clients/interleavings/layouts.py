"""Layouts: planner settings, extra indexes and physical orders of rows for PostgreSQL.

A layout does not change the meaning of a case. So PostgreSQL's outcome in each layout is legal.
"""

import random
import re
from dataclasses import dataclass

SCANS = ("seqscan", "indexscan", "bitmapscan")
JOINS = ("nestloop", "hashjoin", "mergejoin")


@dataclass(frozen=True)
class Layout:
    """The default layout leaves the setup and the planner unchanged."""

    # The only kind of scan and of join that the planner may use, if it has a choice.
    scan: str | None = None
    join: str | None = None
    # The rows are inserted in reverse order, after a shuffle with this seed if there is one.
    is_reversed: bool = False
    shuffle: int | None = None
    # Each table has free space before its rows, so a scan finds new row versions first.
    has_gaps: bool = False
    # Extra indexes return the rows in this order of their ids: "asc" or "desc".
    index_order: str | None = None
    # The planner expects one row in each table, so it puts the table into the hash of a join.
    is_small: bool = False
    # The index of a primary key is the newest, so an insert checks it last.
    has_late_key: bool = False
    # A plan scans and locks all partitions.
    is_unpruned: bool = False
    # The sessions have cached the bounds of the partitions, so they need no lock of the parent.
    is_warm: bool = False

    def settings(self):
        """Returns the statements that configure the planner of a session."""
        disabled = []
        if self.scan:
            disabled += [scan for scan in SCANS if scan != self.scan]
        if self.join:
            disabled += [join for join in JOINS if join != self.join]
        if self.is_unpruned:
            disabled.append("partition_pruning")
        # The cost of a page would hide the small difference between the two orders of a join.
        costs = ["set seq_page_cost = 0"] if self.is_small else []
        return [f"set enable_{name} = off" for name in disabled] + costs

    def setup_queries(self, setup):
        """Returns the queries that run the setup of a case in this layout."""
        positions = [at for at, sql in enumerate(setup) if sql.startswith("insert into")]
        rows = [setup[at] for at in positions]
        if self.shuffle is not None:
            random.Random(self.shuffle).shuffle(rows)
        if self.is_reversed:
            rows.reverse()
        statements = list(setup)
        for at, row in zip(positions, rows):
            statements[at] = row

        tables = re.findall(r"create table (\w+) \(id int", "\n".join(setup))
        if self.index_order:
            for table in tables:
                for prefix in ("", "u, ", "ref, ", "v, "):
                    index = f"create index on {table} ({prefix}id {self.index_order})"
                    statements.append(if_possible(index))
        # REINDEX counts the rows again, so the statistics come after it.
        statistics = [ONE_ROW] if self.is_small else []
        if self.has_late_key:
            keyed = re.findall(r"create table (\w+) \(id int primary key", "\n".join(setup))
            renewals = [f"reindex index concurrently {table}_pkey" for table in keyed]
            return ["; ".join(statements), *renewals, *statistics]
        statements += statistics
        if not (self.has_gaps and tables and positions):
            return ["; ".join(statements)]

        for table in tables:
            filler = f"insert into {table} (id) select n * 100 from generate_series(-12, 12) n"
            gaps = f"{filler} where n <> 0; delete from {table}"
            statements.insert(positions[0], if_possible(gaps))
        return ["; ".join(statements), f"vacuum (index_cleanup on) {', '.join(tables)}"]


def if_possible(sql):
    """Returns a statement that has no effect if `sql` fails. A case file can have any tables."""
    return f"do $layout$ begin {sql}; exception when others then null; end $layout$"


DEFAULT = Layout()

# The judge tries these layouts before it reports a difference.
ALTERNATIVES = (
    Layout("seqscan", "hashjoin", is_reversed=True),
    Layout("indexscan", "nestloop", index_order="asc"),
    Layout("indexscan", "nestloop", index_order="desc"),
    Layout("seqscan", "nestloop", has_gaps=True),
    Layout("seqscan", "mergejoin", shuffle=1, has_gaps=True),
    Layout("bitmapscan", "nestloop", shuffle=1, is_reversed=True),
    Layout("seqscan", "hashjoin", is_small=True, has_late_key=True),
)

# These change only the locks of tables, so the tested server must have exactly their outcome.
LOCK_ALTERNATIVES = (Layout(is_unpruned=True), Layout(is_warm=True))

ONE_ROW = (
    "select pg_restore_relation_stats("
    "'schemaname', 'public', 'relname', relname::text, 'relpages', 1, 'reltuples', 1::real)"
    " from pg_class where relnamespace = 'public'::regnamespace and relkind = 'r'"
)

LOAD_BOUNDS = "select pg_get_partition_constraintdef(oid) from pg_class where relispartition"


def draw_layout(seed):
    """Returns a random layout, for the check of the judge."""
    rng = random.Random(f"layout {seed}")
    return Layout(
        scan=rng.choice(SCANS),
        join=rng.choice(JOINS),
        shuffle=rng.getrandbits(32),
        has_gaps=rng.random() < 0.2,
    )
