// Tests the console in Chromium against three nodes. The steps run in their order, and the last ones kill nodes.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { basic, browser, cluster, PAGES, submitLogin, until } from "./rig.js";

const axe = createRequire(import.meta.url)("axe-core");
// The browser can keep all processors busy for a second, which must not start an election.
const SETTINGS = "monitoring.slow_statement_ms = 200\nraft.election_timeout_ms = 2000\n";
const MARKUP = "<b id=planted>x</b>";
/** A text that each page has only with its data. */
const CONTENT = {
  overview: "Load on n1", nodes: "3 of 3 answer", shards: "catalog", statements: "count(*) from fruit",
  sessions: "With idle sessions", replication: "There is no subscription", schema: "owned by postgres", sql: "select", settings: "cluster.name",
};

const [{ nodes, password, url, post, sql }, [page, close]] = await Promise.all([cluster(3, SETTINGS), browser()]);
const problems = [];
page.on("pageerror", (error) => problems.push(error.message));
page.on("console", (message) => /Content Security Policy|Trusted/.test(message.text()) && problems.push(message.text()));

const see = (text) => page.locator("main").getByText(text).first().waitFor();
const press = (name) => page.getByRole("button", { name, exact: true }).click();
const visit = (name) => page.locator(`aside a[href="#/${name}"]`).click();
const fetched = (path, headers, method) => fetch(url + path, { headers, method, redirect: "manual" });
const running = (text) => until(async () => (await sql(`select pid from pg_stat_activity where query = '${text}' and state = 'active'`))[0][0]);

async function run(text, button = "Run") {
  await page.getByLabel("Statements").fill(text);
  await press(button);
}

async function audit(colorScheme) {
  await page.emulateMedia({ colorScheme });
  if (!(await page.evaluate("'axe' in window"))) await page.evaluate(axe.source);
  const { violations } = await page.evaluate("axe.run({ resultTypes: ['violations'], preload: false })");
  const serious = violations.filter(({ impact }) => ["serious", "critical"].includes(impact));
  assert.deepEqual(serious.map(({ id, nodes }) => `${page.url()} ${colorScheme} ${id}: ${nodes[0].html} ${nodes[0].failureSummary}`), []);
}

