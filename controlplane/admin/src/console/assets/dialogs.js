// Modal dialogs. The harmless button has the focus, and a destructive one stands at the other end.

import { element, plain } from "./dom.js";

export function openDialog({ title, content, action, dismiss = "Close", role = "dialog" }) {
  const close = element("button", { autofocus: "", click: () => dialog.close() }, dismiss);
  const dialog = element(
    "dialog",
    { role, "aria-label": plain(title), close: () => dialog.remove() },
    element("h2", {}, title),
    content,
    element("footer", {}, close, action),
  );
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/** Asks before `perform` runs. The title names action and object, and the button repeats the action. */
export function confirmAction({ action, object, consequence, perform }) {
  const failure = element("p", { class: "error", role: "alert" });
  const button = element("button", { class: "danger", click: confirmed }, action);
  const dialog = openDialog({
    title: `${action} ${object}?`,
    content: [element("p", {}, consequence), failure],
    action: button,
    dismiss: "Cancel",
    role: "alertdialog",
  });

  async function confirmed() {
    button.disabled = true;
    try {
      await perform();
      dialog.close();
    } catch (error) {
      failure.textContent = plain(`That failed: ${error.message}.`);
      button.disabled = false;
    }
  }
}
