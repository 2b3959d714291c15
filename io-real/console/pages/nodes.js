// A card for each node.

import { get } from "../api.js";
import { condition, holdings, useView } from "../cluster.js";
import { age, bytes, count, nodeName, NONE, percent } from "../format.js";
import { Badge, Bar, Facts, Failure, html, Page, useRequest } from "../ui.js";

const NODES = "SELECT node, region, is_home, load_percent FROM shardforge_nodes";

/** Returns the address of another node's console. A node chooses its own address, so only a host and a port are accepted. */
const consoleAt = (address) => /^[\w.:[\]-]+$/.test(address ?? "") && `${location.protocol}//${address}/console/`;

const regionText = (row) => (row.region || "none") + (row.is_home ? " (home)" : "");

/** `row` is the node's row of `shardforge_nodes`. It can be missing. */
function Node({ node, status, address, row }) {
  const [[tone, word], held, link] = [condition(node), holdings(status, node), consoleAt(address)];
  const share = (value) => html`<${Bar} share=${value / status.shards.length} />${count(value)}`;
  const load = node.live && row?.load_percent != null ? row.load_percent / 100 : null;
  const silence = node.last_seen_ms ? `Last message ${age(node.last_seen_ms)} ago` : "No message since the start of this node";
  return html`
    <section class="card node ${tone}" aria-label=${nodeName(node)}>
      <header>
        <div><h2>${nodeName(node)}</h2><p>${node.zone || "no zone"}</p></div>
        <${Badge} tone=${tone}>${word}<//>
      </header>
      <${Facts} items=${[
        ["Load", html`${load !== null && html`<${Bar} share=${load} />`}${percent(load)}`],
        ["Leads", share(held.leaders)],
        ["Replicas", share(held.replicas)],
        ["Data", bytes(held.bytes)],
        ["Largest lag", `${count(held.lag)} entries`],
        ["Region", row ? regionText(row) : NONE],
        ["SQL", html`<code>${node.sql_address}</code>`],
        ["Peers", html`<code>${node.peer_address}</code>`],
      ]} />
      ${node.alarms.map((text) => html`<p class="notice warn">${text}</p>`)}
      <footer>
        ${node.live ? link && html`<a href=${link}>Open its console</a>` : html`<span>${silence}</span>`}
        ${node.insecure && html`<${Badge} tone="warn">no passwords<//>`}
      </footer>
    </section>`;
}

export function Nodes({ cluster }) {
  const status = cluster.data;
  const live = status?.nodes.filter((node) => node.live) ?? [];
  const topology = useRequest(() => get("topology"), [live.map(nodeName).join()]);
  const addresses = new Map(topology.data?.nodes.map((node) => [node.node_id, node.api_address]));
  const view = useView(cluster, NODES, "node");
  return html`
    <${Page} title="Nodes" note=${status && `${live.length} of ${status.nodes.length} answer · cluster version ${status.cluster_version}`} request=${cluster}>
      ${view.error && html`<${Failure} error=${view.error} />`}
      <div class="nodes">
        ${status?.nodes.map((node) => html`
          <${Node} key=${nodeName(node)} node=${node} status=${status} address=${addresses.get(node.node_id)} row=${view.rows.get(nodeName(node))} />`)}
      </div>
    <//>`;
}
