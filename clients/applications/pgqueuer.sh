# PgQueuer: installs, upgrades and verifies its schema. Two workers then drain a queue.
install_from pypi pgqueuer==1.6.0 asyncpg==0.32.0

pgq install
pgq upgrade
pgq verify --expect present
timeout 120 python - <<'END'
import asyncio

import asyncpg
from pgqueuer import AsyncpgDriver, PgQueuer, Queries
from pgqueuer.types import QueueExecutionMode


async def work(done):
    worker = PgQueuer(AsyncpgDriver(await asyncpg.connect()))

    @worker.entrypoint("count")
    async def count(job):
        done.append(job.payload[0])

    await worker.qm.run(mode=QueueExecutionMode.drain)


async def main():
    queries, done = Queries(AsyncpgDriver(await asyncpg.connect())), []
    await queries.enqueue(["count"] * 50, [bytes([n]) for n in range(50)], [n % 3 for n in range(50)])
    await asyncio.gather(work(done), work(done))
    assert sorted(done) == list(range(50)), done
    assert sum(own.count for own in await queries.log_statistics(100) if own.status == "successful") == 50


asyncio.run(main())
END
pgq uninstall
