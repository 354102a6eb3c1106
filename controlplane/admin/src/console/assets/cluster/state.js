// The state of the cluster, from the node's stream of events. Realm administrators get only its greeting.

import { follow } from "../api.js";
import { refresh } from "../ui/poll.js";

/** @typedef {import("../ui/chart.js").Sample} Sample */

/** @typedef {Record<string, ?number>} Core The columns that the greeting names; see `history.rs`. */

/**
 * An entry of `GET /cluster`, with the load that `nodes.rs` adds.
 * @typedef {object} Node
 * @property {string} id
 * @property {string} address
 * @property {"alive" | "suspect" | "down" | "left"} state
 * @property {string[]} roles
 * @property {string[]} tags
 * @property {string} version
 * @property {?string} data_epoch
 * @property {?{sessions: number, draining: boolean, busy: ?number, received: ?number, sent: ?number,
 *   cores: number[][]}} load
 * @property {number} [state_seconds]
 * @property {boolean} [relay_connected]
 * @property {?number} [link_seconds]
 * @property {?number} [synced_seconds]
 * @property {boolean} [routes_whole]
 * @property {boolean} [exchange_owed]
 * @property {?number} [rtt_ms]
 * @property {string} [consensus_role]
 * @property {?number} [consensus_lag]
 */

/**
 * @typedef {object} Report
 * @property {Node[]} nodes The node that sends the stream comes first.
 * @property {?string} not_ready
 * @property {{subject: string, text: string}[]} warnings
 * @property {{role: string, term?: number, problem?: ?string, disk_error?: ?string}} consensus
 * @property {?{unavailable: number, degraded: number, disk_low: boolean, disk_error: ?string, stalled: number}}
 *   [partition_troubles] Null if the partitions did not answer. An older node lacks this and the rest.
 * @property {?string} [clocks] How the clocks differ, if they do.
 * @property {boolean} [store_failed]
 * @property {string[]} [needs_restart]
 */

export const ALL_ROLES = ["clients", "storage", "voter", "bridge"];
/** Fifteen minutes. */
const SAMPLES_MAX = 450;
const SPARKLINE_SAMPLES = 90;
/** During an upgrade, the nodes behind a load balancer differ; the page must not reload for each. */
const RELOAD_PAUSE_MS = 60_000;

/** Sends `change`. */
export const cluster = Object.assign(new EventTarget(), {
  /** @type {?{version: string, columns: string[], buckets_us: number[]}} */
  hello: null,
  /** @type {?Report} */
  report: null,
  /** @type {?Error} Why the stream has broken. */
  error: null,
});

/** @type {{at: number, cores: Core[]}[]} Of the node that sends the stream, which keeps them while nobody looks. */
let own = [];
/** @type {Sample[]} */
let ownTotals = [];
/** @type {Sample[]} Of the whole cluster, since the page was opened. */
let totals = [];
/** @type {Map<string, {samples: Sample[], busy: number[][]}>} Of each node, since the page was opened. */
let seen = new Map();

/** @param {Node} node */
export const needsDataPlane = (node) => node.roles.includes("clients") || node.roles.includes("bridge");
/** @param {Node} node */
export const isOwn = (node) => node === cluster.report.nodes[0];
export const members = () => cluster.report?.nodes.filter((node) => node.state !== "left") ?? [];
export const missingNodes = () =>
  members().filter((node) => needsDataPlane(node) && !node.load).map((node) => node.address);

/** @param {string} key The id of a node, or the epoch of its data plane. */
export const findNode = (key) => cluster.report?.nodes.find((node) => node.data_epoch === key || node.id === key);
/** @param {string} key */
export const nodeName = (key) => findNode(key)?.address;

/** @type {(values: number[]) => Core} */
const readCore = (values) => Object.fromEntries(cluster.hello.columns.map((name, index) => [name, values[index]]));

/** @param {Node} node */
export const coresOf = (node) => (isOwn(node) ? own.at(-1)?.cores : node.load?.cores?.map(readCore)) ?? [];

/**
 * The load over time of a node, or else of the cluster.
 * @param {Node} [node]
 */
