import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';

import * as integers from '../src/engine/integers.js';

test('each u64 of the contract is converted', () => {
  const contract = readFileSync(new URL('../../wit/agent.wit', import.meta.url), 'utf8');
  const names = contract.matchAll(/^ *([a-z-]+)(?:: |\()(?:option<)?u64/gm).map(([, name]) => name);
  const out = ['reply-by', 'expires-in-ms', 'max-message-bytes', 'after-ms', 'at-ms', 'timeout-ms'];
  assert.deepEqual(new Set(names), new Set([...out, 'due-ms', 'input-tokens', 'output-tokens']));
  assert.equal(contract.match(/\b[su]64\b/g).length, 10);

  assert.deepEqual(integers.messageOut({ replyBy: 5 }), { replyBy: 5n });
  assert.deepEqual(integers.dueOut({ tag: 'at-ms', val: 2 ** 53 - 1 }), { tag: 'at-ms', val: 2n ** 53n - 1n });
  assert.deepEqual(integers.requestOut({ url: 'a', timeoutMs: 0 }), { url: 'a', timeoutMs: 0n });
  assert.deepEqual(integers.limitsOut({ expiresInMs: 1 }), { expiresInMs: 1n, maxMessageBytes: undefined });
  assert.deepEqual(integers.timerIn({ dueMs: 7n }), { dueMs: 7 });
  assert.deepEqual(integers.eventIn({ tag: 'reply', val: { replyBy: 7n } }).val, { replyBy: 7 });
  assert.deepEqual(integers.messageIn({ replyBy: null }), { replyBy: null });
  for (const tag of ['completion', 'done']) {
    const { val } = integers.eventIn({ tag, val: { inputTokens: 1n, outputTokens: 2n } });
    assert.deepEqual(val, { inputTokens: 1, outputTokens: 2 });
  }
});

test('limit that is no count is refused', () => {
  for (const maxMessageBytes of [-1, 1.5, NaN]) assert.throws(() => integers.limitsOut({ maxMessageBytes }), RangeError);
});
