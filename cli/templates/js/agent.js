// The agent {{name}}: replies to each request with its text, and counts the requests.

import { decode, kv, log } from 'caxton';

/**
 * Handles one message. An exception rolls the reaction back.
 * @param {import('caxton').Message} message
 */
export default function handle(message) {
  // A timer, a schedule or a publication is an `inform`: handle it before this line.
  if (message.performative !== 'request') return message.notUnderstood('{{name}} takes requests');
  const asked = Number(decode(kv.get('asked'))) + 1; // Memory may be discarded between two messages; kv is persistent.
  kv.set('asked', String(asked));
  log.info(`request ${asked} from ${message.sender}`);
  return message.reply('inform', `{{name}} heard: ${message.text}`);
}
