// Stores the value that a message names, and replies with what comes back.

import { Database } from 'caxton';

const VALUES = {
  text: 'Zoë \'";\\',
  empty: '',
  zero: 'a\0b',
  euro: '€',
  null: null,
  false: false,
  integer: -7,
  large: 2n ** 63n - 1n,
  least: -(2n ** 63n),
  float: 0.1 + 0.2,
  tiny: Number.MIN_VALUE,
  huge: Number.MAX_VALUE,
  infinite: -Infinity,
  nan: NaN,
  decimal: '0.100000000000000000001',
  bytes: Uint8Array.of(0, 255, 65),
  time: new Date('2030-03-04T14:00:00.250+02:00'),
  'empty-list': [],
  list: ['a,b', null, '"'],
  nested: [[1], [2]],
  object: { a: [], b: { c: null } },
  json: '{"id": 1234567890123456789, "price": 0.12345678901234567890123}',
  set: new Set([1]),
  'set-inside': { a: new Set([1]) },
  foreign: new Map([['a', 1]]),
  invalid: new Date(NaN),
};

export default function handle(message) {
  const [database, name, target] = message.text.split(' ');
  const [shop, value] = [new Database(database), VALUES[name]];
  try {
    const returned =
      database === 'cache'
        ? shop.commands(['SET', target, value], ['GET', target])[1]
        : shop.query(`INSERT INTO cells (${target}) VALUES ($1) RETURNING ${target}`, value).rows[0][target];
    return message.reply('inform', JSON.stringify(returned instanceof Uint8Array ? [...returned] : returned));
  } catch (error) {
    return message.reply('inform', JSON.stringify(`refused ${error.code ?? error.name}`));
  }
}
