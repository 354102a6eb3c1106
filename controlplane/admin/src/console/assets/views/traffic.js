// Who and what causes the load. Each request makes the shards sample for a few more seconds.

import { get, me } from "../api.js";
import { DASH, count, micros } from "../format.js";
import { term } from "../ui/address.js";
import { html } from "../ui/html.js";
import { List } from "../ui/list.js";
import { badge, byteSize, link, tabs } from "../ui/parts.js";
import { number, ranked, short, text } from "../ui/table.js";
import { nodeColumn } from "./nodes.js";
import { spelled } from "./routes.js";
import { sessionLink } from "./sessions.js";

export const SAMPLE_MS = 2_000;

const SUBJECTS = { topic: "Topics", procedure: "Procedures", session: "Sessions", realm: "Realms" };
const SORTS = {
  "-Messages/s": { sort: "rate" },
  "-Bytes in/s": { sort: "bytes_rate" },
  "-Bytes out/s": { sort: "sent_bytes_rate" },
  "-Errors/s": { sort: "error_rate" },
  "-Mean latency": { sort: "latency_us" },
};

/** @param {?number} value */
export function rate(value) {
  if (value == null) return DASH;
  return value > 0 && value < 10 ? Math.max(value, 0.1).toFixed(1) : count(value);
}

/**
 * The node ranks rows by their figures only.
 * @type {(column: import("../ui/table.js").Column<any>) => import("../ui/table.js").Column<any>}
 */
const unsorted = (column) => ({ ...column, value: undefined });

/** @param {string} by */
function names(by) {
  if (by === "realm") return [text("Realm", (row) => row.realm, ({ realm }) => link(realm, "traffic", { realm }))];
  if (by === "topic") return [text("Topic", spelled, (row) => link(spelled(row), "topics", { search: spelled(row) }))];
  if (by === "procedure") {
    return [text("Procedure", spelled, (row) => link(spelled(row), "registrations", { search: row.uri }))];
  }
  return [
    short("Session", (row) => row.session, (row) => (row.transport ? sessionLink(row.session) : row.session)),
    text("Client", (row) => row.transport?.client_id ?? row.authid),
    ...(me.realm ? [] : [nodeColumn()]),
  ];
}

/** @param {{realm: string, by: string, limit?: number}} props */
export function TrafficList({ realm, by, limit }) {
  /** @param {import("../ui/pages.js").Request} request */
  async function load(request) {
    const page = await get("console/traffic", { by, realm: by !== "realm" && realm, ...request });
    return { ...page, refreshMs: SAMPLE_MS };
  }
  const hasPercentiles = by === "realm" || by === "procedure";
  const columns = [
    ...names(by).map(unsorted),
    ranked("Messages/s", (row) => row.rate, rate),
    ranked("Bytes in/s", (row) => row.bytes_rate, byteSize),
    (by === "realm" || by === "session") && ranked("Bytes out/s", (row) => row.sent_bytes_rate, byteSize),
    ranked("Errors/s", (row) => row.error_rate, (errors) => (errors > 0 ? badge("bad", rate(errors)) : rate(errors))),
    by !== "topic" && ranked("Mean latency", (row) => row.latency_us, micros),
    hasPercentiles && unsorted(number("p50", (row) => row.p50_us, micros)),
    hasPercentiles && unsorted(number("p99", (row) => row.p99_us, micros)),
  ];
  return html`
    <${List} title="Busiest ${SUBJECTS[by].toLowerCase()}" hint=${by === "session" ? "User or id" : "Name"}
      about="Publications and calls, estimated from samples while you watch" limit=${limit}
      load=${load} sorts=${SORTS} order="-Messages/s" columns=${columns}
      keyOf=${(row) => row.session ?? row.uri ?? row.realm} empty="No traffic since you began to watch." />`;
}

/** @param {{realm: string}} props */
export function Traffic({ realm }) {
  const by = Object.hasOwn(SUBJECTS, term("by")) ? term("by") : "topic";
  return html`${tabs("by", by, SUBJECTS)}<${TrafficList} realm=${realm} by=${by} />`;
}
