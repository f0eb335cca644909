// Runs built agents in Node.js with a fake node: `build.sh --smoke`.
//
// Each component is transpiled by jco. Counters are compared with the shell's own counting where a text is ASCII, and
// with Perl's, which brings its own tables of letters, where it is not.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';

const [jco, out, ...agents] = process.argv.slice(2);
const HEALTH = 'application/vnd.caxton.health+json';

const STUBS = `
const kv = new Map();
export const keys = () => [...kv.keys()];
export const log = { write: (level, text) => console.error(level + ': ' + text) };
export const messaging = { send: () => 'msg_1', find: () => globalThis.found };
export const kvStore = { get: (k) => kv.get(k), set: (k, v) => kv.set(k, v), delete: (k) => kv.delete(k),
  listKeys: (prefix) => [...kv.keys()].filter((k) => k.startsWith(prefix)).sort() };
const denied = () => { throw { payload: { tag: 'denied', val: '' } }; };
export const authority = { narrow: denied, delegate: denied, actForSender: denied };
export const secrets = { get: () => Buffer.from('s3cret value'), placeholder: (name) => 'cxph_' + name };
export const tools = { listTools: () => [{ name: 'sky/now', description: 'Weather', inputSchema: '{}' }],
  call: () => JSON.stringify({ content: [{ type: 'text', text: 'rain' }], isError: false }) };
export const http = { fetch: ({ method, headers, body }) => ({ status: 200, headers, body: Buffer.from(method + ' ' + Buffer.from(body)) }) };
// Requests the first tool, if there is one, and then repeats the last turn.
function complete({ turns, tools }) {
  const { role, text } = turns.at(-1);
  const toolCalls = role === 'tool' ? [] : tools.map(({ name }) => ({ id: '1', name, arguments: '{}' }));
  return { text, toolCalls, stopReason: 'end', inputTokens: 3n, outputTokens: 5n };
}
let pieces;
export const models = { complete, nextPiece: () => pieces.shift(), close: () => {}, setOptions: () => {}, embed: () => [],
  start: (prompt) => { pieces = [{ tag: 'text', val: 'piece' }, { tag: 'done', val: complete(prompt) }]; return 1; } };
export const parts = { sendNow: (type, content) => globalThis.parts.push(String(Buffer.from(content))) };
export const calls = { ask: (request) => globalThis.respond(request) };
export const tasks = { start: () => 1, waitAny: ([id]) => [id, { tag: 'end' }], cancel: () => {}, promiseUrl: (name) => name };
export const timers = { set: denied, cancel: denied, listTimers: () => [] };
export const topics = { subscribe: denied, unsubscribe: denied };
export const environment = { getEnvironment: () => [] };
export const random = { getRandomU64: () => 4n };
`;

async function load(agent) {
  const dir = join(out, `${agent}.smoke`);
  rmSync(dir, { recursive: true, force: true });
  mkdirSync(dir);
  writeFileSync(join(dir, 'package.json'), '{"type":"module"}');
  writeFileSync(join(dir, 'stubs.js'), STUBS);
  symlinkSync(join(jco, '../..'), join(dir, 'node_modules')); // jco's implementation of `wasi:http`.
  const names = ['log', 'messaging', 'secrets', 'tools', 'kv', 'authority', 'calls', 'timers', 'topics', 'http', 'models', 'parts', 'tasks'];
  const maps = names.flatMap((name) =>
    ['--map', `caxton:agent/${name}=./stubs.js#${name === 'kv' ? 'kvStore' : name}`]);
  maps.push('--map', 'wasi:cli/environment=./stubs.js#environment', '--map', 'wasi:random/random=./stubs.js#random');
  const args = ['transpile', join(out, `${agent}.component`), '--name', 'agent', '-o', dir, ...maps];
  const done = spawnSync(jco, args, { encoding: 'utf8' });
  assert.equal(done.status, 0, done.stderr + done.stdout);
  const { handler } = await import(pathToFileURL(join(dir, 'agent.js')));
  const { keys } = await import(pathToFileURL(join(dir, 'stubs.js')));
  return { handle: (incoming) => handler.handleMessage(incoming), keys };
}

function message(performative, content, more = {}) {
  return {
    id: 'msg_7', performative, sender: 'acme/tester', receiver: 'acme/agent', conversationId: 'cnv_1',
    protocol: 'contract-net', replyWith: 'mark', inReplyTo: undefined, replyBy: undefined,
    contentType: 'text/plain', content, delivery: 'at-most-once', ...more,
  };
}

function run(command, args, input) {
  const done = spawnSync(command, args, { input, env: { ...process.env, LC_ALL: 'C' }, maxBuffer: 1 << 28 });
  assert.equal(String(done.stderr), '');
  return done.stdout;
}

function shellCounts(bytes) {
  return run('bash', ['-c', "tr -cs A-Za-z '\\n' | tr A-Z a-z | grep . | sort | uniq -c"], bytes);
}

