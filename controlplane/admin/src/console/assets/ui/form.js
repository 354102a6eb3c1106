// Forms. Their fields own their values, which are read when the form is sent.

import { html, useState } from "./html.js";

/** @typedef {import("./html.js").Content} Content */

/** @typedef {Record<string, string>} Values An unchecked box has no value. */

let helps = 0;

/**
 * A labelled input; with `options` a choice, and with `rows` a text area. Other props go to the control.
 * @param {{label: string, help?: Content, value?: string, options?: Record<string, string>, rows?: number,
 *   [attribute: string]: unknown}} props
 */
export function Field({ label, help, value, options, ...given }) {
  const [[first, id]] = useState(() => [value ?? "", `field-${++helps}`]);
  const common = { id, "aria-describedby": help && `${id}-help`, ...given };
  const typed = { autocomplete: "off", autocapitalize: "off", spellcheck: false, defaultValue: first, ...common };
  const option = ([key, text]) => html`<option value=${key} defaultSelected=${key === first}>${text}</option>`;
  return html`
    <div class="field">
      <label for=${id}>${label}</label>
      ${options
        ? html`<select ...${common}>${Object.entries(options).map(option)}</select>`
        : html`<${given.rows ? "textarea" : "input"} ...${typed} />`}
      ${help && html`<small id="${id}-help" class="muted">${help}</small>`}
    </div>`;
}

/** @type {(label: string, name: string, isChecked?: boolean) => Content} */
export const checkbox = (label, name, isChecked = false) =>
  html`<label class="check"><input type="checkbox" name=${name} defaultChecked=${isChecked} />${label}</label>`;

/**
 * The words of a field that takes a list.
 * @param {string} text
 * @param {RegExp} [separator]
 */
export const words = (text, separator = /,/) => text.split(separator).map((word) => word.trim()).filter(Boolean);

/**
 * Shows why `perform` failed, and keeps what was typed.
 * @param {{perform: (values: Values) => unknown, buttons?: Content, children?: Content}} props
 */
export function Form({ perform, buttons, children }) {
  const [state, setState] = useState({ isBusy: false, error: "" });
  /** @param {SubmitEvent & {currentTarget: HTMLFormElement}} event */
  async function submit(event) {
    event.preventDefault();
    if (state.isBusy) return;
    const values = /** @type {Values} */ (Object.fromEntries(new FormData(event.currentTarget)));
    setState({ isBusy: true, error: "" });
    try {
      await perform(values);
      setState({ isBusy: false, error: "" });
    } catch (error) {
      setState({ isBusy: false, error: `That failed: ${error.message.replace(/\.$/, "")}.` });
    }
  }
  return html`
    <form onSubmit=${submit} aria-busy=${state.isBusy}>
      ${children}
      ${state.error && html`<p class="note bad" role="alert">${state.error}</p>`}
      ${buttons && html`<footer>${buttons}</footer>`}
    </form>`;
}
