// The bearer tokens of the console and the admin endpoint.

import { call } from "../api.js";
import { time } from "../format.js";
import { ask, confirm, showSecret } from "../ui/dialog.js";
import { Field } from "../ui/form.js";
import { html } from "../ui/html.js";
import { List } from "../ui/list.js";
import { action } from "../ui/parts.js";
import { usePoll } from "../ui/poll.js";
import { actions, short, text } from "../ui/table.js";

const DAY = 86_400;
const LIVES = { [DAY]: "In a day", [90 * DAY]: "In 90 days", [365 * DAY]: "In a year", "": "Never" };

/** The field `life` has seconds, or is empty. */
export const lifeField = () =>
  html`<${Field} label="Expires" name="life" options=${LIVES} value=${String(90 * DAY)} />`;

/** @type {import("../ui/table.js").Column<{expires: ?string}>} */
export const expiry = short("Expires", (row) => row.expires, (row) => (row.expires ? time(row.expires) : "never"));

const add = () => ask({
  title: "Make a token",
  content: html`
    <${Field} label="Name" name="name" required />
    <${Field} label="Role" name="role" options=${{ viewer: "Viewer", administrator: "Administrator" }} />
    <${Field} label="Only this realm" name="realm" help="Leave it empty for all realms and the cluster." />
    ${lifeField()}`,
  verb: "Make token",
  perform: ({ name, role, realm, life }) =>
    call("token.create", [], { name, role, realm: realm || undefined, expires_in: Number(life) || undefined }),
  after: ({ name, token }) => showSecret(`Token ${name}`, token),
});

/** @param {string} name */
const revoke = (name) => confirm({
  verb: "Revoke token",
  object: name,
  consequence: "Programs that use it lose access, and its consoles log out.",
  perform: () => call("token.revoke", [name]),
  done: "The token was revoked.",
});

export function Tokens() {
  const { data, error } = usePoll(() => call("token.list", []));
  const columns = [
    text("Name", (row) => row.name),
    short("Role", (row) => row.role + (row.enabled ? "" : " (disabled)")),
    text("Realm", (row) => row.realm ?? "all"),
    expiry,
    actions(({ name }) => action("Revoke…", () => revoke(name), "small danger", name)),
  ];
  return html`
    <${List} title="Tokens" about="For this console and the admin endpoint" hint="Name, role or realm"
      tools=${action("Make token…", add, "primary")} rows=${data} error=${error} order="Name"
      columns=${columns} keyOf=${(row) => row.name} empty="No tokens." />`;
}