export function samplesOf(node) {
  if (node ? isOwn(node) : members().length <= 1) return ownTotals;
  return node ? seen.get(node.id)?.samples ?? [] : totals;
}

/** @type {(node: Node, shard: number) => number[]} */
export function busyOf(node, shard) {
  if (!isOwn(node)) return seen.get(node.id)?.busy[shard] ?? [];
  return own.flatMap(({ cores }) => cores.find((core) => core.shard === shard)?.busy ?? []);
}

/** @type {(at: number, cores: Core[]) => Sample} */
function total(at, cores) {
  /** @type {(column: string, combine: (one: number, two: number) => number) => [string, ?number]} */
  function fold(column, combine) {
    const values = cores.flatMap((core) => core[column] ?? []);
    return [column, values.length > 0 ? values.reduce((one, two) => combine(one, two)) : null];
  }
  const sums = ["sessions", "received", "sent", "queued_kib", "dropped"].map((it) => fold(it, (a, b) => a + b));
  return { at, ...Object.fromEntries([...sums, fold("busy", Math.max), fold("p99_bucket", Math.max)]) };
}

/** @param {{at_ms: number, cores: number[][]}[]} received */
function addOwn(received) {
  const samples = received.map(({ at_ms: at, cores }) => ({ at, cores: cores.map(readCore) }));
  own = [...own, ...samples].slice(-SAMPLES_MAX);
  ownTotals = [...ownTotals, ...samples.map(({ at, cores }) => total(at, cores))].slice(-SAMPLES_MAX);
}

/**
 * Appends a sample. The time in which the tab was hidden becomes a gap.
 * @type {(samples: Sample[], sample: Sample) => Sample[]}
 */
function appended(samples, sample) {
  const gap = sample.at - samples.at(-1)?.at > 15_000 ? [{ at: sample.at - 1 }] : [];
  return [...samples, ...gap, sample].filter(({ at }) => at > sample.at - SAMPLES_MAX * 2_000);
}

/** @param {Report} report */
function addReport(report) {
  const outline = () => [members().map((node) => node.data_epoch), missingNodes()].join();
  const [before, at] = [cluster.report && outline(), Date.now()];
  // A node of release 0.1.0 names neither.
  report.nodes = report.nodes.map((node) => ({ roles: ALL_ROLES, tags: [], ...node }));
  cluster.report = report;
  seen = new Map(report.nodes.map((node) => {
    const [{ samples = [], busy = [] } = {}, cores] = [seen.get(node.id), coresOf(node)];
    for (const core of cores) {
      busy[core.shard] = (busy[core.shard] ?? []).concat(core.busy ?? []).slice(-SPARKLINE_SAMPLES);
    }
    return [node.id, { samples: appended(samples, total(at, cores)), busy }];
  }));
  // The first report has no rates of other nodes, and their sum would show as a dip.
  if (report.nodes.every((node) => !node.load || node.load.received != null)) {
    totals = appended(totals, total(at, report.nodes.flatMap(coresOf)));
  }
  if (before && outline() !== before) refresh();
}

/** @param {typeof cluster.hello} hello */
function begin(hello) {
  const mayReload = Date.now() - Number(sessionStorage.getItem("reloaded")) > RELOAD_PAUSE_MS;
  if (hello.version !== document.documentElement.dataset.version && mayReload) {
    sessionStorage.setItem("reloaded", String(Date.now()));
    location.reload();
  }
  Object.assign(cluster, { hello, error: null });
}

export function followCluster() {
  /** @type {(handle: (data: any) => void) => (data: any) => void} */
  const changing = (handle) => (data) => {
    handle(data);
    cluster.dispatchEvent(new Event("change"));
  };
  const handlers = {
    hello: changing(begin),
    // Behind a load balancer, each stream may come from another node.
    history: changing((samples) => {
      [own, ownTotals] = [[], []];
      addOwn(samples);
    }),
    cores: changing((sample) => addOwn([sample])),
    nodes: changing(addReport),
  };
  follow(handlers, changing((error) => (cluster.error = error)));
}
