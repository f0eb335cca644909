// Uses the web platform. Its results in a program must equal those in Node.js.

const errorOf = (run) =>
  Promise.resolve()
    .then(run)
    .then(
      () => 'no error',
      (error) => error.name,
    );
const json = async (...request) => (await fetch(...request)).json();
const sleep = (delay) => new Promise((resolve) => setTimeout(resolve, delay));

async function collect(stream) {
  const chunks = [];
  for await (const chunk of stream) chunks.push(chunk);
  return chunks;
}

const streamOf = (...chunks) =>
  new ReadableStream({ start: (stream) => (chunks.forEach((chunk) => stream.enqueue(chunk)), stream.close()) });

async function echoed(base, body) {
  const { method, headers, body: text } = await json(`${base}/echo`, { method: 'put', body, duplex: 'half' });
  const boundary = /boundary=(.*)/.exec(headers['content-type'])?.[1];
  return [method, headers['content-type'] ?? null, text].map((value) =>
    boundary ? value.replaceAll(boundary, '') : value,
  );
}

const CASES = {
  async jobs() {
    const order = [];
    setTimeout(() => order.push('timer'));
    queueMicrotask(() => order.push('job'));
    void (async () => (order.push('start'), await Promise.resolve(), order.push('resumed')))();
    await sleep(5);
    const settled = await Promise.allSettled([Promise.reject(1), 2]);
    return [
      order,
      settled,
      await Promise.any([Promise.reject(1), sleep(1).then(() => 3)]),
      (async () => {})() instanceof Promise,
    ];
  },
  async generators() {
    const seen = [];
    async function* count() {
      try {
        yield* [1, Promise.resolve(2), 3];
      } finally {
        await sleep(1);
        seen.push('closed');
      }
    }
    for await (const number of count()) if (seen.push(number) === 2) break;
    return seen;
  },
  async classes() {
    class Base {
      number = 1;
      read() {
        return this.number;
      }
    }
    class Derived extends Base {
      field = async () => super.read();
      nested() {
        return (async () => (await (async () => 0)()) + (await (async () => super.read())()))();
      }
    }
    return [await new Derived().field(), await new Derived().nested()];
  },
  async urls() {
    const url = new URL('../b c?x=1&y=ä#top', 'https://bücher.example:443/a/z');
    url.searchParams.append('z', 'a&b');
    return [url.href, URL.canParse('no'), atob(btoa('\xff')), structuredClone(new Map([[1, [2]]])).get(1)];
  },
  async headers() {
    const headers = new Headers([
      ['B', ' 1 '],
      ['a', '2'],
      ['b', '3'],
      ['set-cookie', 'x'],
      ['set-cookie', 'y'],
    ]);
    const errors = [() => headers.set('a b', ''), () => headers.set('a', 'x\r\ny: z'), () => headers.set('a', '€')];
    return [[...headers], [...new Headers(headers).keys()], headers.get('c'), await Promise.all(errors.map(errorOf))];
  },
  async bodies() {
    const response = Response.json({ a: 1 }, { status: 404 });
    const copy = response.clone();
    const request = new Request(new Request('https://a.example', { method: 'POST', body: 'b' }), {
      headers: { c: 'd' },
    });
    const withBody = { body: 'b' };
    const errors = [() => response.text(), () => new Request('/a'), () => new Request(request.url, withBody)];
    const read = [await response.json(), response.bodyUsed, copy.ok, (await copy.blob()).type, await request.text()];
    return [read, [...request.headers], request.url, await Promise.all(errors.map(errorOf))];
  },
  async encodings() {
    const target = new Uint8Array(5);
    const encoded = streamOf('a\ud83d', '\ude00€').pipeThrough(new TextEncoderStream());
    const fatal = await errorOf(() => new TextDecoder('utf-8', { fatal: true }).decode(Uint8Array.of(0xff)));
    const text = (await collect(encoded.pipeThrough(new TextDecoderStream()))).join('');
    return [
      text,
      fatal,
      new TextEncoder().encodeInto('a€€', target),
      await new Blob(['a€', target]).slice(1, 4).text(),
    ];
  },
  async signals(base) {
    const [controller, seen] = [new AbortController(), []];
    const any = AbortSignal.any([controller.signal]);
    any.addEventListener('abort', ({ type }) => seen.push(type), { once: true });
    controller.abort('why');
    const late = await errorOf(() => fetch(`${base}/gate/never`, { signal: AbortSignal.timeout(50) }));
    const reading = new AbortController();
    const body = (await fetch(`${base}/live/never`, { signal: reading.signal })).text();
    reading.abort();
    return [seen, any.reason, late, await errorOf(() => body)];
  },
  async requests(base) {
    const form = new FormData();
    form.append('a"\n', 'b\nc');
    form.append('file', new File(['d'], 'e.txt', { type: 'text/plain' }));
    const bodies = ['ä', Uint8Array.of(97, 98).subarray(1), new URLSearchParams({ a: 'b c' }), form];
    return Promise.all(bodies.map((body) => echoed(base, body)));
  },
  async responses(base) {
    const [empty, missing] = await Promise.all([204, 404].map((status) => fetch(`${base}/status/${status}`)));
    const manual = await fetch(`${base}/redirect`, { redirect: 'manual' });
    const refused = await errorOf(() => fetch(`${base}/redirect`, { redirect: 'error' }));
    const size = (await (await fetch(`${base}/bytes/3000000`)).arrayBuffer()).byteLength;
    const followed = (await json(new URL('/redirect#top', base))).method;
    return [empty.body, missing.ok, await missing.text(), manual.headers.get('location'), refused, size, followed];
  },
};

export async function resultsOf(base) {
  const results = {};
  for (const [name, run] of Object.entries(CASES)) results[name] = await run(base);
  return JSON.stringify(results);
}
