// Things that went wrong: refused clients, conflicting writes, undelivered webhooks.

import { get } from "./api.js";
import { openDialog } from "./dialogs.js";
import { link } from "./dom.js";
import { DASH, count, time } from "./format.js";
import { List } from "./list.js";
import { nodeName } from "./nodes.js";

export const troubleSections = () => [refusals(), conflicts(), webhooks()].map((list) => list.element);

/** A page of a short list that the server sends whole. */
function pageOf(rows, { after, limit }) {
  const end = Number(after) + limit;
  return { rows: rows.slice(Number(after), end), next: end < rows.length && end };
}

function refusals() {
  return new List({
    title: "Refused clients",
    about: "on all nodes, the latest first",
    hint: "Address, user, realm or reason",
    empty: "Nobody was refused.",
    load: (terms) => get("console/refusals", terms),
    columns: [
      ["Last time", (row) => time(row.at_ms), "short"],
      ["Reason", (row) => row.reason, "long"],
      ["Address", (row) => row.client, "short address"],
      ["User", (row) => row.authid || DASH],
      ["Realm", (row) => row.realm || DASH],
      ["Node", (row) => nodeName(row.node) ?? DASH, "short address"],
      ["Times", (row) => count(row.times), "number"],
    ],
  });
}

function conflicts() {
  const write = ({ node, wrote, stamp_ms }) => `${wrote} by ${nodeName(node) ?? node} at ${time(stamp_ms)}`;
  return new List({
    title: "Conflicts",
    about: "objects that two nodes changed at once",
    hint: "Name",
    empty: "No conflicts.",
    load: async (terms) => pageOf((await get("cluster/conflicts", { search: terms.search })).conflicts, terms),
    columns: [
      ["Found", (row) => time(row.found_ms), "short"],
      ["Object", (row) => `${row.type} ${row.name}`, "long"],
      ["Writes", (row) => row.siblings.map(write).join("; "), "long"],
      ["Rule", (row) => row.rule, "short"],
      ["In force", (row) => row.used, "short"],
    ],
  });
}

function webhooks() {
  const showFailed = (name) => openDialog({ title: `Webhook ${name}`, content: failedDeliveries(name).element });
  return new List({
    title: "Webhooks",
    about: "of this node",
    empty: "No webhooks are configured.",
    load: async (terms) => pageOf((await get("webhooks")).webhooks, terms),
    keyOf: (row) => row.name,
    columns: [
      ["Name", (row) => link(row.name, () => showFailed(row.name))],
      ["Topic", (row) => `${row.topic} in ${row.realm}`, "long"],
      ["State", (row) => row.state, "short"],
      ["Queued", (row) => count(row.queued), "number"],
      ["Delivered", (row) => count(row.delivered), "number"],
      ["Failed", (row) => count(row.failed), "number"],
      ["Dropped", (row) => count(row.dropped), "number"],
    ],
  });
}

function failedDeliveries(name) {
  return new List({
    title: "Failed deliveries",
    empty: "None.",
    load: async (terms) => {
      const { failed, more, after } = await get(`webhooks/${encodeURIComponent(name)}/failed`, terms);
      return { rows: failed, next: more && after };
    },
    keyOf: (row) => row.id,
    columns: [
      ["Time", (row) => time(row.time), "short"],
      ["Topic", (row) => row.topic, "long"],
      ["Error", (row) => row.error, "long"],
      ["Attempts", (row) => count(row.attempts.length), "number"],
    ],
  });
}
