// The persistent sessions of MQTT clients, connected or not, and the queue of one.

import { call, me } from "../api.js";
import { nodeName } from "../cluster/state.js";
import { count, time } from "../format.js";
import { term, to } from "../ui/address.js";
import { confirm } from "../ui/dialog.js";
import { html } from "../ui/html.js";
import { List } from "../ui/list.js";
import { listed } from "../ui/pages.js";
import { Card, action, badge, byteSize, chips, code, facts, failure, link, mayChange } from "../ui/parts.js";
import { usePoll } from "../ui/poll.js";
import { number, short, text } from "../ui/table.js";
import { contentColumns } from "./message.js";
import { nodeColumn } from "./nodes.js";

/** @type {Record<string, import("../ui/parts.js").Tone>} */
const TONES = { online: "good", offline: "muted", unreachable: "bad" };

/** @param {{state: string}} session */
const state = ({ state }) => badge(TONES[state], state);

/** @param {{realm: string}} props */
export function StoredSessions({ realm }) {
  const columns = [
    text("Client id", (row) => row.client_id, ({ client_id: client, user }) =>
      link(client, "stored-session", { client, user })),
    text("User", (row) => row.user),
    short("State", (row) => row.state, state),
    !me.realm && nodeColumn("Leader"),
    number("Filters", (row) => row.subscriptions),
    number("Queued", (row) => row.queued),
    number("Size", (row) => row.queued_bytes, byteSize),
    number("Dropped", (row) => row.dropped),
  ];
  return html`
    <${List} title="Stored sessions" about="Persistent MQTT sessions, connected or not" hint="Client id or user"
      load=${listed("mqtt_session.list", [realm], "id")} columns=${columns} keyOf=${(row) => row.id}
      empty="No MQTT client has a persistent session." />`;
}

/** @param {{realm: string}} props */
export function StoredSession({ realm }) {
  const client = term("client");
  /** @type {(verb: string, terms?: object) => Promise<any>} */
  const request = (verb, terms) => call(`mqtt_session.${verb}`, [realm, client], { user: term("user"), ...terms });
  const { data, error } = usePoll(() => request("get"));
  const remove = () => confirm({
    verb: "Delete session",
    object: client,
    consequence: "Its subscriptions and queued messages are lost, and its client is disconnected.",
    perform: () => request("delete"),
    done: "The session was deleted.",
    after: () => location.replace(to("stored")),
  });
  /** @param {import("../ui/pages.js").Request} wanted */
  async function load({ after, limit }) {
    const { items, next } = await request("queue.list", { after: Number(after), limit });
    return { rows: items, next: next && String(next) };
  }
  const columns = [
    short("Position", (row) => row.position),
    text("Topic", (row) => row.topic),
    short("State", (row) => (row.sent ? "unacknowledged" : "waiting")),
    ...contentColumns(mayChange()),
    number("Expires", (row) => row.expires_ms, time),
  ];
  const tools = data && [
    data.state === "online" && link("Its connection", "sessions", { search: client }),
    action("Delete session…", remove, "danger"),
  ];
  return html`
    <${Card} title=${client} tools=${tools}>
      ${failure("this session", error)}
      ${data && facts([
        ["User", data.user],
        ["State", state(data)],
        ["Queued", `${count(data.queued)} (${byteSize(data.queued_bytes)})`],
        ["Unacknowledged", count(data.unacknowledged)],
        ["Dropped", count(data.dropped)],
        ["Expires", data.expires_ms && time(data.expires_ms)],
        ["Partition leader", nodeName(data.node)],
        ["Another voter", data.copy && nodeName(data.copy)],
        ["Filters", chips((data.filters ?? []).map(code))],
      ])}
    <//>
    <${List} title="Queue" about="Looking takes nothing out" load=${load} sorts=${{ Position: {} }} order="Position"
      columns=${columns} empty="The queue is empty." />`;
}
