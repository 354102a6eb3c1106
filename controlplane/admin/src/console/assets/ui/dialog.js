// Modal dialogs. They are rendered apart from the view, so its refreshes do not reach them.

import { Form } from "./form.js";
import { html, plain, render } from "./html.js";
import { block, note } from "./parts.js";
import { refresh } from "./poll.js";

/** @typedef {import("./html.js").Content} Content */

const NOTICE_MS = 5_000;

let noticeTimer = 0;

/**
 * Says briefly that something was done.
 * @param {string} text
 */
export function announce(text) {
  const notice = document.getElementById("notice");
  notice.textContent = plain(text);
  clearTimeout(noticeTimer);
  noticeTimer = setTimeout(() => notice.replaceChildren(), NOTICE_MS);
}

/**
 * @param {string} title
 * @param {string} role
 * @param {(close: () => void) => Content} content
 */
function open(title, role, content) {
  const dialog = document.body.appendChild(document.createElement("dialog"));
  const close = () => dialog.close();
  dialog.setAttribute("role", role);
  dialog.setAttribute("aria-label", plain(title));
  addEventListener("hashchange", close);
  dialog.addEventListener("close", () => {
    removeEventListener("hashchange", close);
    render(null, dialog);
    dialog.remove();
  });
  render(html`<h2>${title}</h2>${content(close)}`, dialog);
  dialog.showModal();
}

/** @type {(title: string, content: Content) => void} */
export function show(title, content) {
  open(title, "dialog", (close) => html`${content}<footer><button autofocus onClick=${close}>Close</button></footer>`);
}

/** @type {(title: string, secret: string) => void} */
export function showSecret(title, secret) {
  show(title, html`<div class="secret">${note("warn", "Copy it now. It is not shown again.")}${block(secret)}</div>`);
}

/**
 * @typedef {object} Question
 * @property {string} title
 * @property {Content} content
 * @property {string} verb The text of the button.
 * @property {(values: import("./form.js").Values) => Promise<unknown>} perform
 * @property {string} [done] Announced afterwards.
 * @property {(result: any) => void} [after] Runs once the dialog has closed.
 * @property {boolean} [isDangerous] Cancel has the focus, and stands at the other end.
 */

/**
 * A form in a dialog.
 * @param {Question} question
 */
export function ask({ title, content, verb, perform, done, after, isDangerous = false }) {
  open(title, isDangerous ? "alertdialog" : "dialog", (close) => {
    /** @param {import("./form.js").Values} values */
    async function submit(values) {
      const result = await perform(values);
      close();
      if (done) announce(done);
      after?.(result);
      refresh();
    }
    const buttons = html`
      <button type="button" autofocus=${isDangerous} onClick=${close}>Cancel</button>
      <button class=${isDangerous ? "danger" : "primary"}>${verb}</button>`;
    return html`<${Form} perform=${submit} buttons=${buttons}>${content}<//>`;
  });
}

/**
 * Asks before something is destroyed. The title names action and object, and the button repeats the action.
 * @param {{verb: string, object: string | number, consequence: string, perform: () => Promise<unknown>,
 *   done: string, after?: () => void}} question
 */
export function confirm({ object, consequence, ...rest }) {
  ask({ ...rest, title: `${rest.verb} ${object}?`, content: html`<p>${consequence}</p>`, isDangerous: true });
}
