// The partitions that store persistent MQTT sessions: where their replicas are, and how they fare.

import { call, get } from "../api.js";
import { nodeName } from "../cluster/state.js";
import { count } from "../format.js";
import { ask } from "../ui/dialog.js";
import { html } from "../ui/html.js";
import { List } from "../ui/list.js";
import { action, badge, byteSize, note } from "../ui/parts.js";
import { usePoll } from "../ui/poll.js";
import { number, short, text } from "../ui/table.js";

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
 */

/** @type {Record<string, import("../ui/parts.js").Tone>} The worst first. */
const TONES = { unavailable: "bad", degraded: "warn", healthy: "good" };

/** @param {?string} node */
const nameOf = (node) => node && (nodeName(node) ?? node);

/** @param {Replica} replica */
const placement = ({ node, voter, working, lag }) => html`
  <span title=${node}>
    ${nameOf(node)}
    ${!voter && badge("muted", "learner")}
    ${!working && badge("bad", "not working")}
    ${working && lag > 0 && badge("muted", `${count(lag)} behind`)}
  </span>`;

/** @param {Partition} partition */
function greatestLag({ replicas }) {
  const lags = replicas.flatMap(({ lag }) => lag ?? []);
  return lags.length > 0 ? Math.max(...lags) : null;
}

/** @param {Partition} partition */
function move({ moving_from: from, moving_to: to }) {
  return [from && `from ${nameOf(from)}`, to && `to ${nameOf(to)}`].filter(Boolean).join(" ");
}

/** @type {import("../ui/table.js").Column<Partition>[]} */
const COLUMNS = [
  short("Partition", (row) => (row.tag ? `${row.id} (${row.tag})` : row.id)),
  short("Health", (row) => Object.keys(TONES).indexOf(row.health), (row) => badge(TONES[row.health], row.health)),
  short("Leader", (row) => nameOf(row.leader)),
  { label: "Replicas", cell: (row) => html`<span class="replicas">${row.replicas.map(placement)}</span>` },
  number("Lag", greatestLag),
  text("Moving", move),
  number("Size", (row) => row.bytes, byteSize),
];

/** @param {boolean} isPaused */
function switchBalancer(isPaused) {
  const verb = isPaused ? "Resume" : "Pause";
  ask({
    title: `${verb} the balancer?`,
    content: html`<p>The balancer spreads replicas and leaders evenly over the nodes.</p>`,
    verb,
    perform: () => call(`partition.${verb.toLowerCase()}`, []),
  });
}

export function Partitions() {
  const { data, error } = usePoll(() => get("partitions"));
  const tools = data && action(data.paused ? "Resume balancer…" : "Pause balancer…", () => switchBalancer(data.paused));
  return html`
    <${List} title="Partitions" about="They store the persistent MQTT sessions" tools=${tools} order="Health"
      rows=${data?.partitions} error=${error} columns=${COLUMNS} keyOf=${(row) => row.id}
      empty="No partitions yet. They begin with the first persistent session.">
      ${data?.paused && note("warn", "The balancer is paused.")}
      ${data?.migrating && note("warn", "This node has sessions of release 0.1.0 that have not moved here yet.")}
    <//>`;
}
