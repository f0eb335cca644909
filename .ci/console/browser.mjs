// Chromium, which trusts the cluster's CA as an operator's browser would, and the checks that hold for every page.
import assert from "node:assert/strict";
import fs from "node:fs";

import { WAIT_S, file, home, library, locate, run } from "./cluster.mjs";

const { chromium } = await library("playwright-core");
const AXE = fs.readFileSync(locate("axe-core/axe.min.js"), "utf8");

export async function launch(cluster, ...authorities) {
  const database = `${home}/.pki/nssdb`;
  fs.mkdirSync(database, { recursive: true });
  await run("certutil", ["-d", `sql:${database}`, "-N", "--empty-password"]);
  const trusted = [file("root.pem", await cluster.caxton("console certificate")), ...authorities];
  for (const path of trusted) await run("certutil", ["-d", `sql:${database}`, "-A", "-t", "C,,", "-n", path, "-i", path]);
  // No name is resolved, so nothing leaves the machine.
  const args = ["--disable-gpu", "--disable-quic", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"];
  const options = { executablePath: "/usr/bin/chromium", chromiumSandbox: process.getuid() !== 0, args, timeout: 180000 };
  return chromium.launch({ ...options, env: { HOME: home, PATH: process.env.PATH } });
}

// A page in a profile of its own. `page.faults` collects script errors, violations of the security policy, dialogs, and
// requests to other origins than the node's.
export async function visitor(browser, node, { origins = [], ...options } = {}) {
  const context = await browser.newContext({ baseURL: node.api_url, viewport: { width: 1360, height: 900 }, ...options });
  context.setDefaultTimeout(WAIT_S * 1000);
  const page = Object.assign(await context.newPage(), { faults: [] });
  const allowed = [new URL(node.api_url).origin, ...origins];
  page.on("request", (request) => allowed.includes(new URL(request.url()).origin) || page.faults.push(`request to ${request.url()}`));
  page.on("pageerror", (error) => page.faults.push(error.stack));
  page.on("dialog", (dialog) => (page.faults.push(`dialog ${dialog.message()}`), dialog.dismiss()));
  page.on("console", (line) => /Content Security Policy|htmx/i.test(line.text()) && page.faults.push(line.text()));
  return page;
}

export async function signIn(browser, cluster, { id, key, node = cluster.node, ...options } = {}) {
  const page = await visitor(browser, node, options);
  await page.goto(await cluster.caxton(["console", "open", ...(id ? [id] : [])], { key, node }));
  await page.getByRole("button", { name: "Sign out", exact: true }).waitFor();
  await page.waitForLoadState();
  return page;
}

// Asserts that axe finds nothing on the page, in these themes, and that the page has had no fault.
export async function audit(page, themes = ["light"]) {
  await page.waitForLoadState();
  await page.evaluate(AXE);
  for (const colorScheme of themes) {
    await page.emulateMedia({ colorScheme });
    const { violations, passes } = await page.evaluate(() => axe.run({ preload: false, rules: { "target-size": { enabled: true } }, resultTypes: ["violations"] }));
    const found = violations.map(({ id, nodes }) => `${id}: ${nodes[0].html.slice(0, 200)} ${nodes[0].failureSummary}`);
    assert.deepEqual(found, [], `${page.url()} in the ${colorScheme} theme`);
    assert.ok(passes.some(({ id }) => id === "color-contrast"));
  }
  assert.deepEqual(page.faults, []);
}

export const shows = (page, selector, text) => page.locator(selector).filter({ hasText: text }).first().waitFor();

export async function follow(page, role, name, within = page) {
  await Promise.all([page.waitForEvent("load"), within.getByRole(role, { name, exact: typeof name === "string" }).first().click()]);
}

// Follows a button to its confirmation, checks the effect, and confirms.
export async function act(page, button, effect) {
  await follow(page, "link", button);
  await shows(page, "#effect .note", effect);
  await Promise.all([page.waitForEvent("load"), page.locator("#effect button.primary").click()]);
  await shows(page, ".notice", "Done");
}
