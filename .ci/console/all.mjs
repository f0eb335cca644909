// Starts the cluster and its peers, and runs all tests on it, one after the other. The last ones kill nodes.
import { launch } from "./browser.mjs";
import { Cluster } from "./cluster.mjs";
import { alertReceiver, collector, identityProvider } from "./peers.mjs";
import { furnish } from "./sample.mjs";
import { runParts } from "./tests/suite.mjs";

const [provider, receiver, otlp] = await Promise.all([identityProvider(), alertReceiver(), collector()]);
const common = { ...provider.variables, ...receiver.variables, ...otlp.variables, CAXTON_CONSOLE_LOCKOUT_ATTEMPTS: "3" };
const cluster = await Cluster.start([common, common, { ...common, CAXTON_CONSOLE_IDLE_TIMEOUT: "20s" }]);
await provider.serve(cluster.nodes);
const browser = await launch(cluster, provider.ca);
const world = { cluster, browser, provider, receiver, otlp, ...(await furnish(cluster)) };

// It expires while other tests run.
world.oldLink = JSON.parse(await cluster.caxton("console open -o json"));

await runParts(process.env.PARTS?.split(",") ?? ["screens", "decisions", "denials", "sign-in", "api", "telemetry", "stress"], world);
