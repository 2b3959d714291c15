"""psycopg 3: values in both formats, COPY, pipelines, cursors, composite types and errors."""

import datetime as dt
import decimal
import ipaddress
import uuid

import psycopg
from psycopg.types.composite import CompositeInfo, register_composite
from psycopg.types.range import Range

VALUES = {
    "numeric": decimal.Decimal("1.50"), "uuid": uuid.UUID(int=7), "bytea": b"\0\xff", "text[]": ["a", None],
    "inet": ipaddress.ip_interface("10.0.0.1/8"), "cidr": ipaddress.ip_network("2001:db8::/32"),
    "timetz": dt.time(1, 2, tzinfo=dt.timezone(dt.timedelta(hours=2))), "interval": dt.timedelta(days=1, seconds=2),
    "daterange": Range(dt.date(2026, 1, 1), None), "timestamptz": dt.datetime(2026, 1, 1, tzinfo=dt.UTC),
}

with psycopg.connect(autocommit=True) as db:
    for name, value in VALUES.items():
        db.execute(f"create table one (v {name})")
        db.execute("insert into one values (%t), (%b)", [value, value])
        for binary in (False, True):
            assert db.execute("select v from one", binary=binary).fetchall() == [(value,)] * 2, name
        db.execute("drop table one")

    db.execute("create type pair as (a int, b text); create table t (id int primary key, p pair default '(1,x)')")
    register_composite(CompositeInfo.fetch(db, "pair"), db)
    with db.cursor().copy("copy t (id) from stdin (format binary)") as copy:
        copy.set_types(["int4"])
        for number in range(100):
            copy.write_row([number])
    assert db.execute("select p from t", binary=True).fetchone()[0].b == "x"
    try:
        with db.pipeline(), db.transaction():
            db.cursor().executemany("insert into t values (%s)", [[100], [1], [101]])
        raise AssertionError("a duplicate was accepted")
    except psycopg.errors.UniqueViolation as error:
        assert error.diag.constraint_name == "t_pkey"
    with db.transaction(), db.cursor("rows") as cursor:
        assert [row[0] for row in cursor.execute("select id from t order by id")] == list(range(100))
    db.execute("drop table t; drop type pair")
