// Calls the public API of the node that has served the page. docs/reference/api.md describes each request.

import { parameterCount } from "./sql.js";

const STORED = "shardforge.session";
const TIMEOUT_MS = 15_000;

// The statistics drop comments and literals, so the console marks its statements with words.
const QUERY_MARK = "WITH shardforge_console AS (SELECT true) ";
const PLAN_MARK = "EXPLAIN (ANALYZE false, FORMAT text) ";
/** How the texts of the console's own statements begin. */
export const MARKS = [QUERY_MARK, PLAN_MARK];

/** An error with the fields of the API. `code` is empty if the node has not answered. */
export class ApiError extends Error {
  constructor({ code = "", message, detail, hint, position }) {
    super(message);
    Object.assign(this, { code, detail, hint, position });
  }
}

const unreachable = () => new ApiError({ message: "This node does not answer." });

/** Returns `{key, user, database}` of the login, or null. The key is useless without the cookie. */
export function session() {
  try {
    return JSON.parse(localStorage.getItem(STORED));
  } catch {
    return null;
  }
}

/** Replaces the stored login, or removes it. The window gets the event `session`. */
export function storeSession(value) {
  if (value) localStorage.setItem(STORED, JSON.stringify(value));
  else localStorage.removeItem(STORED);
  dispatchEvent(new Event("session"));
}

async function send(method, path, { body, headers, signal = AbortSignal.timeout(TIMEOUT_MS) } = {}) {
  const key = session()?.key;
  const response = await fetch(`../v1/${path}`, {
    method,
    signal,
    body: body && JSON.stringify(body),
    headers: { "content-type": "application/json", ...(headers ?? { "shardforge-session-key": key }) },
  }).catch(() => Promise.reject(unreachable()));
  if (response.ok) return response;
  const error = await response.json().catch(() => ({ message: `The answer has the status ${response.status}.` }));
  // Another tab may have logged in meanwhile.
  if (response.status === 401 && key && key === session()?.key) storeSession(null);
  throw new ApiError(error);
}

/** Sends a request and returns its JSON. Rejects with an `ApiError`. */
export async function call(method, path, options) {
  const response = await send(method, path, options);
  return response.json().catch(() => Promise.reject(unreachable()));
}

export const get = (path) => call("GET", path);

/** Exchanges a password for the cookie and its key. */
export async function logIn(user, password, database) {
  const bytes = new TextEncoder().encode(`${user}:${password}`);
  const headers = { authorization: `Basic ${btoa(String.fromCharCode(...bytes))}` };
  const answer = await call("POST", "session", { headers });
  storeSession({ key: answer.session_key, user, database });
}

/** Removes both parts of the login. Without the key the cookie is useless, so the node need not answer. */
export async function logOut() {
  await call("DELETE", "session", { headers: {} }).catch(() => {});
  storeSession(null);
  location.reload();
}

async function read(sql, parameters, database, settings) {
  const ask = (further) => {
    const all = { application_name: "shardforge console", "shardforge.confine_code": "on", ...settings, ...further };
    const options = { database, read_only: true, timeout_ms: TIMEOUT_MS, settings: all };
    return call("POST", "query", { body: { sql, parameters, options } });
  };
  // Without a majority, the node may still have a recent state.
  return ask().catch((error) => (error.code === "57P03" ? ask({ consistency_level: "bounded_staleness" }) : Promise.reject(error)));
}

/** Runs one of the console's own queries, and returns an object for each row. */
export async function select(sql, parameters = [], database = session()?.database) {
  // No function of another role may take the place of a built-in one.
  const { columns, rows } = await read(QUERY_MARK + sql, parameters, database, { search_path: "pg_catalog,pg_temp", standard_conforming_strings: "on" });
  return rows.map((row) => Object.fromEntries(row.map((value, at) => [columns[at].name, value])));
}

/** Returns the lines of a plan. The statement does not run. `role` is the one whose privileges and policies apply. */
export async function explain(sql, database, role) {
  // The generic plan does not depend on the values of the parameters.
  const settings = { plan_cache_mode: "force_generic_plan", ...(role && { role }) };
  const { rows } = await read(PLAN_MARK + sql, Array(parameterCount(sql)).fill(null), database, settings);
  return rows.map(([line]) => line);
}

/** Runs a statement and passes each message to `receive`. Rejects if the stream has an error or is cut. */
export async function stream(body, signal, receive) {
  const response = await send("POST", "query", { body: { ...body, streaming_response: true }, signal });
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ; ) {
    const { value, done } = await reader.read().catch(() => ({ done: true }));
    if (done) throw unreachable();
    const lines = value.split("\n");
    lines[0] = rest + lines[0];
    rest = lines.pop();
    for (const message of lines.map((line) => JSON.parse(line))) {
      if (message.error) throw new ApiError(message.error);
      receive(message);
      if (!message.has_more) return;
    }
  }
}
