// The sessions of a realm, or those that hold a route.

import { get, me } from "../api.js";
import { html } from "../ui/html.js";
import { List } from "../ui/list.js";
import { byteSize, link } from "../ui/parts.js";
import { number, short } from "../ui/table.js";
import { nodeColumn } from "./nodes.js";

/** The node's name for each column. */
const FIELDS = {
  Session: "session",
  User: "authid",
  "Client id": "client_id",
  Role: "authrole",
  Address: "peer",
  Transport: "transport",
  Node: "node",
  Topics: "subscriptions",
  Procedures: "registrations",
  Queued: "queued_bytes",
};
const SORTS = Object.fromEntries(
  Object.entries(FIELDS).flatMap(([label, sort]) => [[label, { sort }], [`-${label}`, { sort, descending: true }]]),
);

/** @param {number} id */
export const sessionLink = (id) => link(id, "session", { id });

/** @param {{title: string, scope: {realm: string}, about?: import("../ui/html.js").Content}} props */
export function SessionList({ title, scope, about }) {
  const columns = [
    short("Session", (row) => row.session, (row) => sessionLink(row.session)),
    short("User", (row) => row.authid),
    short("Client id", (row) => row.transport.client_id),
    short("Role", (row) => row.authrole),
    short("Address", (row) => row.transport.peer),
    short("Transport", (row) => row.transport.type),
    !me.realm && nodeColumn(),
    number("Topics", (row) => row.subscriptions),
    number("Procedures", (row) => row.registrations),
    number("Queued", (row) => row.queued_bytes, byteSize),
  ];
  return html`
    <${List} title=${title} about=${about} hint="User, client id, role, address or id" sorts=${SORTS}
      load=${(request) => get("console/sessions", { ...scope, ...request })}
      columns=${columns} keyOf=${(row) => row.session} empty="No ${title.toLowerCase()}." />`;
}

/** @param {{realm: string}} props */
export const Sessions = ({ realm }) =>
  html`<${SessionList} title="Sessions" about="Connected to any node" scope=${{ realm }} />`;
