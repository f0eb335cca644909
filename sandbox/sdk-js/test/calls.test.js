// Calls on the fake node: replies, errors, and repeated reactions.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { CallError, Denied, Failed, Invalid, Outgoing, ask, kv, send } from 'caxton';
import { Diverged, Node, message } from 'caxton/fake';

/** @typedef {import('caxton').Message} Message */

const durable = (text = '') => message(text, 'request', { id: `msg_${text}`, delivery: 'at-least-once' });
const askedOf = (/** @type {Node} */ node) => node.asked.map(({ receiver, text }) => `${receiver} ${text}`);

/** The result of a call, as text. @param {Node} node @param {() => Message} call */
function resultOf(node, call) {
  const program = (/** @type {Message} */ received) => {
    try {
      const reply = call();
      return received.reply('inform', `${reply.performative} ${reply.text}`);
    } catch (error) {
      if (!(error instanceof CallError)) throw error;
      return received.reply('inform', error.kind);
    }
  };
  return node.deliver(program, message())[0].text;
}

test('reply is the first answer that is not agree', () => {
  const responders = /** @type {[import('caxton/fake').Responder, string][]} */ ([
    ['12', 'inform 12'],
    ['', 'inform '],
    [(request) => `${request.sender} ${request.text}`, 'inform acme/agent pen'],
    [(request) => [request.part('1'), request.reply('agree'), request.reply('refuse', 'no')], 'refuse no'],
    [(request) => [new Outgoing('inform', 'audit'), request.reply('agree')], 'no-reply'],
    [new CallError('busy', 'full'), 'busy'],
    [
      () => {
        throw new CallError('trap');
      },
      'trap',
    ],
    [
      () => {
        throw new Invalid('no item');
      },
      'agent-error',
    ],
  ]);
  const node = new Node();
  for (const [responder, expected] of responders) {
    node.onAsk('acme/stock', responder);
    assert.equal(
      resultOf(node, () => ask('stock', 'pen')),
      expected,
    );
  }
});

test('whole message is asked with its fields', () => {
  const node = new Node();
  node.onAsk('stock', (request) => `${request.performative} ${request.contentType} ${request.delivery}`);
  const query = new Outgoing('query', 'stock', '', { contentType: 'a/b', delivery: 'at-least-once', replyWithin: 5 });
  assert.equal(
    resultOf(node, () => ask(query)),
    'inform query a/b at-least-once',
  );
  assert.equal(node.asked[0].replyBy, 5);
  assert.throws(() => resultOf(node, () => Reflect.apply(ask, undefined, [query, 'more'])), /only an `Outgoing`/);
});

test('refused request is a call error and is not sent', () => {
  const rule = (/** @type {import('caxton/fake').Call} */ { receiver }) => {
    if (receiver === 'vault') throw new Denied('send acme/vault');
  };
  const node = new Node({ rule });
  const kinds = ['agent', 'node', 'operator:ann', 'topic:orders', 'Stock', 'vault'].map((receiver) =>
    resultOf(node, () => ask(receiver)),
  );
  assert.deepEqual(kinds, ['cycle', 'invalid', 'invalid', 'invalid', 'invalid', 'denied']);
  assert.equal(
    resultOf(node, () => ask('stock', new Uint8Array((256 << 10) + 1))),
    'quota',
  );
  assert.equal(
    resultOf(node, () => ask('stock', '', { replyWithin: 0 })),
    'quota',
  );
  assert.deepEqual(node.asked, []);
});

test('requests and messages share the limit of a reaction', () => {
  const node = new Node();
  node.onAsk('stock', 'ok');
  const floods = () => {
    send(new Outgoing('inform', 'audit'));
    for (;;) ask('stock');
  };
  assert.throws(() => node.deliver(floods, message()), { kind: 'quota' });
  assert.equal(node.asked.length, 99);
});

test('uncaught call error fails the reaction, and its requests stand', () => {
  const node = new Node({ journal: false });
  node.onAsk('stock', 'ok');
  const orders = () => {
    kv.set('order', ask('stock', 'reserve').text);
    ask('bank', 'charge');
  };
  const text = 'unknown-receiver: unknown agent `acme/bank`';
  assert.throws(
    () => node.deliver(orders, durable()),
    (error) => error instanceof Failed && error.message === text,
  );
  assert.deepEqual([askedOf(node), node.keys(), node.log], [['stock reserve', 'bank charge'], [], []]);
  assert.throws(() => node.redeliver(orders), /no message to repeat/);
});

test('message is durable unless it is a query', () => {
  const delivered = [message(), message('', 'inform'), message('', 'query')];
  assert.deepEqual(
    delivered.map(({ delivery }) => delivery),
    ['at-least-once', 'at-least-once', 'at-most-once'],
  );
});

