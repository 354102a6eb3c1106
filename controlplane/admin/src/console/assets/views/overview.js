// The first view: whether anything is wrong, what to do about it, and the load.

import { get, me } from "../api.js";
import { cluster, members, samplesOf } from "../cluster/state.js";
import { clusterTroubles } from "../cluster/troubles.js";
import { count } from "../format.js";
import { html, useChanges } from "../ui/html.js";
import { code, link } from "../ui/parts.js";
import { usePoll } from "../ui/poll.js";
import { flappingTroubles } from "./bans.js";
import { LoadCharts } from "./cores.js";
import { NodeList } from "./nodes.js";
import { RealmList } from "./realms.js";
import { TrafficList } from "./traffic.js";

/** @typedef {import("../cluster/troubles.js").Trouble} Trouble */

const CLIENT_TROUBLES_MS = 10_000;
const RECENT_REFUSAL_MS = 60_000;
/** A few refusals are a wrong password, not a trouble of the cluster. */
const REFUSALS_WARNING = 10;
const TROUBLES_SHOWN = 12;

export function Overview() {
  useChanges(cluster);
  const ofClients = usePoll(clientTroubles, [], () => CLIENT_TROUBLES_MS).data;
  if (me.realm) {
    return html`
      <${Verdict} troubles=${ofClients} isKnown=${ofClients} well="No client flaps, and no webhook fails." />
      <${RealmList} />
      <${TrafficList} realm=${me.realm} by="topic" limit=${10} />`;
  }
  const nodes = members().length;
  const left = (cluster.report?.nodes.length ?? 0) - nodes;
  const serving = nodes === 1 ? "One node, serving." : `All ${nodes} nodes serve and agree.`;
  const well = left > 0 ? `${serving} Nodes that were stopped or have left: ${left}.` : serving;
  return html`
    <${Verdict} troubles=${[...clusterTroubles(), ...(ofClients ?? [])]} isKnown=${cluster.report} well=${well} />
    <${LoadCharts} samples=${samplesOf()} />
    <div class="pair"><${NodeList} isBrief /><${RealmList} isBrief /></div>`;
}

/** @param {{troubles?: Trouble[], isKnown: unknown, well: string}} props */
function Verdict({ troubles = [], isKnown, well }) {
  /** @type {Trouble} */
  const lost = {
    tone: "bad",
    text: "This page has lost its node, so its figures are old.",
    remedy: `It keeps trying (${cluster.error?.message}). If that lasts, open the console of another node.`,
  };
  const all = cluster.error ? [lost] : [...troubles].sort((one, two) => one.tone.localeCompare(two.tone));
  const [tone, title] = all.length > 0
    ? [all[0].tone, all.length === 1 ? "1 thing needs attention" : `${all.length} things need attention`]
    : isKnown ? ["good", "All is well"] : ["muted", "Asking the nodes…"];
  /** @param {Trouble} trouble */
  const item = ({ tone, text, remedy = "", view, terms }) => html`
    <li class=${tone}>
      <div>
        <strong>${text}</strong>
        <p>${remedy.split("`").map((part, index) => (index % 2 ? code(part) : part))}</p>
      </div>
      ${view && link("Details", view, terms)}
    </li>`;
  return html`
    <section class="card verdict" aria-label="Health">
      <header class=${tone}><h2 aria-live="polite">${title}</h2>${tone === "good" && html`<p>${well}</p>`}</header>
      ${all.length > 0 && html`<ul>${all.slice(0, TROUBLES_SHOWN).map(item)}</ul>`}
      ${all.length > TROUBLES_SHOWN && html`<p class="empty">And ${all.length - TROUBLES_SHOWN} more.</p>`}
    </section>`;
}

/** A source that does not answer, as on a node without a bridge, has no troubles to report. */
async function clientTroubles() {
  const sources = [flappingTroubles(), webhookTroubles(), me.realm ? [] : refusalTroubles()];
  return (await Promise.allSettled(sources)).flatMap((it) => (it.status === "fulfilled" ? it.value : []));
}

/** @returns {Promise<Trouble[]>} */
async function refusalTroubles() {
  const { rows } = await get("console/refusals", { limit: 50 });
  const recent = rows.filter((row) => row.at_ms > Date.now() - RECENT_REFUSAL_MS);
  if (recent.reduce((times, row) => times + row.times, 0) < REFUSALS_WARNING) return [];
  const remedy = `The latest came from ${recent[0].client}: ${recent[0].reason.replaceAll("`", "'")}.`;
  return [{ tone: "warn", text: "Clients keep being refused.", remedy, view: "refused" }];
}

/** @returns {Promise<Trouble[]>} */
async function webhookTroubles() {
  const { webhooks } = await get("webhooks");
  return webhooks.filter(({ failed }) => failed > 0).map(({ name, failed }) => ({
    tone: "warn",
    text: `Deliveries of the webhook ${name} that failed: ${count(failed)}.`,
    remedy: "Check its receiver, then send them again.",
    view: "webhook",
    terms: { name },
  }));
}