const steps = {
  async "a wrong password is refused, and the right one logs in"() {
    await sql("create table fruit (id int primary key, name text)");
    await sql(`insert into fruit values (1, 'apple'), (2, '${MARKUP}')`);
    await sql(`create view "${MARKUP}" as select name as "${MARKUP}" from fruit`);
    await sql("create role ann login password 'pässword: of ann'");
    await sql("select count(*) from fruit");
    await page.goto(url);
    await submitLogin(page, "postgres", "wrong");
    await see("password authentication failed");
    await audit("light");
    await submitLogin(page, "postgres", password);
    await see("3 nodes");
  },

  async "neither the cookie nor its key alone is a login, and a foreign origin gets 403"() {
    const [cookie] = await page.context().cookies();
    assert.deepEqual([cookie.httpOnly, cookie.sameSite, cookie.path], [true, "Strict", "/v1"]);
    const key = await page.evaluate(() => JSON.parse(localStorage["shardforge.session"]).key);
    const both = { cookie: `${cookie.name}=${cookie.value}`, "shardforge-session-key": key };
    for (const [status, headers] of [
      [200, both], [200, { ...both, origin: url }],
      [401, { cookie: both.cookie }], [401, { "shardforge-session-key": key }], [401, { authorization: `Bearer ${cookie.value}` }],
      [401, { ...both, "shardforge-session-key": key.slice(4) }],
      [403, { ...both, origin: "https://other.example" }], [403, { ...both, origin: `http://${nodes[1].api}` }], [403, { ...both, origin: "null" }],
    ]) assert.equal((await fetched("/v1/history", headers)).status, status, JSON.stringify(headers));
    for (const query of ["seconds=0", "seconds=86401", "seconds=x", "other=1"]) assert.equal((await fetched(`/v1/history?${query}`, both)).status, 400);
    assert.match((await fetched("/console/")).headers.get("content-security-policy"), /^default-src 'none'; script-src 'self';/);
    assert.equal((await fetched("/console/missing.js")).status, 404);
  },

  async "each page shows its data, fits a narrow window, and has no serious barrier"() {
    for (const name of PAGES) {
      await visit(name);
      await see(CONTENT[name]);
      await audit("light");
      await page.setViewportSize({ width: 390, height: 800 });
      await audit("dark");
      await until(async () => assert.equal(await page.evaluate("document.documentElement.scrollWidth"), 390, name));
      await page.setViewportSize({ width: 1_360, height: 900 });
    }
  },

  async "nodes show their load and region, and shards their requests"() {
    await visit("nodes");
    await until(async () => assert.match(await page.getByRole("region", { name: "n2" }).innerText(), /Load\s+\d+ %.*Region\s+east/s));
    await visit("shards");
    await until(async () => {
      await sql("update fruit set name = name");
      assert.match(await page.getByRole("button", { name: /^s1 / }).innerText(), /[1-9][\d,]* requests\/s/);
    });
  },

  async "a move shows its reason"() {
    // A real move can end between two requests of the page, so the test adds one to the answers.
    await page.route(/\/v1\/(status|query)$/, async (route) => {
      const json = await (await route.fetch()).json();
      json.shards?.[1].move_targets.push({ node_id: 2, generation: 0, votes: true });
      const at = json.columns?.findIndex(({ name }) => name === "move_reason");
      if (0 <= at) json.rows[1][at] = "locality";
      await route.fulfill({ json });
    });
    await page.getByRole("row", { name: /s1 moving spread over regions and zones/ }).waitFor();
    await page.unrouteAll({ behavior: "wait" });
  },

  async "markup in names and values is text, also in the lineage"() {
    await visit("schema");
    await page.getByRole("heading", { name: MARKUP }).waitFor();
    await page.locator(".lineage a", { hasText: "fruit" }).click();
    await see("fruit_pkey");
    await visit("sql");
    await run(`table "${MARKUP}"`);
    await page.getByRole("cell", { name: MARKUP }).waitFor();
    assert.equal(await page.locator("#planted").count(), 0);
  },

  async "the editor runs the selection, scripts and transactions"() {
    await page.getByLabel("Statements").fill("select 6 * 7; delete from fruit");
    await page.getByLabel("Statements").evaluate((area) => area.setSelectionRange(0, 12));
    await page.keyboard.press("Control+Enter");
    await page.getByRole("cell", { name: "42" }).waitFor();
    await run("begin; insert into fruit values (3, $$;$$ /* /* ; */ ; */ || ';'); commit; begin; delete from fruit; select missing; commit");
    await see("so its transaction was rolled back");
    assert.deepEqual(await sql("select id, name from fruit order by id"), [[1, "apple"], [2, MARKUP], [3, ";;"]]);
    await run("select generate_series(1, 5000)");
    await see("5,000 rows, the first 1,000 shown");
    await audit("light");
  },

  async "the editor cancels a statement"() {
    await run("select pg_sleep(600)");
    await running("select pg_sleep(600)");
    await see("so far");
    await press("Cancel");
    await see("canceling statement due to user request");
    assert.deepEqual(await sql("select pid from pg_stat_activity where query = 'select pg_sleep(600)' and state = 'active'"), []);
  },

  async "a waiting session names its blocker, and can be cancelled"() {
    const { transaction_id } = await post("transactions", { statements: [{ sql: "update fruit set name = name where id = 1" }] });
    const [[holder]] = (await post("query", { sql: "select pg_backend_pid()", options: { transaction_id } })).rows;
    const waiting = sql("delete from fruit where id = 1").then(() => "deleted", (error) => error.message);
    const waiter = await running("delete from fruit where id = 1");
    await visit("sessions");
    await see(`probably held by ${holder}`);
    await press(`Cancel the statement of ${waiter}`);
    assert.match(await waiting, /57014/);
    await post(`transactions/${transaction_id}/rollback`);
  },

  async "a long operation shows its rows"() {
    const statement = "create table slow as select g, pg_sleep(g / 5000 * 60)::text from generate_series(1, 5000) g";
    const ended = sql(statement).then(() => "created", (error) => error.message);
    const pid = await running(statement);
    await visit("sessions");
    await page.getByText(/fill: [1-4],\d{3} rows/).waitFor();
    await press(`Cancel the statement of ${pid}`);
    assert.match(await ended, /57014/);
  },

  async "statements have plans and slow executions, and those of the console are hidden"() {
    await sql("select pg_sleep(0.3), name from fruit where id = 1");
    await visit("statements");
    await page.getByRole("group", { name: "Slow executions" }).getByText("name from fruit").waitFor();
    await see("count(*) from fruit");
    assert.doesNotMatch(await page.locator("main").innerText(), /shardforge_console|pg_class|pg_database/);
    await page.getByLabel("With the console's own").check();
    await page.getByRole("group", { name: "Statements" }).getByText("shardforge_console").first().waitFor();
    await page.getByRole("button", { name: "name from fruit where" }).last().click();
    await page.locator(".step").getByText("fruit_pkey").waitFor();
    await audit("light");
  },

  async "the history has counted the statements"() {
    const history = async () => (await fetched("/v1/history", { authorization: basic("postgres", password) })).json();
    await until(async () => assert((await history()).points.some((point) => 0 < point.statements_per_second && 250 < point.statement_p99_ms)));
  },

  async "a role has only its own privileges"() {
    await Promise.all([page.waitForEvent("load"), press("Log out")]);
    assert.deepEqual(await page.context().cookies(), []);
    await submitLogin(page, "ann", "pässword: of ann");
    await visit("nodes");
    await see("needs the privileges of pg_monitor");
    await visit("sql");
    await run("table fruit");
    await see("permission denied for table fruit");
    for (const path of ["history", "slow-statements"]) {
      assert.equal((await fetched(`/v1/${path}`, { authorization: basic("ann", "pässword: of ann") })).status, 403);
    }
  },

  async "an expired login returns to the form"() {
    await page.context().clearCookies();
    await run("select 1");
    await submitLogin(page, "postgres", password);
  },

  async "a killed node turns red"() {
    await visit("nodes");
    await page.getByRole("region", { name: "n3" }).getByText("live").waitFor();
    process.kill(nodes[2].pid, "SIGKILL");
    await page.getByRole("region", { name: "n3" }).getByText("down", { exact: true }).waitFor();
    const colour = await page.getByRole("region", { name: "n3" }).evaluate((card) => getComputedStyle(card).borderTopColor);
    const [red, green, blue] = colour.match(/\d+/g).map(Number);
    assert(2 * Math.max(green, blue) < red, colour);
    await audit("light");
    await visit("overview");
    await see("1 node down");
  },

  async "the status and a new login work without a majority"() {
    process.kill(nodes[1].pid, "SIGKILL");
    await see("No answer from n2, n3");
    await page.evaluate(() => localStorage.clear());
    await page.reload();
    await submitLogin(page, "postgres", password);
    await page.getByRole("heading", { name: "No majority" }).waitFor();
    await see("Load on n1");
  },

  async "without its node, a page keeps its data and shows their age"() {
    await visit("nodes");
    process.kill(nodes[0].pid, "SIGKILL");
    await see("This node does not answer");
    await see("1 of 3 answer");
    await page.locator(".age.old").waitFor();
  },
};

for (const [name, step] of Object.entries(steps)) {
  const began = Date.now();
  try {
    await step();
    assert.deepEqual(problems, []);
  } catch (error) {
    console.log(`FAILED  ${name}\n${error.stack}\n${problems}\n-- the page\n${(await page.locator("body").innerText()).slice(0, 2_000)}`);
    process.exit(1);
  }
  console.log(`ok      ${name} (${Date.now() - began} ms)`);
}
await close();
process.exit(0);
