// Sends orders through the sample agents, and photographs the console.
import fs from "node:fs";
import { setTimeout as pause } from "node:timers/promises";

import { launch, signIn } from "./browser.mjs";
import { Cluster } from "./cluster.mjs";
import { ORDER, deadLetter, furnish } from "./sample.mjs";

// Enough for the charts.
const LOAD_MS = 80000;

const folder = process.argv[2];
fs.mkdirSync(folder, { recursive: true });
const cluster = await Cluster.start([{}, {}, {}]);
const { keys } = await furnish(cluster);
const browser = await launch(cluster);

let order;
let isSending = true;
const sending = (async () => {
  while (isSending) {
    order = await cluster.send("shop/orders", ORDER);
    await pause(60 + 50 * Math.sin(Date.now() / 9000));
  }
})();
await pause(LOAD_MS / 2);
await deadLetter(cluster);
await pause(LOAD_MS / 2);

const page = await signIn(browser, cluster, { key: keys.ada });
for (const [name, path, colorScheme, height] of [
  ["cluster", "cluster", "light", 900],
  ["trace", `traces/${order.trace}`, "dark", 1020],
]) {
  await page.emulateMedia({ colorScheme });
  await page.setViewportSize({ width: 1360, height });
  await page.goto(`/console/${path}`);
  await page.screenshot({ path: `${folder}/${name}.png` });
}
isSending = false;
await sending;
await browser.close();
cluster.agent.destroy();
