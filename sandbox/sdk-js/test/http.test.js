// HTTP requests and secrets on the fake node.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { CallError, Denied, Failed, FetchError, decode, fetch, kv, secret, secretPlaceholder } from 'caxton';
import { Node, message } from 'caxton/fake';

const API = 'https://api.example.com';

/** The value of a function that runs in a reaction. @template T @param {Node} node @param {() => T} run */
function inReaction(node, run) {
  /** @type {T[]} */
  const values = [];
  node.deliver(() => void values.push(run()), message());
  return values[0];
}

/** @param {Node} node @param {Parameters<typeof fetch>} request */
const fetchOn = (node, ...request) => inReaction(node, () => fetch(...request));

test('response has its status, headers in any case, text and JSON', () => {
  const node = new Node();
  /** @type {[string, string][]} */
  const headers = [
    ['Set-Cookie', 'a=1'],
    ['set-cookie', 'b=2'],
  ];
  node.onFetch(API, { status: 404, headers, json: { é: 1 } }, '\ufeff[2]');
  const missing = fetchOn(node, API);
  assert.deepEqual([missing.status, missing.ok, missing.text(), missing.json()], [404, false, '{"é":1}', { é: 1 }]);
  assert.deepEqual(missing.headers.getAll('SET-COOKIE'), ['a=1', 'b=2']);
  assert.deepEqual([missing.headers.get('Set-cookie'), missing.headers.get('etag')], ['a=1, b=2', undefined]);
  assert.deepEqual([...missing.headers].at(-1), ['content-type', 'application/json']);
  for (const found of [fetchOn(node, API), fetchOn(node, API)]) assert.deepEqual([found.ok, found.json()], [true, [2]]);
});

test('request is a POST only with a body, and JSON keeps a given type', () => {
  const node = new Node();
  node.onFetch(API, '');
  fetchOn(node, API);
  fetchOn(node, API, { json: null, timeout: 0.5 });
  fetchOn(node, API, { method: 'patch', json: [], headers: { 'Content-Type': 'application/json-patch+json' } });
  fetchOn(node, API, { body: '' });
  assert.deepEqual(
    node.fetched.map((sent) => [sent.method, sent.text(), sent.headers.get('content-type'), sent.timeout]),
    [
      ['GET', '', undefined, undefined],
      ['POST', 'null', 'application/json', 1],
      ['PATCH', '[]', 'application/json-patch+json', undefined],
      ['POST', '', undefined, undefined],
    ],
  );
});

test('wrong options are refused before the node sees them', () => {
  const node = new Node();
  /** @type {[any, RegExp][]} */
  const cases = [
    [{ body: 'a', json: 1 }, /not both/],
    [{ body: {} }, /expected a string or Uint8Array/],
    [{ json: () => {} }, /json: expected a value/],
    [{ timeoutMs: 1 }, /unknown option `timeoutMs`/],
    [{ timeout: '5s' }, /timeout: expected milliseconds/],
    [{ timeout: -1 }, /expected a duration/],
    [{ followRedirects: 'no' }, /expected a boolean/],
    [{ headers: { 'content-length': 1 } }, /header `content-length`: expected a string/],
    [{ headers: ['ab'] }, /expected pairs/],
  ];
  for (const [options, error] of cases) assert.throws(() => fetchOn(node, API, options), error);
  assert.deepEqual(node.fetched, []);
});

test('patterns match as rights do, and all other requests are denied', () => {
  const node = new Node();
  node.onFetch(`GET,POST ${API}/v1/*`, 'v1');
  node.onFetch(`${API}/v1/me`, 'me');
  node.onFetch('https://*.example.org', 'org');
  const urls = [`${API}/v1/a`, 'https://API.example.com:443/v1/me?a=1', `${API}/v1/men`, 'https://a.example.org/b'];
  assert.equal(urls.map((url) => fetchOn(node, url).text()).join(), 'v1,me,v1,org');
  const others = [`${API}/v2`, `${API}:8443/v1/a`, 'http://api.example.com/v1/a', 'https://example.org'];
  for (const url of others) assert.throws(() => fetchOn(node, url), { name: 'FetchError', kind: 'denied' });
  assert.throws(() => fetchOn(node, `${API}/v1/a`, { method: 'DELETE' }), { kind: 'denied' });
  assert.equal(node.fetched.length, 9);
  for (const pattern of ['api.example.com', `${API}/*/a`, `${API}/a?b`, 'https://*example.com', 'https://']) {
    assert.throws(() => node.onFetch(pattern, ''), /expected one such as/);
  }
});

test('malformed requests are invalid', () => {
  const node = new Node();
  node.onFetch(API, '');
  for (const url of ['/v1', 'ftp://api.example.com']) assert.throws(() => fetchOn(node, url), { kind: 'invalid' });
  for (const options of [{ method: 'GET /' }, { headers: { a: 'b\r\nc: d' } }]) {
    assert.throws(() => fetchOn(node, API, options), { kind: 'invalid' });
  }
});

