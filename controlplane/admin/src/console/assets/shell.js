// The frame around the views: the menu, the choice of the realm and the state of the connection.

import { get, logOut, me } from "./api.js";
import { cluster } from "./cluster/state.js";
import { clusterTroubles } from "./cluster/troubles.js";
import { MENU, findView, maySee } from "./menu.js";
import { address, realm, setTerms, term, to } from "./ui/address.js";
import { html, plain, useChanges, useEffect, useErrorBoundary, useRef, useState } from "./ui/html.js";
import { badge, failure, link, note } from "./ui/parts.js";
import { usePoll } from "./ui/poll.js";

/** @typedef {import("./menu.js").View} View */

export const brand = () => html`<img src=${new URL("icon.svg", import.meta.url).href} alt="" />Signalbox`;

/** @param {string} path */
const icon = (path) => html`<svg class="icon" viewBox="0 0 16 16" aria-hidden="true"><path d=${path} /></svg>`;

export function Shell() {
  useChanges(address);
  const [isMenuOpen, setMenuOpen] = useState(false);
  const heading = useRef(null);
  const view = findView(address.view);
  const realms = usePoll(() => get("console/realms"), [], () => Infinity);
  const title = view?.title ?? "Not found";

  useEffect(() => {
    const busiest = [...(realms.data?.rows ?? [])].sort((one, two) => two.sessions - one.sessions)[0];
    const wanted = me.realm ?? (realm() || busiest?.name);
    if (view?.scope === "realm" && wanted && wanted !== term("realm")) setTerms({ realm: wanted });
  });
  useEffect(() => {
    document.title = plain(`${title} · Signalbox`);
    // The choice of the realm keeps the focus, since arrow keys step through it.
    if (address.visit > 0 && document.activeElement.id !== "realm") heading.current.focus();
  }, [address.visit]);
  useEffect(() => {
    /** @param {KeyboardEvent & {target: Element}} event */
    function pressed(event) {
      if (event.key === "Escape") setMenuOpen(false);
      if (event.key !== "/" || event.target.closest("input, textarea, select, dialog")) return;
      event.preventDefault();
      /** @type {HTMLElement} */ (document.querySelector("main [type=search]"))?.focus();
    }
    document.addEventListener("keydown", pressed);
    return () => document.removeEventListener("keydown", pressed);
  }, []);

  function content() {
    if (!view) return html`<p class="card empty">You have no such view. ${link("Go to the overview.", "overview")}</p>`;
    const hasRealm = me.realm ? realm() === me.realm : realm() !== "";
    if (view.scope !== "realm" || hasRealm) return html`<${Guarded} key=${address.visit} view=${view} />`;
    if (realms.data?.rows.length === 0) return note("muted", "There is no realm.");
    return failure("the realms", realms.error);
  }
  return html`
    <button class="skip" onClick=${() => heading.current.focus()}>Skip to the content</button>
    <aside class=${isMenuOpen ? "open" : ""}>
      <div>
        <a class="brand" href=${to("overview")}>${brand()}</a>
        <button aria-expanded=${isMenuOpen} onClick=${() => setMenuOpen(!isMenuOpen)}>Menu</button>
      </div>
      <${Menu} current=${view?.under ?? address.view} onLeave=${() => setMenuOpen(false)} />
    </aside>
    <main>
      <header>
        <h1 ref=${heading} tabindex="-1">${title}</h1>
        ${view?.scope === "realm" && html`<${RealmChoice} view=${view} page=${realms.data} />`}
        <${Connection} />
        <span class="muted">${me.name}${me.role === "viewer" && ", read only"}</span>
        <button onClick=${() => logOut()}>Log out</button>
      </header>
      ${content()}
    </main>`;
}

/** @param {{current: string, onLeave: () => void}} props */
function Menu({ current, onLeave }) {
  useChanges(cluster);
  const troubles = clusterTroubles();
  const tone = troubles.some((trouble) => trouble.tone === "bad") ? "bad" : "warn";
  const alarm = html`${troubles.length}<span class="unseen"> to look at</span>`;
  /** @param {[string, View]} entry */
  const item = ([name, view]) => html`
    <a href=${to(name)} aria-current=${name === current ? "page" : null} onClick=${onLeave}>
      ${icon(view.icon)}${view.title}
      ${name === "overview" && troubles.length > 0 && badge(tone, alarm)}
    </a>`;
  /** @param {[string, Record<string, View>]} entry */
  function group([title, views]) {
    const shown = Object.entries(views).filter(([, view]) => maySee(view) && !view.under);
    return shown.length > 0 && html`${title && html`<h2>${title}</h2>`}${shown.map(item)}`;
  }
  return html`<nav aria-label="Views">${Object.entries(MENU).map(group)}</nav>`;
}

/** @param {{view: View, page?: {rows: {name: string}[], next: ?string}}} props */
function RealmChoice({ view, page }) {
  const names = new Set([...(page?.rows ?? []).map(({ name }) => name), realm()].filter(Boolean));
  /** @param {{currentTarget: HTMLSelectElement}} event */
  function choose({ currentTarget: { value } }) {
    location.hash = value ? to(view.under ?? address.view, { realm: value }) : to("realms");
  }
  return html`
    <div class="realm">
      <label for="realm">Realm</label>
      <select id="realm" value=${realm()} onChange=${choose}>
        ${[...names].map((name) => html`<option key=${name} value=${name}>${name}</option>`)}
        ${page?.next && html`<option value="">More…</option>`}
      </select>
    </div>`;
}

function Connection() {
  useChanges(cluster);
  const { error, hello } = cluster;
  const state = error ? badge("bad", "reconnecting") : hello && badge("good", "live");
  return html`<span class="connection ${error ? "lost" : ""}" role="status" title=${error?.message}>${state}</span>`;
}

/**
 * A view that fails, perhaps over the answer of an older node, leaves the others usable.
 * @param {{view: View}} props
 */
function Guarded({ view }) {
  const [error] = useErrorBoundary(reportError);
  return error ? note("bad", `Cannot show this view: ${error.message}.`) : html`<${view.show} realm=${realm()} />`;
}
