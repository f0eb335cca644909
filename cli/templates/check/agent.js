// What an agent gets from its node, for `check.sh`: time, random numbers, a variable, and a logged exception.

import { env } from 'caxton';
import { later, soon } from 'deferred';

class NoPrice extends Error {}

const built = await soon(performance.now());

function priceOf(item) {
  if (item !== 'book') throw new NoPrice(`no price of ${item}`);
  return 12;
}

export default function handle(message) {
  switch (message.text) {
    case 'time':
      return message.reply('inform', String(Math.floor(Date.now() / 1000)));
    case 'random':
      return message.reply('inform', String(Math.random()));
    case 'variable':
      return message.reply('inform', env.GREETING);
    case 'library':
      console.log({ total: 5n }, '😀😀'.slice(0, 3));
      return message.reply('inform', performance.now() >= built && built >= 0 ? 'ok' : 'the clock ran backwards');
    case 'async':
      return void later();
    case 'then':
      return void Promise.resolve().then(() => {});
    default:
      return message.reply('inform', String(priceOf(message.text)));
  }
}
