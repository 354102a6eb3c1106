// Logs in, then shows the console. The address stays, so a link leads to its view after the login.

import { keptToken, logIn } from "./api.js";
import { followCluster } from "./cluster/state.js";
import { Shell, brand } from "./shell.js";
import { Field } from "./ui/form.js";
import { html, render } from "./ui/html.js";
import { block } from "./ui/parts.js";

const root = document.getElementById("app");

let isEntered = false;

/** @param {string} token */
async function enter(token) {
  try {
    await logIn(token);
  } catch (error) {
    return showLogin(error.message);
  }
  if (isEntered) return;
  isEntered = true;
  render(html`<${Shell} />`, root);
  followCluster();
}

/** @param {?string} error */
function showLogin(error) {
  /** @param {SubmitEvent} event */
  function submit(event) {
    event.preventDefault();
    enter(root.querySelector("input").value.trim());
  }
  render(html`
    <main class="login">
      <form class="card" onSubmit=${submit}>
        <h1 class="brand">${brand()}</h1>
        <${Field} label="Token" type="password" autocomplete="current-password" required />
        <div role="alert">${error && html`<p class="note bad">Not logged in: ${error}.</p>`}</div>
        <button class="primary">Log in</button>
        <p class="muted">To get a token, run this on the machine of any node:</p>
        ${block("signalbox token add my-name")}
        <p class="muted">Add <code>--role viewer</code> for one that can change nothing, and <code>--config FILE</code>
          ${" if the node was started with it. A token is valid on every node."}</p>
      </form>
    </main>`, root);
  root.querySelector("input").focus();
}

root.replaceChildren();
if (keptToken()) enter(keptToken());
else showLogin(sessionStorage.getItem("logout"));
