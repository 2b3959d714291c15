# pg-boss: creates its schema, and runs jobs with priorities, a retry, a dead letter queue and three workers.
install_from npm pg-boss@12.40.0

timeout 120 node --input-type=module <<'END'
import assert from 'node:assert/strict'
import { PgBoss } from 'pg-boss'

// An `error` event has no listener, so it ends the process.
const boss = await new PgBoss(process.env.DATABASE_URL).start()
await boss.createQueue('dead')
await boss.createQueue('mail', { retryLimit: 1, deadLetter: 'dead' })
const low = await boss.send('mail', { to: 'ann' })
const high = await boss.send('mail', { to: 'bob' }, { priority: 1 })
const next = async queue => (await boss.fetch(queue))[0]
assert.equal((await next('mail')).id, high)
await boss.complete('mail', high, { sent: true })
assert.deepEqual((await boss.getJobById('mail', high)).output, { sent: true })
for (const state of ['retry', 'failed']) {
    assert.equal((await next('mail')).id, low)
    await boss.fail('mail', low)
    assert.equal((await boss.getJobById('mail', low)).state, state)
}
assert.deepEqual((await next('dead')).data, { to: 'ann' })

// This queue has its own partition. A unique index of the partition allows one waiting job.
await boss.createQueue('report', { policy: 'short', partition: true })
assert.ok(await boss.send('report'))
assert.equal(await boss.send('report'), null)

const numbers = [...Array(30).keys()]
await boss.insert('mail', numbers.map(n => ({ data: { n } })))
const batches = await Promise.all([1, 2, 3].map(() => boss.fetch('mail', { batchSize: 10 })))
assert.deepEqual(batches.flat().map(job => job.data.n).sort((a, b) => a - b), numbers)

await boss.schedule('mail', '0 3 1 1 *')
assert.deepEqual((await boss.getSchedules()).map(schedule => schedule.cron), ['0 3 1 1 *'])
await boss.supervise()
assert.equal((await boss.getQueue('mail')).activeCount, 30)
await boss.deleteQueue('report')
assert.equal(await boss.getQueue('report'), null)
await boss.stop()
END
