// Loads data for a component, again and again while it is shown. A hidden tab sends no requests.

import { useEffect, useState } from "./html.js";

export const REFRESH_MS = 5_000;

const refreshes = new EventTarget();

/** Loads everything on the page now, as after a change. */
export const refresh = () => refreshes.dispatchEvent(new Event("refresh"));

document.addEventListener("visibilitychange", refresh);

/**
 * The last answer stays until the next one arrives, so nothing flickers.
 * @template T
 * @param {() => Promise<T>} load
 * @param {unknown[]} [inputs] A change of these loads at once.
 * @param {(data: T) => number} [pauseMs] The time until the next request; `Infinity` for none.
 * @returns {{data?: T, error?: Error}}
 */
export function usePoll(load, inputs = [], pauseMs = () => REFRESH_MS) {
  const [state, setState] = useState({});
  useEffect(() => {
    let [requests, timer] = [0, 0];
    async function poll() {
      clearTimeout(timer);
      if (document.hidden) return;
      const request = ++requests;
      /** @type {{data?: T, error?: Error}} */
      const answer = await load().then((data) => ({ data }), (error) => ({ error }));
      if (request !== requests) return;
      setState(answer);
      const pause = answer.error ? REFRESH_MS : pauseMs(answer.data);
      if (pause < Infinity) timer = setTimeout(poll, pause);
    }
    poll();
    refreshes.addEventListener("refresh", poll);
    return () => {
      requests += 1;
      clearTimeout(timer);
      refreshes.removeEventListener("refresh", poll);
    };
  }, inputs);
  return state;
}
