// Databases on the fake node.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Database, tools } from 'caxton';
import { Node, message } from 'caxton/fake';

import { resultOf } from '../src/tools.js';

const shop = new Database('shop');

/** The value of a function that runs in a reaction. @template T @param {Node} node @param {() => T} run */
function inReaction(node, run) {
  /** @type {T[]} */
  const values = [];
  node.deliver(() => void values.push(run()), message());
  return values[0];
}

test('parameters reach the database as values', () => {
  const node = new Node();
  node.onSql('shop', (sql, parameters) => [{ sql, parameters }]);
  const given = ["';--", null, Uint8Array.of(0, 255), new Date(0), 2n ** 60n, NaN, [1, 2], { a: true }];
  const sent = ["';--", null, '\\x00ff', '1970-01-01T00:00:00.000Z', '1152921504606846976', 'NaN', [1, 2], { a: true }];
  const result = inReaction(node, () => shop.query('SELECT', ...given));
  assert.deepEqual(result, { rows: [{ sql: 'SELECT', parameters: sent }], count: 1 });
  for (const lost of [undefined, [undefined], new Date(NaN), { a: new Set([1]) }, new Map(), new Float32Array(1), () => 1, [NaN], { a: Infinity }]) {
    inReaction(node, () => assert.throws(() => shop.query('SELECT', /** @type {any} */ (lost)), TypeError));
  }
});

test('unexpected number of rows is an error with a code', () => {
  const node = new Node();
  node.onSql('shop', () => 0);
  const update = () => shop.transaction({ sql: 'UPDATE', expectRows: 1 });
  inReaction(node, () => assert.throws(update, { name: 'DatabaseError', code: 'unexpected-rows' }));
});

test('only named statements are tools', () => {
  const node = new Node();
  node.onSql('shop', () => 0);
  node.onStatement('shop/open', (values) => [values]);
  const [names, rows] = inReaction(node, () => [tools().map(({ name }) => name), shop.call('open', { id: 7 }).rows]);
  assert.deepEqual([names, rows], [['shop/open'], [{ id: 7 }]]);
});

test('words and replies of Redis can be bytes', () => {
  const node = new Node();
  node.onRedis('shop', (words) => words[1]);
  for (let length = 0; length < 8; length++) {
    const bytes = Uint8Array.from({ length }, (_, at) => 255 - 37 * at);
    const reply = inReaction(node, () => shop.command('ECHO', bytes));
    const sent = node.calledTools[length].arguments.commands[0][1];
    assert.deepEqual([reply, sent], [bytes, { base64: Buffer.from(bytes).toString('base64') }]);
  }
});

test('number that would be rounded arrives as its text', async () => {
  const { resultOf } = await import('../src/tools.js');
  const exact = '7, -9007199254740991, 0.30000000000000004, 1.5000000000000000000, 1e+300, "1234567890123456789 \\" 1"';
  const rounded = ['1234567890123456789', '-9007199254740993', '0.12345678901234567890123', '12345678901234567.5'];
  const { structured } = resultOf(`{"structuredContent": [[${exact}], [${rounded}]]}`);
  assert.deepEqual(structured, [JSON.parse(`[${exact}]`), rounded]);
});

test('large integers keep their digits, and are numbers inside JSON', () => {
  const node = new Node();
  node.onSql('shop', (_, parameters) => [{ parameters }]);
  const { rows } = inReaction(node, () => shop.query('SELECT', 2 ** 60, 1e21, { id: 5n }, [-5n]));
  assert.deepEqual(rows[0].parameters, ['1152921504606846976', 1e21, { id: 5 }, [-5]]);
});

test('float is a number with the digits that PostgreSQL prints, and a longer decimal is a text', () => {
  const numbers = '[9.655930250832659e+16, 1.0000000000000001e+16, 0.10000000000000001]';
  const { structured } = resultOf(`{"structuredContent": ${numbers}}`);
  assert.deepEqual(structured, [96559302508326592, '1.0000000000000001e+16', '0.10000000000000001']);
});

test('object is no word of Redis', () => {
  const words = /** @type {any[]} */ ([{ base64: 'aGk=' }, ['a'], null]);
  for (const word of words) assert.throws(() => shop.command('SET', 'key', word), /a word of Redis/);
});
