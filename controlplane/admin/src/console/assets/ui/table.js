// Tables and their columns. Rows have keys, so focus and selected text survive a refresh.

import { DASH, count } from "../format.js";
import { html } from "./html.js";

/** @typedef {import("./html.js").Content} Content */

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} label
 * @property {(row: Row) => Content} cell
 * @property {(row: Row) => any} [value] What the column sorts by. Without it, it does not sort.
 * @property {"number" | "short" | "actions"} [style]
 * @property {boolean} [isRanked]
 */

/**
 * A column of text that may wrap.
 * @template Row
 * @param {string} label
 * @param {(row: Row) => any} value
 * @param {(row: Row) => Content} [cell]
 * @returns {Column<Row>}
 */
export const text = (label, value, cell = (row) => value(row) || DASH) => ({ label, value, cell });

/**
 * A column of text that stays on one line.
 * @type {typeof text}
 */
export const short = (label, value, cell) => ({ ...text(label, value, cell), style: "short" });

/**
 * @template Row
 * @param {string} label
 * @param {(row: Row) => ?number} value
 * @param {(value: ?number) => Content} [format]
 * @returns {Column<Row>}
 */
export function number(label, value, format = count) {
  return { label, value, cell: (row) => format(value(row)), style: "number" };
}

/**
 * A number that the node ranks from the highest only.
 * @type {typeof number}
 */
export const ranked = (label, value, format) => ({ ...number(label, value, format), isRanked: true });

/**
 * The buttons of a row.
 * @template Row
 * @param {(row: Row) => Content} cell
 * @returns {Column<Row>}
 */
export const actions = (cell) => ({ label: "Actions", cell, style: "actions" });

/**
 * `sort` is the label of a column, with a minus sign in front for descending order.
 * @template Row
 * @param {{title: string, columns: Column<Row>[], rows: Row[], keyOf?: (row: Row) => unknown, sort?: string,
 *   onSort?: (sort: string) => void}} props
 */
export function Table({ title, columns, rows, keyOf, sort, onSort }) {
  /** @param {Column<Row>} column */
  function head({ label, value, style, isRanked }) {
    if (!value || !onSort) return html`<th scope="col" class=${style}><span>${label}</span></th>`;
    const order = { [label]: "ascending", [`-${label}`]: "descending" }[sort];
    const descends = isRanked || (order ? order === "ascending" : style === "number");
    return html`
      <th scope="col" class=${style} aria-sort=${order}>
        <button type="button" onClick=${() => onSort(descends ? `-${label}` : label)}>${label}</button>
      </th>`;
  }
  /** @type {(row: Row, index: number) => Content} */
  const line = (row, index) => html`
    <tr key=${keyOf?.(row) ?? index}>
      ${columns.map(({ label, cell, style }) => html`<td class=${style} data-label=${label}>${cell(row)}</td>`)}
    </tr>`;
  return rows.length > 0 && html`
    <div class="table">
      <table aria-label=${title}><thead><tr>${columns.map(head)}</tr></thead><tbody>${rows.map(line)}</tbody></table>
    </div>`;
}
