// Every screen with 10,000 agents, and during an outage.
import assert from "node:assert/strict";

import { act, audit, follow, shows, signIn } from "../browser.mjs";
import { until } from "../cluster.mjs";
import { SCREENS } from "./screens.mjs";

const AGENTS = Number(process.env.AGENTS ?? 10000);
const PAGE_BYTES_MAX = 200 * 1024;

export default async function (test, { cluster, browser }) {
  const [first, , third] = cluster.nodes;
  const tour = async (page, context) => {
    for (const screen of SCREENS) {
      const begun = Date.now();
      const response = await page.goto(`/console/${screen}`);
      const [took, { length }] = [Date.now() - begun, await response.body()];
      assert.ok(length < PAGE_BYTES_MAX, `${screen} has ${length} bytes`);
      // An agent's page is an error while its partition has no leader.
      assert.ok(response.ok() || (screen.startsWith("agents/") && response.status() === 503), `${screen}: ${response.status()}`);
      await audit(page);
      context.diagnostic(`${screen}: ${took} ms, ${length} bytes`);
    }
  };

  await test(`every screen works with ${AGENTS} agents`, async (context) => {
    const total = async () => (await cluster.get("/load?agents=1")).items.reduce((sum, node) => sum + node.agents, 0);
    let next = await total();
    const deploy = async (node) => {
      while (next < AGENTS) {
        const path = `/tenants/fleet/agents/worker-${next++}`;
        // A busy machine may cause an election.
        const isLater = (error) => [429, 503, 504].includes(error.status) ? false : Promise.reject(error);
        await until(`${path} is deployed`, () => cluster.api("PUT", path, { program: "demo:echo" }, { node }).catch(isLater), 300);
      }
    };
    const begun = Date.now();
    await Promise.all(Array.from({ length: 48 }, (_, at) => deploy(cluster.nodes[at % 3])));
    context.diagnostic(`deployed in ${Date.now() - begun} ms`);
    const page = await signIn(browser, cluster, { id: `worker-${AGENTS - 1}` });
    await shows(page, "h1", `fleet/worker-${AGENTS - 1}`);
    await tour(page, context);
    await page.goto("/console/agents");
    await shows(page, "#agents .note", `50 of ${AGENTS.toLocaleString("en")} agents`);
    await page.goto("/console/all-agents?tenant=fleet");
    const names = () => page.locator("#agents tbody td:first-child").allInnerTexts();
    const before = await names();
    await follow(page, "link", "Next page");
    assert.ok(before.length === 100 && (await names())[0] > before.at(-1));
  });

  await test("every screen works while a node is down, and names it", async (context) => {
    const page = await signIn(browser, cluster);
    await cluster.caxton("agent deploy demo:echo --name pinned --node node-1");
    await first.kill();
    await shows(page, "main section:first-child .findings li", /critical\s*node-1 is down with 1 pinned agent.*caxton cluster members/s);
    await shows(page, "#figures", "2 of 3");
    await tour(page, context);
    await page.goto("/console/audit");
    await shows(page, "#events .note", "no answer from node-1");
    await page.goto("/console/nodes/node-1");
    await shows(page, "#node", /cannot be reached.*down/s);
    await until("the partitions have leaders", async () => !(await cluster.get("/cluster")).partitions_without_leader?.length, 300);
    await page.goto("/console/agents/shop/stock");
    await act(page, "Stop shop/stock", "stop");
  });

  await test("without a majority a link signs in, and a page says when it is out of date", async () => {
    await third.kill();
    const page = await signIn(browser, cluster);
    await shows(page, ".findings li", "reaches no majority");
    await shows(page, ".findings li a", /^node-3 is down: start it$/);
    await audit(page);
    await page.goto("/console/emergency");
    await shows(page, "#freeze", "sudo caxton --local");
    await page.goto("/console/cluster");
    await shows(page, "#live", "Live");
    await cluster.node.kill();
    await shows(page, "#live", "Out of date");
    await shows(page, "#outdated", /The present state is unknown.*\d+ s ago/);
    const look = (badge) => [getComputedStyle(badge).color === getComputedStyle(document.querySelector("footer")).color, getComputedStyle(badge, "::before").content];
    assert.deepEqual(await page.locator("#nodes .badge.good").first().evaluate(look), [true, '"was "']);
    await audit(page, ["light", "dark"]);
  });
}
