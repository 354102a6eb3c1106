// The cores of all nodes or of one, now and over time.

import { busyOf, cluster, coresOf, findNode, isOwn, members, samplesOf } from "../cluster/state.js";
import { BUSY_WARNING } from "../cluster/troubles.js";
import { DASH, count, micros, share, size } from "../format.js";
import { setTerms, term } from "../ui/address.js";
import { Chart, sparkline } from "../ui/chart.js";
import { html, useChanges } from "../ui/html.js";
import { List } from "../ui/list.js";
import { badge, link } from "../ui/parts.js";
import { number, short } from "../ui/table.js";

/** @typedef {import("../cluster/state.js").Node} Node */

const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

/** @param {?number} value */
const amount = (value) => (value >= 10_000 ? compact.format(value) : count(value));

/** @param {?number} value Thousandths. */
export const busy = (value) => (value >= BUSY_WARNING ? badge("warn", share(value)) : share(value));

/** @param {?number} bucket */
function p99(bucket) {
  if (bucket == null || !cluster.hello) return DASH;
  const bounds = cluster.hello.buckets_us;
  return bucket < bounds.length ? `< ${micros(bounds[bucket])}` : `> ${micros(bounds.at(-1))}`;
}

/** @param {{samples: import("../ui/chart.js").Sample[], isWhole?: boolean}} props */
export function LoadCharts({ samples, isWhole }) {
  /** @type {(title: string, lines: object, format: Function, least: number) => import("../ui/html.js").Content} */
  const chart = (title, lines, format, least) =>
    html`<${Chart} title=${title} samples=${samples} lines=${lines} format=${format} least=${least} />`;
  return html`
    <div class="charts ${isWhole ? "of-six" : ""}">
      ${chart("Sessions", { sessions: "" }, amount, 4)}
      ${chart("Messages a second", { received: "in", sent: "out" }, amount, 4)}
      ${chart("Busiest core", { busy: "" }, share, 100)}
      ${chart("Time inside, p99", { p99_bucket: "" }, p99, 4)}
      ${isWhole && chart("Queued", { queued_kib: "" }, size, 4)}
      ${isWhole && chart("Dropped a second", { dropped: "" }, amount, 4)}
    </div>`;
}

export function Cores() {
  useChanges(cluster);
  const chosen = term("node") ? findNode(term("node")) : undefined;
  const nodes = chosen ? [chosen] : members();
  const rows = nodes.flatMap((node) => coresOf(node).map((core) => ({ node, core })));
  const span = nodes.length === 1 && isOwn(nodes[0]) ? "the last 15 minutes" : "the time since you opened the console";
  /** @param {{currentTarget: HTMLSelectElement}} event */
  const choose = ({ currentTarget: { value } }) => setTerms({ node: value });
  return html`
    <div class="toolbar">
      <label for="node">Node</label>
      <select id="node" value=${chosen?.id ?? ""} onChange=${choose}>
        <option value="">All nodes</option>
        ${members().map((node) => html`
          <option key=${node.id} value=${node.id}>${node.address}${isOwn(node) && " (this node)"}</option>`)}
      </select>
      <span class="muted">The charts show ${span}.</span>
    </div>
    <${LoadCharts} samples=${samplesOf(chosen)} isWhole />
    <${List} title="Cores" about="Each runs one shard" rows=${cluster.report && rows} columns=${COLUMNS}
      keyOf=${({ node, core }) => `${node.id} ${core.shard}`}
      empty="No report of a data plane. Only the roles clients and bridge need one." />`;
}

/** @type {import("../ui/table.js").Column<{node: Node, core: import("../cluster/state.js").Core}>[]} */
const COLUMNS = [
  short("Node", ({ node }) => node.address, ({ node }) => link(node.address, "cores", { node: node.id })),
  short("Core", ({ core }) => (core.cpu == null ? `Shard ${core.shard}` : `CPU ${core.cpu}`)),
  number("Busy", ({ core }) => core.busy, busy),
  { label: "Over time", cell: ({ node, core }) => sparkline(busyOf(node, core.shard), 1000) },
  number("Sessions", ({ core }) => core.sessions),
  number("In/s", ({ core }) => core.received),
  number("Out/s", ({ core }) => core.sent),
  number("Cross-core", ({ core }) => core.crossed, share),
  number("Queued", ({ core }) => core.queued_kib, size),
  number("Dropped/s", ({ core }) => core.dropped, (rate) => (rate ? badge("bad", count(rate)) : count(rate))),
  number("p99", ({ core }) => core.p99_bucket, p99),
];
