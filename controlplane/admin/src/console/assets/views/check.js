// "May this user do that?" The question is in the address, so the answer can be passed on as a link.

import { call } from "../api.js";
import { setTerms, term } from "../ui/address.js";
import { Field, Form, words } from "../ui/form.js";
import { html } from "../ui/html.js";
import { Card, badge, capitalized, failure } from "../ui/parts.js";
import { refresh, usePoll } from "../ui/poll.js";
import { Table, text } from "../ui/table.js";
import { GRANT_COLUMNS, PERMISSIONS } from "./grants.js";
import { MATCHES, pattern } from "./match.js";

/** @type {Record<string, import("../ui/parts.js").Tone>} */
const TONES = { allowed: "good", partly: "warn", refused: "bad", undecided: "muted" };

/** @param {string} realm */
async function explain(realm) {
  const [user, target, match, groups] = ["user", "target", "match", "groups"].map(term);
  if (!user || !target) return null;
  const { match: policy, ...named } = pattern(target, match);
  return call("rbac.explain", [realm, user], {
    permission: `wamp.${term("permission")}`,
    ...named,
    policy,
    client_id: term("client") || undefined,
    groups: words(groups).join() || undefined,
  });
}

/** @param {{realm: string}} props */
export function Check({ realm }) {
  const { data, error } = usePoll(() => explain(realm), [], () => Infinity);
  /** @param {import("../ui/form.js").Values} values */
  function perform(values) {
    setTerms(values);
    refresh();
  }
  const field = (label, name, more) => html`<${Field} label=${label} name=${name} value=${term(name)} ...${more} />`;
  const columns = [
    ...GRANT_COLUMNS.map((column) => ({ ...column, cell: (rule) => column.cell(rule.grant) })),
    text("Through", (rule) => rule.through.concat(rule.realm === realm ? [] : `prototype ${rule.realm}`).join(" › ")),
  ];
  return html`
    <${Card} title="May this user do that?">
      <${Form} perform=${perform} buttons=${html`<button class="primary">Check</button>`}>
        <div class="fields">
          ${field("User", "user", { required: true, help: "A name, or anonymous." })}
          ${field("Action", "permission", { options: Object.fromEntries(PERMISSIONS.map((name) => [name, name])) })}
          ${field("URI or topic", "target", { required: true })}
          ${field("Match", "match", { options: MATCHES })}
          ${field("Client id", "client", { help: "Optional, for MQTT." })}
          ${field("Groups", "groups", { help: "Only for a user that is not stored." })}
        </div>
      <//>
    <//>
    <div role="status">
      ${failure("the answer", error)}
      ${data && html`
        <${Card} title="Answer">
          <p class="answer">${badge(TONES[data.verdict], capitalized(data.verdict))}<span>${data.text}</span></p>
          <${Table} title="The rules that decide" columns=${columns} rows=${data.rules} />
        <//>`}
    </div>`;
}
