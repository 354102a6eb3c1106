// Logs in, puts the page together and follows the node.

import { follow, keptToken, logIn, logOut, me } from "./api.js";
import * as cores from "./cores.js";
import { badge, element, fill, plain } from "./dom.js";
import * as nodes from "./nodes.js";
import * as partitions from "./partitions.js";
import { realmSections } from "./realms.js";
import { troubleSections } from "./troubles.js";

/** During an upgrade, the nodes behind a load balancer differ; the page must not reload for each. */
const RELOAD_PAUSE_MS = 60_000;

const find = (selector) => document.querySelector(selector);

function showLogin(error) {
  find("#login").hidden = false;
  find("#login-error").textContent = error ? `Not logged in: ${error}.` : "";
  find("#token").focus();
}

function showConsole() {
  if (!find("#bar").hidden) return;
  find("#login").remove();
  find("#bar").hidden = false;
  find("#me").textContent = plain(me.name) + (me.role === "viewer" ? ", read only" : "");
  const sections = me.realm ? realmSections() : [cores.section, nodes.section, ...realmSections(), ...troubleSections()];
  if (!me.realm) sections.splice(sections.indexOf(nodes.section) + 1, 0, partitions.section());
  for (const section of sections) {
    const [word] = section.getAttribute("aria-label").split(" ");
    section.id = word.toLowerCase();
    find("nav").append(element("a", { href: `#${section.id}` }, word));
  }
  find("main").append(...sections);
  follow({ hello, history: cores.add, cores: (sample) => cores.add([sample]), nodes: nodes.show }, showConnection);
}

function hello(greeting) {
  const mayReload = Date.now() - sessionStorage.getItem("reloaded") > RELOAD_PAUSE_MS;
  if (greeting.version !== document.documentElement.dataset.version && mayReload) {
    sessionStorage.setItem("reloaded", Date.now());
    location.reload();
  }
  cores.begin(greeting);
  showConnection();
}

function showConnection(error) {
  fill(find("#connection"), error ? badge("bad", "reconnecting") : badge("good", "live"));
  find("#connection").title = error?.message ?? "";
  find("main").classList.toggle("stale", Boolean(error));
}

const enter = (token) => logIn(token).then(showConsole, (error) => showLogin(error.message));

find("#login").addEventListener("submit", (event) => {
  event.preventDefault();
  enter(find("#token").value.trim());
});
find("#logout").addEventListener("click", () => logOut());
document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target.matches("input")) return;
  event.preventDefault();
  find("#sessions input")?.focus();
});

find("#loading").remove();
if (keptToken()) enter(keptToken());
else showLogin(sessionStorage.getItem("logout"));
