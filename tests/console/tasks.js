// Uses the console as operators would. browser.rs sets the scene and acts on the lines printed here.
/* global document, getComputedStyle */

const assert = require("node:assert/strict");
const { chromium } = require("playwright-core");

const scene = JSON.parse(process.env.SCENE);
const { hostile } = scene;
const [administrator, viewer, tenant] = scene.tokens;

let page;

const region = (name) => page.getByRole("region", { name, exact: true });
const button = (name, within = page) => within.getByRole("button", { name, exact: true });
const link = (name, within = page.getByRole("main")) => within.getByRole("link", { name: String(name), exact: true });
const field = (name, within = page) => within.getByLabel(name, { exact: true });
const sees = (within, text) => within.getByText(text).first().waitFor();
const cells = (within, label) => within.locator(`td[data-label="${label}"]`);
const menu = () => page.getByRole("navigation", { name: "Views" });
const open = (view) => menu().getByRole("link", { name: view }).first().click();
const visit = (address) => page.goto(`${scene.url}#/${address}`);
const dialog = () => page.locator("dialog");

async function logIn(token) {
  await field("Token").fill(token);
  await page.keyboard.press("Enter");
}

async function fill(within, values) {
  for (const [label, value] of Object.entries(values)) {
    await (value === true ? field(label, within).check() : field(label, within).fill(value));
  }
}

/** Opens a dialog, fills it in and sends it. */
async function submit(opener, verb, values = {}) {
  await button(opener).click();
  await fill(dialog(), values);
  await button(verb, dialog()).click();
  await button(verb, dialog()).waitFor({ state: "detached" });
}

/** Sampling begins with the first request of a view, so a single publication may come too early. */
async function whilePublishing(wait) {
  const timer = setInterval(() => console.log("publish"), 250);
  await wait().finally(() => clearInterval(timer));
}

async function aLinkLeadsToItsViewAfterTheLogin() {
  const response = await visit("registrations?realm=realm1");
  assert.match(response.headers()["content-security-policy"], /^default-src 'none'(?!.*unsafe)/);
  await sees(page, "signalbox token add");
  await logIn("wrong");
  await sees(page, "Not logged in");
  await logIn(tenant);
  await sees(region("Registrations"), "cart.<b>add</b>");
  assert.match(page.url(), /realm=shop$/, "a realm's administrator stays in it");
}

async function aTenantManagesUsersAndGrants() {
  assert.doesNotMatch(await menu().innerText(), /Cores|Nodes|Refused|Tokens/);
  await open("Groups");
  await submit("Add group…", "Add group", { Name: "devices" });
  await open("Users");
  await submit("Add user…", "Add user", { Name: "pump", Password: "correct horse" });
  await link("pump").click();
  await submit("Edit…", "Save", { Groups: "devices" });
  await submit("Make key…", "Make key", { Name: "script" });
  await sees(dialog(), /^sbk_/);
  await page.keyboard.press("Escape");
  await link("devices").click();
  const filter = "devices/${client_id}/#";
  await submit("Add grant…", "Add grant", { publish: true, "URI or topic": filter });

  await open("Check access");
  await fill(page, { User: "pump", "URI or topic": "devices/p1/temp", "Client id": "p1" });
  await button("Check").click();
  await sees(region("Answer"), /^Allowed$/);
  await sees(cells(region("Answer"), "On"), filter);
  await open("Grants");
  await submit(`Revoke grant for devices on ${filter}`, "Revoke");
  await page.goBack();
  await sees(region("Answer"), /^Refused$/);
  await button("Log out").click();
}

async function aViewerSortsAndPagesButChangesNothing() {
  await logIn(viewer);
  await menu().waitFor();
  await visit("sessions?realm=realm1");
  const sessions = region("Sessions");
  const ids = async () => (await cells(sessions, "Session").allInnerTexts()).map(Number);
  await sessions.locator("tbody tr").nth(19).waitFor();
  const lowest = (await ids()).slice(0, 2);
  for (const order of ["ascending", "descending"]) {
    await button("Session", sessions).press("Enter");
    await sessions.locator(`th[aria-sort=${order}]`).waitFor();
  }
  await link(lowest[0]).waitFor({ state: "detached" });
  await button("Next", sessions).press("Enter");
  await link(lowest[0]).waitFor();
  await page.reload();
  await link(lowest[0]).waitFor();
  assert.deepEqual(await ids(), [lowest[1], lowest[0]], "order and page survive a reload");
  await link(lowest[0]).press("Enter");
  await sees(page, "rawsocket, msgpack");
  assert.equal(await page.getByRole("button", { name: /End|Ban|Trace/ }).count(), 0);
  await page.goBack();
  await sees(sessions, "Page 2");
  await button("Log out").click();
}

