// The map of shards: their hashes, their heat, their requests, their replicas, and the running moves with their reasons.

import { get } from "../api.js";
import { hasLeader, isChanging, isDegraded, isMoving, shardName, useView } from "../cluster.js";
import { bytes, count, nodeName, NONE, plural, rate } from "../format.js";
import { Badge, Card, Check, Empty, Failure, html, Page, Pager, Table, useListing, useRequest, useState } from "../ui.js";

const TILES_MAX = 240;
const HASHES = 65_536;
/** The hottest colour needs at least so many entries per second, so that an idle cluster is cold. */
const HOT_MIN = 20;
const LEVELS = [0, 1, 2, 3, 4, 5];
const ROLES = [["leader", "leader"], ["follower", "follower"], ["learner", "learner"], ["unknown", "no answer"]];
const SHARDS = "SELECT shard, requests_per_s, move_reason FROM shardforge_shards";
/** The text for each value of `move_reason`. */
const REASONS = {
  members: "nodes or replication factor changed",
  locality: "spread over regions and zones",
  bytes: "balance the bytes of the nodes",
  merge: "prepare a merge",
};

const leaderName = (shard) => nodeName({ node_id: shard.leader, generation: shard.leader_generation });
const needsAttention = (shard) => !hasLeader(shard) || isDegraded(shard) || isChanging(shard);
const heatText = (shard) => `${rate(shard.heat && Math.round(shard.heat))}/s`;
const requestsText = (shard) => `${count(hasLeader(shard) ? shard.row?.requests_per_s : null)} requests/s`;
const reasonText = (shard) => isMoving(shard) && (REASONS[shard.row?.move_reason] ?? shard.row?.move_reason ?? NONE);

function change(shard) {
  if (isMoving(shard)) return "moving";
  return shard.resizing && (shard.merging ? "merging" : "splitting");
}

function transfer({ snapshot_sent_bytes: sent, snapshot_left_bytes: left, lag_entries: lag }) {
  if (left !== null) return `installs a snapshot, ${bytes(left)} left`;
  if (sent !== null) return `receives a snapshot, ${bytes(sent)} sent`;
  return lag ? `${count(lag)} entries behind` : "up to date";
}

const Replica = ({ replica }) => html`<span class="replica ${replica.role}" title="${nodeName(replica)}: ${replica.role}">${replica.node_id}</span>`;

const Tile = ({ shard, level, isChosen, choose }) => html`
  <button class="tile heat-${level} ${hasLeader(shard) ? "" : "lost"}" aria-pressed=${isChosen} onClick=${choose}>
    <span><strong>${shardName(shard)}</strong><span>${heatText(shard)}</span></span>
    <small>${hasLeader(shard) ? change(shard) || (shard.shard_id === 0 ? "catalog" : bytes(shard.bytes)) : "no leader"}</small>
    <small>${requestsText(shard)}</small>
    <span class="replicas">${shard.replicas.map((replica) => html`<${Replica} replica=${replica} />`)}</span>
  </button>`;

/** All hashes from left to right. A shard is as wide as its part of them. */
const Strip = ({ shards, levelOf, chosen, choose }) => html`
  <div class="strip" role="img" aria-label="The heat of the shards, in the order of their hashes">
    ${shards.filter((shard) => shard.hashes).map((shard) => html`
      <span key=${shard.shard_id} class="heat-${levelOf(shard)} ${hasLeader(shard) ? "" : "lost"} ${shard === chosen ? "chosen" : ""}"
        style=${{ flexGrow: shard.hashes[1] - shard.hashes[0] + 1 }} title="${shardName(shard)}: ${heatText(shard)}" onClick=${() => choose(shard)} />`)}
  </div>
  <div class="scale"><span>hash 0</span><span>${count(HASHES - 1)}</span></div>`;

function Moves({ shards }) {
  const target = (it) => nodeName(it) + (it.votes ? "" : " (learner)");
  const behind = (shard) => shard.replicas.filter((it) => it.role === "learner" || it.snapshot_sent_bytes !== null);
  return html`
    <${Card} title="Running moves, splits and merges">
      <${Table} label="Running moves" rows=${shards} keyOf=${shardName} columns=${[
        ["Shard", shardName],
        ["Change", (shard) => html`<${Badge} tone="busy">${change(shard)}<//>`],
        ["Reason", reasonText],
        ["Voters now", (shard) => shard.replicas.filter((it) => it.role !== "learner").map(nodeName).join(", ")],
        ["Afterwards", (shard) => shard.move_targets.map(target).join(", ")],
        ["Progress", (shard) => behind(shard).map((it) => `${nodeName(it)}: ${transfer(it)}`).join("; "), "wide"],
      ]} />
    <//>`;
}