test('error of a run, or for a client, makes a dead letter', () => {
  const fails = () => {
    throw new Failed();
  };
  for (const { node, sender } of [
    { node: new Node(), sender: 'acme/tester' },
    { node: new Node({ journal: false }), sender: 'operator:admin' },
  ]) {
    assert.throws(() => node.deliver(fails, message('pen', 'request', { sender })), Failed);
    assert.equal(node.redeliver((received) => received.reply('inform', received.text))[0].text, 'pen');
  }
});

test('agent on another fake node keeps its changes, and cannot ask back', () => {
  const [shop, stock] = [new Node(), new Node()];
  const reserves = (/** @type {Message} */ request) => {
    kv.set('reserved', request.text);
    return request.reply('inform', request.text === 'back' ? ask(request.sender).text : 'ok');
  };
  shop.onAsk('stock', (request) => stock.deliver(reserves, request));
  const orders = () => {
    ask('stock', 'pen');
    ask('stock', 'back');
  };
  const error = { kind: 'agent-error', reason: 'cycle: acme/agent → acme/stock → acme/agent' };
  assert.throws(() => shop.deliver(orders, message()), error);
  assert.deepEqual([shop.keys(), stock.keys()], [[], ['reserved']]);
});

test('chain has at most 16 waiting agents', () => {
  let depth = 0;
  /** @param {Message} request @returns {Outgoing[]} */
  const forward = (request) => {
    const [node, next] = [new Node(), `agent-${++depth}`];
    node.onAsk(next, forward);
    return node.deliver(() => void ask(next), request);
  };
  assert.throws(() => forward(message()), /too-deep/);
  assert.equal(depth, 17);
});

/** A node whose agent made three durable calls for a durable message, and then crashed. */
function crashed() {
  const node = new Node();
  let count = 0;
  node.onAsk('stock', () => String(++count));
  const crashes = () => {
    ask('stock', 'pen');
    ask('stock', 'price', { delivery: 'at-most-once' });
    assert.throws(() => ask('bank', 'charge'), CallError);
    ask('stock', 'ink');
    throw new RangeError('bug');
  };
  assert.throws(() => node.deliver(crashes, durable('order')), RangeError);
  return node;
}

test('repeated reaction receives the stored results of its durable requests', () => {
  const node = crashed();
  node.onAsk('bank', 'paid');
  const fixed = (/** @type {Message} */ received) => {
    const replies = [ask('acme/stock', 'pen'), ask('stock', 'price', { delivery: 'at-most-once' })];
    assert.throws(() => ask('bank', 'charge'), { kind: 'unknown-receiver' });
    replies.push(ask('stock', 'ink'), ask('bank', 'again'));
    return received.reply('inform', replies.map(({ text }) => text).join());
  };
  assert.equal(node.redeliver(fixed)[0].text, '1,4,3,paid');
  assert.deepEqual(askedOf(node).slice(4), ['stock price', 'bank again']);
  assert.equal(node.deliver((received) => received.reply('inform', ask('stock').text), durable('order'))[0].text, '5');
});

test('repeated reaction diverges if it asks something else or less', () => {
  const node = crashed();
  const catches = () => {
    kv.set('done', '');
    assert.throws(() => ask('stock', 'book'));
  };
  assert.throws(() => node.deliver(catches, durable('order')), new Diverged('call 1 differs from the stored call'));
  assert.throws(() => node.redeliver(() => void ask('stock', 'pen')), /made 1 of its 3 stored calls/);
  assert.deepEqual([node.keys(), node.asked.length], [[], 4]);
  node.deliver(() => void ask('stock', 'book'), durable('another order'));
  assert.equal(node.asked.length, 5);
});

test('last call is made again after a refusal or a timeout, but not after an error of the receiver', () => {
  for (const [kind, expected] of Object.entries({ busy: 'paid', 'no-reply': 'paid', 'agent-error': 'agent-error' })) {
    const node = new Node();
    const pays = () => {
      try {
        ask('bank');
      } catch (error) {
        throw new RangeError(/** @type {CallError} */ (error).kind);
      }
      throw new RangeError('paid');
    };
    node.onAsk('bank', new CallError(kind));
    assert.throws(() => node.deliver(pays, durable()), { message: kind });
    node.onAsk('bank', 'paid');
    assert.throws(() => node.redeliver(pays), { message: expected });
  }
});

test('value in place of the options is refused', () => {
  /** @type {any} */
  const wrong = 5000;
  for (const use of [() => ask('bank', '', wrong), () => message().reply('inform', '', wrong)]) {
    assert.throws(() => new Node().deliver(use, message()), /options: expected an object, not number/);
  }
});
