# pgvector for Node.js: sends and reads all types with node-postgres, and searches both kinds of indexes.
install_from npm pgvector@0.3.0 pg@8.23.1

timeout 120 node --input-type=module <<'END'
import assert from 'node:assert/strict'
import pg from 'pg'
import { SparseVector } from 'pgvector'
import pgvector from 'pgvector/pg'

const db = new pg.Client()
await db.connect()
await db.query('create extension vector')
await pgvector.registerTypes(db)
await db.query('create table items (id serial primary key, v vector(3), h halfvec(3), s sparsevec(3))')
await db.query('create index on items using hnsw (v vector_cosine_ops)')
for (const own of [[1, 0, 1], [2, 0, -1.5], [0, 3, 0]]) {
    await db.query('insert into items (v, h, s) values ($1, $2, $3)', [pgvector.toSql(own), pgvector.toSql(own), new SparseVector(own)])
}
await db.query('create index on items using ivfflat (h halfvec_ip_ops) with (lists = 1)')
for (const distance of ['v <=> $1', 'h <#> $1']) {
    const { rows } = await db.query(`select * from items order by ${distance} limit $2`, [pgvector.toSql([3, 0, -1]), 2])
    assert.deepEqual(rows.map(row => row.id), [2, 1])
    assert.deepEqual([rows[0].v, rows[0].h, rows[0].s.toArray()], Array(3).fill([2, 0, -1.5]))
}
await db.end()
END
