// One session: who it is, what it holds, and a trace of its messages.

import { call, get } from "../api.js";
import { nodeName } from "../cluster/state.js";
import { count } from "../format.js";
import { term, to } from "../ui/address.js";
import { announce, confirm } from "../ui/dialog.js";
import { html, useState } from "../ui/html.js";
import { List } from "../ui/list.js";
import { Card, action, byteSize, exactTime, facts, failure, link, mayChange } from "../ui/parts.js";
import { refresh, usePoll } from "../ui/poll.js";
import { number, short, text } from "../ui/table.js";
import { addBan } from "./bans.js";
import { RouteList, spelled } from "./routes.js";

const FOLLOW_MS = 1_000;

/** @param {{realm: string}} props */
export function Session({ realm }) {
  const session = Number(term("id"));
  const { data, error } = usePoll(() => call("session.get", [realm, session]));
  // Only the row of the list names the node.
  const row = usePoll(() => get("console/sessions", { realm, search: session }), [], () => Infinity).data?.rows[0];
  const end = () => confirm({
    verb: "End session",
    object: session,
    consequence: `“${data.authid}” at ${data.transport.peer} leaves ${realm} and loses its registrations and ` +
      "subscriptions. The client may connect again.",
    perform: () => call("session.kill", [realm], { session }),
    done: "The session has ended.",
    after: () => location.replace(to("sessions")),
  });
  function ban() {
    const { authid, authmethod, transport: { client_id: client, peer } } = data;
    if (client) addBan(realm, "client_id", client);
    else if (authmethod === "anonymous") addBan(realm, "address", peer);
    else addBan(realm, "user", authid);
  }
  const tools = data && [action("Ban…", ban), action("End session…", end, "danger")];
  return html`
    <${Card} title="Session ${session}" tools=${tools}>
      ${failure("this session", error)}
      ${data && facts([...describe(data), ["Node", row && nodeName(row.node)]])}
    <//>
    <div class="pair">
      <${RouteList} kind="subscription" scope=${{ realm, session }} />
      <${RouteList} kind="registration" scope=${{ realm, session }} />
    </div>
    ${mayChange() && html`<${Trace} realm=${realm} session=${session} />`}`;
}

/** @type {(session: Record<string, any>) => [string, import("../ui/html.js").Content][]} */
function describe({ authid, authrole, authmethod, authprovider, transport, ...added }) {
  const { client_id: client } = transport;
  delete added.session;
  if (JSON.stringify(added.authextra) === "{}") delete added.authextra;
  return [
    ["User", authid],
    ["Role", authrole],
    ["Login", `${authmethod} (${authprovider})`],
    ["Address", transport.peer],
    ["Transport", `${transport.type}, ${transport.version ?? transport.serializer}`],
    ["Client id", client],
    ["Keep-alive", transport.keep_alive && `${transport.keep_alive} s`],
    ["Queue", client && link("Look for a stored session", "stored", { search: client })],
    ["Added details", Object.keys(added).length > 0 && JSON.stringify(added)],
  ];
}

/** @param {{realm: string, session: number}} props */
function Trace({ realm, session }) {
  const [trace, setTrace] = useState(null);
  const seconds = Math.ceil((trace?.left_ms ?? 0) / 1000);
  /** @param {import("../ui/pages.js").Request} request */
  async function load({ after, limit }) {
    const page = await get(`console/sessions/${session}/trace`, { realm, after, limit });
    setTrace(page.trace);
    return page.trace?.left_ms > 0 ? { ...page, refreshMs: FOLLOW_MS } : page;
  }
  const start = () =>
    call("session.trace", [realm, session]).then(refresh, (error) => announce(`That failed: ${error.message}.`));
  const direction = (row) => (row.direction === "out" ? "to client" : "from client");
  const columns = [
    short("Time", (row) => row.number, (row) => exactTime(row.at_ms)),
    short("Direction", direction, (row) =>
      html`<span class="direction ${row.direction ?? "in"}">${direction(row)}</span>`),
    short("Message", (row) => row.kind),
    text("Topic or procedure", spelled),
    number("Size", (row) => row.bytes, byteSize),
  ];
  const about = trace
    ? `Messages: ${count(trace.total)}, ${seconds > 0 ? `${seconds} s left` : "ended"}`
    : "The messages in both directions, without their payloads";
  return html`
    <${List} title="Trace" about=${about} tools=${action("Trace for a minute", start, "primary")} load=${load}
      sorts=${{ "-Time": {} }} order="-Time" columns=${columns} keyOf=${(row) => row.number}
      empty="No messages traced." />`;
}
