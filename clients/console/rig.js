// Starts real nodes with passwords, and a browser. Both end with this process.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { appendFileSync, readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";

export const PAGES = ["overview", "nodes", "shards", "statements", "sessions", "replication", "schema", "sql", "settings"];
const WAIT_MS = 60_000;

process.on("SIGTERM", () => process.exit(1));

/** Repeats an attempt until it succeeds, and returns its result. */
export async function until(attempt) {
  for (const end = Date.now() + WAIT_MS; ; await sleep(100)) {
    try {
      return await attempt();
    } catch (error) {
      if (end < Date.now()) throw error;
    }
  }
}

export const basic = (user, password) => `Basic ${Buffer.from(`${user}:${password}`).toString("base64")}`;

/** Returns the nodes of a new cluster, the password of postgres, and functions that call the first node with it. */
export async function cluster(size, settings) {
  const launcher = spawn(process.env.LAUNCHER, [size], { stdio: ["pipe", "pipe", "inherit"], detached: true });
  const answers = createInterface(launcher.stdout)[Symbol.asyncIterator]();
  async function request(message) {
    launcher.stdin.write(`${JSON.stringify(message)}\n`);
    return JSON.parse((await answers.next()).value);
  }
  for (const { id, config, flags, api } of await request({ do: "describe" })) {
    appendFileSync(config, settings);
    await request({ do: "set", node: id, flags: [...flags, "--api-addr", api, "--region", "east"] });
  }
  await request({ do: "found", certs: true });
  const nodes = await request({ do: "describe" });
  process.on("exit", (code) => code && nodes.forEach(({ id, log }) => console.log(`-- n${id}\n${readFileSync(log, "utf8").slice(-1_500)}`)));
  // The launcher ends with this process, which must not wait for it.
  [launcher, launcher.stdout].forEach((it) => it.unref());
  const [{ password }] = nodes;
  const url = `http://${nodes[0].api}`;
  async function post(path, body) {
    const headers = { authorization: basic("postgres", password), "content-type": "application/json" };
    const response = await fetch(`${url}/v1/${path}`, { method: "POST", headers, body: JSON.stringify(body ?? {}) });
    const answer = await response.json();
    assert(response.ok, JSON.stringify(answer));
    return answer;
  }
  const sql = async (text) => (await post("query", { sql: text })).rows;
  await until(() => sql("select 1"));
  return { nodes, password, url, post, sql };
}

export async function browser() {
  const started = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ["--disable-quic", "--no-proxy-server"] });
  const context = await started.newContext({ viewport: { width: 1_360, height: 900 } });
  context.setDefaultTimeout(WAIT_MS);
  return [await context.newPage(), () => started.close()];
}

export async function submitLogin(page, user, password) {
  await page.getByLabel("Role").fill(user);
  await page.getByLabel("Password").fill(password);
  await page.getByRole("button", { name: "Log in" }).click();
}
