// The test client: publishes, calls and subscribes with the rights of the administrator's token.

import { post, readEvents } from "../api.js";
import { count, micros } from "../format.js";
import { term } from "../ui/address.js";
import { Field, Form, checkbox } from "../ui/form.js";
import { html, useEffect, useRef, useState } from "../ui/html.js";
import { List } from "../ui/list.js";
import { Card, action, badge, block, code, exactTime, mayChange, note } from "../ui/parts.js";
import { short, text } from "../ui/table.js";
import { MATCHES, isMqtt, pattern } from "./match.js";
import { contentColumns } from "./message.js";

/** @typedef {import("../ui/form.js").Values} Values */
/** @typedef {{id: number, target: string, match: string, retained: boolean}} Subscription */

/** Each is a connection, and a browser opens only six to one host. */
const SUBSCRIPTIONS_MAX = 3;
const MESSAGES_MAX = 200;
const REDRAW_MS = 250;

const ARGUMENTS_HELP = "A JSON list of arguments, an object of keyword arguments, or a single value.";
const PUBLISH_HELP = "A topic with a slash is MQTT’s, and gets this text. Any other takes arguments, as a call does.";

/**
 * Text that only looks like JSON is a mistake, not a text argument.
 * @param {string} typed
 * @returns {{args?: unknown[], kwargs?: object}}
 */
