// A green word says only what was checked. These tests break a cluster of their own, in a process of their own.
import assert from "node:assert/strict";
import fs from "node:fs";

import { act, audit, shows, signIn } from "../browser.mjs";
import { until } from "../cluster.mjs";

export default async function (test, { browser, cluster }) {
  const [first, second, third] = cluster.nodes;

  await test("backups that no leader takes are a warning", async () => {
    const page = await signIn(browser, cluster);
    await page.goto("/console/backups");
    await shows(page, "#backups tr", /node-2\s*warn\s*there is no complete backup yet/);
  });

  await test("a rotation counts the node that is down as waiting", async () => {
    await third.kill();
    const page = await signIn(browser, cluster);
    await page.goto("/console/trust");
    await act(page, "Rotate the intermediate authority", "intermediate");
    await reloaded(page, "#authority .note", /2 of 3 nodes.*Waiting for node-3\./);
    await shows(page, "#certificates tr", /node-3\s*waiting/);
  });

  await test("an edited audit log is not called verified", async () => {
    const page = await signIn(browser, cluster);
    await page.goto("/console/trust");
    await shows(page, "#heads .note.good", "Verified in this browser");
    await shows(page, "#heads tr", /node-1\s*\d+\s*\d+ at /);
    const segment = `${first.data}/audit/${fs.readdirSync(`${first.data}/audit`).find((name) => name.endsWith(".log"))}`;
    const file = fs.openSync(segment, "r+");
    fs.writeSync(file, "node_stopped", fs.readFileSync(segment).indexOf("node_started"));
    fs.closeSync(file);
    await reloaded(page, "#heads .note.bad", /The log of node-1 is damaged.*edited at line 0/);
    assert.doesNotMatch(await page.locator("#heads").innerText(), /Verified/);
    await audit(page);
  });

  await test("a page whose node has died leads to another", async () => {
    const page = await signIn(browser, cluster);
    await shows(page, "#live", "Live");
    await second.kill();
    assert.equal(await page.locator("#outdated").getByRole("link", { name: "node-1" }).getAttribute("href"), new URL("/console/", first.api_url).href);
    await audit(page, ["light", "dark"]);
  });
}

// Reloads a page that does not update itself, until it has this text.
const reloaded = (page, selector, text) => until(`${selector} has ${text}`, async () => (await page.reload(), page.locator(selector).filter({ hasText: text }).count()));
