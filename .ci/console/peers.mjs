// The servers that a node talks to, on loopback: an identity provider, a receiver of alerts, and a collector.
import crypto from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import https from "node:https";
import zlib from "node:zlib";

import { file, home, library, run } from "./cluster.mjs";

async function listen(server) {
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  return server.address().port;
}

// `oidc-provider`, which is certified by the OpenID Foundation. The next browser signs in as `subject`.
export async function identityProvider() {
  const request = ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "1"];
  await run("openssl", [...request, "-subj", "/CN=Provider CA", "-keyout", "provider-ca.key", "-out", "provider-ca.pem"]);
  const leaf = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE", "-CA", "provider-ca.pem", "-CAkey", "provider-ca.key"];
  await run("openssl", [...request, ...leaf, "-subj", "/CN=provider", "-keyout", "provider.key", "-out", "provider.pem"]);
  const server = https.createServer({ key: fs.readFileSync(`${home}/provider.key`), cert: fs.readFileSync(`${home}/provider.pem`) });
  const [issuer, secret] = [`https://127.0.0.1:${await listen(server)}`, "a secret: with+signs%"];
  const self = { issuer, ca: `${home}/provider-ca.pem`, subject: "", groups: [], nonce: undefined };
  self.variables = {
    CAXTON_AUTH_OIDC_ISSUER: issuer,
    CAXTON_AUTH_OIDC_CLIENT_ID: "console",
    CAXTON_AUTH_OIDC_CLIENT_SECRET_FILE: file("client.secret", `\ufeff${secret}\r\n`),
    CAXTON_AUTH_OIDC_SCOPES: "openid,groups",
    CAXTON_EGRESS_CA_FILE: self.ca,
  };
  // The ports of the nodes are known only after they have started.
  self.serve = async (nodes) => {
    const Provider = await library("oidc-provider");
    const key = crypto.generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
    const provider = new Provider(issuer, {
      clients: [{ client_id: "console", client_secret: secret, redirect_uris: nodes.map((node) => new URL("/console/sign-in/callback", node.api_url).href) }],
      jwks: { keys: [key] },
      cookies: { keys: [crypto.randomUUID()] },
      claims: { openid: ["sub"], groups: ["groups"] },
      conformIdTokenClaims: false,
      pkce: { required: () => true },
      features: { devInteractions: { enabled: false } },
      ttl: { AccessToken: 600, Grant: 600, IdToken: 600, Interaction: 600, Session: 600 },
      findAccount: (_context, accountId) => ({ accountId, claims: () => ({ sub: accountId, groups: self.groups }) }),
    });
    const callback = provider.callback();
    server.on("request", async (request, response) => {
      if (self.nonce) request.url = request.url.replace(/nonce=[^&]+/, `nonce=${self.nonce}`);
      if (!request.url.startsWith("/interaction/")) return callback(request, response);
      const grant = new provider.Grant({ accountId: self.subject, clientId: "console" });
      grant.addOIDCScope("openid groups");
      await provider.interactionFinished(request, response, { login: { accountId: self.subject }, consent: { grantId: await grant.save() } });
    });
  };
  return self;
}

// Verifies each request with the library of Standard Webhooks. It refuses the first one, which must then be repeated.
export async function alertReceiver() {
  const { Webhook } = await library("standardwebhooks");
  const secret = `whsec_${crypto.randomBytes(24).toString("base64")}`;
  const self = { events: [], refused: undefined };
  const server = http.createServer(async (request, response) => {
    const event = new Webhook(secret).verify(Buffer.concat(await request.toArray()), request.headers);
    response.writeHead(self.refused ? 204 : 503).end();
    self.refused ? self.events.push(event) : (self.refused = event);
  });
  self.variables = { CAXTON_ALERTS_WEBHOOK_URL: `http://127.0.0.1:${await listen(server)}/alerts`, CAXTON_ALERTS_WEBHOOK_SECRET_FILE: file("alerts.secret", secret) };
  return self;
}

// Keeps the requests, and decodes them with the official definitions.
export async function collector() {
  const folder = fs.mkdtempSync(`${home}/otlp-`);
  let count = 0;
  const self = { isKeeping: true };
  const server = http.createServer(async (request, response) => {
    const body = zlib.gunzipSync(Buffer.concat(await request.toArray()));
    const isValid = request.headers.authorization === "Bearer collector-key" && request.headers["content-type"] === "application/x-protobuf";
    if (isValid && self.isKeeping) {
      fs.writeFileSync(`${folder}/new`, body);
      fs.renameSync(`${folder}/new`, `${folder}/${request.url.replace("/v1/", "")}-${String(count++).padStart(6, "0")}`);
    }
    response.writeHead(isValid ? 200 : 401).end();
  });
  self.variables = {
    OTEL_EXPORTER_OTLP_ENDPOINT: `http://127.0.0.1:${await listen(server)}`,
    OTEL_EXPORTER_OTLP_HEADERS: "Authorization=Bearer%20collector-key",
    OTEL_EXPORTER_OTLP_COMPRESSION: "gzip",
    OTEL_RESOURCE_ATTRIBUTES: "deployment.environment.name=test",
    OTEL_METRIC_EXPORT_INTERVAL: "10000",
  };
  self.read = async (signal) => JSON.parse(await run(`${process.env.CONSOLE_TOOLS}/python/bin/python`, [new URL("otlp.py", import.meta.url).pathname, signal, folder]));
  return self;
}
