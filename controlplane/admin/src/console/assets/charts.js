// Small charts of points [time in ms, value]. An unknown value leaves a gap.

import { element } from "./dom.js";
import { duration, time } from "./format.js";

function shape(tag, attributes, ...children) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  made.append(...children);
  return made;
}

const spanOf = (points) => points.at(-1)[0] - points[0][0] || 1;

/** The values from 0 to `top`. */
export function chart(points, top) {
  const runs = [[]];
  for (const [at, value] of points) {
    if (value == null) runs.push([]);
    else runs.at(-1).push([(at - points[0][0]) / spanOf(points), 1 - value / top].map((n) => (n * 100).toFixed(1)));
  }
  const drawn = runs.filter((run) => run.length > 1);
  const line = (run) => `M${run.join(" ")}`;
  return shape(
    "svg",
    { class: "chart", viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" },
    shape("path", { class: "area", d: drawn.map((run) => `${line(run)}V100H${run[0][0]}Z`).join("") }),
    shape("path", { class: "line", d: drawn.map(line).join("") }),
  );
}

/** A chart with its latest value, or with the one under the pointer. */
export class Figure {
  #points = [];
  /** Where the pointer is, from 0 to 1. */
  #place = null;

  constructor(title, format) {
    Object.assign(this, { title, format });
    this.element = element("figure", {
      pointermove: ({ clientX }) => {
        const { left, width } = this.element.getBoundingClientRect();
        this.#point(Math.min(1, Math.max(0, (clientX - left) / width)));
      },
      pointerleave: () => this.#point(null),
    });
  }

  show(points) {
    this.#points = points;
    if (points.length === 0) return;
    const [at, value] = points[Math.round((this.#place ?? 1) * (points.length - 1))];
    const values = points.map(([, value]) => value).filter((value) => value != null);
    const peak = values.length > 0 ? Math.max(...values) : null;
    const when = this.#place == null ? `last ${duration(spanOf(points) / 1000 + 2)}` : time(at);
    const legend = [when, `peak ${this.format(peak)}`].map((text) => element("span", {}, text));
    this.element.replaceChildren(
      element("figcaption", { class: "muted" }, this.title),
      element("strong", {}, this.format(value)),
      chart(points, (peak || 1) * 1.1),
      element("small", { class: "muted" }, legend),
    );
  }

  #point(place) {
    this.#place = place;
    this.show(this.#points);
  }
}
