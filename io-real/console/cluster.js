// The state of the cluster: reads it, and derives the verdict and the heat of each shard.

import { get, select } from "./api.js";
import { nodeName, plural, some } from "./format.js";
import { useRequest } from "./ui.js";

const EVERY_MS = 2_000;

export const hasLeader = (shard) => shard.leader !== null;
export const isMoving = (shard) => 0 < shard.move_targets.length;
export const isChanging = (shard) => isMoving(shard) || shard.resizing;
export const isDegraded = (shard) => shard.replicas.some((replica) => replica.role === "unknown");
export const shardName = (shard) => `s${shard.shard_id}`;

/** Whether the shard of the catalog has no leader with a majority. */
export const lacksMajority = (status) => status.shards.some((shard) => shard.shard_id === 0 && !hasLeader(shard));

/** Returns the request for the status. Each shard also has `heat`: its log entries per second, or null before the second answer. */
export function useCluster() {
  return useRequest(async (before) => {
    const status = await get("status");
    status.readMs = performance.now();
    const earlier = new Map(before?.shards.map((shard) => [shard.shard_id, shard.applied]));
    for (const shard of status.shards) {
      shard.applied = Math.max(0, ...shard.replicas.map((replica) => replica.applied_index));
      // Without a replica that answers, the index is 0.
      const from = shard.applied && earlier.get(shard.shard_id);
      shard.heat = from ? (1_000 * Math.max(0, shard.applied - from)) / (status.readMs - before.readMs) : null;
    }
    return status;
  }, [], EVERY_MS);
}

/**
 * Returns `{rows, error}` of a repeated query, for facts that the status lacks. `rows` is a map by the column `key`.
 * The query runs only once the status is readable. Its error is omitted while the status has one.
 */
export function useView(cluster, sql, key) {
  const isReadable = Boolean(cluster.data);
  const { data = [], error } = useRequest(async () => (isReadable ? select(sql) : []), [isReadable], isReadable && EVERY_MS);
  return { rows: new Map(data.map((row) => [row[key], row])), error: !cluster.error && error };
}

/** Returns `{tone, headline, explanation}` for the worst problem of the cluster. */
export function verdict({ data: status, error }) {
  const judged = (tone, headline, explanation) => ({ tone, headline, explanation });
  if (error?.code === "42501" || (!status && !error)) return judged("plain", "", "");
  if (error?.code === "57P03") return judged("bad", "This node cannot check the login", "Try the console of another node, or run shardforge status.");
  if (error) return judged("bad", "The state of the cluster is unknown", "Try the console of another node.");
  const down = status.nodes.filter((node) => !node.live);
  const silent = down.length ? `No answer from ${some(down.map(nodeName))}. ` : "";
  const lost = status.shards.filter((shard) => !hasLeader(shard));
  if (lacksMajority(status)) {
    return judged("bad", "No majority", `${silent}This node refuses writes until the catalog has a leader with a majority.`);
  } else if (lost.length) {
    return judged("bad", `${plural(lost.length, "shard")} without a leader`, `${silent}Statements that need ${some(lost.map(shardName))} wait or fail.`);
  } else if (down.length) {
    return judged("warn", `${plural(down.length, "node")} down`, `${silent}Each shard still has a leader and a majority.`);
  } else if (status.alarms.length) {
    return judged("warn", plural(status.alarms.length, "open alarm"), "All nodes answer, and each shard has a leader.");
  }
  const changing = status.shards.filter(isChanging).length;
  const activity = changing ? ` Moving, splitting or merging: ${plural(changing, "shard")}.` : "";
  return judged("good", "The cluster is healthy", `All nodes answer, each shard has a leader, and no alarm is open.${activity}`);
}

/** Returns the numbers of a node's replicas and leaderships, the bytes of its shards, and its largest lag in entries. */
export function holdings(status, node) {
  const sum = { replicas: 0, leaders: 0, bytes: 0, lag: 0 };
  for (const shard of status.shards) {
    const replica = shard.replicas.find((it) => it.node_id === node.node_id && it.generation === node.generation);
    if (!replica) continue;
    sum.replicas += 1;
    sum.leaders += Number(shard.leader === node.node_id && shard.leader_generation === node.generation);
    sum.bytes += shard.bytes ?? 0;
    sum.lag = Math.max(sum.lag, replica.lag_entries);
  }
  return sum;
}

/** Returns the tone and the word for the state of a node. */
export function condition(node) {
  if (!node.live) return ["bad", "down"];
  if (node.state !== "active") return ["warn", node.state];
  return node.alarms.length ? ["warn", "alarm"] : ["good", "live"];
}
