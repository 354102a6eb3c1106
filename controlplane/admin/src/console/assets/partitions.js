// The partitions that store persistent MQTT sessions: where their replicas are, and what is wrong with them.

import { get } from "./api.js";
import { badge, element, fill, note } from "./dom.js";
import { DASH, count, size } from "./format.js";
import { List } from "./list.js";
import { membership, nodeName, section as nodesSection } from "./nodes.js";

/**
 * @typedef {{node: string, voter: boolean, working: boolean, lag: ?number}} Replica
 *
 * @typedef {object} Partition
 * @property {string} id
 * @property {?string} tag
 * @property {"healthy" | "degraded" | "unavailable"} health
 * @property {?string} leader
 * @property {Replica[]} replicas
 * @property {?string} moving_from
 * @property {?string} moving_to
 * @property {number} bytes
 *
 * @typedef {{paused: boolean, migrating: boolean, partitions: Partition[]}} Partitions
 *
 * @typedef {object} Troubles
 * @property {number} unavailable
 * @property {number} degraded
 * @property {boolean} disk_low
 * @property {?string} disk_error
 * @property {number} stalled
 */

const TONES = { unavailable: "bad", degraded: "warn", healthy: "good" };
const WORST_FIRST = Object.keys(TONES);

const troubleNotes = element("div", { role: "status" });
/** @type {List | undefined} */
let list;
/** The numbers of unavailable and degraded partitions in the last event. */
let lastHealth = "";

/**
 * Makes the card, and a place for troubles among the warnings of the nodes. Call it once.
 * @returns {HTMLElement}
 */
export function section() {
  const notes = element("div", { role: "status" });
  list = new List({
    title: "Partitions",
    about: "of persistent MQTT sessions, the least healthy first",
    hint: undefined,
    empty: "No partitions yet. They begin with the first persistent session.",
    load: async (/** @type {{after: string | number, limit: number}} */ { after, limit }) => {
      /** @type {Partitions} */
      const { partitions, paused, migrating } = await get("partitions");
      fill(
        notes,
        paused && note("warn", "The balancer is paused. “signalbox partition resume” starts it again."),
        migrating && note("warn", "This node has sessions of release 0.1.0 that have not moved here yet."),
      );
      partitions.sort((one, two) => WORST_FIRST.indexOf(one.health) - WORST_FIRST.indexOf(two.health));
      const end = Number(after) + limit;
      return { rows: partitions.slice(Number(after), end), next: end < partitions.length && end };
    },
    keyOf: (/** @type {Partition} */ row) => row.id,
    columns: COLUMNS,
  });
  list.element.querySelector("header").after(notes);
  nodesSection.querySelector("table").before(troubleNotes);
  membership.addEventListener("state", (event) => {
    showTroubles(/** @type {CustomEvent} */ (event).detail.partition_troubles);
  });
  return list.element;
}

/** @param {?Troubles} [troubles] Null if the partitions did not answer; absent if the node is older. */
function showTroubles(troubles) {
  const silent = troubles === null && note("warn", "The partitions of this node do not answer.");
  fill(troubleNotes, silent, ...(troubles ? describe(troubles) : []));
  const health = [troubles?.unavailable, troubles?.degraded].join();
  if (health !== lastHealth) list?.refresh();
  lastHealth = health;
}

/** @param {Troubles} troubles */
function describe({ unavailable, degraded, disk_low: isLow, disk_error: error, stalled }) {
  return [
    unavailable > 0 &&
      note("bad", `Partitions without a leader or a majority: ${unavailable}. Their sessions wait.`),
    degraded > 0 && note("warn", `Partitions that lack a working replica: ${degraded}.`),
    error && note("bad", `This node cannot write its replicas: ${error}`),
    isLow &&
      note("bad", "This node’s disk is nearly full. It gives up leading partitions, or refuses messages."),
    stalled > 0 &&
      note("warn", `Connected clients whose queues stall, in partitions that this node leads: ${stalled}.`),
  ];
}

/** @param {string} node */
const nameOf = (node) => nodeName(node) ?? node;

/** @param {Replica} replica */
function placement({ node, voter, working, lag }) {
  return element(
    "div",
    {},
    element("span", { title: node }, nameOf(node)),
    !voter && badge("muted", "learner"),
    !working && badge("bad", "not working"),
    working && Boolean(lag) && badge("muted", `${count(lag)} behind`),
  );
}

/** @param {Partition} partition */
function greatestLag({ replicas }) {
  const lags = replicas.flatMap(({ lag }) => lag ?? []);
  return lags.length > 0 ? count(Math.max(...lags)) : DASH;
}

/** @param {Partition} partition */
function move({ moving_from: from, moving_to: to }) {
  return [from && `from ${nameOf(from)}`, to && `to ${nameOf(to)}`].filter(Boolean).join(" ") || DASH;
}

/** @type {[string, (row: Partition) => unknown, string][]} */
const COLUMNS = [
  ["Partition", (row) => (row.tag ? `${row.id} (${row.tag})` : row.id), "short"],
  ["Health", (row) => badge(TONES[row.health], row.health), "short"],
  ["Leader", (row) => (row.leader ? nameOf(row.leader) : DASH), "short address"],
  ["Replicas", (row) => row.replicas.map(placement), "long"],
  ["Lag", greatestLag, "number"],
  ["Moving", move, "address"],
  ["Size", (row) => size(Math.ceil(row.bytes / 1024)), "number"],
];