async function theClusterIsWell() {
  await logIn(administrator);
  await open("Overview");
  await sees(region("Health"), "All 3 nodes serve and agree.");
  await open("Cores");
  const nodes = cells(region("Cores"), "Node");
  const last = await field("Node").locator("option").last().innerText();
  await field("Node").selectOption({ label: last });
  await nodes.filter({ hasNotText: last }).first().waitFor({ state: "detached" });
  await sees(cells(region("Cores"), "Core"), /^CPU \d+/);
  await sees(cells(region("Cores"), "Busy"), "%");
  await open("Partitions");
  await sees(cells(region("Partitions"), "Leader"), /^127\.[\d.]+:\d+$/);
  await submit("Pause balancer…", "Pause");
  await sees(region("Partitions"), "The balancer is paused");
  await open("Refused clients");
  await sees(region("Refused clients"), "<b>eve</b>\\u{a}\\u{0}\\u{202e}");
}

async function tracesAndEndsASessionByKeyboard() {
  await visit("registrations?realm=shop");
  await link("cart.<b>add</b>").click();
  await sees(region("Callees"), hostile);
  await page.keyboard.type("/onerrorx");
  await sees(region("Callees"), "Nothing matches “onerrorx”");
  await page.waitForResponse(/console\/sessions/);
  await page.keyboard.press("Backspace");
  await link(scene.session).press("Enter");

  const trace = region("Trace");
  await button("Trace for a minute").press("Enter");
  await sees(trace, /Messages: 0, \d+ s left/);
  console.log("send a message");
  await sees(trace.locator("tr", { hasText: "from client" }), "cart.<b>traced</b>");
  await sees(trace.locator("tr", { hasText: "to client" }), "REGISTERED");

  const question = page.getByRole("alertdialog", { name: `End session ${scene.session}?` });
  await button("End session…").press("Enter");
  await question.waitFor();
  // A hasty second Enter cancels.
  await page.keyboard.press("Enter");
  await question.waitFor({ state: "detached" });
  await submit("End session…", "End session");
  await sees(region("Sessions"), "No sessions.");
  console.log("expect GOODBYE");
}

async function aTestMessageIsReceivedRetainedAndQueued() {
  await visit("client?realm=realm1");
  await fill(page, { "Topic or filter": "q/+" });
  await button("Subscribe").click();
  await sees(region("Subscribe"), /^subscribed$/);
  await fill(region("Publish"), { Topic: "q/1", Content: hostile, Retain: true });
  await button("Publish").click();
  await sees(region("Received"), hostile);
  await fill(region("Call"), { Procedure: "nobody.offers", Arguments: "[1, 2]" });
  await button("Call").click();
  await sees(region("Call"), "wamp.error.no_such_procedure");

  await open("Retained");
  await button(hostile).click();
  await sees(dialog().locator("pre"), hostile);
  await page.keyboard.press("Escape");
  await submit("Remove q/1", "Remove message");
  await sees(region("Retained messages"), "No retained messages.");

  await open("Stored sessions");
  await link(hostile).click();
  await sees(cells(region("Queue"), "Topic"), "q/1");
  await sees(cells(region("Queue"), "Content"), hostile);
  assert.equal(await page.locator("main img, b").count(), 0);
  await submit("Delete session…", "Delete session");
  await link("meter").waitFor();
  await link(hostile).waitFor({ state: "detached" });
}

async function followsLiveTopicsAndTraffic() {
  await open("Topics");
  for (const level of ["plant", "line1"]) await button(level).click();
  await sees(region("Live topics"), hostile);
  await open("Traffic");
  await sees(region("Busiest topics"), "plant.line1.temp");
}

