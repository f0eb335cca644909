// The entry for Node.js: settings from files and variables, and a root certificate that only this client trusts.

import { readFileSync } from 'node:fs';

import { Client as PortableClient } from './client.js';
import { httpsFetch } from './node-fetch.js';
import { type ClientOptions as PortableOptions, checkOptions } from './settings.js';

export * from './index.js';

export interface ClientOptions extends PortableOptions {
  apiKeyFile?: string;
  /** The cluster's root certificate, in place of the roots of the system. It does not apply to the option `fetch`. */
  caFile?: string;
}

export class Client extends PortableClient {
  /** The defaults are the variables `CAXTON_SERVER`, `CAXTON_API_KEY` and `CAXTON_CA_FILE`. */
  constructor(options: ClientOptions = {}) {
    checkOptions(options, ['nodes', 'apiKey', 'apiKeyFile', 'caFile', 'timeout', 'fetch']);
    const { CAXTON_SERVER, CAXTON_API_KEY, CAXTON_CA_FILE } = process.env;
    const { nodes = CAXTON_SERVER, apiKey, apiKeyFile, caFile = CAXTON_CA_FILE, timeout, fetch } = options;
    if (apiKey !== undefined && apiKeyFile !== undefined)
      throw new TypeError('expected `apiKey` or `apiKeyFile`, not both');
    super({
      nodes,
      apiKey: apiKeyFile === undefined ? (apiKey ?? CAXTON_API_KEY) : readText(apiKeyFile),
      timeout,
      fetch: fetch ?? httpsFetch(caFile ? rootsIn(caFile) : undefined),
    });
  }
}

function rootsIn(path: string): string[] {
  const roots = readText(path).match(/-----BEGIN CERTIFICATE-----[\sA-Za-z0-9+/=]*-----END CERTIFICATE-----/g);
  if (!roots)
    throw new TypeError(`\`${path}\` contains no certificate in PEM; \`caxton console certificate\` prints one`);
  return roots;
}

/** PowerShell's `>` writes UTF-16, and Notepad can add a byte order mark. */
function readText(path: string): string {
  const data = readFileSync(path);
  const encodings: Record<string, string> = { fffe: 'utf-16le', feff: 'utf-16be' };
  return new TextDecoder(encodings[data.toString('hex', 0, 2)] ?? 'utf-8').decode(data);
}
