// One HTTPS exchange with one node. It repeats nothing and follows no redirect.

import { ApiError, NoResponse } from './errors.js';
import type { Fields } from './records.js';
import type { ClientOptions } from './settings.js';

/** Of a response or an event: the largest content that a node can be configured for, 64 MiB, in base 64. */
export const BODY_CHARS_MAX = 96 << 20;

export interface Request {
  method: 'GET' | 'POST';
  /** With its query. */
  path: string;
  body?: Fields;
  headers?: Record<string, string>;
}

export class Transport {
  readonly #authorization: string;
  readonly #fetch: NonNullable<ClientOptions['fetch']>;

  constructor(authorization: string, send: ClientOptions['fetch'] = (url, init) => fetch(url, init)) {
    this.#authorization = authorization;
    this.#fetch = send;
  }

  /**
   * The text of a successful response, as it arrives. Throws the `ApiError` of any other response, and `NoResponse`, also
   * when the node is silent for `silenceMs`.
   */
  async *read(node: string, request: Request, silenceMs: number, signal?: AbortSignal): AsyncGenerator<string, void> {
    signal?.throwIfAborted();
    const connection = new AbortController();
    const close = (): void => connection.abort();
    signal?.addEventListener('abort', close);
    const guarded = async <Value>(operation: () => Promise<Value>): Promise<Value> => {
      const timer = setTimeout(close, silenceMs);
      try {
        return await operation();
      } catch (error) {
        signal?.throwIfAborted();
        if (error instanceof NoResponse) throw error;
        throw new NoResponse(`${node}: ${connection.signal.aborted ? 'timed out' : causeOf(error)}`);
      } finally {
        clearTimeout(timer);
      }
    };
    try {
      const response = await guarded(() => this.#send(node, request, connection.signal));
      const [reader, decoder] = [response.body?.getReader(), new TextDecoder()];
      const chunks = (async function* (): AsyncGenerator<string, void> {
        for (let chunk; reader && (chunk = (await guarded(() => reader.read())).value);) {
          yield decoder.decode(chunk, { stream: true });
        }
      })();
      if (!response.ok) throw problemOf(node, response, parseObject(await joined(node, chunks)));
      if (!isOfNode(response)) throw problemOf(node, response);
      yield* chunks;
    } finally {
      signal?.removeEventListener('abort', close);
      close();
    }
  }

  /** The JSON object of a successful response; an empty one if it has no body. */
  async document(node: string, request: Request, silenceMs: number, signal?: AbortSignal): Promise<Fields> {
    const text = await joined(node, this.read(node, request, silenceMs, signal));
    const found = text ? parseObject(text) : {};
    if (!found) throw new ApiError({ status: 200, detail: foreign(node, 200) });
    return found;
  }

  #send(node: string, { method, path, body, headers }: Request, signal: AbortSignal): Promise<Response> {
    return this.#fetch(node + path, {
      method,
      headers: { ...headers, ...(body && { 'content-type': 'application/json' }), authorization: this.#authorization },
      body: body && JSON.stringify(body),
      redirect: 'manual',
      signal,
    });
  }
}

export function parseObject(text: string): Fields | undefined {
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === 'object' && value !== null && !Array.isArray(value) ? value : undefined;
  } catch {
    return undefined;
  }
}

async function joined(node: string, chunks: AsyncIterable<string>): Promise<string> {
  let text = '';
  for await (const chunk of chunks) {
    text += chunk;
    if (text.length > BODY_CHARS_MAX)
      throw new NoResponse(`${node}: the response has more than ${BODY_CHARS_MAX} bytes`);
  }
  return text;
}

/** A proxy can answer with a page of its own, such as a login form. */
const isOfNode = ({ status, headers }: Response): boolean =>
  status === 204 || /^(application\/json|text\/event-stream)/.test(headers.get('content-type') ?? '');

const foreign = (node: string, status: number): string =>
  `${node} has responded with HTTP ${status}, and not as a Caxton node does`;

function problemOf(node: string, { status, headers }: Response, found?: Fields): ApiError {
  const seconds = /^\d+$/.exec(headers.get('retry-after') ?? '')?.[0] ?? 0;
  return new ApiError({ detail: foreign(node, status), ...(found?.code && found), status }, Number(seconds) * 1000);
}

/** `fetch` reports every failure as `fetch failed`, with the reason in its cause. */
function causeOf(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  return error.cause instanceof Error ? error.cause.message : error.message;
}