function Details({ shard }) {
  const content = shard.shard_id === 0 ? "The catalog" : shard.hashes && `Hashes ${shard.hashes.map(count).join(" to ")}`;
  const leader = hasLeader(shard) ? `${leaderName(shard)} leads in term ${shard.term}` : "no leader with a majority";
  const role = (it) => html`<${Badge} tone=${{ leader: "busy", unknown: "bad" }[it.role]}>${new Map(ROLES).get(it.role)}<//>`;
  return html`
    <${Card} title="Shard ${shardName(shard)}" note=${[content, bytes(shard.bytes), requestsText(shard), leader].filter(Boolean).join(" · ")}>
      <${Table} label="Replicas" rows=${shard.replicas} columns=${[
        ["Node", nodeName],
        ["Role", role],
        ["State", (it) => (it.role === "unknown" ? "" : transfer(it)), "wide"],
        ["Acknowledged entry", (it) => count(it.match_index), "number"],
        ["Applied entry", (it) => count(it.applied_index || null), "number"],
      ]} />
    <//>`;
}

function Legend({ hottest }) {
  return html`
    <ul class="legend">
      <li>0 <span class="ramp">${LEVELS.map((level) => html`<span class="heat-${level}" />`)}</span> ${count(hottest)} log entries per second</li>
      ${ROLES.map(([role, text]) => html`<li><span class="replica ${role}" />${text}</li>`)}
    </ul>`;
}

export function Shards({ cluster }) {
  const [[chosenId, setChosenId], [onlyNotable, setOnlyNotable], listing] = [useState(null), useState(false), useListing()];
  const known = cluster.data?.shards ?? [];
  // The hashes of a shard never change, because a split or merge creates new shards.
  const layout = useRequest(() => get("shards"), [known.map(shardName).join()]);
  const hashes = new Map(layout.data?.shards.filter((it) => it.shard_id !== 0).map((it) => [it.shard_id, [it.first_hash, it.last_hash]]));
  const view = useView(cluster, SHARDS, "shard");
  const shards = known.map((shard) => ({ ...shard, hashes: hashes.get(shard.shard_id), row: view.rows.get(shard.shard_id) }));
  shards.sort((a, b) => (a.hashes?.[0] ?? -1) - (b.hashes?.[0] ?? -1) || a.shard_id - b.shard_id);
  const hottest = Math.max(HOT_MIN, ...shards.map((shard) => shard.heat));
  const levelOf = (shard) => Math.ceil((LEVELS.at(-1) * Math.round(shard.heat)) / Math.round(hottest));
  const chosen = shards.find((shard) => shard.shard_id === chosenId);
  const choose = (shard) => setChosenId(shard === chosen ? null : shard.shard_id);
  const listed = onlyNotable ? shards.filter(needsAttention) : shards;
  const filter = html`<${Check} label="Only with problems or moves" value=${onlyNotable} onChange=${(on) => (setOnlyNotable(on), listing.setOffset(0))} />`;
  return html`
    <${Page} title="Shards" note=${cluster.data && `The catalog and ${plural(shards.length - 1, "shard")} with rows`} request=${cluster}>
      ${view.error && html`<${Failure} error=${view.error} />`}
      ${shards.some(isChanging) && html`<${Moves} shards=${shards.filter(isChanging)} />`}
      ${cluster.data && html`
        <${Card} title="Map" note="The colour and the first number show the rate of writes. Choose a shard to see its replicas." tools=${filter}>
          <div class="map">
            <${Strip} shards=${shards} levelOf=${levelOf} chosen=${chosen} choose=${choose} />
            <div class="tiles">
              ${listed.slice(listing.offset, listing.offset + TILES_MAX).map((shard) => html`
                <${Tile} key=${shard.shard_id} shard=${shard} level=${levelOf(shard)} isChosen=${shard === chosen} choose=${() => choose(shard)} />`)}
            </div>
            ${listed.length === 0 && html`<${Empty}>All shards are at rest, and all their replicas answer.<//>`}
            <${Legend} hottest=${hottest} />
          </div>
          <${Pager} listing=${listing} total=${listed.length} size=${TILES_MAX} />
        <//>`}
      ${chosen && html`<div class="docked"><${Details} shard=${chosen} /></div>`}
    <//>`;
}
