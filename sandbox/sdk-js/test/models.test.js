// Tools, models and streamed parts on the fake node.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Denied, Failed, Invalid, ModelError } from 'caxton';
import { callTool, complete, embed, runToolCall, sendPart, stream, toolTurn, tools } from 'caxton';
import { Node, message } from 'caxton/fake';

const SCHEMA = { type: 'object', required: ['item'] };

/** A node with the tool `shop/price`. */
function shop() {
  const node = new Node();
  /** @param {{ item: string }} values */
  const price = ({ item }) => (item === 'pen' ? { structured: { cents: 120 } } : { text: 'sold out', isError: true });
  node.onTool('shop/price', price, { description: 'The price of an item', inputSchema: SCHEMA });
  return node;
}

/** @param {import('caxton').Message} received */
function assistant(received) {
  /** @type {import('caxton').Turn[]} */
  const turns = [{ role: 'user', text: received.text }];
  for (;;) {
    const completion = complete('chat', turns, { system: 'Be brief.', tools: tools() });
    if (completion.toolCalls.length === 0) return received.reply('inform', completion.text);
    turns.push(completion.turn, ...completion.toolCalls.map(runToolCall));
  }
}

test('tools are listed by name with parsed schemas', () => {
  const node = shop();
  node.onTool('clock/now', 'noon');
  node.deliver(() => {
    assert.deepEqual(tools(), [
      { name: 'clock/now', description: '', inputSchema: { type: 'object' } },
      { name: 'shop/price', description: 'The price of an item', inputSchema: SCHEMA },
    ]);
  }, message());
});

test('result of a tool joins its text blocks', () => {
  const node = shop();
  const content = [{ type: 'text', text: 'a' }, { type: 'image' }, { type: 'text', text: 'b' }];
  node.onTool('files/read', { content });
  node.deliver(() => {
    assert.deepEqual(callTool('files/read'), { text: 'a\nb', content, structured: undefined, isError: false });
    assert.deepEqual(callTool('shop/price', { item: 'pen' }).structured, { cents: 120 });
    assert.equal(callTool('shop/price', '{"item":"ink"}').isError, true);
  }, message());
  assert.deepEqual(
    node.calledTools.map((call) => call.arguments),
    [{}, { item: 'pen' }, { item: 'ink' }],
  );
});

test('unknown tools are denied, and wrong arguments are invalid', () => {
  shop().deliver(() => {
    assert.throws(() => callTool('shop/buy'), Denied);
    for (const values of [{}, '{"item"', '[]', 'null']) assert.throws(() => callTool('shop/price', values), Invalid);
  }, message());
});

test('prompt has the system turn first, and its completion counts words', () => {
  const node = new Node();
  node.onPrompt('chat', ({ turns }) => `You said ${turns[1].text}`);
  node.deliver(() => {
    const options = { system: 'Be brief.', tools: [{ name: 'own' }], maxTokens: 9, temperature: 0 };
    const { text, stopReason, inputTokens, outputTokens } = complete('chat', 'hi\ud83d', options);
    assert.deepEqual([text, stopReason, inputTokens, outputTokens], ['You said hi\ufffd', 'end', 3, 3]);
    assert.throws(() => complete('other', 'hi'), { name: 'ModelError', kind: 'denied' });
  }, message());
  const [{ turns, tools, maxTokens, temperature }, denied] = node.prompted;
  assert.deepEqual([turns.map(({ role }) => role), maxTokens, temperature], [['system', 'user'], 9, 0]);
  assert.deepEqual([tools[0].inputSchema, denied.model], [{ type: 'object' }, 'other']);
});

test('model receives the results of its calls, and the errors that it can correct', () => {
  const node = shop();
  const toolCalls = [
    { name: 'shop/price', arguments: { item: 'pen' } },
    { name: 'shop/price', arguments: { item: 'ink' } },
    { name: 'shop/price', arguments: '{"it' },
    { name: 'shop/buy' },
  ];
  node.onPrompt('chat', { toolCalls }, '1.20');
  assert.equal(node.deliver(assistant, message('A pen?'))[0].text, '1.20');
  const [first, { turns }] = node.prompted;
  assert.deepEqual([first.turns.length, turns[2].role], [2, 'assistant']);
  assert.deepEqual(
    turns.slice(3).map(({ toolCallId, text }) => `${toolCallId} ${text.split(' is not')[0]}`),
    [
      'call_1 {"cents":120}',
      'call_2 error: sold out',
      'call_3 error: arguments: expected a JSON object',
      'call_4 error: tool `shop/buy`',
    ],
  );
});

test('tool that may have run is not left to the model', () => {
  const node = new Node();
  node.onTool('bank/pay', new Failed('connection lost'));
  node.onPrompt('chat', { toolCalls: [{ name: 'bank/pay' }] });
  assert.throws(() => node.deliver(assistant, message()), /connection lost/);
  assert.equal(node.calledTools.length, 1);
});

