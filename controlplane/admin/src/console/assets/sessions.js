// Sessions, registrations and subscriptions, and the ways from one to the others.
// A scope is the terms of a search: a realm, and perhaps a session or a route.

import { call, get, me } from "./api.js";
import { confirmAction, openDialog } from "./dialogs.js";
import { element, link } from "./dom.js";
import { DASH, count } from "./format.js";
import { List, refreshLists } from "./list.js";
import { nodeName } from "./nodes.js";
import { traceCard } from "./trace.js";

const ROUTES = [
  { kind: "registration", title: "Registrations", uri: "Procedure", holders: "Callees" },
  { kind: "subscription", title: "Subscriptions", uri: "Topic", holders: "Subscribers" },
];

const loader = (subject, scope) => async (terms) =>
  scope.realm ? get(`console/${subject}`, { ...scope, ...terms }) : { rows: [] };

const clientId = ({ client_id }) => client_id && element("div", { class: "muted" }, client_id);

export function sessionList(scope, title = "Sessions") {
  return new List({
    title,
    hint: "User, role, address or id",
    empty: `No ${title.toLowerCase()}.`,
    load: loader("sessions", scope),
    keyOf: (row) => row.session,
    columns: [
      ["Session", (row) => link(row.session, () => showSession(scope.realm, row)), "short"],
      ["User", (row) => [row.authid, clientId(row.transport)], "long"],
      ["Role", (row) => row.authrole],
      ["Address", (row) => row.transport.peer, "short address"],
      ["Transport", (row) => row.transport.type, "short"],
      ...(me.realm ? [] : [["Node", (row) => nodeName(row.node) ?? DASH, "short address"]]),
    ],
  });
}

export function routeLists(scope) {
  return ROUTES.map(({ kind, title, uri, holders }) => {
    const showHolders = (row) => openDialog({
      title: `${uri} ${row.uri}`,
      content: sessionList({ realm: scope.realm, [kind]: row.id }, holders).element,
    });
    return new List({
      title,
      hint: scope.session ? undefined : uri,
      empty: `No ${kind}s.`,
      load: loader(`${kind}s`, scope),
      keyOf: (row) => row.id,
      columns: [
        [uri, (row) => link(row.uri || "(every URI)", () => showHolders(row))],
        ["Match", (row) => row.match, "short"],
        ...(kind === "registration" ? [["Invoke", (row) => row.invoke, "short"]] : []),
        ...(scope.session ? [] : [[holders, (row) => count(row.holders), "number"]]),
      ],
    });
  });
}

async function showSession(realm, row) {
  const end = () => confirmAction({
    action: "End session",
    object: row.session,
    consequence: `“${row.authid}” at ${row.transport.peer} leaves ${realm} and loses its registrations and ` +
      "subscriptions. The client may connect again.",
    perform: async () => {
      await call("session.kill", [realm], { session: row.session });
      dialog.close();
      refreshLists();
    },
  });
  const facts = element("dl", {});
  const dialog = openDialog({
    title: `Session ${row.session}`,
    content: [
      facts,
      ...routeLists({ realm, session: row.session }).map((list) => list.element),
      me.role !== "viewer" && traceCard(realm, row.session),
    ],
    action: me.role !== "viewer" && element("button", { class: "danger", click: end }, "End session…"),
  });
  try {
    const details = describe(await call("session.get", [realm, row.session]));
    for (const [name, value] of [["Realm", realm], ["Node", nodeName(row.node)], ...details]) {
      if (value) facts.append(element("dt", {}, name), element("dd", {}, value));
    }
  } catch (error) {
    facts.replaceWith(element("p", { class: "error", role: "alert" }, `Cannot show it: ${error.message}.`));
  }
}

function describe({ session, authid, authrole, authmethod, authprovider, transport, ...added }) {
  return [
    ["User", authid],
    ["Role", authrole],
    ["Login", `${authmethod} (${authprovider})`],
    ["Address", transport.peer],
    ["Transport", `${transport.type}, ${transport.version ?? transport.serializer}`],
    ["Client id", transport.client_id],
    ["Keep-alive", transport.keep_alive && `${transport.keep_alive} s`],
    ["Added details", Object.keys(added).length > 0 && JSON.stringify(added)],
  ];
}
