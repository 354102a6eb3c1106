// A card with one page of a list. Search and order are in the address, and the page is in the history's state.

import { missingNodes } from "../cluster/state.js";
import { count } from "../format.js";
import { setTerms, term, useKept } from "./address.js";
import { html, useEffect, useRef, useState } from "./html.js";
import { SORTED_MAX, gather, pageOf } from "./pages.js";
import { Card, failure, note } from "./parts.js";
import { REFRESH_MS, usePoll } from "./poll.js";
import { Table } from "./table.js";

/** @typedef {import("./html.js").Content} Content */

/**
 * A list has either `load` or `rows`.
 * @template Row
 * @typedef {object} Props
 * @property {string} title
 * @property {(import("./table.js").Column<Row> | false)[]} columns
 * @property {Content} empty
 * @property {(request: import("./pages.js").Request) => Promise<import("./pages.js").Page<Row>>} [load]
 * @property {Record<string, object>} [sorts] For each order that the node can sort by, what to add to the request.
 * @property {Row[]} [rows] All rows; none while they load.
 * @property {Error} [error] Why there are no `rows`.
 * @property {(row: Row) => unknown} [keyOf]
 * @property {string} [hint] Adds a search field.
 * @property {string} [order] The first order.
 * @property {string} [name] Tells the terms of this list from those of another in the view.
 * @property {number} [limit]
 * @property {Content} [about]
 * @property {Content} [tools]
 * @property {Content} [children] Notes above the rows.
 */

const ROWS = 20;
/** A list for which the shards check many items refreshes less often, so its cost stays the same. */
const MS_PER_CHECK = 0.25;
const TYPING_MS = 250;

export const incomplete = () => note("warn", `Incomplete: no answer from ${missingNodes().join(", ") || "a node"}.`);

/**
 * @template Row
 * @param {Props<Row>} props
 */
export function List(props) {
  const { title, hint, name = "", limit = ROWS } = props;
  const columns = props.columns.filter((column) => column !== false);
  const [search, sort] = [term(`${name}search`), term(`${name}sort`) || props.order || ""];
  // The cursors of the pages up to the one shown.
  const [cursors, turn] = useKept(title, [""]);
  const { page, error } = usePage({ ...props, columns }, sort, { search, after: cursors.at(-1), limit });

  /** @type {(what: string) => (value: string) => void} */
  const change = (what) => (value) => {
    turn([""]);
    setTerms({ [name + what]: value });
  };
  const back = () => cursors.length > 1 && turn(cursors.slice(0, -1));
  const forth = () => page?.next && !cursors.includes(page.next) && turn([...cursors, page.next]);
  const isEmpty = page?.rows.length === 0;
  useEffect(() => void (isEmpty && !page.next && back()), [page]);

  const field = hint && html`<${Search} title=${title} hint=${hint} text=${search} onSearch=${change("search")} />`;
  return html`
    <${Card} title=${title} about=${props.about} tools=${[field, props.tools]}>
      <div role="status">
        ${props.children}
        ${failure("this list", error)}
        ${page?.partial && incomplete()}
        ${page?.isCut && note("warn", `Only the first ${count(SORTED_MAX)} are sorted. Search to narrow the list.`)}
        ${page?.truncated && note("muted", "Only the highest are listed. Search to find others.")}
        ${isEmpty && html`<p class="empty">${search ? `Nothing matches “${search}”.` : props.empty}</p>`}
      </div>
      ${!page && !error && html`<p class="empty">Loading…</p>`}
      <${Table} title=${title} columns=${columns} rows=${page?.rows ?? []} keyOf=${props.keyOf}
        sort=${sort} onSort=${change("sort")} />
      ${(cursors.length > 1 || page?.next) && html`
        <footer>
          <span class="muted" aria-live="polite">Page ${cursors.length}</span>
          <button type="button" aria-disabled=${cursors.length === 1} onClick=${back}>Previous</button>
          <button type="button" aria-disabled=${!page?.next} onClick=${forth}>Next</button>
        </footer>`}
    <//>`;
}

/**
 * @template Row
 * @param {Omit<Props<Row>, "columns"> & {columns: import("./table.js").Column<Row>[]}} props
 * @param {string} sort
 * @param {import("./pages.js").Request} request
 */
function usePage({ columns, load, sorts = {}, rows, error }, sort, request) {
  const value = columns.find(({ label }) => label === sort.replace(/^-/, ""))?.value;
  const order = { value, descends: sort.startsWith("-") };
  async function fetchPage() {
    if (!load) return undefined;
    if (!value || sort in sorts) return load({ ...request, ...sorts[sort] });
    const all = await gather(load, request.search);
    return { ...all, ...pageOf(all.rows, order, request) };
  }
  const polled = usePoll(fetchPage, [request.search, request.after, sort], (page) =>
    page ? Math.max(page.refreshMs ?? REFRESH_MS, (page.checked ?? 0) * MS_PER_CHECK) : Infinity);
  if (load) return { page: polled.data, error: polled.error };
  const wanted = request.search.toLowerCase();
  /** @param {Row} row */
  const fits = (row) => columns.some(({ value }) => String(value?.(row) ?? "").toLowerCase().includes(wanted));
  return { page: rows && pageOf(wanted ? rows.filter(fits) : rows, order, request), error };
}

/**
 * The field owns its text, so a refresh never disturbs typing.
 * @param {{title: string, hint: string, text: string, onSearch: (text: string) => void}} props
 */
export function Search({ title, hint, text, onSearch }) {
  const [first] = useState(text);
  const timer = useRef(0);
  useEffect(() => () => clearTimeout(timer.current), []);
  /** @param {{currentTarget: HTMLInputElement}} event */
  function typed({ currentTarget: field }) {
    clearTimeout(timer.current);
    timer.current = setTimeout(() => onSearch(field.value.trim()), TYPING_MS);
  }
  return html`
    <input type="search" aria-label="Search ${title.toLowerCase()}" placeholder=${hint} defaultValue=${first}
      maxlength="256" autocapitalize="off" spellcheck=${false} onInput=${typed} />`;
}
