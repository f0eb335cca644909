// The four ways to sign in, and how sessions end.
import assert from "node:assert/strict";
import fs from "node:fs";

import { act, audit, follow, shows, signIn, visitor } from "../browser.mjs";
import { file, home, library, until } from "../cluster.mjs";

const { TOTP, URI } = await library("otpauth");
const FORM = { "content-type": "application/x-www-form-urlencoded" };

export default async function (test, { cluster, browser, provider, oldLink }) {
  const [first, second, third] = cluster.nodes;
  const isSignedIn = (page, name) => shows(page, "header .account", `${name} at`);
  const cookieOf = async (page) => (await page.context().cookies()).map(({ name, value }) => `${name}=${value}`).join("; ");

  await test("a link is valid once and for 60 s, and reaches the browser through a private file", async () => {
    const opener = file("browser", '#!/bin/sh\necho "$@" >"$HOME/arguments.new" && mv "$HOME/arguments.new" "$HOME/arguments"');
    fs.chmodSync(opener, 0o700);
    const link = await cluster.caxton("console open node-3", { more: { BROWSER: opener } });
    const path = await until("the browser starts", () => fs.existsSync(`${home}/arguments`) && fs.readFileSync(`${home}/arguments`, "utf8").trim());
    assert.equal(fs.statSync(path).mode & 0o777, 0o600);
    const page = await visitor(browser, second, { origins: ["null"] });
    await page.goto(`file://${path}`, { waitUntil: "commit" });
    await shows(page, "h1", "node-3");
    const [cookie] = await page.context().cookies();
    assert.ok(cookie.name.startsWith("__Host-") && cookie.httpOnly && cookie.secure && !page.url().includes("#"));
    await until("the old link expires", () => Date.now() > Date.parse(oldLink.expires_at), 90);
    for (const invalid of [link, oldLink.url]) {
      const other = await visitor(browser, second);
      await other.goto(invalid);
      await shows(other, "#error", "already used, has expired");
      await audit(other, ["light", "dark"]);
    }
    assert.ok(!second.log().includes(link.split("#")[1]) && !second.log().includes(cookie.value));
  });

  await test("a cookie is of no use to other origins, to the API, or after signing out", async () => {
    const page = await signIn(browser, cluster);
    const cookie = await cookieOf(page);
    const send = (method, path, headers) => cluster.request(method, path, { key: "", body: method === "POST" ? "target=shop/stock" : undefined, headers: { cookie, ...FORM, ...headers } });
    for (const foreign of [{ "sec-fetch-site": "same-site", "sec-fetch-dest": "document" }, { origin: first.api_url }]) {
      assert.equal((await send("POST", "/console/actions/stop", foreign)).status, 400);
    }
    assert.equal((await cluster.get("/tenants/shop/agents/stock")).state, "running");
    assert.equal((await send("GET", "/api/v1/whoami")).status, 401);
    assert.equal((await cluster.request("POST", "/internal/login", { body: {} })).status, 404);
    const { status, headers } = await send("GET", "/console/account");
    assert.equal(status, 200);
    assert.match(headers["content-security-policy"], /^default-src 'none'; script-src 'self';/);
    assert.equal(headers["cache-control"], "no-store");
    await follow(page, "button", "Sign out");
    assert.match((await send("GET", "/console/account")).headers.location, /^\/console\/sign-in/);
  });

  await test("an open page ends when its key is revoked, or its operator is idle", async () => {
    const idle = await signIn(browser, cluster, { node: third });
    const page = await signIn(browser, cluster, { key: await cluster.operator("dave", ["viewer"]), id: "shop/orders" });
    const administrator = await signIn(browser, cluster);
    await administrator.goto("/console/credentials");
    await act(administrator, "Revoke dave-laptop", "dave-laptop");
    for (const ended of [page, idle]) await shows(ended, "#ended", "The session has ended");
  });

  await test("a client certificate signs in, but does not authenticate the requests of other pages", async () => {
    await cluster.caxton("operator certificate bob --out bob --classical");
    const [cert, key] = ["crt", "key"].map((kind) => fs.readFileSync(`${home}/bob/operator.${kind}.pem`));
    const page = await visitor(browser, second, { ignoreHTTPSErrors: true, clientCertificates: [{ origin: new URL(second.api_url).origin, cert, key }] });
    await page.goto("/console/agents");
    await follow(page, "button", "Continue with the certificate");
    await isSignedIn(page, "bob");
    await shows(page, "#agents tr", "shop/ledger");
    const status = async (headers) => (await cluster.request("GET", "/api/v1/whoami", { key: "", cert, privateKey: key, headers })).status;
    assert.deepEqual([await status({}), await status({ "sec-fetch-site": "cross-site" })], [200, 401]);
  });

  await test("a password needs a new code, is locked on all nodes, and can be changed", async () => {
    await cluster.operator("erin", ["operator"]);
    let password = " pässword with 'spaces' ";
    const words = ["operator", "password", "erin", "-o", "json", "--password-file"];
    await assert.rejects(cluster.caxton([...words, file("weak", "Password1234")]), /easy to guess/);
    const totp = URI.parse(JSON.parse(await cluster.caxton([...words, file("password", Buffer.from(`\ufeff${password}\r\n`, "utf16le"))])).uri);
    assert.ok(totp instanceof TOTP);
    // The codes of the current and of the next step are valid.
    let used = 0;
    const unused = async () => {
      used = Math.max(used + 1, Math.floor(Date.now() / 30000));
      await until("a new code is valid", () => Date.now() / 30000 >= used - 1, 90);
      return totp.generate({ timestamp: used * 30000 });
    };
    const attempt = async (node, typed, code, operator = "Erin") => {
      const page = await visitor(browser, node);
      await page.goto("/console/account");
      await page.getByLabel("Operator").fill(operator);
      await page.getByLabel("Password", { exact: true }).fill(typed);
      await page.getByLabel("One-time code").fill(await code());
      await follow(page, "button", "Sign in");
      return page;
    };
    const refusal = async (...given) => (await attempt(...given)).locator("#error .note p").innerText();
    let code;
    const page = await attempt(second, password, async () => (code = await unused()));
    await isSignedIn(page, "erin");
    const texts = [await refusal(first, password, () => code), await refusal(third, "another password", () => code), await refusal(second, password, () => "00000")];
    texts.push(await refusal(first, password, () => totp.generate({ timestamp: Date.now() + 30000 })), await refusal(first, password, () => code, "unknown"));
    assert.equal(new Set(texts).size, 1, "refusals do not differ");
    assert.equal((await cluster.get("/operators/erin")).password, "locked");
    const administrator = await signIn(browser, cluster);
    await administrator.goto("/console/credentials");
    await act(administrator, "Unlock erin", "unlocks");

    await page.getByLabel("Current password").fill(password);
    password = "a much better passphrase";
    await page.getByLabel("New password", { exact: true }).fill(password);
    await page.getByLabel("New password again").fill(password);
    await page.getByLabel("One-time code").fill(await unused());
    await follow(page, "button", "Change the password");
    await shows(page, ".notice", "The password was changed");
    const states = async () => (await cluster.get("/api-keys")).items.filter((key) => key.is_session && key.operator === "erin").map((key) => key.state).sort();
    assert.deepEqual(await states(), ["active", "revoked"]);
    await follow(page, "button", "Sign out");
    assert.deepEqual(await states(), ["revoked", "revoked"]);
    await isSignedIn(await attempt(first, password, unused), "erin");
    assert.ok(cluster.nodes.every((node) => !node.log().includes(password) && !node.log().includes(totp.secret.base32)));
  });

  await test("the identity provider signs in operators that have its subject, with their groups", async () => {
    const attempt = async (subject, more = {}) => {
      Object.assign(provider, { subject, groups: [], nonce: undefined }, more);
      const page = await visitor(browser, second, { origins: [provider.issuer] });
      await page.goto("/console/agents/shop/stock");
      await follow(page, "link", /^Continue with 127/);
      return page;
    };
    await cluster.operator("frank", ["operator"], { identities: ["sub=00u-frank"] });
    await shows(await attempt("frank"), "#error", "no operator has the identity `sub=frank`");
    await shows(await attempt("00u-frank", { nonce: "of-another-flow" }), "#error", "belongs to another sign-in");
    const text = '@id("read-only") forbid (principal in Group::"contractors", action == Action::"stop", resource);';
    await cluster.api("PUT", "/policies/contractors", { text });
    const page = await attempt("00u-frank", { groups: ["contractors"] });
    await shows(page, "h1", "shop/stock");
    await isSignedIn(page, "frank");
    await follow(page, "link", "Stop shop/stock");
    await shows(page, "#effect", "contractors/read-only");
    assert.deepEqual(page.faults, []);

    const stranger = await visitor(browser, second);
    await stranger.goto("/console/sign-in/callback?code=of-an-attacker&state=x");
    await shows(stranger, "#error", "started in another browser");
    await cluster.api("POST", "/revocations", { operator: "frank" });
    await page.goto("/console/account");
    await shows(page, "#ended", "has ended");
    await shows(await attempt("00u-frank"), "#error", "the operator was revoked");
  });
}