function readArguments(typed) {
  if (typed.trim() === "") return {};
  try {
    const value = JSON.parse(typed);
    if (Array.isArray(value)) return { args: value };
    return value && typeof value === "object" ? { kwargs: value } : { args: [value] };
  } catch (error) {
    if (/^\s*[[{]/.test(typed)) throw new Error(`the arguments are no JSON: ${error.message}`);
    return { args: [typed] };
  }
}

/** @param {{realm: string}} props */
export function Client({ realm }) {
  if (!mayChange()) return html`<p class="card empty">The test client is for administrators.</p>`;
  return html`
    <div class="pair"><${Publish} realm=${realm} /><${Call} realm=${realm} /></div>
    <${Subscribe} realm=${realm} />`;
}

/** @param {{realm: string}} props */
function Publish({ realm }) {
  const [done, setDone] = useState("");
  /** @param {Values} values */
  async function perform({ topic, content, qos, retain }) {
    setDone("");
    const message = isMqtt(topic) ? { topic, payload: content } : { uri: topic, ...readArguments(content) };
    await post("client/publish", { realm, ...message, qos: Number(qos), retain: Boolean(retain) });
    setDone(`Published at ${exactTime(Date.now())}.`);
  }
  const buttons = html`<span class="good" role="status">${done}</span><button class="primary">Publish</button>`;
  return html`
    <${Card} title="Publish">
      <${Form} perform=${perform} buttons=${buttons}>
        <${Field} label="Topic" name="topic" value=${term("topic")} required
          placeholder="sensors/1/temp or com.example.news" />
        <${Field} label="Content" name="content" rows="3" help=${PUBLISH_HELP} />
        <div class="fields">
          <${Field} label="QoS" name="qos" options=${{ 0: "0", 1: "1", 2: "2" }} value="1" />
          ${checkbox("Retain", "retain")}
        </div>
      <//>
    <//>`;
}

/** @param {{realm: string}} props */
function Call({ realm }) {
  const [answer, setAnswer] = useState(null);
  /** @param {Values} values */
  async function perform({ procedure, content }) {
    setAnswer(null);
    setAnswer(await post("client/call", { realm, procedure, ...readArguments(content) }));
  }
  const { args = [], kwargs = {}, error } = answer ?? {};
  const outcome = answer && html`${badge(error ? "bad" : "good", error ?? "result")} after ${micros(answer.took_us)}`;
  const parts = [args, kwargs].filter((part) => Object.keys(part).length > 0);
  const buttons = html`<span role="status">${outcome}</span><button class="primary">Call</button>`;
  return html`
    <${Card} title="Call">
      <${Form} perform=${perform} buttons=${buttons}>
        <${Field} label="Procedure" name="procedure" value=${term("procedure")} required
          placeholder="com.example.add" />
        <${Field} label="Arguments" name="content" rows="3" help=${ARGUMENTS_HELP} />
        ${parts.map(block)}
      <//>
    <//>`;
}

/** @param {{realm: string}} props */
function Subscribe({ realm }) {
  const [subscriptions, setSubscriptions] = useState(/** @type {Subscription[]} */ ([]));
  const [shown, setShown] = useState([]);
  const [isPaused, setPaused] = useState(false);
  /** The latest first. The table follows at its own pace. */
  const received = useRef({ messages: [], total: 0 }).current;
  useEffect(() => {
    if (isPaused || subscriptions.length === 0) return undefined;
    const timer = setInterval(() => setShown(received.messages), REDRAW_MS);
    return () => clearInterval(timer);
  }, [isPaused, subscriptions]);

  /** @param {import("./message.js").Message} message */
  function receive(message) {
    const row = { ...message, number: ++received.total, at: Date.now() };
    received.messages = [row, ...received.messages.slice(0, MESSAGES_MAX - 1)];
  }
  /** @param {Values} values */
  function perform({ target, match, retained }) {
    if (subscriptions.length === SUBSCRIPTIONS_MAX) throw new Error("end one of the subscriptions first");
    setSubscriptions([...subscriptions, { id: Date.now(), target, match, retained: Boolean(retained) }]);
  }
  function clear() {
    Object.assign(received, { messages: [], total: 0 });
    setShown([]);
  }
  const columns = [
    short("Time", (row) => row.number, (row) => exactTime(row.at)),
    text("Topic", (row) => row.topic, (row) => [row.topic, row.retained && badge("muted", "retained")]),
    ...contentColumns(true),
  ];
  const tools = [action(isPaused ? "Resume" : "Pause", () => setPaused(!isPaused)), action("Clear", clear)];
  return html`
    <${Card} title="Subscribe">
      <${Form} perform=${perform}>
        <div class="fields">
          <${Field} label="Topic or filter" name="target" value=${term("topic")} required placeholder="sensors/#" />
          <${Field} label="Match" name="match" options=${MATCHES} />
          ${checkbox("With retained messages", "retained", true)}
          <button class="primary">Subscribe</button>
        </div>
      <//>
      <ul class="streams">
        ${subscriptions.map((one) => html`
          <${Stream} key=${one.id} realm=${realm} subscription=${one} onMessage=${receive}
            onEnd=${() => setSubscriptions(subscriptions.filter((other) => other !== one))} />`)}
      </ul>
    <//>
    <${List} title="Received" about=${shown.length > 0 && `The latest ${shown.length} of ${count(shown[0].number)}`}
      tools=${tools} rows=${shown} columns=${columns} order="-Time" keyOf=${(row) => row.number}
      empty="Nothing yet." />`;
}

/**
 * Holds a subscription while it is shown.
 * @param {{realm: string, subscription: Subscription, onMessage: (message: any) => void, onEnd: () => void}} props
 */
function Stream({ realm, subscription: { target, match, retained }, onMessage, onEnd }) {
  const [state, setState] = useState(badge("muted", "subscribing"));
  useEffect(() => {
    let [stream, isWanted] = [new AbortController(), true];
    /** @param {boolean} isFirst */
    async function listen(isFirst) {
      const query = new URLSearchParams({ realm, ...pattern(target, match), retained: String(retained && isFirst) });
      let end = { message: "the connection broke", reconnect: false };
      const handlers = {
        subscribed: () => setState(badge("good", "subscribed")),
        message: onMessage,
        end: (given) => (end = given),
      };
      stream = new AbortController();
      await readEvents(`client/subscribe?${query}`, handlers, () => isWanted, stream).catch((error) => (end = error));
      if (isWanted && end.reconnect) listen(false);
      else setState(note("bad", `Not subscribed: ${end.message.replace(/\.$/, "")}.`));
    }
    listen(true);
    return () => {
      isWanted = false;
      stream.abort();
    };
  }, []);
  return html`
    <li>${code(target)}<div role="status">${state}</div>${action("Unsubscribe", onEnd, "small", target)}</li>`;
}
