// The sessions of all nodes, the ones that they wait for, and buttons to stop them.

import { select } from "../api.js";
import { count, duration, some } from "../format.js";
import { Sql } from "../sql.js";
import { Badge, Card, Check, Failure, html, Page, PAGE_ROWS, Pager, Search, Table, useListing, useRequest, useState } from "../ui.js";

/** The locks of tables are only visible from their own database, so each one with a waiting session takes a request. */
const DATABASES_MAX = 4;

const SESSIONS = `
  SELECT pid, usename, datname, application_name, client_addr AS client, state, left(query, 400) AS query,
    coalesce(wait_event_type = 'Lock', false) AS waits, count(*) OVER () AS total, operation, tuples_done, tuples_total,
    1000 * extract(epoch FROM clock_timestamp() - state_change)::float8 AS state_ms,
    1000 * extract(epoch FROM clock_timestamp() - xact_start)::float8 AS transaction_ms
  FROM pg_stat_activity LEFT JOIN (SELECT pid, operation, tuples_done, tuples_total FROM shardforge_progress) progress USING (pid)
  WHERE pid <> pg_backend_pid() AND ($1 OR state IS DISTINCT FROM 'idle')
    AND 0 < strpos(lower(concat_ws(' ', pid, usename, datname, application_name, query)), lower($2))
  ORDER BY xact_start NULLS LAST, pid LIMIT ${PAGE_ROWS} OFFSET $3`;

const LOCKS = `
  SELECT l.pid, l.granted, l.mode, c.relname, CASE WHEN l.locktype = 'advisory' THEN concat_ws('/', l.database, l.classid, l.objid, l.objsubid) END AS key
  FROM pg_locks l LEFT JOIN pg_class c ON c.oid = l.relation WHERE l.locktype IN ('relation', 'advisory') LIMIT 10000`;

/**
 * Returns `{pids, isCertain}` for a waiting session. The server names the key of an advisory lock, but not the row or table that a
 * session waits for. So the candidates are the sessions with a lock on a table that its statement names, or else all that write.
 */
function blockers(session, locks) {
  const held = locks.filter((lock) => lock.granted && lock.pid !== session.pid);
  const pids = (all) => [...new Set(all.map((lock) => lock.pid))];
  const wanted = locks.find((lock) => lock.pid === session.pid && !lock.granted && lock.key);
  if (wanted) return { pids: pids(held.filter((lock) => lock.key === wanted.key)), isCertain: true };
  const words = new Set(session.query.toLowerCase().split(/[^\p{L}\d_$]+/u));
  const named = held.filter((lock) => words.has(lock.relname?.toLowerCase()));
  const writes = (lock) => lock.relname && lock.mode !== "AccessShareLock";
  return { pids: pids([named.filter(writes), named, held.filter(writes)].find((all) => all.length) ?? []), isCertain: false };
}

async function load(parameters) {
  const sessions = await select(SESSIONS, parameters);
  const waiting = sessions.filter((session) => session.waits);
  for (const database of [...new Set(waiting.map((session) => session.datname))].slice(0, DATABASES_MAX)) {
    // The role may have no access to that database. The session is then shown without blockers.
    const locks = await select(LOCKS, [], database).catch(() => []);
    for (const session of waiting.filter((it) => it.datname === database)) session.blockers = blockers(session, locks);
  }
  return sessions;
}

function State({ session: { state, waits, pid, blockers }, all }) {
  const tone = waits ? "bad" : state === "active" ? "good" : state?.startsWith("idle in") ? "warn" : "plain";
  const blocked = all.filter((other) => other.blockers?.pids.includes(pid));
  const isCertain = blocked.every((other) => other.blockers.isCertain);
  return html`
    <${Badge} tone=${tone}>${waits ? "waits for a lock" : (state ?? "hidden")}<//>
    ${0 < blockers?.pids.length && html`<small>${blockers.isCertain ? "held by" : "probably held by"} ${some(blockers.pids, 2)}</small>`}
    ${0 < blocked.length && html`<small class="alert">${isCertain ? "blocks" : "probably blocks"} ${some(blocked.map((it) => it.pid), 2)}</small>`}`;
}

/** The rows that a long operation has done. Their total is an estimate, and some operations have none. */
function Progress({ session: { operation, tuples_done, tuples_total } }) {
  if (!operation) return null;
  const total = tuples_total == null ? "" : ` of about ${count(tuples_total)}`;
  return html`<small>${operation}: ${count(tuples_done)}${total} rows</small>`;
}

export function Sessions() {
  const [[showsIdle, setShowsIdle], [outcome, setOutcome], listing] = [useState(true), useState({}), useListing()];
  const parameters = [showsIdle, listing.filter, listing.offset];
  const request = useRequest(() => load(parameters), parameters, 3_000);
  async function signal(name, pid, text) {
    const report = ([{ done }]) => ({ text: done ? text : `Session ${pid} no longer exists.` });
    setOutcome(await select(`SELECT ${name}($1) AS done`, [pid]).then(report, (error) => ({ error })));
    request.reload();
  }
  const cancel = (pid) => signal("pg_cancel_backend", pid, `Session ${pid} has received the request to cancel its statement.`);
  const end = (pid) => confirm(`End session ${pid}, and roll its transaction back?`) && signal("pg_terminate_backend", pid, `Session ${pid} is ending.`);
  const actions = ({ pid, state }) => html`
    ${state === "active" && html`<button class="small" aria-label="Cancel the statement of ${pid}" onClick=${() => cancel(pid)}>Cancel</button>`}
    <button class="small" aria-label="End session ${pid}" onClick=${() => end(pid)}>End</button>`;
  const elapsed = (ms) => duration(ms && Math.max(0, ms));
  return html`
    <${Page} title="Sessions" note="On all nodes that answer, the oldest transaction first" request=${request}>
      ${outcome.error && html`<${Failure} error=${outcome.error} />`}
      ${outcome.text && html`<p class="notice good" role="status">${outcome.text}</p>`}
      ${request.data && html`
        <${Card}>
          <div class="toolbar">
            <${Search} label="Filter sessions" listing=${listing} />
            <${Check} label="With idle sessions" value=${showsIdle} onChange=${setShowsIdle} />
          </div>
          <${Table} label="Sessions" rows=${request.data} keyOf=${(row) => row.pid} empty="No other session matches." columns=${[
            ["Session", (row) => html`${row.pid}<small>${row.application_name || row.client}</small>`],
            ["Role", (row) => html`${row.usename}<small>${row.datname}</small>`],
            ["State", (row) => html`<${State} session=${row} all=${request.data} /><${Progress} session=${row} />`],
            ["Last statement", (row) => html`<${Sql} text=${row.query ?? ""} short />`, "wide"],
            ["In state", (row) => elapsed(row.state_ms), "number"],
            ["Transaction", (row) => elapsed(row.transaction_ms), "number"],
            ["Stop", actions, "number"],
          ]} />
          <${Pager} listing=${listing} total=${Number(request.data[0]?.total ?? 0)} />
        <//>`}
    <//>`;
}
