import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Node, message } from 'caxton/fake';

import handle from './agent.ts';

test('client of OpenAI reaches the fake node', async () => {
  const node = new Node();
  node.setSecret('key', 'example-key', { hosts: ['model.invalid'] });
  node.onFetch(
    'https://model.invalid/v1/*',
    { status: 429 },
    { json: { choices: [{ message: { content: 'scripted' } }] } },
  );
  const [answer] = await node.deliver(handle, message('openai https://model.invalid hi'));
  assert.deepEqual([answer.text, node.fetched.length], ['scripted', 2]);
});
