// Judges the cluster: what each node is doing, what is wrong, and what an operator can do about it.

import { count, duration, share } from "../format.js";
import { cluster, isOwn, members, needsDataPlane, samplesOf } from "./state.js";

/** @typedef {import("./state.js").Node} Node */
/** @typedef {import("../ui/parts.js").Tone} Tone */

/**
 * @typedef {object} Trouble
 * @property {Tone} tone
 * @property {string} text
 * @property {string} [remedy] Commands stand in backquotes.
 * @property {string} [view] The view with the details.
 * @property {import("../ui/address.js").Terms} [terms]
 */

/** Thousandths from which a core counts as nearly full. */
export const BUSY_WARNING = 850;
/** Load is judged by the last ten seconds. */
const RECENT_SAMPLES = 5;

/**
 * What a node is doing, and the remedy if that is not normal.
 * @param {Node} node
 * @returns {[Tone, string, string?]}
 */
export function activity(node) {
  const log = "Its log says why.";
  if (node.state === "left") return ["muted", "left"];
  if (node.state === "down" && node.relay_connected) {
    return ["warn", "serving without control plane", "Start its control plane. Until then it learns of no changes."];
  }
  if (node.state === "down") {
    const remedy = `Start it, or check the network. If it is lost, run \`signalbox cluster forget ${node.id}\`.`;
    return ["bad", `down for ${duration(node.state_seconds)}`, remedy];
  }
  if (node.state === "suspect") return ["warn", "suspect", "It misses probes. Check its load and the network."];
  if (!node.data_epoch && needsDataPlane(node)) return ["warn", "without data plane", `It serves no clients. ${log}`];
  if (isOwn(node) && cluster.report.not_ready) {
    return ["bad", "not ready", `Load balancers send it no clients: ${cluster.report.not_ready}.`];
  }
  // Figures come through the data planes, this node's included.
  if (!needsDataPlane(node) || !needsDataPlane(cluster.report.nodes[0])) return ["good", "running"];
  if (!node.load) {
    return ["warn", "not answering", "Its data plane sends no figures. Check that `relay.address` can be reached."];
  }
  if (node.load.draining) return ["warn", "draining", "It sends its clients away before it stops. Wait for that."];
  return ["good", "serving"];
}

/**
 * Whether this node has the routes and stored objects of another.
 * @param {Node} node
 * @returns {[Tone, string, string?]}
 */
export function agreement(node) {
  if (isOwn(node)) return ["muted", "this node"];
  if (node.state !== "alive") return ["muted", "unknown"];
  if (node.link_seconds == null) return ["bad", "not linked", "Check that TCP reaches its `cluster.address`."];
  if (node.routes_whole && node.synced_seconds != null && !node.exchange_owed) return ["good", "agrees"];
  return ["warn", "catching up", "This takes seconds after a start. If it lasts, run `signalbox cluster status`."];
}

/** @type {(node: Node) => (Trouble | false)[]} */
function ofNode(node) {
  const [tone, state, remedy] = [activity(node), agreement(node)].find((it) => it[2]) ?? [];
  const recent = samplesOf(node).slice(-RECENT_SAMPLES);
  const dropped = Math.max(...recent.map((sample) => sample.dropped ?? 0));
  const cores = { view: "cores", terms: { node: node.id } };
  return [
    Boolean(remedy) && { tone, text: `Node ${node.address} is ${state}.`, remedy, view: "nodes" },
    recent.length === RECENT_SAMPLES && recent.every(({ busy }) => busy >= BUSY_WARNING) && {
      tone: "warn", ...cores,
      text: `A core of ${node.address} is ${share(recent.at(-1).busy)} busy.`,
      remedy: "Look for the cause under Traffic. Add cores or nodes, or run `signalbox cluster rebalance`.",
    },
    dropped > 0 && {
      tone: "bad", ...cores,
      text: `Node ${node.address} drops up to ${count(dropped)} events a second.`,
      remedy: "Usually a subscriber reads too slowly. Sort Sessions by Queued to find it, and speed it up or raise " +
        "`slow_receiver.queue_max`.",
    },
  ];
}

/** @type {(troubles: import("./state.js").Report["partition_troubles"]) => (Trouble | false)[]} */
function ofPartitions(troubles) {
  /** @type {(tone: Tone, text: string, remedy: string) => Trouble} */
  const trouble = (tone, text, remedy) => ({ tone, text, remedy, view: "partitions" });
  if (troubles === undefined) return [];
  if (!troubles) return [trouble("warn", "The partitions of this node do not answer.", "Check its disk and load.")];
  const { unavailable, degraded, disk_low: isLow, disk_error: error, stalled } = troubles;
  return [
    unavailable > 0 && trouble("bad", `Partitions without a leader or a majority: ${unavailable}.`,
      "Their MQTT sessions wait. Start the missing nodes; if those are lost, see `signalbox partition recover`."),
    degraded > 0 && trouble("warn", `Partitions that lack a working replica: ${degraded}.`,
      "One more failure may stop them. Start the missing node, or forget it so that its replicas move."),
    Boolean(error) && trouble("bad", `This node cannot write its replicas: ${error}.`, "Check its disk."),
    isLow && trouble("bad", "This node’s disk is nearly full.",
      "Free some space. Until then it gives up leading partitions, or refuses messages."),
    stalled > 0 && trouble("warn", `Connected clients whose queues stall: ${stalled}.`,
      "They acknowledge no messages. Find them under Stored sessions, sorted by Queued."),
  ];
}

/** @type {(report: import("./state.js").Report) => (Trouble | false)[]} */
function ofOwnNode({ consensus, clocks, store_failed: hasStoreFailed, needs_restart: keys = [], warnings }) {
  const problem = consensus.problem ?? consensus.disk_error;
  /** @type {(warning: {subject: string, text: string}) => Trouble} */
  const warned = ({ subject, text }) => ({ tone: "warn", text: `Check ${subject}.`, remedy: text });
  return [
    Boolean(problem) && {
      tone: "bad", view: "nodes", text: `Consensus: ${problem}.`,
      remedy: "Locks and consistent writes may fail. `signalbox consensus status` shows the voters.",
    },
    hasStoreFailed && {
      tone: "bad", text: "This node cannot write its store.", remedy: "Check its disk, then restart the node.",
    },
    Boolean(clocks) && { tone: "warn", text: `Clocks: ${clocks}.`, remedy: "Run NTP on every node." },
    keys.length > 0 && {
      tone: "warn", text: `Changed settings are not in force on this node: ${keys.join(", ")}.`,
      remedy: "`signalbox status` says which plane to restart.",
    },
    ...warnings.map(warned),
  ];
}

/** @returns {Trouble[]} */
export function clusterTroubles() {
  const { report } = cluster;
  if (!report) return [];
  const all = [...members().flatMap(ofNode), ...ofPartitions(report.partition_troubles), ...ofOwnNode(report)];
  return /** @type {Trouble[]} */ (all.filter(Boolean));
}
