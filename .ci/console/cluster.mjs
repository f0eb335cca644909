// Real nodes on loopback, their command line and their API.
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import https from "node:https";
import { createRequire } from "node:module";
import os from "node:os";
import { setTimeout as pause } from "node:timers/promises";
import { pathToFileURL } from "node:url";

// How long a test waits for a condition; the machine may be busy with other checks.
export const WAIT_S = Number(process.env.WAIT_S ?? 120);
export const home = fs.mkdtempSync(`${os.tmpdir()}/caxton-console-`);
const processes = [];
process.on("exit", () => {
  processes.forEach((child) => child.kill("SIGKILL"));
  fs.rmSync(home, { recursive: true, force: true, maxRetries: 20 });
});
["SIGINT", "SIGTERM"].forEach((signal) => process.on(signal, () => process.exit(1)));

export const locate = createRequire(`${process.env.CONSOLE_TOOLS}/`).resolve;
export const library = (name) => import(pathToFileURL(locate(name))).then((module) => module.default ?? module);
// The tests deploy through the API, without signatures.
const environment = { HOME: home, PATH: "/usr/bin:/bin", CAXTON_SECURITY_REQUIRE_SIGNED_DEPLOYMENT: "false" };

// Polls until `condition` returns something true, and returns that.
export async function until(what, condition, seconds = WAIT_S) {
  for (const end = Date.now() + seconds * 1000; Date.now() < end; await pause(200)) {
    const result = await condition();
    if (result) return result;
  }
  throw new Error(`timed out: ${what}`);
}

// A file that only its owner can read.
export function file(name, content) {
  fs.writeFileSync(`${home}/${name}`, content, { mode: 0o600 });
  return `${home}/${name}`;
}

// The standard output of a program; the error of one that fails has `code`, `stdout` and `stderr`.
export function run(program, words, more = {}) {
  return new Promise((resolve, reject) => {
    execFile(program, words, { cwd: home, env: { ...environment, ...more }, maxBuffer: 2 ** 28 }, (error, stdout, stderr) =>
      error ? reject(Object.assign(error, { stdout, stderr })) : resolve(stdout.trim()),
    ).stdin.end();
  });
}

export class Cluster {
  nodes = [];

  // `settings` has the variables of each node.
  static async start(settings) {
    const cluster = new Cluster();
    for (const variables of settings) await cluster.add(variables);
    const [first] = cluster.nodes;
    cluster.ca = fs.readFileSync(first.ca_file);
    cluster.agent = new https.Agent({ ca: cluster.ca, keepAlive: true, timeout: 4000 });
    const founder = (...words) => run(process.env.CAXTON_BINARY, [...words, "--context", first.context]);
    await founder("cluster", "status", "--wait", "healthy", "--timeout", "3m");
    cluster.key = await founder("apikey", "create", "console-tests", "-q");
    // Not the founder: every node serves the whole cluster.
    cluster.node = cluster.nodes[1];
    return cluster;
  }

  async add(variables) {
    const name = `node-${this.nodes.length + 1}`;
    const words = ["node", "start", "--name", name, "--listen", "127.0.0.1:0", "--mesh-listen", "127.0.0.1:0"];
    words.push("--remote-listen", "127.0.0.1:0", "--output", "ndjson", ...(this.nodes.length ? ["--join", this.nodes[0].mesh_address] : []));
    const [out, log] = ["json", "log"].map((kind) => `${home}/${name}.${kind}`);
    const stdio = ["ignore", fs.openSync(out, "w"), fs.openSync(log, "w")];
    const child = spawn(process.env.CAXTON_BINARY, words, { env: { ...environment, ...variables }, stdio });
    processes.push(child);
    child.unref();
    const line = await until(`${name} is ready`, () => {
      if (child.exitCode !== null) throw new Error(fs.readFileSync(log, "utf8"));
      return fs.readFileSync(out, "utf8").match(/.+\n/)?.[0];
    });
    const kill = () => (child.ref(), child.kill("SIGKILL"), once(child, "exit"));
    this.nodes.push({ ...JSON.parse(line), name, kill, log: () => fs.readFileSync(log, "utf8") });
  }

  variables({ key = this.key, node = this.node } = {}) {
    return { CAXTON_API_KEY: key, CAXTON_SERVER: node.api_url, CAXTON_CA_FILE: this.nodes[0].ca_file };
  }

  caxton(words, options) {
    return run(process.env.CAXTON_BINARY, Array.isArray(words) ? words : words.split(" "), { ...this.variables(options), ...options?.more });
  }

  // A process that ends with the tests.
  background(words) {
    const child = spawn(process.env.CAXTON_BINARY, words, { env: environment, stdio: "ignore" });
    processes.push(child);
    child.unref();
    return child;
  }

  // The response, before its body is read.
  open(method, path, { body, key = this.key, node = this.node, headers = {}, ...tls } = {}) {
    const own = { ...(key && { authorization: `Bearer ${key}` }), ...(body && { "content-type": "application/json" }), ...headers };
    return new Promise((resolve, reject) => {
      const options = { method, headers: own, ...(tls.cert ? { ca: this.ca, cert: tls.cert, key: tls.privateKey } : { agent: this.agent }) };
      https.request(node.api_url.replace(/\/$/, "") + path, options, resolve).on("error", reject).end(typeof body === "object" ? JSON.stringify(body) : body);
    });
  }

  async request(method, path, options) {
    const response = await this.open(method, path, options);
    return { status: response.statusCode, headers: response.headers, text: Buffer.concat(await response.toArray()).toString() };
  }

  async api(method, path, body, options) {
    const { status, text } = await this.request(method, `/api/v1${path}`, { body, ...options });
    if (status >= 300) throw Object.assign(new Error(`${method} ${path}: ${text}`), { status });
    return text && JSON.parse(text);
  }

  get(path, options) {
    return this.api("GET", path, undefined, options);
  }

  send(to, content, more) {
    return this.api("POST", "/messages", { to, content, performative: "request", wait_ms: 60000, ...more });
  }

  // A new operator's API key, once all nodes know it.
  async operator(name, roles, more) {
    await this.api("PUT", `/operators/${name}`, { roles, ...more });
    return (await this.api("POST", "/api-keys", { name: `${name}-laptop`, operator: name })).key;
  }
}
