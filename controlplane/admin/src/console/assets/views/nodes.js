// The members of the cluster, and the objects that two of them changed at once.

import { get } from "../api.js";
import { ALL_ROLES, cluster, nodeName } from "../cluster/state.js";
import { activity, agreement } from "../cluster/troubles.js";
import { DASH, count, duration, micros, time } from "../format.js";
import { html, useChanges } from "../ui/html.js";
import { List } from "../ui/list.js";
import { badge, chips, link } from "../ui/parts.js";
import { usePoll } from "../ui/poll.js";
import { number, short, text } from "../ui/table.js";
import { busy } from "./cores.js";

/** @typedef {import("../cluster/state.js").Node} Node */

/** @param {?number} seconds */
const ago = (seconds) => (seconds == null ? DASH : `${duration(seconds)} ago`);

/** @param {Node} node */
function consensusRole({ consensus_role: role, consensus_lag: lag }) {
  if (role === "leader") return `leader, term ${cluster.report.consensus.term}`;
  return lag ? `${role}, ${count(lag)} behind` : role;
}

/** @param {Node} node */
function roles({ roles, tags }) {
  const names = roles.length === ALL_ROLES.length ? "all" : roles.join(", ") || "seed";
  return tags.length > 0 ? `${names}; tags: ${tags.join(", ")}` : names;
}

/** @type {(label: string, judge: typeof activity) => import("../ui/table.js").Column<Node>} */
const judged = (label, judge) =>
  short(label, (node) => judge(node)[1], (node) => badge(judge(node)[0], judge(node)[1]));

/**
 * The column of other lists that says where a row is from.
 * @param {string} [label]
 * @returns {import("../ui/table.js").Column<{node: string}>}
 */
export const nodeColumn = (label = "Node") => short(label, (row) => nodeName(row.node));

/** @param {{isBrief?: boolean}} props */
export function NodeList({ isBrief = false }) {
  useChanges(cluster);
  const { report } = cluster;
  /** @type {(import("../ui/table.js").Column<Node> | false)[]} */
  const columns = [
    short("Node", (node) => node.address, (node) =>
      html`<span title=${node.id}>${link(node.address, "cores", { node: node.id })}</span>`),
    judged("State", activity),
    !isBrief && judged("Agreement", agreement),
    !isBrief && text("Roles", roles),
    !isBrief && report?.consensus.role !== "off" && short("Consensus", consensusRole),
    number("Sessions", (node) => node.load?.sessions),
    number("Busiest core", (node) => node.load?.busy, busy),
    !isBrief && number("In/s", (node) => node.load?.received),
    !isBrief && number("Out/s", (node) => node.load?.sent),
    !isBrief && number("Compared", (node) => node.synced_seconds, ago),
    !isBrief && number("Round trip", (node) => node.rtt_ms && node.rtt_ms * 1000, micros),
    !isBrief && short("Version", (node) => node.version),
  ];
  return html`
    <${List} title="Nodes" rows=${report?.nodes} columns=${columns} keyOf=${(node) => node.id} empty="None."
      hint=${!isBrief && "Address, state, role or tag"} limit=${isBrief ? 5 : undefined} />`;
}

export function Nodes() {
  const { data, error } = usePoll(() => get("cluster/conflicts"));
  const write = ({ node, wrote, stamp_ms }) => `${wrote} by ${nodeName(node) ?? node} at ${time(stamp_ms)}`;
  const columns = [
    text("Object", (row) => `${row.type} ${row.name}`),
    number("Found", (row) => row.found_ms, time),
    { label: "Writes", cell: (row) => chips(row.siblings.map(write)) },
    short("Rule", (row) => row.rule),
    short("In force", (row) => row.used),
  ];
  return html`
    <${NodeList} />
    <${List} title="Conflicts" name="conflict-" about="Objects that two nodes changed at once" hint="Name"
      rows=${data?.conflicts} error=${error} columns=${columns} empty="No conflicts." />`;
}