async function isToldOfANodeThatDies() {
  const health = region("Health");
  await open("Overview");
  console.log("kill a node");
  await sees(health, /is down for/);
  await sees(health, "signalbox cluster forget");
  await sees(health, "lack a working replica: 2");
  console.log("start it again");
  await sees(health, "All is well");
}

async function bansAClientThatFlaps() {
  console.log("flap");
  await sees(region("Health"), "pump-7 reconnects again and again");
  await link("Details", region("Health").locator("li", { hasText: "pump-7" })).click();
  await submit("Ban pump-7", "Ban", { Reason: "flaps" });
  await sees(region("Bans"), "pump-7");
  await submit("Lift pump-7", "Lift ban");
  await sees(region("Bans"), "Nobody is banned.");
}

async function fitsAPhoneInTheDark() {
  await page.setViewportSize({ width: 360, height: 740 });
  await page.emulateMedia({ colorScheme: "dark" });
  await button("Menu").click();
  await open("Nodes");
  await sees(region("Nodes"), "this node");
  await sees(region("Conflicts"), "No conflicts.");
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
  const background = await page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  assert.ok(background.match(/\d+/g).every((channel) => channel < 50), background);
}

/** The answers are made up here, since a healthy machine has no full disk. */
async function showsRareTroublesAfterReloadingForAnotherVersion() {
  const replicas = [{ node: hostile, voter: false, working: true, lag: 1234 }];
  const moving = { id: "p", health: "healthy", replicas, moving_from: "a", moving_to: "b", bytes: 3 << 20 };
  const json = { migrating: true, partitions: [moving, { ...moving, id: "q", health: "unavailable" }] };
  const troubles = { unavailable: 1, degraded: 0, disk_low: true, disk_error: hostile, stalled: 2 };
  const report = { nodes: [{}], consensus: {}, warnings: [], partition_troubles: troubles, store_failed: true };
  const body = `event: hello\ndata: {"version": "next"}\n\nevent: nodes\ndata: ${JSON.stringify(report)}\n\n`;
  await page.route("**/partitions?*", (route) => route.fulfill({ json }));
  await page.route("**/console/events", (route) => route.fulfill({ body }));
  await visit("overview");
  let loads = 0;
  const reloaded = page.waitForRequest((request) => request.isNavigationRequest() && ++loads === 2);
  await page.reload({ waitUntil: "commit" });
  await reloaded;
  for (const text of ["a majority: 1", "nearly full", hostile, "stall: 2", "cannot write its store"]) {
    await sees(region("Health"), text);
  }
  await visit("partitions");
  for (const text of [hostile, "learner", "1,234 behind", "from a to b", "3.0 MiB", "release 0.1.0"]) {
    await sees(region("Partitions"), text);
  }
  assert.deepEqual(await cells(page, "Partition").allInnerTexts(), ["q", "p"]);
}

async function main() {
  const off = ["gpu", "quic", "background-networking", "component-update", "sync"];
  const browser = await chromium.launch({ executablePath: scene.chromium, args: off.map((it) => `--disable-${it}`) });
  const faults = [];
  page = await browser.newPage();
  page.setDefaultTimeout(60_000);
  page.on("pageerror", (error) => faults.push(error.stack));
  page.on("console", (line) => /Content.Security.Policy|Trusted/.test(line.text()) && faults.push(line.text()));
  page.on("request", (request) => request.url().startsWith(scene.url) || faults.push(request.url()));
  try {
    await aLinkLeadsToItsViewAfterTheLogin();
    await aTenantManagesUsersAndGrants();
    await aViewerSortsAndPagesButChangesNothing();
    await theClusterIsWell();
    await tracesAndEndsASessionByKeyboard();
    await aTestMessageIsReceivedRetainedAndQueued();
    await whilePublishing(followsLiveTopicsAndTraffic);
    await isToldOfANodeThatDies();
    await bansAClientThatFlaps();
    await fitsAPhoneInTheDark();
    await showsRareTroublesAfterReloadingForAnotherVersion();
    assert.deepEqual(faults, []);
  } catch (error) {
    console.error(error, faults, page.url(), await page.locator("body").innerText());
    process.exitCode = 1;
  } finally {
    await browser.close();
  }
}

main();
