// Starts the cluster and its peers, and runs all tests on it, one after the other. The last ones kill nodes.
import { test } from "node:test";

import { launch } from "./browser.mjs";
import { Cluster } from "./cluster.mjs";
import { alertReceiver, collector, identityProvider } from "./peers.mjs";
import { furnish } from "./sample.mjs";

const [provider, receiver, otlp] = await Promise.all([identityProvider(), alertReceiver(), collector()]);
const common = { ...provider.variables, ...receiver.variables, ...otlp.variables, CAXTON_CONSOLE_LOCKOUT_ATTEMPTS: "3" };
const cluster = await Cluster.start([common, common, { ...common, CAXTON_CONSOLE_IDLE_TIMEOUT: "20s" }]);
await provider.serve(cluster.nodes);
const browser = await launch(cluster, provider.ca);
const world = { cluster, browser, provider, receiver, otlp, ...(await furnish(cluster)) };

// It expires while other tests run.
world.oldLink = JSON.parse(await cluster.caxton("console open -o json"));

await test("console", async (suite) => {
  for (const part of process.env.PARTS?.split(",") ?? ["screens", "denials", "sign-in", "api", "telemetry", "stress"]) {
    const check = (name, body) =>
      suite.test(name, { timeout: 1200000 }, async (context) => {
        try {
          await body(context);
        } catch (error) {
          let pages = "";
          for (const page of browser.contexts().flatMap((one) => one.pages())) {
            pages += `\n${page.url()}\n${(await page.locator("main").innerText({ timeout: 2000 }).catch(String)).replace(/\s+/g, " ").slice(0, 1200)}`;
          }
          throw new Error(`${error.message}\n${error.stack.match(/at .*tests\/.*/)?.[0] ?? ""}${pages}`);
        } finally {
          await Promise.all(browser.contexts().map((one) => one.close()));
        }
      });
    await (await import(`./tests/${part}.mjs`)).default(check, world);
  }
  await browser.close();
  cluster.agent.destroy();
});