function perlCounts(bytes) {
  const count = '$n{lc $_}++ for /\\p{Alphabetic}[\\p{Alphabetic}\\p{Mark}\\p{Join_Control}]*/g;';
  return run('perl', ['-CS', '-0777', '-ne', `${count} printf "%7d %s\\n", $n{$_}, $_ for sort keys %n`], bytes);
}

function noise(length) {
  const bytes = new Uint8Array(length);
  let state = 1;
  for (let i = 0; i < length; i++) {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    bytes[i] = state >>> 24;
  }
  return bytes;
}

// Blocks whose letters are the same in all recent versions of Unicode.
const BLOCKS = [[0x20, 0x7e], [0x20, 0x7e], [0xa0, 0x12f], [0x131, 0x362], [0x370, 0x52f], [0x900, 0xbff], [0x1e00, 0x206f], [0x3040, 0x30ff],
  [0x4e00, 0x9fff], [0xac00, 0xd7a3], [0xff00, 0xffef], [0x10400, 0x1044f], [0x1f600, 0x1f64f]];

function babble(length) {
  const bytes = noise(3 * length);
  let babbled = '';
  for (let i = 0; i < length; i++) {
    const [first, last] = BLOCKS[(bytes[3 * i] >> 2) % BLOCKS.length];
    babbled += String.fromCodePoint(first + ((bytes[3 * i + 1] << 8 | bytes[3 * i + 2]) % (last - first + 1)));
  }
  return babbled;
}

const text = (bytes) => Buffer.from(bytes).toString('latin1');

function checkCounts(handle, bytes, expected) {
  for (const act of ['accept-proposal', 'request']) {
    const started = performance.now();
    const counts = handle(message(act, bytes))[0];
    const ms = (performance.now() - started).toFixed(0);
    assert.deepEqual([counts.performative, counts.contentType], ['inform', 'text/plain']);
    assert.ok(Buffer.from(counts.content).equals(expected), 'other counts');
    if (bytes.length > 1 << 16) console.log(`  ${bytes.length} bytes counted in ${ms} ms`);
  }
}

// The error of all counters for each refused text.
const refusals = new Map();

function checkCounter(handle) {
  const proposal = handle(message('cfp', Buffer.from('{}')))[0];
  assert.deepEqual([proposal.performative, JSON.parse(text(proposal.content))], ['propose', { cost: 0 }]);
  assert.deepEqual([proposal.inReplyTo, proposal.protocol], ['mark', 'contract-net']);
  const prose = Buffer.from("The cat -- the DOG's cat\x7f\tx\n".repeat(20000));
  for (const bytes of [prose, Buffer.from(''), Buffer.from('123 +'), Buffer.from('a')]) {
    checkCounts(handle, bytes, shellCounts(bytes));
  }
  const babbled = babble(300_000);
  const [utf8, little] = [Buffer.from(babbled), Buffer.from(`\ufeff${babbled}`, 'utf16le')];
  const counts = perlCounts(utf8);
  const big = Buffer.from(little).swap16();
  for (const bytes of [utf8, Buffer.from(`\ufeff${babbled}`), little, big]) checkCounts(handle, bytes, counts);
  for (const [bytes, cause] of [
    ['caf\xe9', 'UTF-8 at offset 3;'], ['\xef\xbb\xbfok \xe2\x82', 'UTF-8 at offset 6;'], ['\xc3\xa9\xc0\x80', 'UTF-8 at offset 2;'],
    ['\xed\xa0\x80', 'UTF-8 at offset 0;'], ['a\xf4\x90\x80\x80', 'UTF-8 at offset 1;'], ['\xe0\x80\x80', 'UTF-8 at offset 0;'],
    ['a\0b\0', 'NUL'], ['\xff\xfea\0\0\0', 'NUL'], ['\xff\xfea', 'UTF-16,'], ['\xfe\xff\xd8\0\0a', 'UTF-16,'], ['\xff\xfe\0\xdc', 'UTF-16,'],
  ]) {
    const refusal = handle(message('request', Buffer.from(bytes, 'latin1')))[0];
    assert.equal(refusal.performative, 'failure', bytes);
    assert.ok(text(refusal.content).includes(cause), `${text(refusal.content)}, not ${cause}`);
    refusals.set(bytes, (refusals.get(bytes) ?? new Set()).add(text(refusal.content)));
  }
  assert.deepEqual(handle(message('reject-proposal', Buffer.from(''))), []);
  assert.equal(handle(message('subscribe', Buffer.from('')))[0].performative, 'not-understood');
  assert.deepEqual(handle(message('not-understood', Buffer.from(''))), []);
}

function checkEcho(handle) {
  const bytes = noise(5000);
  const answer = handle(message('request', bytes, { contentType: 'application/x-noise', replyWith: undefined }))[0];
  assert.deepEqual([answer.performative, answer.contentType, answer.inReplyTo], ['inform', 'application/x-noise', 'msg_7']);
  assert.deepEqual(Buffer.from(answer.content), Buffer.from(bytes));
}

