// Charts of samples over time. An unknown value leaves a gap.

import { time } from "../format.js";
import { html, useLayoutEffect, useRef, useState } from "./html.js";

/** @typedef {{at: number, [column: string]: ?number}} Sample */

/**
 * @typedef {object} Props
 * @property {string} title
 * @property {Sample[]} samples
 * @property {Record<string, string>} lines The name of each line, by its column. A single line needs none.
 * @property {(value: ?number) => string} format
 * @property {number} [least] The scale reaches at least so far.
 */

/** @type {typeof import("uplot")} */
const Plot = /** @type {any} */ (window).uPlot;

const HEIGHT = 120;
const COLOURS = ["--accent", "--second"];
/** The time axis is at least this long, in seconds. */
const SPAN_MIN = 60;

const scheme = matchMedia("(prefers-color-scheme: dark)");

/** @type {(name: string, opacity?: string) => () => string} */
const colour = (name, opacity = "") => () => getComputedStyle(document.body).getPropertyValue(name) + opacity;

/**
 * @param {Props} props
 * @param {(index: ?number) => void} point Gets the sample under the pointer.
 * @returns {import("uplot").Options}
 */
function options({ lines, format, least = 1 }, point) {
  const axis = { stroke: colour("--muted"), font: "11px system-ui, sans-serif", ticks: { show: false } };
  /** @type {(name: string) => import("uplot").Series} */
  const line = (name) => ({ stroke: colour(name), fill: colour(name, "1c"), width: 1.5, points: { show: false } });
  /** @type {(seconds: number) => string} */
  const clock = (seconds) => new Date(seconds * 1000).toTimeString().slice(0, 5);
  return {
    width: 0,
    height: HEIGHT,
    padding: [8, 16, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false } },
    hooks: { setCursor: [(plot) => point(plot.cursor.idx)] },
    scales: {
      x: { range: (_, first, last) => (last == null ? [null, null] : [Math.min(first, last - SPAN_MIN), last]) },
      y: { range: (_, __, peak) => [0, Math.max(peak * 1.15, least)] },
    },
    axes: [
      { ...axis, size: 24, gap: 8, grid: { show: false }, incrs: [60, 120, 300], space: 50,
        values: (_, ticks) => ticks.map(clock) },
      { ...axis, size: 64, gap: 6, space: 28, grid: { stroke: colour("--line"), width: 1 },
        values: (_, ticks) => ticks.map((tick) => (Number.isInteger(tick) ? format(tick) : "")) },
    ],
    series: [{}, ...Object.keys(lines).map((_, index) => line(COLOURS[index]))],
  };
}

/**
 * A chart with its latest values, or with those under the pointer.
 * @param {Props} props
 */
export function Chart(props) {
  const { title, samples, lines, format } = props;
  const [box, plot] = [useRef(null), useRef(null)];
  const [pointed, point] = useState(null);
  const columns = Object.keys(lines).map((column) => samples.map((sample) => sample[column] ?? null));
  useLayoutEffect(() => {
    plot.current = new Plot(options(props, point), [[], ...columns.map(() => [])], box.current);
    const sizes = new ResizeObserver(([{ contentRect: { width } }]) => plot.current.setSize({ width, height: HEIGHT }));
    sizes.observe(box.current);
    const redraw = () => plot.current.redraw(false);
    scheme.addEventListener("change", redraw);
    return () => {
      scheme.removeEventListener("change", redraw);
      sizes.disconnect();
      plot.current.destroy();
    };
  }, []);
  useLayoutEffect(() => plot.current.setData([samples.map(({ at }) => at / 1000), ...columns]), [samples]);

  const shown = samples[pointed] ?? samples.at(-1);
  const known = columns.flat().filter((value) => value != null);
  const peak = known.length > 1 && `peak ${format(Math.max(...known))}`;
  const figure = ([column, name], index) => html`
    <span>
      <strong>${format(shown?.[column])}</strong>
      ${name && html`<small class="line-${index}">${name}</small>`}
    </span>`;
  return html`
    <figure class="card">
      <figcaption><span>${title}</span><small>${samples[pointed] ? time(shown.at) : peak}</small></figcaption>
      <p>${Object.entries(lines).map(figure)}</p>
      <div class="plot" ref=${box} aria-hidden="true"></div>
    </figure>`;
}

/**
 * A line without axes, for a cell of a table.
 * @param {number[]} values
 * @param {number} top
 */
export function sparkline(values, top) {
  const points = values.map((value, index) => `${index},${1 - value / top}`).join(" ");
  return html`
    <svg class="sparkline" viewBox="0 0 ${Math.max(1, values.length - 1)} 1" preserveAspectRatio="none"
      aria-hidden="true">
      <polyline points=${points} />
    </svg>`;
}
