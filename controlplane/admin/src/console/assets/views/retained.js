// The retained messages of a realm.

import { call } from "../api.js";
import { count, time } from "../format.js";
import { term } from "../ui/address.js";
import { announce, ask, confirm } from "../ui/dialog.js";
import { html } from "../ui/html.js";
import { List } from "../ui/list.js";
import { action, code, mayChange } from "../ui/parts.js";
import { actions, number, text } from "../ui/table.js";
import { contentColumns, showMessage } from "./message.js";

/** A search may find nothing in many pages of the node. The list follows so many before it offers the next. */
const EMPTY_PAGES_MAX = 20;

/** @param {string} search */
const isFilter = (search) => /(^|\/)[+#](\/|$)/.test(search);

/** @type {(realm: string, request: import("../ui/pages.js").Request) => Promise<import("../ui/pages.js").Page<any>>} */
async function load(realm, { search, after, limit }) {
  const wanted = isFilter(search) ? { topic: search } : { search: search || undefined };
  for (let pages = 1; ; pages++) {
    const page = await call("retained.list", [realm], { ...wanted, after: after || undefined, limit });
    if (page.rows.length > 0 || !page.next || pages === EMPTY_PAGES_MAX) return page;
    after = page.next;
  }
}

/** @type {(realm: string, filter: string) => void} */
function removeAll(realm, filter) {
  async function perform() {
    let [total, after] = [0, undefined];
    do {
      const { removed, next } = await call("retained.delete", [realm], { topic: filter, after });
      [total, after] = [total + removed, next];
    } while (after);
    return total;
  }
  ask({
    title: `Remove all retained messages of ${filter}?`,
    content: html`<p>New subscribers of ${code(filter)} get none of them. This cannot be undone.</p>`,
    verb: "Remove all",
    isDangerous: true,
    perform,
    after: (total) => announce(`Retained messages removed: ${count(total)}.`),
  });
}

/** @param {{realm: string}} props */
export function Retained({ realm }) {
  const search = term("search");
  /** @param {import("./message.js").Message} message */
  const open = ({ uri }) =>
    call("retained.get", [realm], { uri }).then(showMessage, (error) => announce(`That failed: ${error.message}.`));
  /** @param {import("./message.js").Message} message */
  const remove = ({ topic, uri }) => confirm({
    verb: "Remove message",
    object: topic,
    consequence: "New subscribers no longer get it. Present ones are not told.",
    perform: () => call("retained.delete", [realm], { uri }),
    done: "The message was removed.",
  });
  const columns = [
    text("Topic", (row) => row.topic),
    ...contentColumns(mayChange(), open),
    number("Expires", (row) => row.expires_ms, time),
    actions((row) => action("Remove…", () => remove(row), "small danger", row.topic)),
  ];
  return html`
    <${List} title="Retained messages" hint="Part of a topic, or a filter like a/#"
      tools=${isFilter(search) && action("Remove all…", () => removeAll(realm, search), "danger")}
      load=${(request) => load(realm, request)} sorts=${{ Topic: {} }} order="Topic"
      columns=${columns} keyOf=${(row) => row.uri} empty="No retained messages." />`;
}
