// The clients that were refused a session.

import { get } from "../api.js";
import { time } from "../format.js";
import { html } from "../ui/html.js";
import { List } from "../ui/list.js";
import { number, short, text } from "../ui/table.js";
import { nodeColumn } from "./nodes.js";

const COLUMNS = [
  short("Last time", (row) => row.at_ms, (row) => time(row.at_ms)),
  text("Reason", (row) => row.reason),
  short("Address", (row) => row.client),
  text("User", (row) => row.authid),
  text("Realm", (row) => row.realm),
  nodeColumn(),
  number("Times", (row) => row.times),
];

export const Refusals = () => html`
  <${List} title="Refused clients" about="The latest of all nodes" hint="Address, user, realm or reason"
    load=${(request) => get("console/refusals", request)} sorts=${{ "-Last time": {} }} order="-Last time"
    columns=${COLUMNS} empty="Nobody was refused." />`;
