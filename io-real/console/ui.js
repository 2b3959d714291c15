// The parts that all pages share. Preact inserts each value as text, never as markup.

import { h } from "./vendor/preact.js";
import { useEffect, useState } from "./vendor/hooks.js";
import htm from "./vendor/htm.js";
import { age, count } from "./format.js";

export { useEffect, useLayoutEffect, useMemo, useRef, useState } from "./vendor/hooks.js";
export const html = htm.bind(h);

/** The rows of a page of a table. */
export const PAGE_ROWS = 50;

/**
 * Returns `{data, at, error, reload}` of a request. It is sent again if a key changes, and `everyMs` after each answer while the tab
 * is visible. After a failure, `data` and `at` are those of the last success. `load` gets the last data.
 */
export function useRequest(load, keys, everyMs) {
  const [state, setState] = useState({});
  const [round, setRound] = useState(0);
  useEffect(() => {
    let [timer, isStopped, isWaiting, last] = [0, false, false, state];
    async function ask() {
      isWaiting = document.hidden && Boolean(last.at);
      if (isWaiting) return;
      last = await load(last.data).then((data) => ({ data, at: Date.now() }), (error) => ({ ...last, error }));
      if (isStopped) return;
      setState(last);
      if (everyMs && last.error?.code !== "42501") timer = setTimeout(ask, everyMs);
    }
    const resume = () => isWaiting && ask();
    document.addEventListener("visibilitychange", resume);
    ask();
    return () => {
      isStopped = true;
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", resume);
    };
  }, [...keys, round]);
  return { ...state, reload: () => setRound((round) => round + 1) };
}

/** Returns the state of a list that has a filter and pages. A new filter returns to the first page. */
export function useListing() {
  const [state, setState] = useState({ filter: "", offset: 0 });
  return {
    ...state,
    setFilter: (filter) => setState({ filter, offset: 0 }),
    setOffset: (offset) => setState({ ...state, offset }),
  };
}

const ICONS = {
  overview: "M3 12h4l3-8 4 16 3-8h4",
  nodes: "M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01",
  shards: "M4 4h6v6H4zM14 4h6v6h-6zM4 14h6v6H4zM14 14h6v6h-6z",
  statements: "M4 6h16M4 12h11M4 18h6",
  sessions: "M4 8h15l-4-4M20 16H5l4 4",
  replication: "M9 9h11v11H9zM5 15H4V4h11v1",
  schema: "M4 5h16v14H4zM4 10h16M10 10v9",
  sql: "M5 7l5 5-5 5M13 17h6",
  settings: "M4 7h8M16 7h4M4 17h4M12 17h8M14 4v6M10 14v6",
  good: "M5 13l4 4L19 7",
  warn: "M12 6v8M12 18h.01",
  bad: "M7 7l10 10M17 7L7 17",
};

export const Icon = ({ name }) => html`<svg class="icon" viewBox="0 0 24 24" aria-hidden="true"><path d=${ICONS[name]} /></svg>`;

/** `tone` is `good`, `warn`, `bad` or `plain`. */
export const Badge = ({ tone = "plain", children }) => html`<span class="badge ${tone}">${children}</span>`;

export const Empty = ({ children }) => html`<p class="empty">${children}</p>`;

/** A value between 0 and 1 as a bar. The number must be beside it. */
export const Bar = ({ share }) => html`<span class="bar"><span style=${{ width: `${100 * Math.min(1, share || 0)}%` }} /></span>`;

/** A list of `[name, value]`. */
export const Facts = ({ items }) => html`
  <dl class="facts">${items.map(([name, value]) => html`<div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`;

export const Card = ({ title, note, tools, children }) => html`
  <section class="card">
    ${title && html`<header><div><h2>${title}</h2>${note && html`<p>${note}</p>`}</div>${tools}</header>`}
    ${children}
  </section>`;

export const Failure = ({ error }) => html`
  <div class="notice ${error.code === "42501" ? "warn" : "bad"}" role="alert">
    <p><strong>${error.message}</strong> ${error.code && html`<code>${error.code}</code>`}</p>
    ${[error.detail, error.hint].map((text) => text && html`<p>${text}</p>`)}
  </div>`;

function Age({ request: { at, error } }) {
  const [, setNow] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), 1_000);
    return () => clearInterval(timer);
  }, []);
  return at && html`<span class="age ${error ? "old" : ""}">Updated ${age(Date.now() - at)} ago</span>`;
}

/** The frame of a page, with the age and the error of its main request. */
export const Page = ({ title, note, request = {}, tools, children }) => html`
  <header class="page-head">
    <div><h1>${title}</h1><p>${note}</p></div>
    <div class="tools"><${Age} request=${request} />${tools}</div>
  </header>
  ${request.error && html`<${Failure} error=${request.error} />`}
  ${request.reload && !request.at && !request.error && html`<p class="empty loading">Loading…</p>`}
  ${children}`;

/** Buttons of which one is chosen. `options` is a list of `[value, label]`. */
export const Choice = ({ label, options, value, onChange }) => html`
  <div class="choice" role="group" aria-label=${label}>
    ${options.map(([own, text]) => html`<button aria-pressed=${own === value} onClick=${() => onChange(own)}>${text}</button>`)}
  </div>`;

export const Check = ({ label, value, onChange }) => html`
  <label class="check"><input type="checkbox" checked=${value} onChange=${(event) => onChange(event.target.checked)} />${label}</label>`;

/** The filter of a listing. It applies after a pause in typing. */
export function Search({ label, listing }) {
  const [text, setText] = useState(listing.filter);
  useEffect(() => {
    const timer = setTimeout(() => text !== listing.filter && listing.setFilter(text), 150);
    return () => clearTimeout(timer);
  }, [text]);
  return html`<input type="search" aria-label=${label} placeholder=${label} value=${text} onInput=${(event) => setText(event.target.value)} />`;
}

export function Pager({ listing: { offset, setOffset }, total, size = PAGE_ROWS }) {
  if (offset === 0 && total <= size) return null;
  return html`
    <footer class="pager">
      <span>${offset < total && `${count(offset + 1)}–${count(Math.min(total, offset + size))} of ${count(total)}`}</span>
      <button disabled=${offset === 0} onClick=${() => setOffset(offset < total ? offset - size : 0)}>Previous</button>
      <button disabled=${total <= offset + size} onClick=${() => setOffset(offset + size)}>Next</button>
    </footer>`;
}

/** `columns` is a list of `[title, cell(row), class]`. `keyOf` identifies a row whose position can change. */
export function Table({ label, columns, rows, keyOf, empty }) {
  if (rows.length === 0 && empty) return html`<${Empty}>${empty}<//>`;
  const line = (row) => html`
    <tr key=${keyOf?.(row)}>${columns.map(([, cell, kind]) => html`<td class=${kind}>${cell(row)}</td>`)}</tr>`;
  return html`
    <div class="scroll" tabindex="0" role="group" aria-label=${label}>
      <table>
        <thead><tr>${columns.map(([title, , kind]) => html`<th class=${kind}>${title}</th>`)}</tr></thead>
        <tbody>${rows.map(line)}</tbody>
      </table>
    </div>`;
}
