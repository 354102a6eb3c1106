// Small parts that many views share.

import { me } from "../api.js";
import { DASH, size } from "../format.js";
import { address, to } from "./address.js";
import { html } from "./html.js";

/** @typedef {import("./html.js").Content} Content */
/** @typedef {"good" | "warn" | "bad" | "muted"} Tone */

/** This only hides controls; the node checks each request. */
export const mayChange = () => me.role !== "viewer";

/** @type {(tone: Tone, text: Content) => Content} */
export const badge = (tone, text) => html`<span class="badge ${tone}">${text}</span>`;

/** @type {(tone: Tone, text: Content) => Content} */
export const note = (tone, text) => html`<p class="note ${tone}">${text}</p>`;

/** @type {(text: Content) => Content} */
export const code = (text) => html`<code>${text}</code>`;

/** @type {(text: Content, view: string, terms?: import("./address.js").Terms) => Content} */
export const link = (text, view, terms) => html`<a href=${to(view, terms)}>${text}</a>`;

/** @type {(items: Content[]) => Content} */
export const chips = (items) =>
  items.length > 0 ? html`<span class="chips">${items.map((item) => html`<span>${item}</span>`)}</span>` : DASH;

/** @type {(what: string, error?: Error) => Content} */
export const failure = (what, error) => error && note("bad", `Cannot load ${what}: ${error.message}.`);

/** @type {(bytes: ?number) => string} */
export const byteSize = (bytes) =>
  bytes != null && bytes < 1024 ? `${Math.round(bytes)} B` : size(bytes && Math.round(bytes / 1024));

/** @type {(ms: number) => string} */
export const exactTime = (ms) => `${new Date(ms).toTimeString().slice(0, 8)}.${String(ms % 1000).padStart(3, "0")}`;

/** @type {(text: string) => string} */
export const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/**
 * A button that only those see who may change things.
 * @param {string} text
 * @param {() => unknown} act
 * @param {string} [style] `primary`, `danger`, `small` or several.
 * @param {string} [object] Tells the buttons of a table's rows apart for screen readers.
 */
export function action(text, act, style, object) {
  const name = object && `${text.replace("…", "")} ${object}`;
  return mayChange() && html`<button type="button" class=${style} aria-label=${name} onClick=${act}>${text}</button>`;
}

/** @param {{title: string, about?: Content, tools?: Content, children?: Content}} props */
export function Card({ title, about, tools, children }) {
  return html`
    <section class="card" aria-label=${title}>
      <header>
        <div><h2>${title}</h2>${about && html`<p class="muted">${about}</p>`}</div>
        ${tools && html`<div class="tools">${tools}</div>`}
      </header>
      ${children}
    </section>`;
}

/**
 * Names and values. Empty values are left out.
 * @param {[string, Content][]} pairs
 */
export function facts(pairs) {
  const known = pairs.filter(([, value]) => value || value === 0);
  return html`<dl>${known.map(([name, value]) => html`<div key=${name}><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`;
}

/**
 * Links that choose one value of a term of this view.
 * @param {string} name
 * @param {string} chosen
 * @param {Record<string, string>} labels By value.
 */
export function tabs(name, chosen, labels) {
  const tab = ([value, label]) => html`
    <a href=${to(address.view, { [name]: value })} aria-current=${value === chosen}>${label}</a>`;
  return html`<nav class="tabs" aria-label="Tabs">${Object.entries(labels).map(tab)}</nav>`;
}

/**
 * Text of several lines, or a value as indented JSON.
 * @param {unknown} value
 */
export function block(value) {
  const text = typeof value === "string" ? value : JSON.stringify(value, null, 2);
  return html`<pre tabindex="0">${text.split(/\r?\n/).map((line) => html`<span>${line || " "}</span>`)}</pre>`;
}
