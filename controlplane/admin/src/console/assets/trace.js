// The trace of a session: a button that starts it, and its messages, the latest first.

import { call, get } from "./api.js";
import { element, plain } from "./dom.js";
import { DASH, count, time } from "./format.js";
import { List } from "./list.js";

const FOLLOW_MS = 1_000;

export function traceCard(realm, session) {
  const state = element("p", { class: "muted" });
  const failure = element("p", { class: "error", role: "alert" });
  const list = new List({
    title: "Trace",
    empty: "No messages traced.",
    load,
    keyOf: (row) => row.number,
    columns: [
      ["Time", (row) => time(row.at_ms), "short"],
      ["Sent", (row) => row.kind, "short"],
      ["URI", (row) => row.uri ?? DASH],
      ["Bytes", (row) => count(row.bytes), "number"],
    ],
  });
  const header = list.element.querySelector("header");
  header.append(state, element("button", { click: start }, "Trace for a minute"));
  return list.element;

  async function load(terms) {
    const page = await get(`console/sessions/${session}/trace`, { realm, ...terms });
    const seconds = Math.ceil((page.trace?.left_ms ?? 0) / 1000);
    const phase = seconds > 0 ? `${seconds} s left` : "ended";
    state.textContent = page.trace ? `${count(page.trace.total)} sent, ${phase}` : "";
    return seconds > 0 ? { ...page, refreshMs: FOLLOW_MS } : page;
  }

  async function start() {
    failure.remove();
    try {
      await call("session.trace", [realm, session]);
      list.restart();
    } catch (error) {
      failure.textContent = plain(`That failed: ${error.message}.`);
      header.after(failure);
    }
  }
}
