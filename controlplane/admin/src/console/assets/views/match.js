// How a topic or URI that somebody types is matched.

export const MATCHES = {
  "": "As it is written",
  mqtt: "MQTT topic or filter",
  exact: "Exact URI",
  prefix: "URI prefix",
  wildcard: "URI wildcard",
};

/** @param {string} target */
export const isMqtt = (target) => /[/+#]/.test(target);

/**
 * The keywords that name a topic or pattern in a request.
 * @param {string} target
 * @param {string} match A key of `MATCHES`.
 * @returns {{topic?: string, uri?: string, match?: string}}
 */
export function pattern(target, match) {
  if (match === "mqtt" || (!match && isMqtt(target))) return { topic: target };
  if (match) return { uri: target, match };
  if (/^\.|\.\./.test(target)) return { uri: target, match: "wildcard" };
  return { uri: target, match: target.endsWith(".") ? "prefix" : "exact" };
}
