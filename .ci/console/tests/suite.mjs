// Runs parts of the tests, one after the other. A failure shows the text of the open pages.
import { test } from "node:test";

export async function runParts(parts, world) {
  const { browser, cluster } = world;
  await test("console", async (suite) => {
    for (const part of parts) {
      const check = (name, body) =>
        suite.test(name, { timeout: 1200000 }, async (context) => {
          try {
            await body(context);
          } catch (error) {
            let pages = "";
            for (const page of browser.contexts().flatMap((one) => one.pages())) {
              pages += `\n${page.url()}\n${(await page.locator("main").innerText({ timeout: 2000 }).catch(String)).replace(/\s+/g, " ").slice(0, 1200)}`;
            }
            throw new Error(`${error.message}\n${error.stack.match(/at .*tests\/(?!suite).*/)?.[0] ?? ""}${pages}`);
          } finally {
            await Promise.all(browser.contexts().map((one) => one.close()));
          }
        });
      await (await import(`./${part}.mjs`)).default(check, world);
    }
    await browser.close();
    cluster.agent.destroy();
  });
}