test('uncaught error fails the reaction as Failed does, and its request stands', () => {
  const node = new Node();
  node.onFetch(API, new FetchError('no-reply', 'after 5 s'));
  const program = () => {
    kv.set('paid', 'yes');
    fetch(API);
  };
  assert.throws(
    () => node.deliver(program, message()),
    (error) => error instanceof Failed && !(error instanceof CallError) && error.message === 'no-reply: after 5 s',
  );
  assert.deepEqual([node.keys(), node.log, node.fetched.length], [[], [], 1]);
});

test('redirects are followed five times, each to a scripted server', () => {
  const node = new Node();
  node.onFetch(`${API}/echo`, (request) => `${request.method} ${request.text()}`);
  node.onFetch(`${API}/moved`, (request) => ({ status: Number(request.text()), headers: { location: '/echo' } }));
  node.onFetch(`${API}/away`, { status: 302, headers: { location: 'https://example.org' } });
  node.onFetch(`${API}/hop/*`, ({ url }) => {
    const left = Number(url.at(-1));
    return left === 0 ? 'arrived' : { status: 302, headers: { location: String(left - 1) } };
  });
  const echoes = ['302', '303', '307'].map((body) => fetchOn(node, `${API}/moved`, { body }).text());
  assert.deepEqual(echoes, ['GET ', 'GET ', 'POST 307']);
  assert.equal(fetchOn(node, `${API}/away`, { followRedirects: false }).status, 302);
  assert.throws(() => fetchOn(node, `${API}/away`), { kind: 'denied', reason: /^redirect/ });
  assert.equal(fetchOn(node, `${API}/hop/5`).text(), 'arrived');
  assert.throws(() => fetchOn(node, `${API}/hop/6`), /more than 5 redirects/);
});

test('placeholder is denied wherever its secret is not bound', () => {
  const node = new Node();
  node.setSecret('shop', 'k$&y', { hosts: ['api.example.com'] });
  const unbound = ['https://example.org', 'http://api.example.com', `${API}:8443`];
  for (const url of [API, ...unbound]) node.onFetch(url, ({ headers, body }) => ({ json: [headers, decode(body)] }));
  const key = inReaction(node, () => secretPlaceholder('shop'));
  assert.match(key, /^cxph_shop_[0-9a-f]{32}$/);
  /** @param {RegExp} reason @param {Parameters<typeof fetch>} request */
  const assertDenied = (reason, ...request) =>
    assert.throws(() => fetchOn(node, ...request), { kind: 'denied', reason });
  const bearer = { headers: { Authorization: `Bearer ${key}` } };
  const note = { headers: { 'X-Note': key } };
  assert.deepEqual(fetchOn(node, API, bearer).json(), [{ authorization: 'Bearer k$&y' }, '']);
  assert.equal(node.fetched[0].headers.get('authorization'), `Bearer ${key}`);
  for (const url of unbound) assertDenied(/not bound to `http/, url, bearer);
  assertDenied(/header `x-note`/, API, note);
  assertDenied(/bodies/, API, { body: key });
  assertDenied(/in a URL/, `${API}/?key=${key}`);
  node.setSecret('shop', 'rotated', { hosts: ['*.example.com'], headers: ['X-Note'], body: true });
  assert.deepEqual(fetchOn(node, API, { ...note, body: key }).json(), [{ 'x-note': 'rotated' }, 'rotated']);
  assertDenied(/header `authorization`/, API, bearer);
  node.onFetch(`${API}/away`, { status: 307, headers: { location: 'https://example.org' } });
  assert.deepEqual(fetchOn(node, `${API}/away`, { headers: { 'X-Note': key, Cookie: 'a' } }).json(), [{}, '']);
  assertDenied(/^redirect: .*not bound to `http/, `${API}/away`, { body: key });
});

test('value is masked in the responses of its hosts', () => {
  const node = new Node();
  node.setSecret('shop', '8 bytes!', { hosts: ['api.example.com'] });
  node.onFetch('https://*', { headers: { etag: '8 bytes!' }, body: 'é 8 bytes!' });
  const response = fetchOn(node, API);
  assert.deepEqual([response.headers.get('etag'), response.text()], ['[masked]', 'é [masked]']);
  assert.equal(fetchOn(node, 'https://example.org').text(), 'é 8 bytes!');
});

test('placeholder needs a grant, and the value a right too', () => {
  const node = new Node();
  node.setSecret('shop', 'key');
  assert.throws(() => inReaction(node, () => secret('shop')), Denied);
  node.setSecret('shop', 'key', { allowRaw: true });
  assert.equal(decode(inReaction(node, () => secret('shop'))), 'key');
  for (const read of [secret, secretPlaceholder]) assert.throws(() => inReaction(node, () => read('bank')), Denied);
});

test('a reaction makes 1,000 external calls, and a migration none', () => {
  const node = new Node();
  node.onFetch(API, '');
  const endless = () => {
    for (;;) fetch(API);
  };
  assert.throws(() => node.deliver(endless, message()), { kind: 'quota', reason: /external_calls/ });
  assert.throws(() => node.migrate({ handle() {}, stateFormat: 2, migrate: endless }, 1), { kind: 'denied' });
  assert.equal(node.fetched.length, 1000);
});
