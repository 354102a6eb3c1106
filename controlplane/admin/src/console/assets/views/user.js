// One user: its settings, grants, API keys and sources.

import { call } from "../api.js";
import { time } from "../format.js";
import { term, to } from "../ui/address.js";
import { ask, confirm, showSecret } from "../ui/dialog.js";
import { Field } from "../ui/form.js";
import { html } from "../ui/html.js";
import { List } from "../ui/list.js";
import { Card, action, chips, code, facts, failure, link } from "../ui/parts.js";
import { usePoll } from "../ui/poll.js";
import { actions, short, text } from "../ui/table.js";
import { GrantList } from "./grants.js";
import { expiry, lifeField } from "./tokens.js";
import { credentials, editUser, groupLinks, userState } from "./users.js";

/** @param {{realm: string}} props */
export function User({ realm }) {
  const name = term("name");
  const { data: user, error } = usePoll(() => call("user.get", [realm, name]));
  const remove = () => confirm({
    verb: "Remove user",
    object: name,
    consequence: "Its sessions end. Its grants, sources, keys and stored MQTT sessions are removed with it.",
    perform: () => call("user.delete", [realm, name]),
    done: "The user was removed.",
    after: () => location.replace(to("users")),
  });
  const tools = user && [
    link("Sessions", "sessions", { search: name }),
    link("Check access", "check", { user: name }),
    action("Edit…", () => editUser(realm, user)),
    action("Remove…", remove, "danger"),
  ];
  return html`
    <${Card} title=${name} tools=${tools}>
      ${failure("this user", error)}
      ${user && facts([
        ["State", userState(user)],
        ["Groups", groupLinks(user.groups)],
        ["Logs in with", credentials(user)],
        ["Aliases", user.aliases.length > 0 && chips(user.aliases)],
        ["Public keys", user.authorized_keys.length > 0 && chips(user.authorized_keys.map(code))],
        ["Metadata", Object.keys(user.meta).length > 0 && JSON.stringify(user.meta)],
      ])}
    <//>
    ${user && html`
      <${GrantList} realm=${realm} holder=${{ kind: "user", name }} />
      <div class="pair"><${ApiKeys} realm=${realm} user=${name} /><${Sources} realm=${realm} user=${name} /></div>`}`;
}

/** @param {{realm: string, user: string}} props */
function ApiKeys({ realm, user }) {
  const { data, error } = usePoll(() => call("user.api_key.list", [realm, user]));
  const add = () => ask({
    title: `Make an API key for ${user}`,
    content: html`<${Field} label="Name" name="name" required />${lifeField()}`,
    verb: "Make key",
    perform: ({ name, life }) =>
      call("user.api_key.add", [realm, user, { name, expires_in: Number(life) || undefined }]),
    after: ({ name, key }) => showSecret(`API key ${name}`, key),
  });
  /** @param {string} name */
  const remove = (name) => confirm({
    verb: "Remove key",
    object: name,
    consequence: "Programs that use it can no longer log in.",
    perform: () => call("user.api_key.delete", [realm, user, name]),
    done: "The key was removed.",
  });
  const columns = [
    text("Name", (row) => row.name),
    short("Made", (row) => row.created, (row) => time(row.created)),
    expiry,
    actions(({ name }) => action("Remove…", () => remove(name), "small danger", name)),
  ];
  return html`
    <${List} title="API keys" name="key-" tools=${action("Make key…", add)} rows=${data} error=${error}
      columns=${columns} keyOf=${(row) => row.name} empty="No API keys." />`;
}

/** @param {{realm: string, user: string}} props */
function Sources({ realm, user }) {
  const { data, error } = usePoll(() => call("source.match", [realm, user]));
  const columns = [
    short("Network", (row) => row.cidr),
    short("Method", (row) => row.authmethod),
    text("For", (row) => [row.usernames].flat().join(", ")),
  ];
  return html`
    <${List} title="Sources" name="source-" rows=${data} error=${error} columns=${columns}
      empty="No source restricts from where this user logs in." />`;
}
