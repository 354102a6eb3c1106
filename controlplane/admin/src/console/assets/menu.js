// The views, by the name in their address, in the order of the menu.

import { me } from "./api.js";
import { Bans } from "./views/bans.js";
import { Check } from "./views/check.js";
import { Client } from "./views/client.js";
import { Cores } from "./views/cores.js";
import { Grants } from "./views/grants.js";
import { Group, Groups } from "./views/groups.js";
import { Nodes } from "./views/nodes.js";
import { Overview } from "./views/overview.js";
import { Partitions } from "./views/partitions.js";
import { Realms } from "./views/realms.js";
import { Refusals } from "./views/refusals.js";
import { Retained } from "./views/retained.js";
import { Holders, Registrations, Subscriptions } from "./views/routes.js";
import { Session } from "./views/session.js";
import { Sessions } from "./views/sessions.js";
import { StoredSession, StoredSessions } from "./views/stored.js";
import { Tokens } from "./views/tokens.js";
import { Topics } from "./views/topics.js";
import { Traffic } from "./views/traffic.js";
import { User } from "./views/user.js";
import { Users } from "./views/users.js";
import { Webhook, Webhooks } from "./views/webhooks.js";

/**
 * @typedef {object} View
 * @property {string} title
 * @property {(props: {realm: string}) => import("./ui/html.js").Content} show
 * @property {"any" | "realm" | "cluster" | "secrets"} scope A `realm` is chosen above the view. Realm administrators
 *   do not see `cluster`, and viewers do not see `secrets` either.
 * @property {string} [icon] A path in a square of 16.
 * @property {string} [under] The view shows one row of this other one, and is not in the menu.
 */

/** @type {(title: string, show: View["show"], scope: View["scope"], icon: string) => View} */
const view = (title, show, scope, icon) => ({ title, show, scope, icon });

/** @type {(title: string, show: View["show"], under: string, scope?: View["scope"]) => View} */
const detail = (title, show, under, scope = "realm") => ({ title, show, scope, under });

/** @type {(x: number, y: number, radius: number) => string} */
const ring = (x, y, radius) => `M${x - radius} ${y}a${radius} ${radius} 0 1 0 0-.01`;

/** @type {Record<string, Record<string, View>>} */
export const MENU = {
  "": {
    overview: view("Overview", Overview, "any", "M2 2h5v7H2zM9 2h5v4H9zM9 8h5v6H9zM2 11h5v3H2z"),
  },
  Cluster: {
    nodes: view("Nodes", Nodes, "cluster", "M2 2.5h12v4.5H2zM2 9h12v4.5H2zM4.5 4.75h1M4.5 11.25h1"),
    cores: view("Cores", Cores, "cluster", "M4 4h8v8H4zM6 2v2m4-2v2M6 12v2m4-2v2M2 6h2m-2 4h2m8-4h2m-2 4h2"),
    partitions: view("Partitions", Partitions, "cluster", `${ring(8, 8, 6)}M8 2v6l5 3M8 8l-5 3`),
    realms: view("Realms", Realms, "cluster", "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3"),
  },
  Clients: {
    sessions: view("Sessions", Sessions, "realm", "M6 2v3m4-3v3M4 5h8v2a4 4 0 0 1-8 0zM8 11v3"),
    session: detail("Session", Session, "sessions"),
    subscriptions: view("Subscriptions", Subscriptions, "realm", "M3 3q10 0 10 10M3 7q6 0 6 6M3 11l2 2H3z"),
    subscription: detail("Subscription", Holders, "subscriptions"),
    registrations: view("Registrations", Registrations, "realm", "M5 4L1.5 8 5 12m6-8l3.5 4-3.5 4M9 3l-2 10"),
    registration: detail("Registration", Holders, "registrations"),
    stored: view("Stored sessions", StoredSessions, "realm", "M2 9l2-6h8l2 6v4H2zM2 9h4l1 2h2l1-2h4"),
    "stored-session": detail("Stored session", StoredSession, "stored"),
  },
  Messages: {
    traffic: view("Traffic", Traffic, "realm", "M1.5 8h3l2-5 3 10 2-5h3"),
    topics: view("Topics", Topics, "realm", "M2 3h7M4 3v10h3M4 8h3m2 0h5m-5 5h5"),
    retained: view("Retained", Retained, "realm", "M4 2h8v12l-4-3-4 3z"),
    client: view("Test client", Client, "realm", "M14 2L2 7l5 2 2 5zM14 2L7 9"),
    webhooks: view("Webhooks", Webhooks, "any", "M7 3H3v10h10V9m-3-7h4v4m0-4L8 8"),
    webhook: detail("Webhook", Webhook, "webhooks", "any"),
  },
  Access: {
    users: view("Users", Users, "realm", `${ring(8, 5, 3)}M3 14a5 4 0 0 1 10 0`),
    user: detail("User", User, "users"),
    groups: view("Groups", Groups, "realm", `${ring(6, 5, 2.5)}M2 14a4 4 0 0 1 8 0m1-11a2 2 0 0 1 0 4m1 3q2 1 2 4`),
    group: detail("Group", Group, "groups"),
    grants: view("Grants", Grants, "realm", "M8 2l5 2v4q0 4-5 6-5-2-5-6V4z"),
    check: view("Check access", Check, "realm", `${ring(8, 8, 6)}M5.5 8l2 2 3-4`),
    bans: view("Bans", Bans, "realm", `${ring(8, 8, 6)}M4 4l8 8`),
    refused: view("Refused clients", Refusals, "cluster", "M8 2l6.5 12h-13zM8 7v3m0 2v.01"),
    tokens: view("Tokens", Tokens, "secrets", `${ring(5, 11, 3)}M7 9l7-7m-3 3l2 2`),
  },
};

/** @param {View} view */
export function maySee({ scope }) {
  if (scope === "secrets") return !me.realm && me.role !== "viewer";
  return scope !== "cluster" || !me.realm;
}

/** @param {string} name */
export function findView(name) {
  const views = Object.values(MENU).flatMap((group) => Object.entries(group));
  return views.find(([known, view]) => known === name && maySee(view))?.[1];
}
