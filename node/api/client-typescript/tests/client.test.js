// Tests the installed package against the cluster, the model and the faulty proxy that .ci/clients/check has started.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes, randomUUID } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { inspect } from 'node:util';

import { CaxtonError, Client } from 'caxton-client';

const { CAXTON_API_KEY, CAXTON_CA_FILE, CAXTON_SERVER, TEST_CAXTON, TEST_PIDS, TEST_PROVIDERS, TEST_PROXY, TEST_TSC } =
  process.env;
const URLS = CAXTON_SERVER.split(',');
const REFUND = 'ask bank {"amount":500}';

const output = (command, ...words) =>
  execFileSync(command, words, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'] }).trim();
const nodeOf = (entity) => output(TEST_CAXTON, 'entity', 'show', entity, '--jq', '.node');
const words = (count, letter = 'w') => Array.from({ length: count }, (_, number) => ` ${letter}${number}`).join('');
const newJob = (name = randomUUID()) => `default/jobs/${name}`;
const clientOf = (...nodes) => new Client({ nodes, timeout: 120_000 });
const faulty = (fault) => `${TEST_PROXY}/${fault}`;
/** The proxy speaks no TLS, so no request leaves for this URL. */
const UNREACHABLE = TEST_PROXY.replace('http:', 'https:');
const caxton = clientOf(...URLS);

function kill(context, node) {
  process.kill(parseInt(readFileSync(`${TEST_PIDS}/${node}.pid`, 'utf8')), 'SIGKILL');
  context.after(() => {
    output(TEST_CAXTON, 'dev', 'up');
    output(TEST_CAXTON, 'cluster', 'status', '--wait', 'healthy', '--timeout', '4m');
  });
}

async function textsOf(stream) {
  const texts = [];
  for await (const { text } of stream) texts.push(text);
  return texts;
}

const errorOf = (promise) =>
  promise.then(
    () => assert.fail('the call has succeeded'),
    (error) => error,
  );

test('example of the readme has valid types and runs', () => {
  writeFileSync('example.ts', /```ts\n(.*?)```/s.exec(readFileSync('README.md', 'utf8'))[1]);
  const types = ['--typeRoots', `${TEST_TSC}/../../@types`, '--types', 'node', '--skipLibCheck'];
  output(TEST_TSC, '--ignoreConfig', '--strict', '--module', 'nodenext', ...types, 'example.ts');
  assert.match(output(process.execPath, 'example.js'), /^pen\nanswer\(Hello!\)/);
});

test('text, bytes and JSON arrive unchanged', async () => {
  const text = '\ufeffline\r\n"quoted" 你好 \u2028 \0';
  assert.equal((await caxton.ask('echo', text)).text, text);
  assert.equal((await caxton.ask('echo', '😀😀'.slice(0, 3))).text, '😀\ufffd');
  const bytes = Uint8Array.from({ length: 256 }, (_, at) => at);
  assert.deepEqual((await caxton.ask('echo', bytes.subarray(1))).bytes, bytes.slice(1));
  const reply = await caxton.ask('echo', { text: 'ä', count: [1, null] });
  assert.deepEqual([reply.contentType, reply.text], ['application/json', '{"text":"ä","count":[1,null]}']);
});

test('content at the limit arrives, and a larger one is refused', async () => {
  const content = randomBytes((8 << 20) - 1024);
  assert.ok(content.equals((await caxton.ask('echo', content)).bytes));
  await assert.rejects(caxton.ask('echo', randomBytes((8 << 20) + 1024)), { status: 413 });
  // The node closes the connection while this one is being written.
  await assert.rejects(caxton.ask('echo', 'x'.repeat(20_000_000), { durable: false }), CaxtonError);
});

test('key is handled once, and refused for other content', async () => {
  const [job, options] = [newJob(), { idempotencyKey: randomUUID() }];
  for (const expected of ['1', '1']) assert.equal((await caxton.ask(job, 'add n', options)).text, expected);
  assert.equal((await caxton.ask(job, 'add n')).text, '2');
  await assert.rejects(caxton.ask(job, 'add other', options), { reason: 'idempotency-key-reused' });
});

test('refusals of node and agent are errors', async () => {
  await assert.rejects(caxton.ask('missing'), { name: 'ApiError', code: 'CX0404' });
  await assert.rejects(caxton.ask(newJob(), 'fail out of pens'), { name: 'AgentError', message: /out of pens/ });
  await assert.rejects(caxton.getRun('../whoami'), { name: 'ApiError' });
});

for (const fault of ['lose', 'cut-20', 'hang', 'page-502']) {
  test(`call continues on the next node after \`${fault}\`, and takes effect once`, async () => {
    const [client, job] = [clientOf(UNREACHABLE, faulty(fault), URLS[1]), newJob()];
    for (const expected of ['1', '2']) assert.equal((await client.ask(job, 'add n')).text, expected);
  });
}

test('message that is not durable is repeated only if it has not left', async () => {
  const job = newJob();
  const sent = clientOf(UNREACHABLE, faulty('lose'), URLS[1]).ask(job, 'add n', { durable: false });
  await assert.rejects(sent, { name: 'NoResponse', mayHaveArrived: true });
  assert.equal((await caxton.ask(job, 'get n')).text, '1');
});

test('response of another server is an error, and no redirect is followed', async () => {
  for (const status of [200, 302, 404]) {
    for (const options of [{}, { fetch }]) {
      const client = new Client({ nodes: faulty(`page-${status}`), ...options });
      await assert.rejects(client.ask('echo'), /not as a Caxton node/);
      await assert.rejects(textsOf(client.stream('echo')), /not as a Caxton node/);
    }
  }
});

test('timeout names its cause, and neither it nor the client shows the API key', async () => {
  const client = clientOf(faulty('page-503'));
  const error = await errorOf(client.ask('echo', '', { timeout: 2000 }));
  assert.match(String(error), /^Timeout: .*HTTP 503/);
  assert.ok(!inspect([error, client], { depth: null, showHidden: true }).includes(CAXTON_API_KEY));
});

test('untrusted cluster fails without waiting for the timeout', async () => {
  await assert.rejects(new Client({ caFile: '', timeout: Infinity }).ask('echo'), {
    name: 'NoResponse',
    message: /caFile/,
  });
});

test('signal ends a call that waits for a node, a pause or a part', async () => {
  const options = () => ({ timeout: Infinity, signal: AbortSignal.timeout(300) });
  await assert.rejects(clientOf(faulty('hang')).ask('echo', '', options()), { name: 'TimeoutError' });
  await assert.rejects(clientOf(faulty('page-503')).ask('echo', '', options()), { name: 'TimeoutError' });
  const controller = new AbortController();
  const parts = caxton
    .stream(newJob(), 'part-now a\npromise never', { signal: controller.signal })
    [Symbol.asyncIterator]();
  await parts.next();
  const next = parts.next();
  controller.abort();
  await assert.rejects(next, { name: 'AbortError' });
});

test('call that timed out continues with its key', async () => {
  const [job, idempotencyKey] = [newJob(), randomUUID()];
  const { id } = await caxton.send(job, 'promise paid', { idempotencyKey });
  assert.deepEqual((await caxton.waitRun(id, { until: 'waiting' })).waitsFor, ['promise paid']);
  await assert.rejects(caxton.ask(job, 'promise paid', { idempotencyKey, timeout: 500 }), {
    name: 'Timeout',
    idempotencyKey,
  });
  await assert.rejects(caxton.waitRun(id, { timeout: 500 }), { name: 'Timeout' });
  await assert.rejects(textsOf(caxton.streamRun(id, { timeout: 500 })), { name: 'Timeout' });
  await caxton.resolvePromise(id, 'paid', { cents: 250 });
  assert.deepEqual((await caxton.ask(job, 'promise paid', { idempotencyKey })).json(), { cents: 250 });
  assert.deepEqual((await caxton.waitRun(id)).result.json(), { cents: 250 });
  assert.ok((await caxton.getReceipt(id)).statement.includes(id));
});

test('runs are listed in pages and cancelled', async () => {
  const entity = `${randomUUID()} &?#%+ä`;
  const runs = [];
  for (const script of ['nap 1', 'promise paid\ncheck']) runs.push((await caxton.send(newJob(entity), script)).id);
  await caxton.waitRun(runs[1], { until: 'waiting' });
  await caxton.cancelRun(runs[1], { reason: 'a note', message: 'not needed' });
  const cancelled = await caxton.waitRun(runs[1]);
  assert.equal(cancelled.state, 'cancelled');
  assert.ok(cancelled.result.text.includes('not needed') && !cancelled.result.text.includes('a note'));
  const first = await caxton.listRuns({ entity, limit: 1 });
  const second = await caxton.listRuns({ entity, limit: 1, cursor: first.next });
  assert.deepEqual(
    [...second.items, ...first.items].map(({ id }) => id),
    runs,
  );
});

test('held call is shown, and approved only with its digest', async () => {
  const entity = randomUUID();
  const { id } = await caxton.send(newJob(entity), REFUND);
  await caxton.waitRun(id, { until: 'waiting' });
  const approval = await caxton.getApproval((await caxton.listApprovals({ entity })).items[0].id);
  assert.ok(approval.text.endsWith('{"amount":500}'));
  await assert.rejects(caxton.approve({ id: approval.id, digest: `sha256:${'0'.repeat(64)}` }), { status: 409 });
  assert.equal((await caxton.approve(approval)).state, 'approved');
  assert.deepEqual((await caxton.waitRun(id)).result.json(), { amount: 500 });
});

test('decision whose response is lost succeeds, and the opposite one fails', async () => {
  const { id } = await caxton.send(newJob(), REFUND);
  const [approval] = (await caxton.waitRun(id, { until: 'waiting' })).approvals;
  const texts = { reason: 'a note', message: 'too much' };
  assert.equal((await clientOf(faulty('lose'), URLS[1]).refuse(approval, texts)).state, 'refused');
  await assert.rejects(clientOf(faulty('lose'), URLS[1]).approve(approval), { status: 409 });
  const told = (await caxton.waitRun(id)).result.text;
  assert.ok(told.includes('too much') && !told.includes('a note'), told);
});

test('stream has each part once over connections that break inside events', async () => {
  const name = randomUUID();
  const stream = clientOf(faulty('cut-5003')).stream(newJob(), `model-stream default ${name} tokens=200`);
  assert.deepEqual([(await textsOf(stream)).join(''), stream.text], [words(200), words(200)]);
  assert.ok(stream.reply.text.startsWith(words(200)));
  assert.equal(await (await fetch(`${TEST_PROVIDERS}/count?${name}`)).json(), 1);
});

test('stream continues in another client, also after its run', async () => {
  const [job, script, idempotencyKey] = [newJob(), 'part-now a\npart-now b\npart-now c', randomUUID()];
  let after;
  for await (const { eventId } of caxton.stream(job, script, { idempotencyKey })) {
    after = eventId;
    break;
  }
  assert.deepEqual(await textsOf(caxton.stream(job, script, { idempotencyKey, after })), ['b', 'c']);
  const { id } = await caxton.send(job, script, { idempotencyKey });
  assert.deepEqual(await textsOf(caxton.streamRun(id, { after })), ['b', 'c']);
  assert.deepEqual(await textsOf(caxton.streamRun(id)), ['a', 'b', 'c']);
});

for (const fault of ['lose', 'cut-1000']) {
  test(`stream without a journal fails after \`${fault}\`, and keeps its reply`, async () => {
    const [client, name] = [clientOf(faulty(fault), URLS[1]), randomUUID()];
    const [receiver, script] = [`default/plain/${name}`, `model-stream default ${name} tokens=20`];
    const error = await errorOf(textsOf(client.stream(receiver, script)));
    assert.equal(error.name, 'PartsLost');
    assert.ok(
      (await client.ask(receiver, script, { idempotencyKey: error.idempotencyKey })).text.startsWith(words(20)),
    );
    assert.deepEqual(await textsOf(client.stream(receiver, 'part a\npart b')), ['a', 'b']);
  });
}

test('interrupted stream of a run without parts returns its reply', async () => {
  const stream = clientOf(faulty('lose'), URLS[1]).stream(newJob(), 'add n');
  assert.deepEqual([await textsOf(stream), stream.reply.text], [[], '1']);
});

test('stream survives the death of its node in mid-answer', async (context) => {
  const job = newJob();
  await caxton.ask(job, 'add n');
  const node = nodeOf(job);
  const client = clientOf(URLS[Number(node.replace('node-', '')) - 1], ...URLS);
  const stream = client.stream(job, `part-now start\nnap 1\nmodel-stream default tokens=20 gate=${randomUUID()}`);
  const kept = [];
  for await (const event of stream) {
    if (event.type === 'reset') kept.push(event.keep);
    if (stream.text === `start${words(10)}`) kill(context, node);
  }
  assert.deepEqual([kept, stream.text], [[1], `start${words(20, 'r')}`]);
});

test('concurrent calls count exactly while a node is killed', async (context) => {
  const [job, counts] = [newJob(), []];
  await caxton.ask(job, 'get n');
  const node = nodeOf(job);
  async function addTen() {
    for (let round = 0; round < 10; round++) {
      const { text } = await caxton.ask(job, 'add n');
      if (counts.push(Number(text)) === 20) kill(context, node);
    }
  }
  await Promise.all(Array.from({ length: 10 }, addTen));
  assert.deepEqual(
    counts.sort((left, right) => left - right),
    Array.from({ length: 100 }, (_, at) => at + 1),
  );
});

test('files that Windows has saved are read', async () => {
  for (const encoding of ['utf8', 'utf16le']) {
    const save = (file, text) => writeFileSync(file, `\ufeff${text.replaceAll('\n', '\r\n')}`, encoding);
    save('key', `${CAXTON_API_KEY}\n`);
    save('root', readFileSync(CAXTON_CA_FILE, 'utf8'));
    assert.equal((await new Client({ apiKeyFile: 'key', caFile: 'root' }).ask('echo', 'hi')).text, 'hi');
  }
});

test('wrong settings are refused without quoting secrets', () => {
  for (const [settings, text] of [
    [{ nodes: 'http://node.invalid' }, 'unencrypted'],
    [{ nodes: 'https://user:secret@node.invalid' }, 'expected a URL'],
    [{ nodes: 'secret:8443' }, 'expected a URL'],
    [{ nodes: [] }, 'no node'],
    [{ apiKey: 'secret\nX-Other: 1' }, 'line breaks'],
    [{ key: 'secret' }, 'unknown option `key`'],
    [{ caFile: 'README.md' }, 'no certificate'],
  ]) {
    assert.throws(
      () => new Client(settings),
      ({ message }) => message.includes(text) && !message.includes('secret'),
    );
  }
});

test('wrong arguments are refused before any request', async () => {
  const client = new Client({ fetch: () => assert.fail('a request was sent'), timeout: 100 });
  await assert.rejects(client.ask('echo', '', { key: 'a' }), /unknown option `key`/);
  await assert.rejects(client.ask('echo', '', { idempotencyKey: '' }), /visible ASCII/);
  await assert.rejects(client.ask('echo', '', { idempotencyKey: 'a', durable: false }), /is durable/);
  await assert.rejects(client.ask('echo', new Map([[1, 2]])), /not Map/);
  await assert.rejects(client.ask('echo', '', { timeout: 0 }), /positive/);
  await assert.rejects(client.resolvePromise('msg_1', '..'), /expected an id/);
  assert.throws(() => client.stream('echo', '', { after: '1-1' }), /needs the `idempotencyKey`/);
});
