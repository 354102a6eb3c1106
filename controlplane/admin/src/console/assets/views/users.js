// The users of a realm, and the form that adds or changes one.

import { call } from "../api.js";
import { DASH } from "../format.js";
import { ask } from "../ui/dialog.js";
import { Field, checkbox, words } from "../ui/form.js";
import { html } from "../ui/html.js";
import { List } from "../ui/list.js";
import { listed } from "../ui/pages.js";
import { action, badge, chips, link } from "../ui/parts.js";
import { short, text } from "../ui/table.js";

/**
 * @typedef {object} User
 * @property {string} username
 * @property {string[]} groups
 * @property {string[]} aliases
 * @property {string[]} authorized_keys
 * @property {boolean} enabled
 * @property {boolean} has_password
 * @property {object} meta
 */

const CONSEQUENCES = "A new password ends the sessions that used the old one. A user who may not log in loses all " +
  "sessions, also stored ones with their queues.";

/** @param {string[]} names */
export const groupLinks = (names) => chips(names.map((name) => link(name, "group", { name })));

/** @param {User} user */
export const userState = ({ enabled }) => (enabled ? badge("good", "enabled") : badge("muted", "disabled"));

/** @param {User} user */
export const credentials = ({ has_password: hasPassword, authorized_keys: keys }) =>
  [hasPassword && "password", keys.length > 0 && "public key"].filter(Boolean).join(", ") || DASH;

/**
 * The fields that differ, so that a change which somebody made to another field meanwhile stays.
 * @param {object} before
 * @param {object} after
 */
function changes(before, after) {
  const differs = ([key, value]) => JSON.stringify(before[key]) !== JSON.stringify(value);
  return Object.fromEntries(Object.entries(after).filter(differs));
}

/**
 * @param {string} realm
 * @param {User} [user] Without one, adds a user.
 */
export function editUser(realm, user) {
  /** @param {import("../ui/form.js").Values} values */
  function perform({ username, password, groups, aliases, keys, enabled }) {
    const fields = {
      groups: words(groups),
      aliases: words(aliases),
      authorized_keys: words(keys, /\s+/),
      enabled: Boolean(enabled),
      password: password || undefined,
    };
    if (user) return call("user.update", [realm, user.username, changes(user, fields)]);
    return call("user.add", [realm, { username, ...fields }]);
  }
  ask({
    title: user ? `Edit ${user.username}` : `Add a user to ${realm}`,
    verb: user ? "Save" : "Add user",
    done: user ? "The user was saved." : "The user was added.",
    perform,
    content: html`
      ${!user && html`<${Field} label="Name" name="username" required />`}
      <${Field} label=${user ? "New password" : "Password"} name="password" type="password" autocomplete="new-password"
        help=${user ? "Leave it empty to keep the old one." : "Leave it empty for a user with keys only."} />
      <${Field} label="Groups" name="groups" value=${user?.groups.join(", ")} help="Separate names with commas." />
      <${Field} label="Aliases" name="aliases" value=${user?.aliases.join(", ")} />
      <${Field} label="Public keys" name="keys" rows="2" value=${user?.authorized_keys.join("\n")}
        help="For cryptosign: Ed25519 keys in hex, one on each line." />
      ${checkbox("May log in", "enabled", user?.enabled ?? true)}
      ${user && html`<small class="muted">${CONSEQUENCES}</small>`}`,
  });
}

/** @type {import("../ui/table.js").Column<User>[]} */
const COLUMNS = [
  text("User", (row) => row.username, ({ username: name }) => link(name, "user", { name })),
  text("Groups", (row) => row.groups.join(), (row) => groupLinks(row.groups)),
  text("Logs in with", credentials),
  short("State", (row) => row.enabled, userState),
];

/** @param {{realm: string, group?: string}} props */
export function Users({ realm, group }) {
  const title = group ? "Members" : "Users";
  return html`
    <${List} title=${title} hint="Name" tools=${!group && action("Add user…", () => editUser(realm), "primary")}
      load=${listed("user.list", [realm], "username", { group })} sorts=${{ User: {} }} order="User"
      columns=${COLUMNS} keyOf=${(row) => row.username} empty="No ${title.toLowerCase()}." />`;
}
