// What an operator decides on: held calls, rollbacks, quotas and the states of messages.
import assert from "node:assert/strict";

import { act, audit, follow, shows, signIn } from "../browser.mjs";
import { until } from "../cluster.mjs";

const HELD = `@id("refunds") @approval forbid (principal == Agent::"desk/clerk", action == Action::"send", resource == Agent::"desk/bank");`;

export default async function (test, { cluster, browser, keys }) {
  const open = (id) => signIn(browser, cluster, { id, key: keys.ada });
  const deploy = (name, more) => cluster.api("PUT", `/tenants/desk/agents/${name}`, { program: "demo:script", limits: { cpu: 2000, wall: 20000 }, ...more });
  const pending = () => until("a call is held", async () => (await cluster.get("/approvals")).items[0]);
  const ended = (id) => until("the run ends", () => cluster.get(`/runs/${id}`).then((run) => run.result && run));
  // Both requests reach the node, as after a double click on a slow connection. The browser shows the response to the second.
  const submitTwice = async (page) => {
    const first = (form) => fetch(form.action, { method: "POST", body: new URLSearchParams(new FormData(form)), redirect: "manual" }).then(({ type }) => type);
    assert.equal(await page.locator("#effect form").evaluate(first), "opaqueredirect");
    await Promise.all([page.waitForEvent("load"), page.locator("#effect button.primary").dblclick()]);
    await shows(page, ".notice", "Done");
  };

  await test("a refusal is done once, keeps its note from the sender, and is shown to the next approver", async () => {
    await Promise.all([deploy("clerk"), deploy("bank")]);
    await cluster.api("PUT", "/policies/desk", { text: HELD });
    const { message } = await cluster.send("desk/clerk", "ask bank add refunds\ncheck", { wait_ms: undefined });
    const page = await open();
    await page.goto(`/console/approvals/${(await pending()).id}`);
    await follow(page, "link", /^Refuse/);
    await page.getByLabel("internal note").fill("suspected fraud");
    await page.getByLabel("the sender receive").fill("please call us");
    await audit(page);
    await submitTwice(page);
    const { content } = (await ended(message)).result;
    assert.match(content, /please call us/);
    assert.doesNotMatch(content, /fraud|ada/);

    await until("it is a dead letter", async () => (await cluster.get("/dead-letters")).items.some((one) => one.message === message));
    await page.goto(`/console/actions/replay?target=${message}`);
    await shows(page, "#effect .note", "an operator has refused its call");
    await submitTwice(page);
    await page.goto(`/console/approvals/${(await pending()).id}`);
    await shows(page, "#held-call .note.warning", /operator:ada has refused this same call before.*suspected fraud/);
    await audit(page);

    await page.goto(`/console/actions/cancel-run?target=${message}`);
    await page.getByLabel("internal note").fill("suspected fraud");
    await follow(page, "button", /^Cancel run/);
    const cancelled = await until("it is cancelled", () => ended(message).then((run) => run.state === "cancelled" && run));
    assert.doesNotMatch(cancelled.result.content, /fraud|ada/);
    await cluster.api("DELETE", "/policies/desk");
    await cluster.api("POST", "/dead-letters/purge", {});
  });

  await test("a reply that no request waits for is not a failure", async () => {
    const { trace } = await cluster.send("desk/bank", "say unasked", { wait_ms: undefined });
    await until("the reply is traced", async () => (await cluster.get("/traces?state=unread")).items.some((one) => one.trace === trace));
    const page = await open(trace);
    await shows(page, "#waterfall .badge", "unread");
    assert.equal(await page.locator("#waterfall .bad").count(), 0);
    await page.goto("/console/traces?state=unread&agent=desk/bank");
    await shows(page, "#traces tr", "desk/bank");
    assert.equal(await page.locator("#traces .bad").count(), 0);
  });

  await test("a rollback shows the rights that it adds, and grants them", async () => {
    await deploy("courier", { rights: ["send desk/*"] });
    await deploy("courier", { rights: ["send desk/bank"] });
    const page = await open("desk/courier");
    await follow(page, "link", "Roll back to version 1");
    await shows(page, "#effect .note.bad", /you grant it.*send desk\/\*/s);
    await shows(page, "#effect .heading code", "--to 1 --grant");
    await audit(page);
    await page.goBack();
    await act(page, "Roll back to version 1", "desk/courier");
    assert.deepEqual((await cluster.get("/tenants/desk/agents/courier")).settings.rights, ["send desk/*"]);
  });

  await test("a quota shows what it counts", async () => {
    await cluster.caxton("tenant quota desk --memory 200MiB --messages 100");
    await assert.rejects(deploy("fourth"), /bytes of memory limits/);
    const page = await open();
    await page.goto("/console/quotas");
    await shows(page, "#quotas tr", /desk\s*memory_bytes\s*200(\.0)? MiB\s*192(\.0)? MiB/);
    await shows(page, "#quotas tr", /desk\s*messages_per_s\s*100\s*\d/);
    await cluster.caxton("tenant delete desk --yes");
    await until("the tenant is gone", () => cluster.get("/tenants/desk").then(() => false, ({ status }) => status === 404));
  });
}
