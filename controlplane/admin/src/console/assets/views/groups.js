// The groups of a realm, and one group with its grants and members.

import { call } from "../api.js";
import { term, to } from "../ui/address.js";
import { ask, confirm } from "../ui/dialog.js";
import { Field, words } from "../ui/form.js";
import { html } from "../ui/html.js";
import { List } from "../ui/list.js";
import { listed } from "../ui/pages.js";
import { Card, action, facts, failure, link } from "../ui/parts.js";
import { usePoll } from "../ui/poll.js";
import { text } from "../ui/table.js";
import { GrantList } from "./grants.js";
import { Users, groupLinks } from "./users.js";

/**
 * @param {string} realm
 * @param {{name: string, groups: string[]}} [group] Without one, adds a group.
 */
function editGroup(realm, group) {
  ask({
    title: group ? `Edit ${group.name}` : `Add a group to ${realm}`,
    verb: group ? "Save" : "Add group",
    done: group ? "The group was saved." : "The group was added.",
    content: html`
      ${!group && html`<${Field} label="Name" name="name" required />`}
      <${Field} label="Parent groups" name="parents" value=${group?.groups.join(", ")}
        help="Members get their grants too. Separate names with commas." />`,
    perform: ({ name, parents }) => group
      ? call("group.update", [realm, group.name, { groups: words(parents) }])
      : call("group.add", [realm, { name, groups: words(parents) }]),
  });
}

/** @param {{realm: string}} props */
export function Groups({ realm }) {
  const columns = [
    text("Group", (row) => row.name, ({ name }) => link(name, "group", { name })),
    text("Parent groups", (row) => row.groups.join(), (row) => groupLinks(row.groups)),
  ];
  return html`
    <${List} title="Groups" hint="Name" tools=${action("Add group…", () => editGroup(realm), "primary")}
      load=${listed("group.list", [realm], "name")} sorts=${{ Group: {} }} order="Group"
      columns=${columns} keyOf=${(row) => row.name} empty="No groups." />`;
}

/** @param {{realm: string}} props */
export function Group({ realm }) {
  const name = term("name");
  const { data: group, error } = usePoll(() => call("group.get", [realm, name]));
  const remove = () => confirm({
    verb: "Remove group",
    object: name,
    consequence: "Its grants, denials and sources are removed with it. Its members stay.",
    perform: () => call("group.delete", [realm, name]),
    done: "The group was removed.",
    after: () => location.replace(to("groups")),
  });
  const tools = group && [action("Edit…", () => editGroup(realm, group)), action("Remove…", remove, "danger")];
  return html`
    <${Card} title=${name} tools=${tools}>
      ${failure("this group", error)}
      ${group && facts([["Parent groups", groupLinks(group.groups)]])}
    <//>
    ${group && html`
      <${GrantList} realm=${realm} holder=${{ kind: "group", name }} />
      <${Users} realm=${realm} group=${name} />`}`;
}
