// Starts a cluster in which only a node that does not lead has settings for backups, and runs the tests that break it.
import { launch } from "./browser.mjs";
import { Cluster, file, home } from "./cluster.mjs";
import { runParts } from "./tests/suite.mjs";

const backups = { CAXTON_BACKUP_TO: home, CAXTON_BACKUP_PASSPHRASE_FILE: file("passphrase", "a passphrase of the test") };
const cluster = await Cluster.start([{}, backups, {}]);
await runParts(["trust"], { cluster, browser: await launch(cluster) });
