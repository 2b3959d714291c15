# pgvector for Python: sends and reads all types as text, in binary and by COPY, with psycopg, asyncpg and SQLAlchemy.
install_from pypi pgvector==0.5.1 'psycopg[binary]==3.3.11' asyncpg==0.32.0 SQLAlchemy==2.1.10
sql -c 'create extension vector'

timeout 120 python - <<'END'
import asyncio, os
import asyncpg, psycopg, sqlalchemy as sa
import pgvector.asyncpg, pgvector.psycopg
from pgvector import Bit, HalfVector, SparseVector, Vector
from pgvector.sqlalchemy import BIT, HALFVEC, SPARSEVEC, VECTOR, avg

engine = sa.create_engine(os.environ["DATABASE_URL"].replace("postgresql:", "postgresql+psycopg:"))
items = sa.Table("items", sa.MetaData(), sa.Column("id", sa.Integer, primary_key=True),
                 sa.Column("v", VECTOR(3)), sa.Column("h", HALFVEC(3)), sa.Column("s", SPARSEVEC(3)), sa.Column("b", BIT(3)))
for name, kind in dict(v="vector_l2_ops", h="halfvec_l2_ops", s="sparsevec_l2_ops", b="bit_hamming_ops").items():
    sa.Index(name, items.c[name], postgresql_using="hnsw", postgresql_with={"m": 8}, postgresql_ops={name: kind})
items.create(engine)

def vectors(n):
    return tuple(kind([n, 0, -1.5]) for kind in (Vector, HalfVector, SparseVector))

with psycopg.connect(autocommit=True) as db:
    pgvector.psycopg.register_vector(db)
    db.execute("insert into items values (1, %t, %t, %t, %t)", (*vectors(1), Bit("001")))
    db.execute("insert into items values (2, %b, %b, %b, %b)", (*vectors(2), Bit("010")))
    with db.cursor().copy("copy items from stdin (format binary)") as copy:
        copy.set_types(["int4", "vector", "halfvec", "sparsevec", "bit"])
        copy.write_row((3, *vectors(3), Bit("011")))
    for binary in False, True:
        for name, value in zip("vhs", vectors(9)):
            rows = db.execute(f"select v, h, s from items order by {name} <-> %s limit %s", (value, 3), binary=binary).fetchall()
            assert rows == [vectors(3), vectors(2), vectors(1)], rows

async def with_asyncpg():
    db = await asyncpg.connect()
    await pgvector.asyncpg.register_vector(db)
    assert tuple(await db.fetchrow("select v, h, s from items order by h <-> $1 limit 1", vectors(2)[1])) == vectors(2)
    await db.close()
asyncio.run(with_asyncpg())

with engine.connect() as db:
    assert db.scalar(sa.select(items.c.id).order_by(items.c.b.hamming_distance("110")).limit(1)) == 2
    assert list(db.scalar(sa.select(avg(items.c.v)))) == [2, 0, -1.5]
    assert [column["type"].dim for column in sa.inspect(db).get_columns("items")[1:4]] == [3, 3, 3]
    options = sa.inspect(db).get_indexes("items")[0]["dialect_options"]
    assert (options["postgresql_using"], options["postgresql_ops"]) == ("hnsw", {"b": "bit_hamming_ops"}), options
END
