// The realms, and the lists of the one that is chosen. The address of the page names it.

import { get, me } from "./api.js";
import { badge, link } from "./dom.js";
import { count } from "./format.js";
import { List } from "./list.js";
import { storedSessionList } from "./mqtt.js";
import { routeLists, sessionList } from "./sessions.js";

export function realmSections() {
  const scope = {};
  const lists = [sessionList(scope), ...routeLists(scope), storedSessionList(scope)];

  function show(realm) {
    if (!realm) return;
    scope.realm = realm;
    for (const list of lists) list.restart(`in ${realm}`);
  }

  function choose(realm) {
    history.replaceState(null, "", `?${new URLSearchParams({ realm })}`);
    show(realm);
    realms.refresh();
    lists[0].search.focus();
  }

  const realms = new List({
    title: "Realms",
    hint: "Name",
    empty: "No realms. “signalbox realm add” makes one.",
    load: async (terms) => {
      const page = await get("console/realms", terms);
      if (!scope.realm) show(page.rows.toSorted((a, b) => b.sessions - a.sessions)[0]?.name);
      return page;
    },
    keyOf: (row) => row.name,
    columns: [
      ["Realm", ({ name }) => [link(name, () => choose(name)), name === scope.realm && badge("muted", "shown below")]],
      ["Defined by", (row) => (row.origin === "config" ? "configuration file (locked)" : "administrator")],
      ["Anonymous", (row) => row.anonymous, "short"],
      ["Users", (row) => count(row.users), "number"],
      ["Sessions", (row) => count(row.sessions), "number"],
    ],
  });
  show(me.realm ?? new URLSearchParams(location.search).get("realm"));
  return [realms, ...lists].map((list) => list.element);
}
