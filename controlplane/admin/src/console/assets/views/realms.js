// The realms, with the way to their sessions and users.

import { get } from "../api.js";
import { count } from "../format.js";
import { html } from "../ui/html.js";
import { List } from "../ui/list.js";
import { link } from "../ui/parts.js";
import { number, short, text } from "../ui/table.js";

/** @param {{isBrief?: boolean}} props */
export function RealmList({ isBrief = false }) {
  const columns = [
    text("Realm", (row) => row.name, ({ name }) => link(name, "sessions", { realm: name })),
    !isBrief && text("Defined by", (row) => (row.origin === "config" ? "configuration (locked)" : "administrator")),
    !isBrief && short("Anonymous clients", (row) => row.anonymous),
    { ...number("Users", (row) => row.users), cell: (row) => link(count(row.users), "users", { realm: row.name }) },
    number("Sessions", (row) => row.sessions),
  ];
  return html`
    <${List} title="Realms" name="realm-" hint=${!isBrief && "Name"} limit=${isBrief ? 5 : undefined}
      load=${(request) => get("console/realms", request)} sorts=${{ Realm: {} }} order="Realm"
      columns=${columns} keyOf=${(row) => row.name} empty="No realms. “signalbox realm add” makes one." />`;
}

export const Realms = () => html`<${RealmList} />`;
