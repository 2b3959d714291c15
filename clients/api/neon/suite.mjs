// Runs Neon's serverless driver and Drizzle against the API port: node suite.mjs HOST:PORT PASSWORD
import assert from "node:assert/strict";
import { neon, neonConfig } from "@neondatabase/serverless";
import { eq } from "drizzle-orm";
import { drizzle } from "drizzle-orm/neon-http";
import { boolean, integer, jsonb, pgTable, serial, timestamp } from "drizzle-orm/pg-core";

const [address, password] = process.argv.slice(2);
neonConfig.fetchEndpoint = `https://${address}/sql`;
const sql = neon(`postgresql://ann:${encodeURIComponent(password)}@unused.example/shop`);

await sql`create table items (id serial primary key, sold bool, sizes int[], notes jsonb, at timestamptz)`;
const items = pgTable("items", { id: serial(), sold: boolean(), sizes: integer().array(), notes: jsonb(), at: timestamp({ withTimezone: true }) });
const item = { id: 1, sold: true, sizes: [1, 2], notes: { a: [null] }, at: new Date("2026-01-02T03:04:05Z") };
await sql`insert into items values (default, ${item.sold}, ${item.sizes}, ${item.notes}, ${item.at})`;
assert.deepEqual(await sql`table items`, [item]);
await assert.rejects(sql`insert into items values (1)`, { code: "23505", constraint: "items_pkey" });
for (const [isolationLevel, shown] of [["ReadCommitted", "read committed"], ["RepeatableRead", "repeatable read"]]) {
  assert.deepEqual(await sql.transaction([sql`show transaction_isolation`], { isolationLevel }), [[{ transaction_isolation: shown }]]);
}
await assert.rejects(sql.transaction([sql`delete from items`], { readOnly: true, deferrable: true }), { code: "25006" });

const db = drizzle(sql);
const [, rows] = await db.batch([db.insert(items).values({ ...item, id: 2 }), db.select().from(items).where(eq(items.id, 2))]);
assert.deepEqual(rows, [{ ...item, id: 2 }]);
const { command, rowCount } = await db.delete(items);
assert.deepEqual([command, rowCount], ["DELETE", 2]);
