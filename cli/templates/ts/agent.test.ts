// Tests {{name}} without a node: npm test

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { decode } from 'caxton';
import { Node, message } from 'caxton/fake';

// After `caxton/fake`, which replaces `fetch` and `setTimeout` before a package can keep them.
import handle from './agent.ts';

test('request is answered and counted', async () => {
  const node = new Node();
  const [answer] = await node.deliver(handle, message('hello', 'request', { sender: 'acme/friend' }));
  assert.deepEqual([answer.performative, answer.text], ['inform', '{{name}} heard: hello']);
  await node.deliver(handle, message('again'));
  assert.equal(decode(node.kv.get('asked')), '2');
  assert.equal(node.log[0], 'info: request 1 from acme/friend');
});

test('other messages are not understood', async () => {
  const [answer] = await new Node().deliver(handle, message('hello', 'cfp'));
  assert.equal(answer.performative, 'not-understood');
});
