import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Node, message } from '../fake/index.js';

const NOON = new Date('2026-03-05T12:00:00Z');

test('locale or option that a node would ignore throws in a reaction, and only there', () => {
  for (const format of [
    () => NOON.toLocaleDateString('en-GB'),
    () => NOON.toLocaleTimeString(undefined, { timeZone: 'Asia/Tokyo' }),
    () => NOON.toLocaleString(['de']),
    () => (1234.5).toLocaleString('en-US', { style: 'currency', currency: 'USD' }),
    () => 1234n.toLocaleString('de'),
    () => [1234].toLocaleString('de'),
    () => Uint8Array.of(1).toLocaleString('de'),
    () => 'a10'.localeCompare('a2', undefined, { numeric: true }),
    () => 'I'.toLocaleLowerCase('tr-TR'),
  ]) {
    assert.throws(() => new Node().deliver(() => void format(), message()), /has no `Intl`/, String(format));
    format();
  }
});

test('call without a locale, or with one that changes nothing, has its result', () => {
  let results;
  new Node().deliver(() => {
    results = ['a'.localeCompare('b'), 'I'.toLocaleLowerCase('en-US'), (12).toLocaleString([], {})];
  }, message());
  assert.deepEqual(results, [-1, 'i', '12']);
});
