// The cores of the node that serves the stream, now and over the last 15 minutes.

import { Figure, chart } from "./charts.js";
import { Table, badge, card, element, note } from "./dom.js";
import { DASH, count, micros, share, size } from "./format.js";

const SAMPLES_MAX = 450;
/** Thousandths from which a core is marked as nearly full. */
const BUSY_WARNING = 850;

let layout;
let samples = [];

const sum = (...values) => values.reduce((all, value) => all + value);
const pointsOf = (valueOf) => samples.map(({ at, cores }) => [at, valueOf(cores)]);
const busyOf = (shard) => pointsOf((cores) => cores.find((core) => core.shard === shard)?.busy);

function p99(bucket) {
  if (bucket == null) return DASH;
  const bounds = layout.buckets_us;
  return bucket < bounds.length ? `< ${micros(bounds[bucket])}` : `> ${micros(bounds.at(-1))}`;
}

export const busy = (value) => (value >= BUSY_WARNING ? badge("warn", share(value)) : share(value));

const figures = [
  [new Figure("Busiest core", share), "busy", Math.max],
  [new Figure("Messages a second", count), "messages", sum],
  [new Figure("Queued", size), "queued_kib", sum],
  [new Figure("Time inside, p99", p99), "p99_bucket", Math.max],
];

const table = new Table([
  ["Core", (core) => `CPU ${core.cpu}`, "short"],
  ["Busy", (core) => busy(core.busy), "number"],
  ["Busy over time", (core) => chart(busyOf(core.shard), 1000)],
  ["Sessions", (core) => count(core.sessions), "number"],
  ["In/s", (core) => count(core.received), "number"],
  ["Out/s", (core) => count(core.sent), "number"],
  ["Cross-core", (core) => share(core.crossed), "number"],
  ["Queued", (core) => size(core.queued_kib), "number"],
  ["Dropped/s", (core) => (core.dropped ? badge("bad", count(core.dropped)) : count(core.dropped)), "number"],
  ["p99", (core) => p99(core.p99_bucket), "number"],
]);
const silent = note("muted", "No report of a data plane. Only the roles clients and bridge need one.");

export const section = card(
  "Cores",
  element("p", { class: "muted" }, "of this node"),
  element("div", { class: "charts" }, figures.map(([figure]) => figure.element)),
  silent,
  table.element,
);

/** Starts afresh: behind a load balancer, each stream may come from another node. */
export function begin(hello) {
  layout = hello;
  samples = [];
}

export function add(received) {
  samples.push(...received.map((sample) => ({ at: sample.at_ms, cores: sample.cores.map(readCore) })));
  samples = samples.slice(-SAMPLES_MAX);
  for (const [figure, column, combine] of figures) {
    figure.show(pointsOf((cores) => {
      const values = cores.map((core) => core[column]).filter((value) => value != null);
      return values.length > 0 ? combine(...values) : null;
    }));
  }
  table.show(samples.at(-1)?.cores ?? []);
  silent.hidden = !table.element.hidden;
}

function readCore(values) {
  const core = Object.fromEntries(layout.columns.map((name, index) => [name, values[index]]));
  return { ...core, messages: core.received == null ? null : core.received + core.sent };
}
