// Where the pages of a list come from: the node, or rows that the browser has.

import { call } from "../api.js";

/**
 * @typedef {object} Request
 * @property {string} [search]
 * @property {string} [after] The `next` of the page before.
 * @property {number} limit
 */

/**
 * @template Row
 * @typedef {object} Page
 * @property {Row[]} rows
 * @property {?string} [next]
 * @property {boolean} [partial] A node has not answered.
 * @property {number} [checked] The number of items that the shards searched.
 * @property {boolean} [truncated] The node has sorted out the lowest rows.
 * @property {number} [refreshMs]
 * @property {boolean} [isCut] Only the first `SORTED_MAX` rows were sorted.
 */

/** The rows that the browser fetches to sort a list that the node has in one order only. */
export const SORTED_MAX = 1_000;
const SORTED_MS_PER_ROW = 30;
const LIST_PAGE_MAX = 999;

const collator = new Intl.Collator("en", { numeric: true });

/**
 * Sorts rows and cuts a page out of them. Unknown values come last.
 * @template Row
 * @param {Row[]} rows
 * @param {{value?: (row: Row) => any, descends: boolean}} order
 * @param {Request} request
 * @returns {Page<Row>}
 */
export function pageOf(rows, { value, descends }, { after, limit }) {
  /** @type {(one: any, two: any) => number} */
  function compare(one, two) {
    if (one == null || two == null) return Number(one == null) - Number(two == null);
    return (descends ? -1 : 1) * (typeof one === "string" ? collator.compare(one, two) : one - two);
  }
  const sorted = value ? [...rows].sort((one, two) => compare(value(one), value(two))) : rows;
  const end = Number(after) + limit;
  return { rows: sorted.slice(Number(after), end), next: end < rows.length ? String(end) : null };
}

/**
 * Fetches the beginning of a list, for `pageOf` to sort.
 * @template Row
 * @param {(request: Request) => Promise<Page<Row>>} load
 * @param {string} search
 * @returns {Promise<Page<Row>>}
 */
export async function gather(load, search) {
  const all = { rows: [], next: "", partial: false, checked: 0 };
  do {
    const page = await load({ search, after: all.next, limit: SORTED_MAX - all.rows.length });
    all.rows.push(...page.rows);
    all.next = page.rows.length > 0 ? page.next : null;
    all.partial ||= page.partial;
    all.checked += page.checked ?? 0;
  } while (all.next && all.rows.length < SORTED_MAX);
  return { ...all, isCut: Boolean(all.next), refreshMs: Math.max(5_000, all.rows.length * SORTED_MS_PER_ROW) };
}

/**
 * Reads the pages of a procedure that answers with a plain list.
 * @param {string} procedure
 * @param {unknown[]} args
 * @param {string} cursor The field that `after` takes.
 * @param {object} [filters]
 * @returns {(request: Request) => Promise<Page<any>>}
 */
export function listed(procedure, args, cursor, filters) {
  return async ({ search, after, limit: wanted }) => {
    const limit = Math.min(wanted, LIST_PAGE_MAX);
    const terms = { search: search || undefined, after: after || undefined, limit: limit + 1 };
    const rows = await call(procedure, args, { ...filters, ...terms });
    return { rows: rows.slice(0, limit), next: rows.length > limit ? rows[limit - 1][cursor] : null };
  };
}
