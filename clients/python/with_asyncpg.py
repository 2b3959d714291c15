"""asyncpg: a pool, its introspection of types, binary formats, COPY and notifications."""

import asyncio

import asyncpg


async def main():
    async with asyncpg.create_pool(min_size=2, max_size=2) as pool, pool.acquire() as db:
        await db.execute("""
            create extension hstore; create extension citext;
            create type mood as enum ('ok'); create type pair as (a int, m mood); create domain code as text;
            create table t (id int primary key, m mood[], p pair, c code, r int4range, b varbit, h hstore, n citext)""")
        await db.set_builtin_type_codec("hstore", codec_name="pg_contrib.hstore")
        row = (1, ["ok"], (2, "ok"), "x", asyncpg.Range(1, 3), asyncpg.BitString("101"), {"k": None}, "Ann")
        await db.execute("insert into t values ($1, $2, $3, $4, $5, $6, $7, $8)", *row)
        assert tuple(await db.fetchrow("select * from t where n = $1", "ANN")) == row
        await db.copy_records_to_table("t", columns=["id"], records=[(2,), (3,)])
        async with db.transaction():
            assert [found["id"] async for found in db.cursor("select id from t order by 1", prefetch=2)] == [1, 2, 3]
        received = asyncio.Queue()
        await db.add_listener("news", lambda *event: received.put_nowait(event[-1]))
        await pool.execute("do $$ begin perform pg_notify('news', 'hello'); end $$")
        assert await asyncio.wait_for(received.get(), 60) == "hello"
        await db.execute("drop table t")


asyncio.run(main())
