// The webhooks of this node, and the deliveries that failed.

import { call, get } from "../api.js";
import { time } from "../format.js";
import { term } from "../ui/address.js";
import { ask } from "../ui/dialog.js";
import { html } from "../ui/html.js";
import { List } from "../ui/list.js";
import { action, link } from "../ui/parts.js";
import { usePoll } from "../ui/poll.js";
import { actions, number, short, text } from "../ui/table.js";

export function Webhooks() {
  const { data, error } = usePoll(() => get("webhooks"));
  const columns = [
    text("Name", (row) => row.name, ({ name }) => link(name, "webhook", { name })),
    text("Topic", (row) => row.topic),
    text("Realm", (row) => row.realm),
    short("State", (row) => row.state),
    number("Queued", (row) => row.queued),
    number("Delivered", (row) => row.delivered),
    number("Failed", (row) => row.failed),
    number("Dropped", (row) => row.dropped),
  ];
  return html`
    <${List} title="Webhooks" about="The queues of this node" rows=${data?.webhooks} error=${error}
      columns=${columns} keyOf=${(row) => row.name} empty="No webhooks are configured." />`;
}

export function Webhook() {
  const name = term("name");
  /** @param {import("../ui/pages.js").Request} request */
  async function load({ after, limit }) {
    const page = await get(`webhooks/${encodeURIComponent(name)}/failed`, { after, limit });
    return { rows: page.failed, next: page.more ? String(page.after) : null };
  }
  /** @param {number} [id] */
  const resend = (id) => ask({
    title: id == null ? `Send all failed events of ${name} again?` : "Send this event again?",
    content: html`<p>A receiver that has handled an event in spite of the error gets it twice.</p>`,
    verb: "Send again",
    perform: () => call("webhook.resend", [name], { id }),
    done: "Queued again.",
  });
  const columns = [
    short("Time", (row) => row.time, (row) => time(row.time)),
    text("Topic", (row) => row.topic),
    text("Error", (row) => row.error),
    number("Attempts", (row) => row.attempts.length),
    actions((row) => action("Send again…", () => resend(row.id), "small", `event ${row.id}`)),
  ];
  return html`
    <${List} title="Failed deliveries" about=${name} tools=${action("Send all again…", () => resend())}
      load=${load} columns=${columns} keyOf=${(row) => row.id} empty="None." />`;
}
