// Every screen, as an operator uses it.
import assert from "node:assert/strict";

import { act, audit, follow, shows, signIn } from "../browser.mjs";
import { file, run, until } from "../cluster.mjs";
import { deadLetter } from "../sample.mjs";

const BOTH = ["light", "dark"];
const HOSTILE = `<img src=https://elsewhere.invalid/x onerror=alert(1)>"'</td></section><script>alert(2)</script>`;
export const SCREENS = `cluster nodes/node-2 agents all-agents agents/shop/billing conversations traces dead-letters access policies
  runs approvals credentials sessions emergency audit alerts trust account
  resources/secret resources/model resources/tool resources/database resources/group quotas backups`.split(/\s+/);

export default async function (test, { cluster, browser, keys, order }) {
  const open = (id, more) => signIn(browser, cluster, { id, key: keys.ada, ...more });

  await test("the cluster's screen shows a new problem first, with its command, without a reload", async () => {
    const page = await open();
    await shows(page, "#problems h2", "No problems");
    await shows(page, "#figures", "3 of 3");
    await shows(page, "#partitions", "are healthy");
    await shows(page, "#tree tr", "gateway");
    await page.locator("#chart-messages canvas").waitFor();
    await audit(page, BOTH);
    const focused = page.locator("#nodes").getByRole("link", { name: "node-3" });
    await focused.focus();
    await deadLetter(cluster);
    await shows(page, "main section:first-child .findings li", /1 dead letter.*caxton message dead-letters list/s);
    await shows(page, "#announcement", "problem");
    assert.ok(await focused.evaluate((link) => link === document.activeElement), "an update keeps the focus");
    assert.equal(await page.locator("#chart-messages canvas").count(), 1);
    await audit(page, BOTH);
  });

  await test("every screen is accessible in both themes, and its commands run", async () => {
    const page = await open();
    const commands = new Set();
    const { items: [event] } = await cluster.get("/audit/events?type=agent.deployed&cluster=true&tail=1");
    const { items: [letter] } = await cluster.get("/dead-letters");
    const details = [`traces/${order.trace}`, `audit/${event.node}/${event.sequence}`, `dead-letters/${letter.message}`, "actions/stop?target=shop/stock", "nodes/node-1"];
    for (const screen of [...SCREENS, ...details]) {
      assert.equal((await page.goto(`/console/${screen}`)).status(), 200, screen);
      assert.deepEqual(await page.locator("[data-trouble]").allInnerTexts(), [], screen);
      await audit(page, BOTH);
      const own = await page.locator(".heading code").allInnerTexts();
      assert.ok(own.length > 0, `${screen} shows no command`);
      own.forEach((command) => commands.add(command));
      await page.setViewportSize({ width: 320, height: 700 });
      await until(`${screen} fits a narrow window`, () => page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), 20);
      await page.setViewportSize({ width: 1360, height: 900 });
    }
    for (const command of commands) {
      // These wait, change something, or have placeholders: it is enough that the command line accepts their words.
      const isOnlyParsed = /top|doctor|--watch|freeze| stop |password|PRINCIPAL|policy try/.test(command);
      await run("sh", ["-c", `${command.replace("caxton", process.env.CAXTON_BINARY)}${isOnlyParsed ? " --help" : ""}`], cluster.variables());
    }
    assert.equal((await page.goto("/console/agents/shop/nobody")).status(), 404);
    await audit(page);
  });

  await test("the keyboard reaches the content, the search, a pause and the theme", async () => {
    const page = await open();
    await page.keyboard.press("Tab");
    await page.keyboard.press("Enter");
    await page.keyboard.press("Tab");
    await page.keyboard.press("Enter");
    await shows(page, "#live [role=status]", "Paused");
    const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
    const light = await background();
    await page.getByRole("button", { name: "Dark theme" }).press("Space");
    await page.keyboard.press("Control+k");
    await page.keyboard.type("Ledger\n");
    await shows(page, "h1", "shop/ledger");
    assert.notEqual(await background(), light);
  });

  await test("an agent's screen follows its log, and rolls it back", async () => {
    const page = await open("billing");
    await shows(page, "#limits", "memory_bytes");
    await cluster.send("shop/billing", "log invoice 4711 is paid");
    await shows(page, ".log div", "invoice 4711 is paid");
    const { trace } = await cluster.send("shop/billing", "log pay \u202eevil");
    await shows(page, ".log div", "pay \\u{202e}evil");
    await shows(await open(trace), "#log tr", /shop\/billing.*pay \\u\{202e\}evil/s);
    await until("the latency is shown", async () => {
      await cluster.send("shop/billing", "say hello");
      return /p99\s+[\d.]+ [µm]?s/.test(await page.locator("#load").innerText());
    });
    await act(page, "Roll back to version 1", "environment.CURRENCY");
    assert.deepEqual((await cluster.get("/tenants/shop/agents/billing")).settings.environment ?? {}, {});
    await act(page, "Stop shop/billing", "stop");
    await shows(page, "#load", "stopped");
    await act(page, "Start shop/billing", "start");
    await shows(page, "#load", "running");
    await act(page, "Revoke shop/billing", "shop/billing");
    await shows(page, "#load", "revoked");
    await act(page, "Reinstate shop/billing", "shop/billing");
    await shows(page, "#load", "running");
  });

  await test("a conversation leads to all its traces", async () => {
    const { conversation } = await cluster.send("shop/stock", "say one");
    await cluster.send("shop/stock", "say two", { conversation });
    await cluster.send("shop/stock", "say other");
    const page = await open(conversation);
    assert.equal(await page.locator("#traces tbody tr").count(), 2);
  });

  await test("conversations lead from the map to a sequence with its rules, and a dead letter is replayed", async () => {
    const page = await open(order.message);
    for (const agent of ["orders", "stock", "billing", "ledger"]) await shows(page, "#sequence svg text", `shop/${agent}`);
    await shows(page, "#waterfall tr", /shop\/billing\s*shop\/ledger\s*request\s*handled\s*builtin\//);
    await follow(page, "link", "Conversations");
    await shows(page, "#traffic tr", /shop\/orders\s*shop\/stock/);
    await shows(page, "#traffic svg text", "shop/ledger");
    await follow(page, "link", "Traces");
    await page.getByLabel("With a message that").selectOption("dead-lettered");
    await page.getByLabel("Since").fill("1h");
    await follow(page, "button", "Search");
    assert.deepEqual(await page.locator("#traces tbody td:nth-child(4)").allInnerTexts(), ["shop/mailer"]);
    await cluster.send("shop/mailer", "set address ada@example.com");
    await follow(page, "link", "Dead letters");
    await act(page, /^Replay msg_/, "shop/mailer");
    await until("the dead letter is gone", async () => (await cluster.get("/dead-letters")).items.length === 0);
  });

  await test("an agent's screen follows deployments and failures, and aborts a canary", async () => {
    const path = "/tenants/lab/agents/trial";
    await cluster.caxton("agent deploy demo:script --name lab/trial");
    const page = await open("lab/trial");
    await cluster.caxton("agent deploy demo:script --name lab/trial --env STAGE=two");
    await shows(page, "#agent", "STAGE=two");
    await until("the processor time of failed reactions is shown", async () => {
      await cluster.send("lab/trial", "trap", { delivery: "at-most-once" }).catch(() => {});
      return /Processor\s+(?!0 %)[\d.]+ %/.test(await page.locator("#load").innerText());
    });
    await shows(page, "#agent", "Last error");
    await cluster.caxton("agent deploy demo:script --name lab/trial --env STAGE=three --canary 10%");
    await page.reload();
    assert.equal(await page.getByRole("link", { name: /version 3/ }).count(), 0);
    await act(page, "Abort the canary lab/trial", /./);
    const { canary, version } = await cluster.get(path);
    assert.deepEqual([canary.state, version], ["rolled-back", 2]);
    await shows(page, "#versions tr", "(canary, rolled-back)");
    const again = () => fetch("/console/actions/abort-canary", { method: "POST", body: new URLSearchParams({ target: "lab/trial@1" }) }).then(({ status }) => status);
    assert.equal(await page.evaluate(again), 409, "a canary that has ended is not aborted");
    await cluster.api("DELETE", path);
    await shows(page, "#live", "Out of date");
    await cluster.api("POST", "/dead-letters/purge", { tenant: "lab" });
  });

  await test("access explains a decision, and tries a draft on recorded ones", async () => {
    const page = await open();
    await page.goto("/console/access");
    const ask = async (principal, action, resource, answer) => {
      await page.getByLabel("Principal", { exact: true }).fill(principal);
      await page.getByLabel("Action", { exact: true }).selectOption(action);
      await page.getByLabel("Resource", { exact: true }).fill(resource);
      await page.getByRole("button", { name: "Ask" }).click();
      await shows(page, "#answer .note", answer);
      await shows(page, "#announcement", answer);
    };
    await ask("operator:bob", "logs", "shop/ledger", /^Yes.*viewer/);
    await ask("operator:bob", "stop", "shop/ledger", "No: no rule");
    await ask("operator:typo", "stop", "shop/ledger", "not an operator of this cluster");
    await ask("shop/orders", "send", "shop/stock", "As far as the policies decide");
    await shows(page, "#answer .note", "a right in the capability token of shop/orders");
    await ask("operator:bob", "logs", "shop/typo", "As far as the policies decide");
    await shows(page, "#answer .note", "no agent shop/typo is deployed");
    await ask("shop/orders", "send", "shop/ledger", "No: forbidden by shop/protect-ledger");
    await audit(page, BOTH);
    await follow(page, "link", "shop/protect-ledger");
    const text = page.getByLabel("Policies in Cedar");
    const draft = (await text.inputValue()).replace("shop/billing", "shop/mailer");
    await text.fill("permit (");
    await page.getByRole("button", { name: "Try on recorded decisions" }).click();
    await page.locator('#answer [data-trouble="422"]').waitFor();
    await text.fill(draft);
    await page.getByRole("button", { name: "Try on recorded decisions" }).click();
    await shows(page, "#answer tr", /shop\/billing\s*send\s*shop\/ledger\s*\d+\s*permitted\s*denied/);
    await shows(page, "#answer .note", "changes 1 of");
    await audit(page, BOTH);
    assert.equal((await cluster.get("/policies/shop")).version, 1);
    assert.match(await cluster.caxton(["policy", "try", file("shop.cedar", draft)]), /shop\/billing\s+send\s+shop\/ledger.*permitted\s+denied/);
    await assert.rejects(cluster.caxton("policy check shop/orders send shop/ledger"), { code: 8 });
  });

  await test("the emergency stop freezes programs, and text of users and agents stays text", async () => {
    const page = await open();
    const isText = async (path, selector) => {
      await page.goto(`/console/${path}`);
      await shows(page, selector, HOSTILE);
      assert.equal(await page.locator("main img, main script").count(), 0, path);
    };
    await cluster.send("shop/mailer", `log ${HOSTILE}`);
    const letter = await deadLetter(cluster, `trap\nsay ${HOSTILE}`);
    const failed = await cluster.send("shop/mailer", `fail ${HOSTILE}`);
    await page.goto("/console/emergency");
    await follow(page, "link", "Freeze all programs");
    await page.getByLabel("Reason").fill(HOSTILE);
    await follow(page, "button", "Freeze all programs");
    assert.equal((await cluster.get("/freeze")).frozen, true);
    await isText("agents/shop/mailer", ".log");
    await isText(`dead-letters/${letter}`, "pre");
    await isText(`traces/${failed.trace}?content=true`, "main");
    await isText("audit?type=administration.frozen", "#events");
    await isText(`audit?${new URLSearchParams({ since: HOSTILE })}`, "#events");
    await page.goto("/console/cluster");
    await shows(page, ".findings li", /frozen.*caxton agent unfreeze/s);
    await isText("emergency", "#freeze");
    await act(page, "Unfreeze all programs", /./);
    assert.deepEqual([(await cluster.get("/freeze")).frozen, page.faults], [false, []]);
    await cluster.api("POST", "/dead-letters/purge", {});
  });

  await test("a remote agent's session is listed and terminated", async () => {
    const token = file("device.token", await cluster.caxton("enroll-token create --name laptops -q"));
    await cluster.caxton(["agent", "enroll", "--gateway", cluster.node.gateway, "--token-file", token, "--name", "laptop"]);
    const device = cluster.background(["agent", "connect"]);
    const { id } = await until("the device connects", async () => (await cluster.get("/sessions")).items[0]);
    const page = await open();
    await page.goto("/console/sessions");
    await shows(page, "#remote tr", "default/laptop");
    await audit(page);
    await act(page, `Terminate ${id}`, "laptop");
    await until("the session ends", async () => (await cluster.get("/sessions")).items.every((session) => session.id !== id));
    device.kill();
  });

  await test("the audit log answers who did what and why, and the browser verifies the proof", async () => {
    const page = await open();
    await follow(page, "link", "Audit and trust");
    await page.getByLabel("Resource", { exact: true }).fill("shop/billing");
    await follow(page, "button", "Search");
    const row = page.locator("#events tr").filter({ hasText: /operator:ada\s*agent.stopped\s*shop\/billing\s*success\s*builtin\// });
    await follow(page, "link", /event/, row);
    await shows(page, "#event", "via console");
    await shows(page, "#proof .note.good", "Verified in this browser");
    const address = page.url();
    await follow(page, "link", "Is this permitted now, and why?");
    await shows(page, "#answer .note", /^Yes/);
    // What a node that lies about an event, or about its head, would send.
    for (const [original, forged] of [[/agent\.stopped/g, "agent.started"], [/(\/audit\\n)\d+/, "$199999"]]) {
      await page.route(address, async (route) => {
        const cookie = (await page.context().cookies()).map(({ name, value }) => `${name}=${value}`).join("; ");
        const { text } = await cluster.request("GET", new URL(address).pathname, { key: "", headers: { cookie } });
        await route.fulfill({ contentType: "text/html", body: text.replace(original, forged) });
      }, { times: 1 });
      await page.goto(address);
      await shows(page, "#proof .note.bad", "Verification failed");
    }
  });

  await test("trust shows the signed heads, and follows a rotation", async () => {
    const page = await open();
    await page.goto("/console/trust");
    await shows(page, "#heads .note.good", "3 in all");
    const before = await page.locator("#authority .code").allInnerTexts();
    await act(page, "Rotate the intermediate authority", "intermediate");
    assert.notDeepEqual(await page.locator("#authority .code").allInnerTexts(), before);
    await shows(page, "#authority .note", /\d of 3 nodes/);
    await audit(page);
  });

  await test("operators see and do only what the API permits them", async () => {
    const viewer = await open("shop/stock", { key: keys.bob });
    await follow(viewer, "link", "Stop shop/stock");
    await viewer.locator('#effect [data-trouble="403"]').waitFor();
    assert.equal(await viewer.locator("#effect button.primary").count(), 0);
    const post = () => fetch("/console/actions/stop", { method: "POST", body: new URLSearchParams({ target: "shop/stock" }) }).then(({ status }) => status);
    assert.equal(await viewer.evaluate(post), 403);
    assert.equal((await cluster.get("/tenants/shop/agents/stock")).state, "running");
    await viewer.goto("/console/audit");
    await viewer.locator('#events [data-trouble="403"]').waitFor();
    await audit(viewer);

    await cluster.api("PUT", "/tenants/other/agents/own", { program: "demo:echo" });
    const tenant = await open(undefined, { key: await cluster.operator("carol", ["operator@other"]) });
    assert.deepEqual(await tenant.locator("#agents tbody td:first-child").allInnerTexts(), ["other/own"]);
    for (const screen of ["all-agents", "conversations", "traces", "dead-letters", "cluster"]) {
      await tenant.goto(`/console/${screen}`);
      assert.doesNotMatch(await tenant.locator("main").innerText(), /shop\//, screen);
    }
    assert.equal((await tenant.goto("/console/agents/shop/stock")).status(), 403);
    assert.equal((await tenant.goto("/console/agents/shop/stock/entity?id=ada")).status(), 403);
    assert.equal(await tenant.getByRole("link", { name: "Audit and trust" }).count(), 0);
    await tenant.goto("/console/actions/block?target=other");
    const auditor = await open();
    await auditor.goto("/console/audit?actor=carol&type=freeze");
    await shows(auditor, "#events tr", /operator:carol\s*freeze\s*other\/\*\s*dry run/);
    await auditor.goto("/console/audit?type=agent.deployed&resource=other/own");
    await shows(auditor, "#events tr", /success\s*builtin\/owner/);
    const designer = await open("other/own", { key: await cluster.operator("dora", ["agent-designer@other"]) });
    await shows(designer, "#versions tr", "current");
  });

  await test("a tenant's developer sees only its part of a trace, and a dead letter without its content", async () => {
    const deploy = (name, more) => cluster.api("PUT", `/tenants/${name.replace("/", "/agents/")}`, { program: "demo:script", limits: { cpu: 2000, wall: 20000 }, ...more });
    const permit = (from, to) => `@id("to-${to.split("/")[0]}") permit (principal == Agent::"${from}", action == Action::"send", resource == Agent::"${to}");`;
    await cluster.api("PUT", "/policies/bridge", { text: permit("north/outer", "south/desk") + permit("south/desk", "north/outer") });
    await deploy("north/inner");
    await deploy("north/outer", { rights: ["send north/*", "send south/*"] });
    await deploy("south/desk", { rights: ["send north/*"] });
    const key = await cluster.operator("erik", ["project-manager@south"]);
    const { trace } = await until("the message crosses the tenants", async () => {
      const sent = await cluster.send("north/inner", "ask outer ask south/desk say arrived");
      return sent.answer?.content.endsWith("arrived") && sent;
    });
    const page = await open(trace, { key });
    await shows(page, "#sequence .note", /in [\d.]+ [µm]?s\. Messages between agents that you may not trace are not shown/);
    for (const query of ["", "?agent=south/desk"]) {
      await page.goto(`/console/traces${query}`);
      await shows(page, "#traces tr", /north\/outer\s*south\/desk/);
      assert.doesNotMatch(await page.locator("main").innerText(), /north\/inner|shop\//);
    }
    assert.doesNotMatch(await cluster.caxton("trace list --tenant south"), /shop\//);
    const message = await deadLetter(cluster, "trap\nsay private", "south/desk");
    assert.equal((await page.goto(`/console/dead-letters/${message}`)).status(), 200);
    assert.doesNotMatch(await page.locator("main").innerText(), /private/);
    await cluster.api("POST", "/dead-letters/purge", {});
    for (const name of ["north/inner", "north/outer", "south/desk"]) await cluster.api("DELETE", `/tenants/${name.replace("/", "/agents/")}`);
  });

  await test("an entity's screen has only its log and dead letters, and revokes only it", async () => {
    const [path, id] = ["/tenants/lab/agents/users", "Ada@example.com/<b>&{}?"];
    const [ada, bob] = [id, "bob"].map((one) => `lab/users/${one}`);
    await cluster.api("PUT", path, { program: "demo:script", entities: {}, limits: { cpu: 2000, wall: 20000 } });
    for (const to of [bob, ada]) await cluster.send(to, `add n\nlog from ${to}`);
    await Promise.all([ada, bob].map((to) => deadLetter(cluster, "trap", to)));
    const page = await open("lab/users");
    await shows(page, "#entities tr", "bob");
    await audit(page);
    await follow(page, "link", id);
    await shows(page, "#entity", /Keys\s*1/);
    await shows(page, ".log div", `from ${ada}`);
    await shows(page, "#dead-letters tr", ada);
    assert.doesNotMatch(await page.locator("main").innerText(), /\bbob\b/);
    await audit(page, BOTH);
    for (const command of await page.locator(".heading code").allInnerTexts()) {
      await run("sh", ["-c", command.replace("caxton", process.env.CAXTON_BINARY).replace(" --watch", "")], cluster.variables());
    }
    const revoked = async () => (await cluster.get(`${path}/entities`)).items.map((one) => Boolean(one.revoked));
    await act(page, `Revoke ${ada}`, ada);
    await shows(await open(ada), "#entity", "revoked");
    assert.deepEqual(await revoked(), [true, false]);
    await act(page, `Reinstate ${ada}`, ada);
    assert.deepEqual(await revoked(), [false, false]);
    await follow(page, "link", "Its traces");
    await shows(page, "#traces tr", ada);
    assert.doesNotMatch(await page.locator("#traces").innerText(), /\bbob\b/);
    await cluster.api("DELETE", `${path}/entity?entity=bob`);
    const deleted = await open(bob);
    await shows(deleted, "main", "unknown entity");
    assert.ok(!(await deleted.locator("main").innerText()).includes(`from ${bob}`));
    const longest = ["t".repeat(64), "a".repeat(64), "%".repeat(256)].join("/");
    await shows(await open(longest), "h1", longest);
    await cluster.api("POST", "/dead-letters/purge", {});
    await cluster.api("DELETE", path);
  });

  await test("a denial does not name the node of another tenant's agent", async () => {
    const key = await cluster.operator("fred", ["viewer@south"]);
    for (const node of cluster.nodes) {
      const { status, text } = await cluster.request("GET", "/api/v1/tenants/shop/agents/stock", { key, node });
      assert.equal(status, 403);
      assert.doesNotMatch(text, /node-\d/);
    }
  });

  await test("a node that is not watched does nothing for the console", async () => {
    const requests = async () => (await cluster.request("GET", "/metrics")).text.match(/^caxton_http_requests_total.*route="\/(console|api).*/gm).sort().join();
    const isQuiet = async () => {
      const [before, since] = [await requests(), Date.now()];
      // Longer than two updates.
      return (await until("a request, or none for 7 s", async () => ((await requests()) !== before ? "busy" : Date.now() > since + 7000 && "quiet"))) === "quiet";
    };
    const page = await open();
    await until("the page is updated", async () => !(await isQuiet()));
    await page.evaluate(() => {
      Object.defineProperty(document, "hidden", { value: true });
      document.dispatchEvent(new Event("visibilitychange"));
    });
    await until("a hidden page causes no requests", isQuiet);
  });
}
