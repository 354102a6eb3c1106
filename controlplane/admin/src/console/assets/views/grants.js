// Grants and denials: of a realm, or those that apply to one user or group.

import { call } from "../api.js";
import { ask, confirm } from "../ui/dialog.js";
import { Field, checkbox, words } from "../ui/form.js";
import { html } from "../ui/html.js";
import { List } from "../ui/list.js";
import { listed } from "../ui/pages.js";
import { action, badge, chips, code, note } from "../ui/parts.js";
import { usePoll } from "../ui/poll.js";
import { actions, short, text } from "../ui/table.js";
import { MATCHES, pattern } from "./match.js";

/**
 * @typedef {object} Grant
 * @property {string} id
 * @property {"all" | string[]} roles
 * @property {string[]} permissions
 * @property {{uri: string, match: string, topic?: string}[]} resources
 * @property {boolean} deny
 */

export const PERMISSIONS = ["publish", "subscribe", "call", "register", "disclose_publisher", "disclose_caller"];

/** @param {Grant} grant */
const rolesOf = (grant) => [grant.roles].flat().join(", ");
/** @param {Grant} grant */
const permissionsOf = (grant) => grant.permissions.map((name) => name.replace("wamp.", ""));
/** @param {Grant} grant */
const targetOf = (grant) => grant.resources.map(({ uri, topic }) => topic ?? (uri || "(every URI)")).join(", ");
/** @param {Grant} grant */
const matchOf = ({ resources: [{ topic, match }] }) => (topic == null ? match : "MQTT");

/** @type {import("../ui/table.js").Column<Grant>[]} */
export const GRANT_COLUMNS = [
  text("For", rolesOf),
  short("Effect", (row) => row.deny, (row) => (row.deny ? badge("bad", "deny") : badge("good", "allow"))),
  text("Permissions", (row) => permissionsOf(row).join(), (row) => chips(permissionsOf(row))),
  text("On", targetOf, (row) => code(targetOf(row))),
  short("Match", matchOf),
];

/**
 * @param {string} realm
 * @param {Partial<Grant>} grant The first values of the form.
 */
function editGrant(realm, grant) {
  const [resource] = grant.resources ?? [];
  const had = grant.id ? permissionsOf(/** @type {Grant} */ (grant)) : [];
  const offered = [...new Set([...PERMISSIONS, ...had])];
  /** @param {import("../ui/form.js").Values} values */
  async function perform(values) {
    const permissions = offered.filter((name) => values[name]).map((name) => `wamp.${name}`);
    if (permissions.length === 0) throw new Error("choose at least one permission");
    if (grant.id) return setPermissions(realm, /** @type {Grant} */ (grant), permissions);
    const { roles, match, target, effect } = values;
    const resources = [pattern(target, match)];
    const names = roles.trim() === "all" ? "all" : words(roles);
    return call("grant.create", [realm, { roles: names, permissions, resources, deny: effect === "deny" }]);
  }
  const boxes = html`
    <fieldset>
      <legend>Permissions</legend>
      ${offered.map((name) => checkbox(name, name, had.includes(name)))}
    </fieldset>`;
  ask({
    title: resource ? `Edit the ${nameOf(/** @type {Grant} */ (grant))}` : `Add a grant to ${realm}`,
    verb: resource ? "Save" : "Add grant",
    done: resource ? "The grant was saved." : "The grant was added.",
    perform,
    content: resource ? boxes : html`
      <${Field} label="For" name="roles" value=${grant.roles?.[0]} required
        help="Users and groups, separated by commas; or all, or anonymous." />
      <${Field} label="Effect" name="effect" options=${{ allow: "Allow", deny: "Deny, whatever other grants allow" }} />
      ${boxes}
      <${Field} label="URI or topic" name="target" required
        help=${"Such as the prefix com.example. or the filter devices/#. A level may be ${user} or ${client_id}."} />
      <${Field} label="Match" name="match" options=${MATCHES} />`,
  });
}

/** @param {Grant} grant */
const nameOf = (grant) => `${grant.deny ? "denial" : "grant"} for ${rolesOf(grant)} on ${targetOf(grant)}`;

/**
 * Adds and revokes the difference only, so live sessions keep what they still may have.
 * @param {string} realm
 * @param {Grant} grant
 * @param {string[]} wanted
 */
async function setPermissions(realm, { roles, resources, deny, permissions: had }, wanted) {
  const steps = {
    "grant.create": wanted.filter((name) => !had.includes(name)),
    "grant.revoke": had.filter((name) => !wanted.includes(name)),
  };
  for (const [procedure, permissions] of Object.entries(steps)) {
    if (permissions.length > 0) await call(procedure, [realm, { roles, resources, deny, permissions }]);
  }
}

/** @param {{realm: string, holder?: {kind: "user" | "group", name: string}}} props */
export function GrantList({ realm, holder }) {
  const isSecured = usePoll(() => call("realm.security.is_enabled", [realm])).data;
  /** @param {Grant} grant */
  const revoke = (grant) => confirm({
    verb: "Revoke",
    object: `the ${nameOf(grant)}`,
    consequence: "The change applies to live sessions at once.",
    perform: () => setPermissions(realm, grant, []),
    done: "It was revoked.",
  });
  const columns = [...GRANT_COLUMNS, actions((row) => [
    action("Edit…", () => editGrant(realm, row), "small", nameOf(row)),
    action("Revoke…", () => revoke(row), "small danger", nameOf(row)),
  ])];
  const add = action("Add grant…", () => editGrant(realm, { roles: holder && [holder.name] }), !holder && "primary");
  const load = listed(`${holder?.kind ?? "realm"}.grants`, holder ? [realm, holder.name] : [realm], "id");
  return html`
    <${List} title="Grants" name=${holder ? "grant-" : ""} hint=${!holder && "User, group or URI"} tools=${add}
      about=${holder ? "Its own, and those it inherits" : "A denial wins over every grant"}
      load=${load} columns=${columns} keyOf=${(row) => row.id} empty="No grants.">
      ${isSecured === false && note("warn", `Grants have no effect until you run “signalbox realm secure ${realm}”.`)}
    <//>`;
}

/** @param {{realm: string}} props */
export const Grants = ({ realm }) => html`<${GrantList} realm=${realm} />`;
