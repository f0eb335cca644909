// A small shop of agents, with a policy, operators and a dead letter.
import { until } from "./cluster.mjs";

export const ORDER = "ask stock reserve 2 lamps\nask billing ask ledger add invoices\nsend mailer add sent\nlog order accepted\nsay confirmed";
const POLICY = `@id("protect-ledger")
forbid (principal is Agent, action == Action::"send", resource == Agent::"shop/ledger")
unless { principal == Agent::"shop/billing" };
`;

export async function furnish(cluster) {
  const keys = { ada: await cluster.operator("ada", ["administrator"]), bob: await cluster.operator("bob", ["viewer"]) };
  const deploy = (name, program, more) => cluster.api("PUT", `/tenants/shop/agents/${name}`, { program: `demo:${program}`, ...more });
  // Generous, because the machine may be busy with other checks.
  const limits = { cpu: 2000, wall: 20000 };
  await deploy("stock", "echo");
  for (const name of ["orders", "billing", "ledger", "mailer"]) await deploy(name, "script", { limits });
  await deploy("billing", "script", { limits, environment: { CURRENCY: "EUR" } });
  await cluster.api("PUT", "/policies/shop", { text: POLICY }, { key: keys.ada });
  const order = await until("an order passes through all agents", async () => {
    const sent = await cluster.send("shop/orders", ORDER);
    return sent.answer?.content.endsWith("confirmed") && !sent.answer.content.includes("error") && sent;
  });
  return { keys, order };
}

// A durable message that fails until the mailer has the key `address`.
export async function deadLetter(cluster, content = "trap-unless address", to = "shop/mailer") {
  const { message } = await cluster.send(to, content, { delivery: "at-least-once", wait_ms: undefined });
  await until("the message is a dead letter", async () => (await cluster.get("/dead-letters")).items.some((one) => one.message === message));
  return message;
}
