// A message as retained lists, queues and the test client show it.

import { DASH, time } from "../format.js";
import { show } from "../ui/dialog.js";
import { html } from "../ui/html.js";
import { block, byteSize, facts, note } from "../ui/parts.js";
import { number } from "../ui/table.js";

/**
 * The content is absent if it is long, or if a viewer asks.
 * @typedef {object} Message
 * @property {string} topic As its protocol writes it.
 * @property {string} uri
 * @property {boolean} mqtt
 * @property {number} bytes
 * @property {string} [payload]
 * @property {string} [payload_base64]
 * @property {unknown[]} [args]
 * @property {object} [kwargs]
 * @property {number} [qos]
 * @property {boolean} [retained]
 * @property {boolean} [restricted]
 * @property {number} [expires_ms]
 * @property {object} [details]
 */

const PREVIEW_LENGTH = 200;

/** @param {string} base64 */
const hex = (base64) => Array.from(atob(base64), (char) => char.charCodeAt(0).toString(16).padStart(2, "0")).join(" ");

/** @param {Message} message */
const contentOf = ({ payload, payload_base64: base64 }) => payload ?? (base64 && hex(base64));

/** @param {Message} message */
export function showMessage(message) {
  const { topic, uri, mqtt, args, kwargs, details = {} } = message;
  const content = !mqtt && args ? { args, kwargs } : contentOf(message);
  show(topic, html`
    ${facts([
      ["Size", byteSize(message.bytes) + (message.payload_base64 ? ", shown in hex" : "")],
      ["QoS", message.qos],
      ["Expires", message.expires_ms && time(message.expires_ms)],
      ["Receivers", message.restricted && "only some subscribers"],
      ["As WAMP writes it", mqtt && uri],
      ["Details", Object.keys(details).length > 0 && JSON.stringify(details)],
    ])}
    ${content == null ? note("muted", "The content is too long to show here.") : block(content)}`);
}

/**
 * The columns that show a message's content, and open it.
 * @param {boolean} mayRead
 * @param {(message: Message) => unknown} [open]
 * @returns {(import("../ui/table.js").Column<Message> | false)[]}
 */
export function contentColumns(mayRead, open = showMessage) {
  /** @param {Message} message */
  const cell = (message) => html`
    <button class="value" title="Show the message" onClick=${() => open(message)}>
      ${(contentOf(message) ?? "(long)").slice(0, PREVIEW_LENGTH) || "(empty)"}
    </button>`;
  return [
    mayRead && { label: "Content", cell },
    number("QoS", (row) => row.qos, (qos) => qos ?? DASH),
    number("Size", (row) => row.bytes, byteSize),
  ];
}
