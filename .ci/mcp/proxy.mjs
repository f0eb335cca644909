// Forwards HTTP to `caxton mcp serve --listen` and adds the bearer token, which the conformance suite cannot send. All
// other headers stay as they are, Host and Origin too. Prints its own URL.
//
//   node proxy.mjs KEY_FILE URL
import { readFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { pipeline } from "node:stream";

const key = readFileSync(process.argv[2], "utf8").trim();
const target = new URL(process.argv[3]);

const proxy = createServer({ requireHostHeader: false }, (incoming, outgoing) => {
  const headers = [...incoming.rawHeaders, "Authorization", `Bearer ${key}`];
  const { method, url: path } = incoming;
  const forwarded = request({ host: target.hostname, port: target.port, method, path, headers, agent: false }, (response) => {
    outgoing.writeHead(response.statusCode, response.rawHeaders).flushHeaders();
    pipeline(response, outgoing, () => {});
  });
  // No status of its own: the suite could take it for a refusal by Caxton.
  forwarded.on("error", () => outgoing.destroy());
  outgoing.on("close", () => forwarded.destroy());
  incoming.pipe(forwarded);
});
proxy.listen(0, "127.0.0.1", () => console.log(`http://127.0.0.1:${proxy.address().port}${target.pathname}`));
