// Two users chat on the page that ../check serves, and an operator calls its agent without any flag.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import fs from "node:fs";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";

const [binary, HOME, shop, model] = process.argv.slice(2);
const { chromium } = createRequire(`${process.env.CONSOLE_TOOLS}/`)("playwright-core");
const env = { HOME, PATH: process.env.PATH };
const caxton = (...words) => execFileSync(binary, words, { env, encoding: "utf8", stdio: "pipe" }).trim();
const calls = async (text) => (await fetch(`${model}/count?${encodeURIComponent(text)}`)).json();

async function until(find) {
  for (const deadline = Date.now() + 180_000; Date.now() < deadline; await sleep(100)) {
    const found = await find();
    if (found) return found;
  }
  assert.fail(`never: ${find}`);
}

// No name is resolved, so nothing leaves the machine.
const args = ["--disable-gpu", "--disable-quic", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"];
const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", chromiumSandbox: process.getuid() !== 0, args, env });

/** Returns the page, and a function that reads its answer. */
async function send(user, text) {
  const page = await browser.newPage();
  await page.goto(`${shop}/?user=${encodeURIComponent(user)}`);
  await page.waitForFunction(() => document.querySelector("form").onsubmit);
  await page.getByLabel("Message").fill(text);
  await page.getByRole("button").click();
  return [page, () => page.locator("main p").last().textContent()];
}

const pending = () => caxton("approval", "list", "--jq", ".items[].id");
const history = (user) => caxton("agent", "kv", "get", `default/chat/${user}`, "history");
const refunds = () => fs.statSync("refunds").size;

/** Returns the name of that node. */
function killNodeOf(user) {
  const node = caxton("entity", "show", `default/chat/${user}`, "--jq", ".node");
  process.kill(parseInt(fs.readFileSync(`${HOME}/.local/share/caxton/dev/up/${node}.pid`, "utf8")), "SIGKILL");
  env.CAXTON_CONTEXT = JSON.parse(caxton("context", "list", "-o", "json")).items.at(node === "node-1" ? -1 : 0).name;
  return node;
}

/** Until then a list asks the node too, and reports that it is incomplete. */
const untilDown = (node) => until(() => caxton("cluster", "members", "--jq", `.items[] | select(.name == "${node}") | .state`) === "down");

async function callWithoutFlags() {
  const settings = { CAXTON_CONFIG: `${process.cwd()}/node.yaml`, CAXTON_COMPILE_CPU_MAX: "3m" };
  execFileSync(binary, ["dev", "up"], { env: { ...env, ...settings }, stdio: "pipe" });
  caxton("cluster", "status", "--wait", "healthy", "--timeout", "5m");
  const before = refunds();
  const run = caxton("message", "send", "--to", "default/chat/eve", "--content", "Refund item=lamp", "--jq", ".message");
  const held = await until(pending);
  await untilDown(killNodeOf("eve"));
  assert.deepEqual([await until(pending), refunds()], [held, before]);
  caxton("approval", "approve", held, "--yes");
  assert.match(caxton("run", "wait", run, "--timeout", "3m"), /answer\(refunded lamp\)/);
  assert.deepEqual([await calls("Refund item=lamp"), refunds()], [1, before + 1]);
}

async function chat() {
  const [page, answer] = await send("ada", "Refund item=tokens=8 gate=half");
  const held = await until(pending);
  assert.match(caxton("approval", "show", held, "--jq", ".content"), /^POST .*\/refund\n[^]*tokens=8/);
  assert.deepEqual([await answer(), await calls("refunded")], ["…", 0]);
  caxton("approval", "approve", held, "--yes");
  await until(async () => (await answer()).includes("w1"));
  const node = killNodeOf("ada");
  await until(async () => (await answer()).includes("r7"));
  assert.equal(await answer(), " r0 r1 r2 r3 r4 r5 r6 r7");
  await untilDown(node);
  assert.deepEqual([await calls("Refund item"), pending(), refunds()], [1, "", 1]);

  const [, other] = await send("bob", "Refund item=<b>ink</b>");
  caxton("approval", "approve", await until(pending), "--yes");
  await until(async () => (await other()) === "answer(refunded <b>ink</b>)");
  assert.match(history("ada"), /r7/);
  const status = await page.evaluate(async () => {
    const { token, nodes } = await (await fetch("/login?user=ada")).json();
    const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
    const request = { method: "POST", headers, body: '{"to": "default/chat/bob", "content": "hi"}' };
    return (await Promise.any(nodes.map((node) => fetch(`${node}/api/v1/messages`, request)))).status;
  });
  assert.equal(status, 403);
}

async function chatWithRealModel() {
  const [, answer] = await send("ada", "What is the capital of France?");
  await until(() => caxton("run", "list", "--jq", ".items[].state").match(/succeeded|failed/));
  console.log(await answer());
}

try {
  await (process.env.MODEL_URL ? chatWithRealModel() : chat().then(callWithoutFlags));
} finally {
  await browser.close();
}