test('stored turns continue a conversation if each call has its result', () => {
  const node = new Node();
  node.onPrompt('chat', { toolCalls: [{ name: 'own' }] }, 'done');
  node.deliver(() => {
    const { turn, toolCalls, stopReason } = complete('chat', 'go');
    const result = toolTurn(toolCalls[0], 'ok');
    for (const turns of [[], [turn], [result], [turn, result, result]]) {
      assert.throws(() => complete('chat', turns), { kind: 'invalid' });
    }
    const stored = JSON.parse(JSON.stringify([turn, result]));
    assert.deepEqual([stopReason, complete('chat', stored).text], ['tool-calls', 'done']);
  }, message());
});

test('wrong prompts are refused before the node sees them', () => {
  const node = new Node();
  /** @type {[any, any, RegExp][]} */
  const cases = [
    [1, {}, /prompt: expected an array/],
    [['hi'], {}, /prompt: expected objects/],
    [[{ role: 'human', text: '' }], {}, /unknown role `human`/],
    [[{ role: 'user', content: '' }], {}, /unknown turn field `content`/],
    ['', { system: 1 }, /`system` turn: expected a string/],
    ['', { max_tokens: 1 }, /unknown option/],
    ['', { maxTokens: 2 ** 32 }, /maxTokens/],
    ['', { temperature: NaN }, /temperature/],
    ['', { tools: [{}] }, /name of a tool/],
  ];
  for (const [prompt, options, error] of cases) {
    assert.throws(() => node.deliver(() => void complete('chat', prompt, options), message()), error);
  }
  assert.deepEqual(node.prompted, []);
});

test('stream gives its pieces and then its completion', () => {
  const node = new Node();
  node.onPrompt('chat', 'one two', { pieces: ['', 'a'], stopReason: 'length' });
  node.deliver(() => {
    const [words, cut] = [stream('chat', ''), stream('chat', '')];
    assert.throws(() => words.completion, /read all of its pieces/);
    assert.deepEqual([...cut, ...words], ['', 'a', 'one ', 'two']);
    assert.deepEqual([words.completion.turn.text, cut.completion.stopReason], ['one two', 'length']);
  }, message());
});

test('streams are closed when they are abandoned, so that more than 16 can start', () => {
  const node = new Node();
  node.onPrompt('chat', 'one two');
  node.deliver(() => {
    for (let n = 0; n < 17; n++) {
      for (const _ of stream('chat', '')) break;
      stream('chat', '').close();
    }
    for (let n = 0; n < 16; n++) stream('chat', '');
    assert.throws(() => stream('chat', ''), { kind: 'quota' });
  }, message());
  assert.equal(node.prompted.length, 50);
});

test('stream cannot be read in a later reaction', () => {
  const node = new Node();
  node.onPrompt('chat', 'one two');
  /** @type {import('caxton').Stream} */
  let kept;
  node.deliver(() => void (kept = stream('chat', '')), message());
  assert.throws(() => node.deliver(() => void [...kept], message()), /ended with the reaction/);
});

test('parts reach only an operator, and stand if the stream fails', () => {
  const node = new Node();
  node.onPrompt('chat', { pieces: ['a', 'b', new ModelError('busy', 'overloaded'), 'c'] });
  const relay = () => {
    for (const text of stream('chat', '')) sendPart(text, { contentType: 'text/markdown' });
  };
  for (const sender of ['acme/tester', 'operator:ada']) {
    assert.throws(
      () => node.deliver(relay, message('', 'request', { sender })),
      (error) => error instanceof Failed && error.message === 'busy: overloaded',
    );
  }
  assert.deepEqual(
    node.sentParts.map(({ receiver, contentType, text }) => `${receiver} ${contentType} ${text}`),
    ['operator:ada text/markdown a', 'operator:ada text/markdown b'],
  );
  assert.throws(() => node.deliver(() => void complete('chat', ''), message()), { kind: 'busy' });
  assert.throws(() => node.deliver(() => sendPart('', { contentType: 'text' }), message()), Invalid);
});

test('prompt has its images, choice and schema, and a URL of an image is refused', () => {
  const [node, images] = [new Node(), ['data:image/png;base64,AA==']];
  node.onPrompt('chat', '{}');
  node.deliver(() => {
    complete('chat', [{ role: 'user', text: 'a', images }], { system: 's', toolChoice: 'none', schema: SCHEMA });
    const linked = () => complete('chat', [{ role: 'user', text: 'a', images: ['https://example.test/a.png'] }]);
    assert.throws(linked, { kind: 'invalid' });
    for (const options of [{ toolChoice: 'required' }, { toolChoice: 'a/b' }, { schema: [1] }]) {
      assert.throws(() => complete('chat', 'a', options), { kind: 'invalid' });
    }
  }, message());
  const [{ turns, toolChoice, schema }] = node.prompted;
  assert.deepEqual([turns[1].images, toolChoice, schema], [images, 'none', SCHEMA]);
});

test('each text gets its vector', () => {
  const node = new Node();
  node.onEmbed('small', (text) => [text.length, 0.5]);
  node.deliver(() => {
    assert.deepEqual(embed('small', ['a', 'bc']).flat(), [1, 0.5, 2, 0.5]);
    assert.throws(() => embed('other', ['a']), { kind: 'denied' });
    assert.throws(() => embed('small', []), { kind: 'invalid' });
    assert.deepEqual(embed('small', ['a'], { dimensions: 1 }), [[1]]);
  }, message());
});
