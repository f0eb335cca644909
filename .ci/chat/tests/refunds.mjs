// Preloaded into the example's server: appends a byte to the file `refunds` for each refund.
import { subscribe } from "node:diagnostics_channel";
import fs from "node:fs";

fs.writeFileSync("refunds", "");
subscribe("http.server.request.start", ({ request }) => request.url === "/refund" && fs.appendFileSync("refunds", "x"));
