// The tree of the topics that are published to while somebody watches, with their last values.

import { call, get } from "../api.js";
import { time } from "../format.js";
import { setTerms, term, useKept } from "../ui/address.js";
import { show } from "../ui/dialog.js";
import { html, useState } from "../ui/html.js";
import { Search, incomplete } from "../ui/list.js";
import { Card, block, byteSize, facts, failure, link, mayChange } from "../ui/parts.js";
import { usePoll } from "../ui/poll.js";
import { spelled } from "./routes.js";
import { sessionLink } from "./sessions.js";
import { SAMPLE_MS, rate } from "./traffic.js";

/**
 * @typedef {object} Topic
 * @property {string} level
 * @property {string} uri
 * @property {?string} mqtt
 * @property {boolean} has_children
 * @property {number} rate Of the topic and all below it.
 * @property {?{at_ms: number, bytes: number, session: number, value?: string, encoding?: string, cut?: boolean}} last
 */

/** @typedef {{realm: string, open: string[], setOpen: (open: string[]) => void}} Tree */

const LEVEL_ROWS = 50;
/** The nodes keep payloads only for a while, and only for an administrator who asks. */
const VALUES_SECONDS = 600;
const VALUES_RENEWAL_MS = 30_000;

/** @param {{realm: string}} props */
export function Topics({ realm }) {
  const [open, setOpen] = useKept("open", /** @type {string[]} */ ([]));
  const search = term("search");
  const about = `Published since you began to watch${mayChange() ? "" : "; only administrators see values"}`;
  const tools = html`
    <${Search} title="topics" hint="Topic or MQTT filter" text=${search}
      onSearch=${(search) => setTerms({ search })} />`;
  return html`
    <${Card} title="Live topics" about=${about} tools=${tools}>
      <div class="tree">
        <div class="heads" aria-hidden="true">
          <span>Topic</span><span>Last value</span><span>Time</span><span>Messages/s</span>
        </div>
        <${Level} key=${search} tree=${{ realm, open, setOpen }} search=${search} />
      </div>
    <//>`;
}

/**
 * One page of the children of a topic, of the roots, or of the topics that a search finds.
 * @param {{tree: Tree, under?: string, search?: string}} props
 */
function Level({ tree, under, search }) {
  const { realm } = tree;
  const [cursors, turn] = useState([""]);
  const after = cursors.at(-1);
  async function load() {
    const page = await get("console/topics", { realm, under, search, after, limit: LEVEL_ROWS });
    if (under == null && mayChange() && page.values_left_ms < VALUES_RENEWAL_MS) {
      await call("topic.show_values", [realm], { seconds: VALUES_SECONDS });
    }
    return page;
  }
  const { data, error } = usePoll(load, [after], () => SAMPLE_MS);
  const empty = search ? `No topic matches “${search}” yet.` : "Waiting for publications…";
  return html`
    ${failure("the topics", error)}
    ${under == null && data?.partial && incomplete()}
    ${data?.rows.length === 0 && html`<p class="empty">${empty}</p>`}
    <ul>
      ${data?.rows.map((topic) => html`<${Branch} key=${topic.uri} tree=${tree} topic=${topic} isFound=${search} />`)}
      ${(after || data?.next) && html`
        <li class="pager">
          ${after && html`<button class="small" onClick=${() => turn(cursors.slice(0, -1))}>Previous</button>`}
          ${data?.next && html`<button class="small" onClick=${() => turn([...cursors, data.next])}>Next</button>`}
        </li>`}
    </ul>`;
}

/** @param {{tree: Tree, topic: Topic, isFound: unknown}} props */
function Branch({ tree, topic, isFound }) {
  const { uri, last } = topic;
  const isBranch = topic.has_children && !isFound;
  const isOpen = isBranch && tree.open.includes(uri);
  const toggle = () => tree.setOpen(isOpen ? tree.open.filter((other) => other !== uri) : [...tree.open, uri]);
  const name = isFound ? spelled(topic) : topic.level || "(empty)";
  return html`
    <li>
      <div class="topic">
        ${isBranch
          ? html`<button aria-expanded=${isOpen} onClick=${toggle}>${name}</button>`
          : html`<span>${name}</span>`}
        <span>
          ${last && html`
            <button class="value" title="Show ${spelled(topic)}" onClick=${() => showTopic(topic)}>
              ${last.value || byteSize(last.bytes)}
            </button>`}
        </span>
        <span class="muted">${last && time(last.at_ms)}</span>
        <span>${rate(topic.rate)}<span class="unseen"> a second</span></span>
      </div>
      ${isOpen && html`<${Level} tree=${tree} under=${uri} />`}
    </li>`;
}

/** @param {Topic} topic */
function showTopic(topic) {
  const [name, { last }] = [spelled(topic), topic];
  show(name, html`
    ${facts([
      ["Published", time(last.at_ms)],
      ["By session", sessionLink(last.session)],
      ["Size", [byteSize(last.bytes), last.cut && ", shown in part", last.encoding === "hex" && ", in hex"]],
      ["As WAMP writes it", topic.mqtt && topic.uri],
    ])}
    ${last.value && block(last.value)}
    <p class="tools">
      ${link("Its subscriptions", "subscriptions", { search: name })}
      ${mayChange() && link("Open in the test client", "client", { topic: name })}
    </p>`);
}
