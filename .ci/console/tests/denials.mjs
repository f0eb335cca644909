// Repeated denials. The audit log reports their number a minute later, for which `telemetry.mjs` waits.
import assert from "node:assert/strict";

export default async function (test, { cluster }) {
  await test("an operator without roles is denied again and again", async () => {
    const key = await cluster.operator("mallory", []);
    for (let attempt = 0; attempt < 12; attempt++) assert.equal((await cluster.request("GET", "/api/v1/audit/events", { key })).status, 403);
  });
}
