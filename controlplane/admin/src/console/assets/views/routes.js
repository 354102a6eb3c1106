// Subscriptions and registrations, and the sessions that hold one.

import { get } from "../api.js";
import { address, term } from "../ui/address.js";
import { html } from "../ui/html.js";
import { List } from "../ui/list.js";
import { link } from "../ui/parts.js";
import { ranked, short, text } from "../ui/table.js";
import { SessionList } from "./sessions.js";

const KINDS = {
  subscription: { title: "Subscriptions", uri: "Topic", holders: "Subscribers", hint: "Topic or MQTT filter" },
  registration: { title: "Registrations", uri: "Procedure", holders: "Callees", hint: "Procedure" },
};

/**
 * A topic as its protocol writes it.
 * @param {Record<string, any>} row With `uri`, and with `mqtt` if MQTT clients use it.
 */
export const spelled = ({ uri, mqtt }) => mqtt ?? uri;

/** @param {{kind: keyof KINDS, scope: {realm: string, session?: number}}} props */
export function RouteList({ kind, scope }) {
  const { title, uri, holders, hint } = KINDS[kind];
  const nameOf = (row) => spelled(row) || "(every URI)";
  const columns = [
    text(uri, spelled, (row) => link(nameOf(row), kind, { id: row.id, name: nameOf(row) })),
    short("Match", (row) => (row.mqtt && row.match !== "exact" ? "MQTT filter" : row.match)),
    kind === "registration" && short("Invoke", (row) => row.invoke),
    !scope.session && ranked(holders, (row) => row.holders),
  ];
  return html`
    <${List} title=${title} name=${scope.session ? `${kind}-` : ""} hint=${!scope.session && hint}
      load=${(request) => get(`console/${kind}s`, { ...scope, ...request })} limit=${scope.session && 5}
      sorts=${{ [uri]: {}, [`-${holders}`]: { sort: "holders" } }} order=${uri}
      columns=${columns} keyOf=${(row) => row.id} empty="No ${kind}s." />`;
}

/** @param {{realm: string}} props */
export const Subscriptions = ({ realm }) => html`<${RouteList} kind="subscription" scope=${{ realm }} />`;

/** @param {{realm: string}} props */
export const Registrations = ({ realm }) => html`<${RouteList} kind="registration" scope=${{ realm }} />`;

/** @param {{realm: string}} props */
export function Holders({ realm }) {
  const kind = address.view;
  const scope = { realm, [kind]: term("id") };
  return html`<${SessionList} title=${KINDS[kind].holders} about=${term("name")} scope=${scope} />`;
}
