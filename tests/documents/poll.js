// Votes in one window of examples/poll, and sees the count in another. The service has one vote for tea.

const { chromium } = require("playwright-core");

async function main() {
  const args = ["--disable-gpu", "--disable-quic", "--disable-background-networking"];
  const browser = await chromium.launch({ executablePath: process.argv[2], args });
  try {
    const [voter, watcher] = [await browser.newPage(), await browser.newPage()];
    for (const page of [voter, watcher]) {
      page.setDefaultTimeout(90_000);
      await page.goto("http://127.0.0.1:8000/");
      await page.getByRole("button", { name: "Tea: 1" }).waitFor();
    }
    await voter.getByRole("button", { name: "Tea: 1" }).click();
    await voter.getByText("You voted for Tea.").waitFor();
    await watcher.getByRole("button", { name: "Tea: 2" }).waitFor();
    console.log("both windows show the vote");
  } finally {
    await browser.close();
  }
}

main();
