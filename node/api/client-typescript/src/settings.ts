// The nodes and the credential of a client.

const LOOPBACK = ['localhost', '127.0.0.1', '[::1]'];

export interface ClientOptions {
  /** The URLs of some or all nodes; in one text, separated by commas. */
  nodes?: string | readonly string[];
  apiKey?: string;
  /** The default of each call, in milliseconds: 60,000. */
  timeout?: number;
  /** Replaces the way in which requests are sent, for example through a proxy. */
  fetch?: (url: string, init: RequestInit) => Promise<Response>;
}

export function nodeUrls(nodes: ClientOptions['nodes'] = []): string[] {
  const texts = typeof nodes === 'string' ? nodes.split(/[\s,]+/).filter(Boolean) : nodes;
  if (texts.length === 0) throw new TypeError('no node: pass `nodes`, or in Node.js set CAXTON_SERVER');
  return [...new Set(texts.map((text, index) => nodeUrl(text, index + 1)))];
}

function nodeUrl(text: string, number: number): string {
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (!url || !/^https?:$/.test(url.protocol) || url.username || url.password || url.search || url.hash) {
    // SECURITY: the error does not quote the text, which can be a key in the wrong place, or contain a password.
    throw new TypeError(`node ${number}: expected a URL such as https://node-1.example:8443, without user or query`);
  }
  if (url.protocol === 'http:' && !LOOPBACK.includes(url.hostname)) {
    throw new TypeError(`node ${number}: http would send the API key unencrypted; use https`);
  }
  return url.origin + url.pathname.replace(/\/+$/, '');
}

/** The value of the header `Authorization`. */
export function authorization(apiKey = ''): string {
  const key = apiKey.trim();
  if (!key) throw new TypeError('no API key: pass `apiKey`; in Node.js also `apiKeyFile`, or set CAXTON_API_KEY');
  if (!/^[!-~]+$/.test(key))
    throw new TypeError('the API key contains spaces, line breaks or characters that are not ASCII');
  return `Bearer ${key}`;
}

/** Throws for a misspelt option, which would be ignored: without its `idempotencyKey`, a message is handled again. */
export function checkOptions(options: object, names: readonly string[]): void {
  const unknown = Object.keys(options).find((name) => !names.includes(name));
  if (unknown !== undefined) throw new TypeError(`unknown option \`${unknown}\`; expected one of ${names.join(', ')}`);
}
