// A card with one page of a list. The server searches and pages; the card refreshes while it is on screen.

import { Table, card, element, fill, note, plain } from "./dom.js";
import { membership, missingNodes } from "./nodes.js";

const ROWS = 10;
const REFRESH_MS = 5_000;
/** A list for which the cores check many items refreshes less often, so its cost stays the same. */
const MS_PER_CHECK = 0.25;
const TYPING_MS = 200;

const lists = new Set();

/** Refreshes the lists that pass a test, and forgets those of closed dialogs. */
export function refreshLists(isDue = () => true) {
  for (const list of lists) {
    if (!list.element.isConnected) lists.delete(list);
    else if (isDue(list)) list.refresh();
  }
}

setInterval(() => refreshLists((list) => list.isDue()), 500);
membership.addEventListener("change", () => refreshLists());

export class List {
  /** The cursors of the pages up to the one shown. */
  #cursors = [""];
  #next = null;
  #requests = 0;
  #dueAt = 0;
  #typing;
  #about = element("p", { class: "muted" });
  #notes = element("div", { role: "status" });
  #page = element("span", { class: "muted" });
  #back = element("button", { click: () => this.#turn(this.#cursors.slice(0, -1)) }, "Previous");
  #forth = element("button", { click: () => this.#next && this.#turn([...this.#cursors, this.#next]) }, "Next");
  #pager = element("footer", { hidden: "" }, this.#page, this.#back, this.#forth);

  /** `load({search, after, limit})` gives `{rows, next, partial, refreshMs}`. A `hint` adds a search field. */
  constructor({ title, about, hint, empty, columns, keyOf, load }) {
    Object.assign(this, { empty, load, table: new Table(columns, keyOf) });
    this.search = hint && element("input", {
      type: "search",
      placeholder: `Search ${hint.toLowerCase()}`,
      maxlength: 256,
      autocapitalize: "off",
      "aria-label": `Search ${title.toLowerCase()}`,
      input: () => {
        clearTimeout(this.#typing);
        this.#typing = setTimeout(() => this.#turn([""]), TYPING_MS);
      },
    });
    this.element = card(title, [this.#about, this.search], this.#notes, this.table.element, this.#pager);
    lists.add(this);
    this.restart(about);
  }

  /** Empties the list and loads its first page. */
  restart(about = "") {
    this.#about.textContent = plain(about);
    this.table.show([]);
    this.#turn([""]);
  }

  isDue() {
    if (document.hidden || performance.now() < this.#dueAt) return false;
    const { top, bottom } = this.element.getBoundingClientRect();
    return bottom > 0 && top < innerHeight;
  }

  async refresh() {
    const request = ++this.#requests;
    const terms = { search: this.search?.value.trim(), after: this.#cursors.at(-1), limit: ROWS };
    this.#dueAt = Infinity;
    const page = await this.load(terms).catch((error) => ({ rows: [], error }));
    if (request !== this.#requests) return;
    this.#dueAt = performance.now() + Math.max(page.refreshMs ?? REFRESH_MS, (page.checked ?? 0) * MS_PER_CHECK);
    this.#show(page, terms.search);
  }

  #turn(cursors) {
    if (cursors.length === 0) return;
    this.#cursors = cursors;
    this.#next = null;
    this.refresh();
  }

  #show({ rows, next, partial, error }, search) {
    const isFirst = this.#cursors.length === 1;
    if (rows.length === 0 && !isFirst && !error) return this.#turn(this.#cursors.slice(0, -1));
    this.table.show(rows);
    fill(
      this.#notes,
      error && note("bad", `Cannot load this list: ${error.message}.`),
      partial && note("warn", `Incomplete: no answer from ${missingNodes().join(", ") || "a node"}.`),
      rows.length === 0 && !error && note("muted", search ? `Nothing matches “${search}”.` : this.empty),
    );
    this.#next = next;
    this.#pager.hidden = isFirst && !next;
    this.#page.textContent = `Page ${this.#cursors.length}`;
    this.#back.setAttribute("aria-disabled", isFirst);
    this.#forth.setAttribute("aria-disabled", !next);
  }
}
