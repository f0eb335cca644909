// What the API has gained for the console, as other clients use it.
import assert from "node:assert/strict";

import { file, until } from "../cluster.mjs";

export default async function (test, { cluster, order }) {
  // The events of a stream so far, and its response.
  const listen = async (path, options) => {
    const [response, events] = [await cluster.open("GET", `/api/v1${path}`, options), []];
    assert.equal(response.statusCode, 200);
    let rest = "";
    response.setEncoding("utf8").on("data", (text) => {
      const lines = (rest + text).split("\n");
      rest = lines.pop();
      events.push(...lines.filter((line) => line.startsWith("data:")).map((line) => JSON.parse(line.slice(5))));
    });
    return { events, close: () => response.destroy() };
  };

  await test("streams report the changes of agents and the audit events of all nodes", async () => {
    const [agents, audit] = [await listen("/agents/stream?tenant=moving"), await listen("/audit/stream?type=agent.&resource=moving/")];
    const reported = (state) => until(`the agent is ${state}`, () => agents.events.at(-1)?.state === state);
    await cluster.api("PUT", "/tenants/moving/agents/one", { program: "demo:echo", node: "node-3" });
    await reported("running");
    await cluster.api("POST", "/tenants/moving/agents/one/stop");
    await reported("stopped");
    await cluster.api("DELETE", "/tenants/moving/agents/one");
    await reported("gone");
    assert.deepEqual(agents.events.at(-1), { agent: "moving/one", node: "node-3", state: "gone", version: 1 });
    await until("the events arrive", () => audit.events.length >= 3);
    assert.deepEqual(audit.events.map((event) => `${event.node} ${event.event_type}`), ["deployed", "stopped", "removed"].map((done) => `node-3 agent.${done}`));
    const again = await listen("/audit/stream?type=agent.&resource=moving/", { headers: { "last-event-id": `node-3:${audit.events[0].sequence}` } });
    await until("the stream continues", () => again.events.length >= 2);
    assert.deepEqual(again.events, audit.events.slice(1));
    [agents, audit, again].forEach((stream) => stream.close());
  });

  await test("a filter finds the last events behind thousands of others, and the command line verifies their proof", async () => {
    const search = async () => (await cluster.get("/audit/events?type=policy.updated&actor=ADA&cluster=true&tail=5")).items;
    const [applied] = await search();
    const node = cluster.nodes.find(({ name }) => name === applied.node);
    const flood = async () => {
      for (let sent = 0; sent < 275; sent++) await cluster.get("/tenants/shop", { node });
    };
    await Promise.all(Array.from({ length: 8 }, flood));
    assert.ok((await cluster.get(`/nodes/${node.name}/audit/head`)).size > applied.sequence + 2048);
    assert.deepEqual(await search(), [applied]);
    assert.equal(await cluster.caxton("audit list --type policy.updated --actor ada --since 1h --no-routine --jq .items[].resource"), "policy:shop");
    const key = async (name) => file("audit.pub", (await cluster.get(`/nodes/${name}/audit/head`)).key);
    const prove = async (signer) => cluster.caxton(["audit", "proof", `${applied.sequence}`, "--node", node.name, "--key-file", await key(signer)]);
    assert.match(await prove(node.name), /policy:shop.*\n✓ the kept key/);
    await assert.rejects(prove(cluster.nodes.find((other) => other !== node).name), { code: 8 });
  });

  await test("traffic counts each message once, all nodes have a history, and traces are searched", async () => {
    const between = async () => (await cluster.get("/traffic?tenant=shop")).items.flatMap((node) => node.flows)
      .filter((flow) => flow.sender === "shop/mailer" && flow.receiver === "shop/stock").reduce((sum, flow) => sum + flow.messages, 0);
    for (let sent = 0; sent < 5; sent++) await cluster.send("shop/mailer", "ask stock count");
    await until("five messages are counted", async () => (await between()) >= 5);
    assert.equal(await between(), 5);
    const { items } = await cluster.get("/history?seconds=3600");
    assert.deepEqual(items.map(({ name }) => name), ["node-1", "node-2", "node-3"]);
    assert.ok(items.some(({ samples }) => samples.some((sample) => sample.messages_per_s > 0 && sample.memory_bytes > 0)));
    const traces = async (query) => (await cluster.get(`/traces?limit=1000&${query}`)).items.map(({ trace }) => trace);
    assert.ok((await traces("rule=builtin&slower_than_us=1&agent=shop/ledger")).includes(order.trace));
    for (const none of ["rule=no-such-rule", "slower_than_us=3600000000", "until=2020-01-01T00:00:00Z"]) assert.deepEqual(await traces(none), []);
  });
}
