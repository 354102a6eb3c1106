// Watches the partitions in the console. partitions.rs sets the scene and acts on the lines printed here.

const assert = require("node:assert/strict");
const { chromium } = require("playwright-core");

const scene = JSON.parse(process.env.SCENE);
const HOSTILE = "<img src=x onerror=alert(1)>";

const region = (page, name) => page.getByRole("region", { name, exact: true });
const sees = (within, text) => within.getByText(text).first().waitFor();

async function seesPlacement(page) {
  const partitions = region(page, "Partitions");
  await partitions.scrollIntoViewIfNeeded();
  await sees(partitions.locator("[data-label=Leader]"), /^127\.[\d.]+:\d+$/);
  assert.equal(await partitions.locator("[data-label=Replicas]").first().locator("div").count(), 3);
  await partitions.getByRole("button", { name: "Next" }).click();
  await sees(partitions, "Page 2");
  assert.equal(await partitions.locator("tbody tr").count(), 2);
  // The shorter page may be off screen, where a list does not refresh.
  await partitions.scrollIntoViewIfNeeded();
  console.log("pause the balancer");
  await sees(partitions, "The balancer is paused");
}

async function seesTheMajorityGo(page) {
  const [nodes, partitions] = [region(page, "Nodes"), region(page, "Partitions")];
  console.log("kill a node");
  await sees(nodes, "lack a working replica: 12");
  await sees(partitions, "degraded");
  await sees(partitions, "not working");
  console.log("kill another");
  await sees(nodes, "without a leader or a majority: 12");
  await sees(partitions, "unavailable");
}

/** The answers are made up here, since a healthy machine has no full disk. */
async function seesMovesAndDiskTroublesAsText(page) {
  const replicas = [{ node: HOSTILE, voter: false, working: true, lag: 1234 }];
  const moving = { id: "p", health: "healthy", replicas, moving_from: "a", moving_to: "b", bytes: 3 << 20 };
  const json = { migrating: true, partitions: [moving, { ...moving, id: "q", health: "degraded" }] };
  const troubles = { unavailable: 0, degraded: 1, disk_low: true, disk_error: HOSTILE, stalled: 2 };
  const state = { nodes: [{ id: "n", roles: ["clients"], tags: [] }], consensus: {}, warnings: [], partition_troubles: troubles };
  const body = `event: nodes\ndata: ${JSON.stringify(state)}\n\n`;
  await page.route("**/partitions?*", (route) => route.fulfill({ json }));
  await page.route("**/console/events", (route) => route.fulfill({ body }));
  await page.reload();
  for (const text of ["nearly full", HOSTILE, "this node leads: 2"]) await sees(region(page, "Nodes"), text);
  const partitions = region(page, "Partitions");
  for (const text of [HOSTILE, "learner", "1,234 behind", "from a to b", "3.0 MiB", "release 0.1.0"]) {
    await sees(partitions, text);
  }
  assert.deepEqual(await partitions.locator("[data-label=Partition]").allInnerTexts(), ["q", "p"]);
  assert.equal(await page.locator("main img").count(), 0);
}

async function main() {
  const args = ["gpu", "quic", "background-networking", "component-update"].map((it) => `--disable-${it}`);
  const browser = await chromium.launch({ executablePath: scene.chromium, args });
  const page = await browser.newPage();
  const faults = [];
  page.setDefaultTimeout(60_000);
  page.on("pageerror", (error) => faults.push(error.stack));
  try {
    await page.goto(scene.url);
    await page.getByLabel("Token").fill(scene.token);
    await page.keyboard.press("Enter");
    await seesPlacement(page);
    await seesTheMajorityGo(page);
    await seesMovesAndDiskTroublesAsText(page);
    assert.deepEqual(faults, []);
  } catch (error) {
    console.error(error, faults, await page.locator("body").innerText());
    process.exitCode = 1;
  } finally {
    await browser.close();
  }
}

main();
