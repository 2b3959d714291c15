// The start of the console: the login, the navigation, and the state of the cluster that all pages share.

import { render } from "./vendor/preact.js";
import { logOut, select, session, storeSession } from "./api.js";
import { lacksMajority, useCluster, verdict } from "./cluster.js";
import { html, Icon, useEffect, useRequest, useState } from "./ui.js";
import { Editor } from "./pages/editor.js";
import { Login } from "./pages/login.js";
import { Nodes } from "./pages/nodes.js";
import { Overview } from "./pages/overview.js";
import { Replication } from "./pages/replication.js";
import { Schema } from "./pages/schema.js";
import { Sessions } from "./pages/sessions.js";
import { Settings } from "./pages/settings.js";
import { Shards } from "./pages/shards.js";
import { Statements } from "./pages/statements.js";

const PAGES = [
  ["overview", "Overview", Overview],
  ["nodes", "Nodes", Nodes],
  ["shards", "Shards", Shards],
  ["statements", "Statements", Statements],
  ["sessions", "Sessions", Sessions],
  ["replication", "Replication", Replication],
  ["schema", "Schema", Schema],
  ["sql", "SQL", Editor],
  ["settings", "Settings", Settings],
];

const DATABASES = `SELECT datname FROM pg_database
  WHERE datallowconn AND NOT datistemplate AND has_database_privilege(oid, 'CONNECT') ORDER BY 1 LIMIT 1000`;

/** Returns what `read` returns, and renders again after each of these events of the window. */
function useWindow(events, read) {
  const [value, setValue] = useState(read);
  useEffect(() => {
    const update = () => setValue(read());
    events.forEach((name) => addEventListener(name, update));
    update();
    return () => events.forEach((name) => removeEventListener(name, update));
  }, []);
  return value;
}

function Account({ login }) {
  const databases = useRequest(() => select(DATABASES).catch(() => select(DATABASES, [], "postgres")), []);
  const names = new Set([login.database, ...(databases.data ?? []).map((row) => row.datname)]);
  return html`
    <div class="account">
      <label>
        <span>Database</span>
        <select value=${login.database} onFocus=${databases.reload} onChange=${(event) => storeSession({ ...login, database: event.target.value })}>
          ${[...names].sort().map((name) => html`<option key=${name} value=${name}>${name}</option>`)}
        </select>
      </label>
      <div><span class="user">${login.user}</span><button class="quiet" onClick=${logOut}>Log out</button></div>
    </div>`;
}

function Console({ login }) {
  const [name, argument] = useWindow(["hashchange"], () => location.hash.split("/").slice(1));
  const [current, title, View] = PAGES.find(([own]) => own === name) ?? PAGES[0];
  const cluster = useCluster();
  const { tone, headline } = verdict(cluster);
  useEffect(() => {
    document.title = `${title} · ShardForge`;
    scrollTo(0, 0);
  }, [title]);
  const link = ([own, label]) => html`
    <a href="#/${own}" aria-current=${own === current ? "page" : null}>
      <${Icon} name=${own} />${label}
      ${own === "overview" && ["warn", "bad"].includes(tone) && html`<span class="dot ${tone}" role="img" aria-label=${headline} />`}
    </a>`;
  return html`
    <div class="frame">
      <aside>
        <div class="brand"><img src="icon.svg" alt="" />ShardForge</div>
        <nav aria-label="Pages">${PAGES.map(link)}</nav>
        <${Account} login=${login} />
      </aside>
      <main>
        ${cluster.data && lacksMajority(cluster.data) && current !== "overview" && html`
          <p class="notice bad">This node reaches no majority. It shows its own view, and tables and roles may be out of date.</p>`}
        <${View} key=${current + login.database} cluster=${cluster} database=${login.database} argument=${argument} />
      </main>
    </div>`;
}

function App() {
  const login = useWindow(["session", "storage"], session);
  return login ? html`<${Console} key=${login.key} login=${login} />` : html`<${Login} />`;
}

render(html`<${App} />`, document.getElementById("console"));
