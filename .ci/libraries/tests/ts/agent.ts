// Each message is `CASE BASE_URL NAME`. The name keeps the requests of one test apart at the mock.

import { createOpenAI, openai as aiOpenai } from '@ai-sdk/openai';
import Anthropic from '@anthropic-ai/sdk';
import { Output, embed, generateText, pruneMessages, stepCountIs, streamText, tool } from 'ai';
import { type Message, complete as completeOwn, embed as embedOwn, secretPlaceholder, sendPart, tasks } from 'caxton';
import OpenAI from 'openai';
import { z } from 'zod';

// @ts-expect-error It has no types, because Node.js runs it too.
import { resultsOf } from './web.js';

const openai = (base: string) => new OpenAI({ apiKey: secretPlaceholder('key'), baseURL: `${base}/v1` });
const anthropic = (base: string) => new Anthropic({ apiKey: secretPlaceholder('key'), baseURL: base });
const model = (base: string) => createOpenAI({ apiKey: secretPlaceholder('key'), baseURL: `${base}/v1` }).chat('mock');
const prompt = (content: string) => ({
  model: 'mock',
  max_tokens: 100,
  messages: [{ role: 'user' as const, content }],
});
const text = async (url: string) => (await fetch(url)).text();
const sleep = (delay: number) => new Promise((resolve) => setTimeout(resolve, delay));
const tools = {
  price: tool({ inputSchema: z.object({ item: z.string() }), execute: async ({ item }) => `${item}: 1.20` }),
};

async function complete(base: string, content: string) {
  return (await openai(base).chat.completions.create(prompt(content))).choices[0].message.content;
}

async function stream(base: string, content: string) {
  let answer = '';
  for await (const chunk of await openai(base).chat.completions.create({ ...prompt(content), stream: true })) {
    answer += chunk.choices[0].delta.content ?? '';
  }
  return answer;
}

// These reach the node's model, which its provider calls `mock`.
const [ownOpenai, ownAnthropic] = [new OpenAI(), new Anthropic()];
const loop = (prompt: string) => ({ model: aiOpenai('mock'), prompt, tools, stopWhen: stepCountIs(3) });

const OWN_CASES: typeof CASES = {
  'own-responses': async (_, input) => (await ownOpenai.responses.create({ model: 'mock', input })).output_text,
  'own-responses-stream': async (_, input) =>
    (await ownOpenai.responses.stream({ model: 'default', input }).finalResponse()).output_text,
  'own-chat-stream': (_, name) => ownOpenai.chat.completions.stream(prompt(name)).finalContent(),
  'own-anthropic-stream': (_, name) => ownAnthropic.messages.stream(prompt(name)).finalText(),
  'own-ai-tools': async (_, name) => (await generateText(loop(name))).text,
  'own-ai-stream': async (_, name) => streamText(loop(name)).text,
  async 'own-ai-history'(_, content) {
    const first = streamText({ model: aiOpenai('mock'), prompt: 'first' });
    const messages = [{ role: 'user' as const, content: 'first' }, ...(await first.response).messages];
    return (await generateText({ model: aiOpenai('mock'), messages: [...messages, { role: 'user', content }] })).text;
  },
  async 'own-ai-pruned'(_, content) {
    const answer = (await streamText({ model: aiOpenai('mock'), prompt: 'first' }).response).messages;
    if (JSON.stringify(answer).includes('reasoning')) return 'the answer has a part of reasoning';
    const messages = pruneMessages({ messages: [...answer, { role: 'user', content }], reasoning: 'all' });
    return (await generateText({ model: aiOpenai('mock'), messages })).text;
  },
  async 'own-ai-object'(_, prompt) {
    const output = Output.object({ schema: z.object({ item: z.string() }) });
    return (await generateText({ model: aiOpenai('mock'), prompt, output })).output.item;
  },
  async 'own-embeddings'() {
    const { data } = await ownOpenai.embeddings.create({ model: 'mock', input: ['a', 'bc'] });
    const { embedding } = await embed({ model: aiOpenai.embedding('mock'), value: 'def' });
    return [...data.map((item) => item.embedding[0]), ...embedding].join();
  },
  async 'own-sdk'(_, text) {
    const turns = [{ role: 'user' as const, text, images: ['data:image/png;base64,AA=='] }];
    const options = { schema: { type: 'object' }, toolChoice: 'none' };
    const texts = [completeOwn('default', turns, options).text, (await tasks.complete('default', turns, options)).text];
    return [...texts.map((one) => JSON.parse(one).item), ...embedOwn('default', ['a', 'bc']).map(([one]) => one)].join();
  },
  'own-missing': (_, name) =>
    ownAnthropic.messages
      .create({ ...prompt(name), model: 'absent' })
      .catch((error) => error instanceof Anthropic.NotFoundError && error.message.includes('may use: default')),
  variable: async () => process.env.REGION,
};

