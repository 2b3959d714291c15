// Prints the time until each page is usable with many tables and shards, and what an open page costs a loaded node.
// TABLES, SHARDS, ROUNDS and SECONDS_EACH change the sizes.

import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { browser, cluster, PAGES, submitLogin, until } from "./rig.js";

const { TABLES = 1_000, SHARDS = 200, ROUNDS = 3, SECONDS_EACH = 10 } = process.env;
const USABLE = { overview: ".plot canvas", nodes: ".node", shards: ".strip span", statements: "td", sessions: ".toolbar", replication: ".empty", schema: "td", sql: "textarea", settings: "td" };
const POLLING = ["overview", "statements", "sessions"];
const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];

const { nodes: [node], password, url, sql } = await cluster(1, `sharding.initial_shard_count = ${SHARDS}\n`);
const [page, close] = await browser();
for (let number = 0; number < TABLES; number += 1) await sql(`create table t${number} (id bigint primary key, name text, at timestamptz)`);
await page.goto(url);
await submitLogin(page, "postgres", password);
await page.locator("aside").waitFor();

console.log(`${TABLES} tables, ${SHARDS} shards. From an empty tab to the data, median of ${ROUNDS}:`);
for (const name of PAGES) {
  const times = [];
  while (times.length < ROUNDS) {
    await page.goto("about:blank");
    await page.goto(`${url}/console/#/${name}`, { waitUntil: "commit" });
    times.push(await (await page.waitForFunction((usable) => document.querySelector(usable) && performance.now(), USABLE[name])).jsonValue());
  }
  console.log(`  ${name.padEnd(12)}${median(times).toFixed(0)} ms`);
}

const [host, port] = node.sql.split(":");
const env = { ...process.env, PGHOST: host, PGPORT: port, PGUSER: "postgres", PGPASSWORD: password };
const pgbench = async (...flags) => (await promisify(execFile)("pgbench", flags, { env })).stdout;
/** The node's time on all processors. Linux counts it in hundredths of a second. */
const cpuSeconds = () => readFileSync(`/proc/${node.pid}/stat`, "utf8").split(") ")[1].split(" ").slice(11, 13).reduce((a, b) => Number(a) + Number(b)) / 100;

/** Returns the node's share of a processor while it is idle, and its time for a query under load. The browser's own time is in neither. */
async function measure(name) {
  await page.goto(name === "closed" ? "about:blank" : `${url}/console/#/${name}`);
  await sleep(1_000);
  const before = cpuSeconds();
  await sleep(1_000 * SECONDS_EACH);
  const between = cpuSeconds();
  const queries = (await pgbench("-nS", "-M", "prepared", "-c", "8", "-T", String(SECONDS_EACH))).match(/processed: (\d+)/)[1];
  return { idle: (between - before) / SECONDS_EACH, loaded: (cpuSeconds() - between) / queries };
}

await until(() => pgbench("-i"));
const rounds = [];
while (rounds.length < ROUNDS) {
  rounds.push({});
  for (const name of ["closed", ...POLLING]) rounds.at(-1)[name] = await measure(name);
}
console.log("The node's processor time with an open page, above that without one:");
for (const name of POLLING) {
  const idle = median(rounds.map((round) => round[name].idle - round.closed.idle));
  const loaded = median(rounds.map((round) => round[name].loaded / round.closed.loaded - 1));
  console.log(`  ${name.padEnd(12)}idle: ${(100 * idle).toFixed(1)} % of a core; under pgbench -S: ${(100 * loaded).toFixed(1)} % more for each query`);
}
await close();
process.exit(0);
