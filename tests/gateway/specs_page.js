// Sends requests from the page of docs/shop.json, whose texts were replaced by markup.
const [playwright, executablePath, url, markup] = process.argv.slice(1);
const { deepEqual, match } = require("node:assert/strict");

async function send(page, operation, field, value) {
  const form = page.locator(`#${operation}`);
  await form.locator("summary").click();
  await form.getByLabel(field).fill(value);
  await form.getByRole("button").click();
  return form.locator("pre", { hasText: "content-type" }).textContent();
}

(async () => {
  const args = ["--disable-gpu", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"];
  const browser = await require(playwright).chromium.launch({ executablePath, args });
  const page = await browser.newPage();
  const faults = [];
  page.setDefaultTimeout(60_000);
  page.on("pageerror", (error) => faults.push(error));
  page.on("console", (line) => /Content.Security.Policy/.test(line.text()) && faults.push(line.text()));
  match((await page.goto(url)).headers()["content-security-policy"], /default-src 'none'/);
  deepEqual(await page.locator("h1").textContent(), markup);
  match(await send(page, "get_shop_v1_greeting", "name", markup), /^200 .*Hello, .*onerror/s);
  match(await send(page, "post_shop_v1_orders", "Body", "{}"), /^400 .*request.body.item is missing/s);
  match(await send(page, "post_shop_v1_orders_id_shipment", "id", "7"), /^401 /);
  deepEqual([await page.locator("img").count(), faults], [0, []]);
  await browser.close();
})();
