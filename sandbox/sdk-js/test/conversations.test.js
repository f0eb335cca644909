// The protocols that the fake node enforces.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Failed, Outgoing } from 'caxton';
import { Node, Refused, message } from 'caxton/fake';

/** An agent that sends these performatives to the tester. @param {import('caxton').Performative[]} acts */
const answering =
  (...acts) =>
  () =>
    acts.map((act) => new Outgoing(act, 'tester'));

test('legal conversation passes and may start again', () => {
  const node = new Node({ protocols: ['contract-net'] });
  const steps = /** @type {const} */ ([
    ['cfp', 'propose'],
    ['accept-proposal', 'inform'],
    ['cfp', 'refuse'],
    ['cfp', 'propose'],
  ]);
  for (const [act, answer] of steps) {
    const sent = node.deliver(answering(answer), message('', act, { protocol: 'contract-net' }));
    assert.deepEqual(
      sent.map((message) => message.performative),
      [answer],
    );
  }
  assert.deepEqual(node.refused, []);
});

test('illegal answer is refused and logged', () => {
  const node = new Node({ protocols: ['contract-net'] });
  const sent = node.deliver(answering('agree', 'propose'), message('', 'cfp'));
  assert.deepEqual(
    sent.map((message) => message.performative),
    ['propose'],
  );
  const [{ message: refused, reason }] = node.refused;
  assert.equal(refused.performative, 'agree');
  assert.match(reason, /`agree` is illegal in state `called`/);
  assert.deepEqual(node.log, [`node: agree to acme/tester was refused: illegal-act: ${reason}`]);
});

test('illegal message never reaches the agent', () => {
  const node = new Node({ protocols: ['contract-net'] });
  assert.throws(() => node.deliver(() => assert.fail('called'), message('', 'accept-proposal')), Refused);
});

test('protocol is inherited only in the same conversation and to the same peer', () => {
  const node = new Node({ protocols: ['contract-net'] });
  const informs = (/** @type {import('caxton').Message} */ received) => [
    new Outgoing('inform', 'sink'),
    new Outgoing('inform', 'tester', '', { conversationId: received.subConversation('news') }),
    new Outgoing('propose', 'tester'),
  ];
  assert.equal(node.deliver(informs, message('', 'cfp', { protocol: 'contract-net' })).length, 3);
  // A named protocol is enforced, and `none` names none.
  const named = () => [
    new Outgoing('inform', 'sink', '', { protocol: 'contract-net' }),
    new Outgoing('inform', 'sink', '', { protocol: 'none' }),
  ];
  const next = message('', 'cfp', { protocol: 'contract-net', conversationId: 'cnv_00000000000000000000000002' });
  assert.deepEqual(
    node.deliver(named, next).map((message) => message.protocol),
    ['none'],
  );
});

test('message outside the exchange may have any performative unless its conversation is open', () => {
  const node = new Node({ protocols: ['contract-net'] });
  const refuses = (/** @type {import('caxton').Message} */ received) => [
    new Outgoing('refuse', 'tester', '', { conversationId: received.subConversation('news') }),
    new Outgoing('refuse', 'sink', '', { protocol: 'none' }),
    new Outgoing('agree', 'tester', '', { protocol: 'none' }),
    new Outgoing('refuse', 'sink'),
  ];
  assert.equal(node.deliver(refuses, message('', 'cfp')).length, 2);
  assert.deepEqual(
    node.refused.map(({ message }) => [message.performative, message.receiver]),
    [
      ['agree', 'tester'],
      ['refuse', 'sink'],
    ],
  );
});

test('sender may ask again after a failed reaction', () => {
  const node = new Node({ protocols: ['request'] });
  const fails = () => {
    throw new Error('disk full');
  };
  assert.throws(() => node.deliver(fails, message()), /disk full/);
  assert.equal(node.deliver(answering('inform'), message()).length, 1, 'the repeated message is legal');
});

test('failure ends the conversation unless the message is retried', () => {
  const cases = /** @type {const} */ ([
    [Error, 'at-most-once', 'cfp', 'propose'],
    [Failed, 'at-least-once', 'cfp', 'propose'],
    [Error, 'at-least-once', 'accept-proposal', 'inform'],
  ]);
  for (const [Kind, delivery, next, answer] of cases) {
    const node = new Node({ protocols: ['contract-net'] });
    const fails = () => {
      throw new Kind('disk full');
    };
    node.deliver(answering('propose'), message('', 'cfp'));
    assert.throws(() => node.deliver(fails, message('', 'accept-proposal', { delivery })), /disk full/);
    assert.equal(node.deliver(answering(answer), message('', next)).length, 1);
  }
});

test('node without declared protocols enforces none', () => {
  assert.equal(new Node().deliver(answering('accept-proposal'), message()).length, 1);
});