function checkScript(handle) {
  const answer = handle(message('request', Buffer.from('add n\nask echo $n $random\nask other hello')))[0];
  assert.equal(text(answer.content), '1\n1 4\nerror unknown-receiver: other');
  const output = (script) => text(handle(message('request', Buffer.from(script)))[0].content);
  assert.equal(output('nap 1\npromise-url paid'), 'ok\npaid');
  assert.equal(output('header a {{key}}\nfetch-headers GET u\nfetch PUT u a b'), '200\na: cxph_key\n200 PUT a b');
  assert.equal(output('tools\nmodel-stream m a'), 'sky/now: Weather\na (end, 3+5 tokens)');
  assert.deepEqual(globalThis.parts, ['piece']);
  const scan = `scan-memory ${Buffer.from(Buffer.from('s3cret value').map((byte) => byte ^ 0x5a)).toString('hex')}`;
  assert.equal(output(`${scan}\n${scan}\nsecret key\n${scan}`), 'absent\nabsent\ns3cret value\nfound');
}

function checkAssistant(handle) {
  assert.equal(text(handle(message('request', Buffer.from('{"question":"Weather?"}')))[0].content), 'rain');
}

function checkChat(handle) {
  const send = (performative) => text(handle(message(performative, Buffer.from('hi'), { receiver: 'acme/chat/a' }))[0].content);
  assert.deepEqual(['request', 'query', 'cancel'].map(send), ['hi', '2', 'deleted']);
  assert.equal(handle(message('request', Buffer.from('hi')))[0].performative, 'refuse');
}

// A program from `caxton agent new`: echoes text, and survives content that is not text.
function checkTemplate(handle) {
  const answer = handle(message('request', Buffer.from('héllo')))[0];
  assert.deepEqual([answer.performative, answer.inReplyTo], ['inform', 'mark']);
  assert.match(Buffer.from(answer.content).toString(), /^[a-z0-9-]+ heard: héllo$/);
  assert.equal(handle(message('request', noise(100)))[0].performative, 'inform');
  assert.equal(handle(message('cfp', Buffer.from('')))[0].performative, 'not-understood');
  assert.deepEqual(handle(message('failure', Buffer.from(''))), []);
}

// One job through the dispatcher and all built counters, in every language.
function checkJob(loaded) {
  const counters = [...loaded.keys()].filter((agent) => agent.startsWith('counter-'));
  globalThis.found = counters.map((agent) => `acme/${agent}`).sort();
  const bytes = Buffer.from(babble(300_000) + 'The quick brown fox; the LAZY dog.\n'.repeat(40_000));
  const due = [['acme/tester', message('request', bytes, { receiver: 'dispatcher' })]];
  const jobs = new Map();
  let answer;
  for (let id = 0; due.length > 0; id++) {
    const [sender, sent] = due.shift();
    const receiver = sent.receiver.replace(/^acme\//, '');
    if (receiver === 'tester') { answer = sent; continue; }
    if (sent.performative === 'accept-proposal') jobs.set(receiver, (jobs.get(receiver) ?? 0) + 1);
    const incoming = { ...sent, id: `msg_${id}`, sender, conversationId: sent.conversationId ?? 'cnv_1', delivery: 'at-most-once' };
    for (const out of loaded.get(receiver).handle(incoming)) due.push([`acme/${receiver}`, { ...out, conversationId: out.conversationId ?? incoming.conversationId }]);
  }
  assert.deepEqual([answer.performative, answer.inReplyTo], ['inform', 'mark']);
  assert.ok(Buffer.from(answer.content).equals(perlCounts(bytes)), 'other counts');
  assert.equal(jobs.size, counters.length, 'every counter gets work');
  assert.deepEqual(loaded.get('dispatcher').keys(), []);
  console.log(`a job of ${bytes.length} bytes:`, Object.fromEntries(jobs));
}

globalThis.found = [];
globalThis.parts = [];
globalThis.respond = ({ receiver, content, contentType }) => {
  if (receiver !== 'echo') throw { payload: { kind: 'unknown-receiver', reason: receiver } };
  return message('inform', content, { contentType });
};
const loaded = new Map();
for (const agent of agents) {
  loaded.set(agent, await load(agent));
  const { handle } = loaded.get(agent);
  console.log(agent);
  const health = handle(message('query', Buffer.from(''), { contentType: HEALTH }))[0];
  assert.deepEqual([health.performative, health.contentType], ['inform', HEALTH]);
  if (agent.startsWith('counter-')) checkCounter(handle);
  if (['echo', 'ping', 'pong', 'relay'].includes(agent)) checkEcho(handle);
  if (agent === 'script') checkScript(handle);
  if (agent === 'assistant') checkAssistant(handle);
  if (agent === 'chat') checkChat(handle);
  if (agent === 'template') checkTemplate(handle);
  if (agent === 'dispatcher') assert.equal(handle(message('request', Buffer.from('a b')))[0].performative, 'failure');
}
for (const [bytes, said] of refusals) assert.equal(said.size, 1, `${JSON.stringify(bytes)}: ${[...said]}`);
if (loaded.has('dispatcher') && loaded.size > 1) checkJob(loaded);
console.log('smoke: ok');
