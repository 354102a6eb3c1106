// The address of a view is `#/view?name=value`. A browser never sends that part, so no proxy has to know it.

import { useState } from "./html.js";

/** @typedef {Record<string, string | number | boolean | null | undefined>} Terms */

/** Sends `change`. `visit` counts navigations, but not the changes that a view makes to its own terms. */
export const address = Object.assign(new EventTarget(), { view: "", terms: new URLSearchParams(), visit: 0 });

/** Links keep to the realm of the last address that named one. Release 0.1.0 had it in the query. */
let lastRealm = new URLSearchParams(location.search).get("realm") ?? "";

function read() {
  const [, view, query] = location.hash.match(/^#?\/?([^?]*)\??(.*)$/s);
  Object.assign(address, { view: view || "overview", terms: new URLSearchParams(query) });
  lastRealm = address.terms.get("realm") || lastRealm;
  address.dispatchEvent(new Event("change"));
}

addEventListener("hashchange", () => {
  address.visit += 1;
  read();
});
read();

export const realm = () => lastRealm;

/** @param {string} name */
export const term = (name) => address.terms.get(name) ?? "";

/**
 * The address of a view in the present realm. Empty terms are left out.
 * @param {string} view
 * @param {Terms} [terms]
 */
export function to(view, terms) {
  const given = Object.entries({ realm: lastRealm, ...terms }).filter(([, value]) => value);
  const query = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
  return query ? `#/${view}?${query}` : `#/${view}`;
}

/**
 * Changes terms of the present view, without a new entry in the browser's history.
 * @param {Terms} terms
 */
export function setTerms(terms) {
  history.replaceState(history.state, "", to(address.view, { ...Object.fromEntries(address.terms), ...terms }));
  read();
}

/**
 * State that a reload and the back button restore, but that a link does not carry.
 * @template T
 * @param {string} key
 * @param {T} first
 * @returns {[T, (value: T) => void]}
 */
export function useKept(key, first) {
  const [value, setValue] = useState(history.state?.[key] ?? first);
  return [value, (next) => {
    history.replaceState({ ...history.state, [key]: next }, "");
    setValue(next);
  }];
}
