# Graphile Worker: runs its migrations, and runs jobs from JavaScript and from SQL with three workers.
install_from npm graphile-worker@0.18.0

timeout 120 node --input-type=module <<'END'
import assert from 'node:assert/strict'
import { makeWorkerUtils, run, runOnce } from 'graphile-worker'

const utils = await makeWorkerUtils({})
await utils.migrate()
for (let n = 0; n < 10; n++) await utils.addJob('record', { n }, n % 2 ? { queueName: `queue ${n}` } : {})
// The second job replaces the first one, because they have the same key.
await utils.addJob('record', { n: -1 }, { jobKey: 'key' })
await utils.withPgClient(client => client.query(`SELECT graphile_worker.add_job('record', '{"n": 10}', job_key := 'key')`))
await utils.addJob('fail', {}, { maxAttempts: 1 })

const seen = []
await runOnce({ concurrency: 3, taskList: { record: ({ n }) => { seen.push(n) }, fail: () => { throw new Error('on purpose') } } })

// The poll interval exceeds the time limit. Only a notification can start the last job.
const { promise, resolve } = Promise.withResolvers()
const runner = await run({ pollInterval: 600_000, noHandleSignals: true, taskList: { wake: resolve } })
await new Promise(done => setTimeout(done, 3000))
await utils.addJob('wake', { n: 11 })
assert.deepEqual(await promise, { n: 11 })
assert.deepEqual(seen.sort((a, b) => a - b), [...Array(11).keys()])
await runner.stop()
await utils.release()
END
sql -c 'SELECT task_identifier, attempts, last_error FROM graphile_worker.jobs' | is 'fail|1|on purpose'
