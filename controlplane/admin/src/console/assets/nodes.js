// The members of the cluster: what each is doing, and whether it agrees with this node.

import { busy } from "./cores.js";
import { Table, badge, card, element, fill, note } from "./dom.js";
import { DASH, count, duration, micros } from "./format.js";

const ROLE_COUNT = 4;

/** This node comes first. */
let nodes = [];
let consensus = {};

const needsDataPlane = (node) => node.roles.includes("clients") || node.roles.includes("bridge");
const members = () => nodes.filter((node) => node.state !== "left");

/** Sends `change` when nodes come, go or stop answering, and `state` with each event of the server. */
export const membership = new EventTarget();

/** The address of a node, by its id or the epoch of its data plane. */
export const nodeName = (key) => nodes.find((node) => node.data_epoch === key || node.id === key)?.address;
export const missingNodes = () =>
  members().filter((node) => needsDataPlane(node) && !node.load).map((node) => node.address);

function activity(node) {
  if (node.state === "left") return ["muted", "left"];
  if (node.state === "down" && node.relay_connected) return ["warn", "serving without control plane"];
  if (node.state === "down") return ["bad", `down for ${duration(node.state_seconds)}`];
  if (node.state === "suspect") return ["warn", "suspect"];
  if (!node.data_epoch && needsDataPlane(node)) return ["warn", "no data plane"];
  if (node.not_ready) return ["warn", "not ready"];
  // Figures come through the data planes, this node's included.
  if (!needsDataPlane(node) || !needsDataPlane(nodes[0])) return ["good", "running"];
  if (!node.load) return ["warn", "no figures"];
  return node.load.draining ? ["warn", "draining"] : ["good", "serving"];
}

function agreement(node) {
  if (node === nodes[0]) return ["muted", "this node"];
  if (node.state !== "alive") return ["muted", "unknown"];
  if (node.link_seconds == null) return ["bad", "no link"];
  const agrees = node.routes_whole && node.synced_seconds != null && !node.exchange_owed;
  return agrees ? ["good", "agrees"] : ["warn", "catching up"];
}

function role(node) {
  if (consensus.role === "off") return DASH;
  if (node.consensus_role === "leader") return `leader, term ${consensus.term}`;
  return node.consensus_lag ? `${node.consensus_role}, ${count(node.consensus_lag)} behind` : node.consensus_role;
}

function rolesAndTags({ roles, tags }) {
  const names = roles.length === ROLE_COUNT ? "all" : roles.join(", ") || "seed";
  return tags.length > 0 ? `${names}; tags: ${tags.join(", ")}` : names;
}

function verdict() {
  const all = members();
  const unwell = all.filter((node) => activity(node)[0] !== "good").length;
  if (unwell > 0) return ["warn", `${all.length - unwell} of ${all.length} serve normally`];
  if (all.length === 1) return ["good", "one node, serving"];
  const agree = all.slice(1).every((node) => agreement(node)[0] === "good");
  return agree ? ["good", `all ${all.length} serve and agree`] : ["warn", "not all agree yet"];
}

const table = new Table([
  ["Node", (node) => element("span", { title: node.id }, node.address), "short"],
  ["State", (node) => badge(...activity(node)), "short"],
  ["Roles", rolesAndTags],
  ["Agreement", (node) => badge(...agreement(node)), "short"],
  ["Consensus", role, "short"],
  ["Compared", (node) => (node.synced_seconds == null ? DASH : `${duration(node.synced_seconds)} ago`), "number"],
  ["Sessions", (node) => count(node.load?.sessions), "number"],
  ["Busiest core", (node) => busy(node.load?.busy), "number"],
  ["In/s", (node) => count(node.load?.received), "number"],
  ["Out/s", (node) => count(node.load?.sent), "number"],
  ["Round trip", (node) => micros(node.rtt_ms && node.rtt_ms * 1000), "number"],
  ["Version", (node) => node.version, "number"],
], (node) => node.id);
const summary = element("span", { role: "status" });
const warnings = element("div", {});

export const section = card("Nodes", summary, warnings, table.element);

export function show(state) {
  const outline = () => [nodes.map((node) => node.data_epoch), missingNodes()].join();
  const before = outline();
  nodes = state.nodes;
  consensus = state.consensus;
  nodes[0].not_ready = state.not_ready;
  table.show(nodes);
  fill(summary, badge(...verdict()));
  const unready = state.not_ready && note("bad", `This node is not ready: ${state.not_ready}`);
  const stalled = consensus.problem && note("bad", `Consensus: ${consensus.problem}`);
  fill(warnings, unready, stalled, ...state.warnings.map(({ subject, text }) => note("warn", `${subject}: ${text}`)));
  membership.dispatchEvent(new CustomEvent("state", { detail: state }));
  if (outline() !== before) membership.dispatchEvent(new Event("change"));
}
