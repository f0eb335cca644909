// What an agent gets from its node, for `check.sh`: time, random numbers, a variable, a logged exception, calls, timers,
// topics, tasks and a migration.

import { CallError, Outgoing, after, ask, at, cancelTimer, decode, env, kv, publish, subscribe, tasks, timers } from 'caxton';
import { later, soon } from 'deferred';

class NoPrice extends Error {}

const built = await soon(performance.now());

function priceOf(item) {
  if (item !== 'book') throw new NoPrice(`no price of ${item}`);
  return 12;
}

function resultOf(receiver, call = ask) {
  try {
    return call(receiver, 'ping').text;
  } catch (error) {
    if (!(error instanceof CallError)) throw error;
    return error.kind;
  }
}

function resultsOfTasks() {
  const paid = tasks.promise('paid');
  const { url } = paid;
  const [one, two] = tasks.all(tasks.ask('echo', 'one'), tasks.ask(new Outgoing('request', 'echo', 'two', { replyWithin: 60_000 })), tasks.sleep(10));
  const unknown = resultOf('nobody', (receiver, text) => tasks.ask(receiver, text).wait());
  const timeout = tasks.sleep(3_600_000);
  if (tasks.first(timeout, paid) !== paid) return 'timeout';
  timeout.cancel();
  return [one.text, two.text, decode(paid.wait()), unknown, url].join(' ');
}

const record = (event) => kv.set(`event/${event}`, '');

/** One step of the reply to an earlier request. A timer's sender is `node`, so its content has the request's. */
function countDown({ sender, inReplyTo, left }) {
  if (left === 0) return new Outgoing('inform', sender, '0', { inReplyTo });
  after(10, 'countdown', JSON.stringify({ sender, inReplyTo, left: left - 1 }));
  return new Outgoing('agree', sender, String(left), { inReplyTo, replyWith: 'caxton:part' });
}

export const stateFormat = 2;

export function migrate(from, cursor) {
  if (cursor === undefined) return 'second-step';
  record(`format:${from}:${cursor}:${decode(kv.get(kv.page('a', undefined, 1)[0]))}`);
}

export default function handle(message) {
  if (message.timer === 'countdown') return countDown(JSON.parse(message.text));
  if (message.timer) return record(`timer:${message.timer}:${message.text}`);
  if (message.topic) return record(`topic:${message.topic}:${message.text}`);
  switch (message.text) {
    case 'calls':
      return message.reply('inform', ['echo', 'nobody', message.receiver].map((name) => resultOf(name)).join(' '));
    case 'tasks':
      return message.reply('inform', resultsOfTasks());
    case 'timers': {
      at(new Date('2100-01-01T00:00:00Z'), 'far');
      const [{ due }] = timers('far');
      after(100, 'near', 'rang');
      subscribe('news-js');
      return message.reply('inform', due.getUTCFullYear() === 2100 && cancelTimer('far') ? 'ok' : 'wrong');
    }
    case 'publish':
      publish('news-js', 'read');
      return [message.part('one'), message.part('two'), message.reply('inform', 'three')];
    case 'countdown':
      return after(10, 'countdown', JSON.stringify({ sender: message.sender, inReplyTo: message.replyToken, left: 2 }));
    case 'events':
      return message.reply('inform', kv.keys('event/').join(' ').replaceAll('event/', ''));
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
      return later().then((text) => message.reply('inform', text));
    case 'forget':
      void later().then(() => priceOf('ink'));
      return message.reply('inform', 'forgotten');
    default:
      return message.reply('inform', String(priceOf(message.text)));
  }
}
