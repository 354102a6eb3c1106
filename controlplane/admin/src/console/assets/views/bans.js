// Timed bans, and the MQTT clients that reconnect again and again.

import { call, get } from "../api.js";
import { count, duration, time } from "../format.js";
import { ask } from "../ui/dialog.js";
import { Field } from "../ui/form.js";
import { html } from "../ui/html.js";
import { List } from "../ui/list.js";
import { listed } from "../ui/pages.js";
import { action } from "../ui/parts.js";
import { actions, number, short, text } from "../ui/table.js";

const KINDS = { client_id: "Client id", user: "User", address: "Address or network" };
const SPANS = { 300: "5 minutes", 3600: "An hour", 86400: "A day", 604800: "A week", 31536000: "A year" };

/**
 * @param {string} realm
 * @param {keyof KINDS} [kind]
 * @param {string} [value]
 */
export function addBan(realm, kind, value) {
  ask({
    title: `Ban from ${realm}`,
    content: html`
      <p>Its sessions end, and it cannot connect to any node until the ban ends.</p>
      <${Field} label="Ban by" name="kind" options=${KINDS} value=${kind} />
      <${Field} label="Value" name="value" value=${value} required />
      <${Field} label="For" name="seconds" options=${SPANS} value="3600" />
      <${Field} label="Reason" name="reason" />`,
    verb: "Ban",
    perform: ({ kind, value, seconds, reason }) =>
      call("ban.add", [realm], { [kind]: value, seconds: Number(seconds), reason: reason || undefined }),
    done: "The ban is in force.",
  });
}

/** @returns {Promise<import("../cluster/troubles.js").Trouble[]>} */
export async function flappingTroubles() {
  const { rows, next } = await get("console/flapping", { limit: 50 });
  if (rows.length === 0) return [];
  const [{ client_id: client, realm }] = rows;
  const many = `${next ? "Over " : ""}${count(rows.length)} clients, such as ${client}, reconnect`;
  return [{
    tone: "warn",
    text: `${rows.length > 1 ? many : `The client ${client} reconnects`} again and again.`,
    remedy: "Usually two devices share a client id, or one crashes. Give each its own id, or ban it.",
    view: "bans",
    terms: { realm },
  }];
}

/** @param {{realm: string}} props */
export function Bans({ realm }) {
  /** @param {{kind: string, value: string}} ban */
  const lift = ({ kind, value }) => ask({
    title: `Lift the ban of ${value}?`,
    content: html`<p>It may connect again at once.</p>`,
    verb: "Lift ban",
    perform: () => call("ban.remove", [realm], { [kind]: value }),
    done: "The ban was lifted.",
  });
  const bans = [
    text("Banned", (row) => row.value),
    short("Kind", (row) => KINDS[row.kind]),
    text("Reason", (row) => row.reason),
    text("By", (row) => row.by),
    short("Until", (row) => row.until, (row) => time(row.until)),
    number("Left", (row) => row.seconds_left, duration),
    actions((row) => action("Lift…", () => lift(row), "small", row.value)),
  ];
  const flapping = [
    text("Client id", (row) => row.client_id),
    text("User", (row) => row.user),
    short("Address", (row) => row.address),
    short("Connects", (row) => row.connects, (row) => `${row.connects} in ${duration(row.window_ms / 1000)}`),
    number("Last time", (row) => row.at_ms, time),
    actions(({ client_id: client }) => action("Ban…", () => addBan(realm, "client_id", client), "small", client)),
  ];
  return html`
    <${List} title="Bans" hint="User, client id or address" tools=${action("Add ban…", () => addBan(realm), "primary")}
      load=${listed("ban.list", [realm], "id")} columns=${bans} keyOf=${(row) => row.id} empty="Nobody is banned." />
    <${List} title="Flapping clients" name="flapping-" about="MQTT clients that reconnect again and again"
      hint="Client id or user" load=${(request) => get("console/flapping", { realm, ...request })}
      columns=${flapping} keyOf=${(row) => `${row.node} ${row.user} ${row.client_id}`} empty="No client flaps." />`;
}
