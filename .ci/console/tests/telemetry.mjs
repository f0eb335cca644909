// What leaves a node for other systems: alerts, OTLP, and the metrics that dashboards and rules read.
import assert from "node:assert/strict";
import fs from "node:fs";

import { shows, signIn } from "../browser.mjs";
import { file, run, until } from "../cluster.mjs";

const config = (path) => fs.readFileSync(new URL(`../../../config/${path}`, import.meta.url), "utf8");
const hex = (id) => Buffer.from(id ?? "", "base64").toString("hex");

export default async function (test, { cluster, browser, receiver, otlp, order }) {
  await test("security rules raise alerts, which reach the webhook, the audit log and the console", async () => {
    const key = await cluster.operator("oscar", ["viewer"]);
    const { credential } = await cluster.get("/whoami", { key });
    await cluster.api("POST", "/revocations", { key: "oscar-laptop" });
    // Further failures from this network are only counted, but not that of a revoked key.
    for (const used of ["cxk1_unknown", key]) assert.equal((await cluster.request("GET", "/api/v1/whoami", { key: used })).status, 401);
    const delivered = (rule, subject, text) =>
      until(`the alert ${rule}`, () => receiver.events.find((event) => event.type === `caxton.alert.${rule}` && event.subject.match(subject) && event.data.text.match(text)));
    await delivered("privilege-change", "operator:", /has set the access of operator:oscar: roles \S+; groups none, epoch \d+$/);
    for (const identity of ["sub=first", "sub=second"]) await cluster.api("PUT", "/operators/olga", { identities: [identity] });
    await delivered("privilege-change", "operator:", /operator:olga: identities added: sub=second; identities deleted: sub=first; roles/);
    await delivered("repeated-denials", "operator:mallory", "denied 12 times");
    const { specversion, source, data, id, sequence } = await delivered("revoked-credential", credential, /the API key was revoked, key:\S+ of operator:oscar/);
    assert.deepEqual([specversion, source, data.severity, data.address], ["1.0", cluster.node.spiffe_id, "high", "127.0.0.1"]);
    const { event } = await cluster.get(`/nodes/${data.node}/audit/proofs/${sequence}`);
    assert.deepEqual([event.event_type, event.leaf], ["administration.alert_raised", id]);
    assert.deepEqual(receiver.events.find((one) => one.id === receiver.refused.id), receiver.refused, "a refused alert is sent again");
    assert.match((await cluster.request("GET", "/metrics")).text, /^caxton_last_alert_timestamp_seconds\{rule="revoked-credential"\} \d{10}$/m);
    const page = await signIn(browser, cluster);
    await shows(page, ".findings li", `Security alert`);
    await page.goto("/console/alerts");
    await shows(page, "#alerts tr", /repeated-denials\s*operator:mallory/);
  });

  await test("each message of a trace is one span, below that of its cause", async () => {
    const { messages } = await cluster.get(`/traces/${order.trace}`);
    const spans = await until("all spans arrive", async () => {
      const own = (await otlp.read("traces")).filter((span) => hex(span.traceId) === order.trace);
      return own.length >= messages.length && own;
    });
    const spanOf = (message) => spans.find((span) => span.attributes["messaging.message.id"] === message);
    assert.equal(spans.length, messages.length);
    for (const { message, cause, receiver: name, rule } of messages) {
      const span = spanOf(message);
      assert.deepEqual([span.name, span.parentSpanId, span.attributes["caxton.rule"] ?? ""], [`process ${name}`, spanOf(cause)?.spanId, rule]);
      assert.ok(BigInt(span.endTimeUnixNano) >= BigInt(span.startTimeUnixNano) && Date.now() - span.startTimeUnixNano / 1e6 < 3600000);
      assert.deepEqual([span.resource["service.name"], span.resource["deployment.environment.name"]], ["caxton", "test"]);
    }
    const logs = await otlp.read("logs");
    const line = logs.find((record) => record.body.stringValue === "order accepted" && hex(record.traceId) === order.trace);
    assert.deepEqual([line.attributes["caxton.agent"], line.spanId], ["shop/orders", spanOf(order.message).spanId]);
    assert.ok(logs.some((record) => record.body.stringValue === "security alert" && record.attributes.rule === "privilege-change"));
    assert.ok(!JSON.stringify(logs).includes("collector-key") && !JSON.stringify(logs).includes(cluster.key));
  });

  await test("metrics are exported, and dashboards and alert rules use only existing ones", async () => {
    const { text } = await cluster.request("GET", "/metrics");
    const exported = new Map((await otlp.read("metrics")).filter(({ resource }) => resource["service.instance.id"] === cluster.node.name).map((one) => [one.name, one]));
    otlp.isKeeping = false;
    const families = [...text.matchAll(/^# TYPE (\S+) (\S+)/gm)];
    for (const [, name, type] of families.filter(([, name]) => exported.has(name))) {
      assert.ok(exported.get(name)[{ counter: "sum" }[type] ?? type].dataPoints.length > 0, name);
    }
    assert.ok(exported.size > 35 && exported.get("caxton_messages_accepted").sum.dataPoints[0].asDouble > 0);
    for (const { count, bucketCounts, explicitBounds } of exported.get("caxton_http_request_duration_seconds").histogram.dataPoints) {
      assert.deepEqual([bucketCounts.reduce((sum, one) => sum + Number(one), 0), bucketCounts.length], [Number(count), explicitBounds.length + 1]);
    }

    const queries = ["cluster", "security"].flatMap((name) => JSON.parse(config(`grafana/${name}.json`)).panels).flatMap((panel) => panel.targets ?? []);
    const rules = queries.map(({ expr }, at) => ({ record: `panel${at}`, expr: expr.replace(/\$__\w+/g, "5m") }));
    await run(`${process.env.CONSOLE_TOOLS}/usr/bin/promtool`, ["check", "rules", file("panels.yaml", JSON.stringify({ groups: [{ name: "panels", rules }] }))]);
    const known = families.flatMap(([, name, type]) => name + ({ counter: "_total", histogram: "_bucket" }[type] ?? ""));
    // A metric with labels appears with its first value.
    const late = ["caxton_external_calls_total", "caxton_mesh_refused_total", "caxton_gateway_refused_total"];
    // These need scheduled backups, as the cluster of `manual_lists_the_metrics_of_a_node` has them.
    late.push("caxton_backup_age_seconds", "caxton_backup_age_max_seconds");
    const used = (JSON.stringify(queries) + config("prometheus/alerts.yaml")).match(/\b(caxton|process)_\w+/g);
    assert.deepEqual(used.filter((name) => !known.includes(name) && !late.includes(name)), []);
    for (const [, words] of config("prometheus/alerts.yaml").matchAll(/command: caxton (.*)/g)) await cluster.caxton(`${words} --help`);
  });
}