const CASES: Record<string, (base: string, name: string) => Promise<unknown>> = {
  web: resultsOf,
  zod: async () => ['https://example.com/a', 'no'].map((url) => z.url().safeParse(url).success).join(),
  openai: complete,
  'openai-stream': stream,
  'long-stream': async (base, name) => (await stream(base, `${name} tokens=1000`)).split(' ').length - 1,
  async anthropic(base, name) {
    const [block] = (await anthropic(base).messages.create(prompt(name))).content;
    return block.type === 'text' && block.text;
  },
  'anthropic-stream': (base, name) => anthropic(base).messages.stream(prompt(name)).finalText(),
  'ai-tools': async (base, name) =>
    (await generateText({ model: model(base), prompt: name, tools, stopWhen: stepCountIs(3) })).text,
  async 'ai-stream'(base, name) {
    const result = streamText({ model: model(base), prompt: name, tools, stopWhen: stepCountIs(3) });
    for await (const piece of result.textStream) sendPart(piece);
    return result.text;
  },
  parallel: async (base, name) =>
    (await Promise.all([1, 2, 3, 4].map(() => text(`${base}/together/${name}/4`)))).join(),
  many: async (base) => (await Promise.all(Array.from({ length: 90 }, () => text(`${base}/bytes/1`)))).join('').length,
  race: (base, name) => Promise.race([text(`${base}/gate/${name}`), sleep(20).then(() => 'timeout')]),
  async live(base, name) {
    let received = '';
    for await (const piece of (await fetch(`${base}/live/${name}`)).body!.pipeThrough(new TextDecoderStream())) {
      if (!received) await fetch(`${base}/open/${name}`);
      received += piece;
    }
    return received;
  },
  async journal(base, name) {
    // One response is not read, and one is closed before its end.
    await fetch(`${base}/together/${name}-unread/1`);
    await (await fetch(`${base}/live/${name}-closed`)).body!.cancel();
    const answers = await Promise.all([complete(base, `${name}-one`), stream(base, `${name}-two`)]);
    await Promise.race([tasks.promise('go'), sleep(86_400_000)]);
    return [...answers, await complete(base, `${name}-three`)].join(' ');
  },
  async cancel(base, name) {
    try {
      return await complete(base, `tokens=2 gate=${name}`);
    } catch (error) {
      if (!tasks.isCancelled(error)) throw error;
      tasks.beginCompensation();
      await fetch(`${base}/open/${name}-compensated`);
      throw error;
    }
  },
  denied: () => fetch('https://example.invalid/'),
  collect: async () =>
    (await (Array as any).fromAsync([1, Promise.resolve(2)], async (number: number) => number * 2)).join(),
  async line() {
    const user: any = await sleep(0);
    const number = Math.random();
    return user.address + number;
  },
  subtle: () => crypto.subtle.digest('SHA-256', new Uint8Array()),
  stuck: () => new Promise(() => {}),
};

export default async function handle(message: Message) {
  const [name, ...values] = message.text.split(' ');
  return message.reply('inform', String(await (CASES[name] ?? OWN_CASES[name])(values[0], values[1])));
}
