// Uses the console as an operator would. browser.rs sets the scene and acts on the lines printed here.

const assert = require("node:assert/strict");
const { chromium } = require("playwright-core");

const scene = JSON.parse(process.env.SCENE);
const [administrator, viewer, tenant] = scene.tokens;

const region = (within, name) => within.getByRole("region", { name, exact: true });
const button = (within, name) => within.getByRole("button", { name: String(name), exact: true });
const sees = (within, text) => within.getByText(text).first().waitFor();

async function logIn(page, token) {
  await page.getByLabel("Token").fill(token);
  await page.keyboard.press("Enter");
}

async function logsInByTokenOnly(page) {
  const response = await page.goto(scene.url);
  assert.match(response.headers()["content-security-policy"], /^default-src 'none'(?!.*unsafe)/);
  await sees(page, "signalbox token add");
  await logIn(page, "wrong");
  await sees(page, "Not logged in");
}

async function tenantSeesOneRealm(page) {
  await logIn(page, tenant);
  await sees(region(page, "Sessions"), scene.hostile);
  await sees(region(page, "Realms"), "shop");
  assert.doesNotMatch(await page.locator("main").innerText(), /realm1|Cores|Nodes|Refused/);
  await button(page, "Log out").press("Enter");
}

async function viewerPagesAndCannotEnd(page) {
  await logIn(page, viewer);
  const sessions = region(page, "Sessions");
  await sees(region(page, "Realms"), "configuration file (locked)");
  await button(sessions, "Next").press("Enter");
  await sees(sessions, "Page 2");
  assert.equal(await sessions.locator("tbody tr").count(), 2);
  await sessions.locator("tbody button").first().press("Enter");
  await sees(page.getByRole("dialog"), "rawsocket, msgpack");
  assert.deepEqual(await page.getByRole("dialog").getByRole("button").allInnerTexts(), ["Close"]);
  await page.keyboard.press("Escape");
  await button(page, "Log out").press("Enter");
}

async function namesStayText(page) {
  await logIn(page, administrator);
  await sees(region(page, "Cores"), /^CPU \d+/);
  await sees(region(page, "Refused clients"), "<b>eve</b>\\u{a}\\u{0}\\u{202e}");
  await sees(region(page, "Refused clients"), "the login failed");
  await sees(region(page, "Conflicts"), "No conflicts.");
  await sees(region(page, "Webhooks"), "No webhooks");
  await button(page, "shop").click();
  await button(page, "cart.<b>add</b>").click();
  await sees(region(page, "Callees"), scene.hostile);
  assert.equal(await page.locator("td img, b").count(), 0);
  await page.keyboard.press("Escape");
}

async function tracesASession(page) {
  await button(region(page, "Sessions"), scene.session).click();
  const trace = region(page, "Trace");
  await button(trace, "Trace for a minute").click();
  await sees(trace, /0 sent, \d+ s left/);
  console.log("send a message");
  await sees(trace, "cart.<b>traced</b>");
  await sees(trace, "REGISTER");
  await page.keyboard.press("Escape");
  await trace.waitFor({ state: "detached" });
}

async function endsASessionByKeyboard(page) {
  const sessions = region(page, "Sessions");
  await page.keyboard.type("/onerrorx");
  await sees(sessions, "Nothing matches “onerrorx”");
  await page.keyboard.press("Backspace");
  await sees(sessions, scene.hostile);
  for (const key of ["Tab", "Enter"]) await page.keyboard.press(key);
  await sees(page.getByRole("dialog"), "cart.<b>add</b>");
  const question = page.getByRole("alertdialog", { name: `End session ${scene.session}?` });
  // A hasty second Enter cancels.
  for (const key of ["Tab", "Enter", "Enter"]) await page.keyboard.press(key);
  await question.waitFor({ state: "detached" });
  await button(page, "End session…").press("Enter");
  await button(question, "End session").press("Enter");
  await sees(sessions, "Nothing matches “onerror”");
}

async function deletesAStoredSession(page) {
  const stored = region(page, "MQTT sessions on disk");
  await button(page, "realm1").click();
  await sees(stored, "offline");
  await button(stored, scene.hostile).click();
  await sees(page.getByRole("dialog"), "Expires");
  await button(page, "Delete session…").click();
  await button(page.getByRole("alertdialog"), "Delete session").click();
  await sees(stored, "No MQTT client");
}

async function seesANodeDieAndReturn(page) {
  const nodes = region(page, "Nodes");
  await sees(nodes, "all 3 serve and agree");
  console.log("kill a node");
  await sees(nodes, /down for/);
  console.log("start it again");
  await sees(nodes, "all 3 serve and agree");
}

async function fitsAPhoneInTheDark(page) {
  await page.setViewportSize({ width: 360, height: 740 });
  await page.emulateMedia({ colorScheme: "dark" });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
  const background = await page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  assert.ok(background.match(/\d+/g).every((channel) => channel < 50), background);
}

async function reloadsForAnotherVersion(page) {
  const body = 'event: hello\ndata: {"version": "next"}\n\n';
  await page.route("**/console/events", (route) => route.fulfill({ body }), { times: 1 });
  let loads = 0;
  const reloaded = page.waitForRequest((request) => request.isNavigationRequest() && ++loads === 2);
  await page.reload({ waitUntil: "commit" });
  await reloaded;
  await sees(region(page, "Cores"), /^CPU \d+/);
}

async function main() {
  const args = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update"];
  const browser = await chromium.launch({ executablePath: scene.chromium, args });
  const page = await browser.newPage();
  const faults = [];
  page.setDefaultTimeout(60_000);
  page.on("pageerror", (error) => faults.push(error.stack));
  page.on("console", (line) => /Content.Security.Policy|Trusted/.test(line.text()) && faults.push(line.text()));
  page.on("request", (request) => request.url().startsWith(scene.url) || faults.push(request.url()));
  try {
    await logsInByTokenOnly(page);
    await tenantSeesOneRealm(page);
    await viewerPagesAndCannotEnd(page);
    await namesStayText(page);
    await tracesASession(page);
    await endsASessionByKeyboard(page);
    await deletesAStoredSession(page);
    await seesANodeDieAndReturn(page);
    await fitsAPhoneInTheDark(page);
    await reloadsForAnotherVersion(page);
    assert.deepEqual(faults, []);
  } catch (error) {
    console.error(error, faults, await page.locator("body").innerText());
    process.exitCode = 1;
  } finally {
    await browser.close();
  }
}

main();
