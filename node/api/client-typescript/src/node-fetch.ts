// The part of `fetch` that the client uses, on `node:https`. The global one takes no root certificate, waits at most
// 300 s for a response, and does not say whether a failed request has left.

import http from 'node:http';
import https from 'node:https';
import type { Socket } from 'node:net';
import { Readable } from 'node:stream';
import { type TLSSocket, createSecureContext } from 'node:tls';

import { NoResponse } from './errors.js';
import type { ClientOptions } from './settings.js';

/** A machine that is off does not refuse connections, and the next node should be tried soon. */
const CONNECT_MS_MAX = 3000;

/** An idle connection is closed after this time, before a node or a proxy does it under a new request. */
const IDLE_MS_MAX = 5000;

export function httpsFetch(roots?: string[]): NonNullable<ClientOptions['fetch']> {
  const pooling = { keepAlive: true, timeout: IDLE_MS_MAX };
  const secure = new https.Agent({ ...pooling, secureContext: createSecureContext({ ca: roots }) });
  const plain = new http.Agent(pooling);
  return (url, { method, headers, body, signal }) =>
    new Promise((resolve, reject) => {
      const isSecure = url.startsWith('https:');
      const request = (isSecure ? https : http).request(url, {
        method,
        headers: headers as Record<string, string>,
        agent: isSecure ? secure : plain,
      });
      // Not the option `signal`, which would also destroy a connection that has returned to the pool.
      let response: http.IncomingMessage | undefined;
      signal?.addEventListener('abort', () => {
        if (!response?.readableEnded) (response ?? request).destroy(new Error('timed out'));
      });
      let isConnected = false;
      const timer = setTimeout(() => request.destroy(new Error('no connection in time')), CONNECT_MS_MAX);
      const connected = (): void => {
        isConnected = true;
        clearTimeout(timer);
      };
      request.on('socket', (socket: Socket) => {
        if (request.reusedSocket) return connected();
        socket.once(isSecure ? 'secureConnect' : 'connect', connected);
        // A node refuses a large body before it has arrived. The write then fails after its request has ended.
        socket.on('error', () => {});
      });
      request.on('error', (error: NodeJS.ErrnoException) => {
        clearTimeout(timer);
        const isUntrusted = !isConnected && Boolean((request.socket as TLSSocket | null)?.authorizationError);
        const hint = isUntrusted ? "; pass the cluster's root as `caFile`: caxton console certificate" : '';
        const text = `${new URL(url).origin}: ${error.message || error.code}${hint}`;
        reject(new NoResponse(text, { mayHaveArrived: isConnected, isUntrusted }));
      });
      request.on('response', (received) => {
        response = received;
        try {
          resolve(responseOf(received));
        } catch (error) {
          reject(error);
        }
      });
      request.end(body as string | undefined);
    });
}

/** Throws for a status that HTTP does not have. */
function responseOf(received: http.IncomingMessage): Response {
  const { statusCode: status = 0, headers } = received;
  const { 'content-type': type = '', 'retry-after': pause = '' } = headers;
  const init = { status, headers: { 'content-type': type, 'retry-after': pause } };
  if (![204, 205, 304].includes(status)) return new Response(Readable.toWeb(received) as ReadableStream, init);
  received.resume();
  return new Response(null, init);
}
