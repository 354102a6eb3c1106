// The stored sessions of MQTT clients, connected or not.

import { call, me } from "./api.js";
import { confirmAction, openDialog } from "./dialogs.js";
import { badge, element, link } from "./dom.js";
import { DASH, count, size, time } from "./format.js";
import { List, refreshLists } from "./list.js";
import { nodeName } from "./nodes.js";

const TONES = { online: "good", offline: "muted", unreachable: "bad" };

const state = (row) => badge(TONES[row.state], row.state);
const queuedSize = (row) => size(row.queued_bytes && Math.ceil(row.queued_bytes / 1024));

export function storedSessionList(scope) {
  return new List({
    title: "MQTT sessions on disk",
    hint: "Client id or user",
    empty: "No MQTT client has a lasting session.",
    load: async ({ limit, ...terms }) => {
      const rows = scope.realm ? await call("mqtt_session.list", [scope.realm], { ...terms, limit: limit + 1 }) : [];
      return { rows: rows.slice(0, limit), next: rows.length > limit && rows[limit - 1].id };
    },
    keyOf: (row) => row.id,
    columns: [
      ["Client id", (row) => link(row.client_id, () => showStored(scope.realm, row)), "long"],
      ["User", (row) => row.user || DASH],
      ["State", state, "short"],
      ...(me.realm ? [] : [["Leader", (row) => nodeName(row.node) ?? DASH, "short address"]]),
      ["Queued", (row) => count(row.queued), "number"],
      ["Size", queuedSize, "number"],
      ["Dropped", (row) => count(row.dropped), "number"],
    ],
  });
}

async function showStored(realm, { client_id: client, user }) {
  const ask = (verb) => call(`mqtt_session.${verb}`, [realm, client], { user: user ?? "" });
  const remove = () => confirmAction({
    action: "Delete session",
    object: client,
    consequence: "Its subscriptions and queued messages are lost, and its client is disconnected.",
    perform: async () => {
      await ask("delete");
      dialog.close();
      refreshLists();
    },
  });
  const facts = element("dl", {});
  const dialog = openDialog({
    title: `MQTT session ${client}`,
    content: facts,
    action: me.role !== "viewer" && element("button", { class: "danger", click: remove }, "Delete session…"),
  });
  try {
    for (const [name, value] of [["Realm", realm], ...describe(await ask("get"))]) {
      if (value) facts.append(element("dt", {}, name), element("dd", {}, value));
    }
  } catch (error) {
    facts.replaceWith(element("p", { class: "error", role: "alert" }, `Cannot show it: ${error.message}.`));
  }
}

function describe(row) {
  return [
    ["User", row.user],
    ["State", state(row)],
    ["Partition leader", nodeName(row.node)],
    ["Another voter", row.copy && nodeName(row.copy)],
    ["Queued", `${count(row.queued)} (${queuedSize(row)})`],
    ["Unacknowledged", count(row.unacknowledged)],
    ["Dropped", count(row.dropped)],
    ["Expires", row.expires_ms && time(row.expires_ms)],
    ["Filters", row.filters.length > 0 && row.filters.map((filter) => element("div", {}, filter))],
  ];
}
