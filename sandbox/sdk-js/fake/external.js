// The external calls of one reaction. They take effect at once, so they change the node's records and no draft.

import { ContractError, FetchError, ModelError, Quota } from '../src/errors.js';
import { MESSAGE_BYTES_MAX, checkContentType, checkLimit } from './limits.js';

/** Streams and requests that are open at a time, as in the contract. */
const OPEN_MAX = 16;

/**
 * @typedef {import('../src/host.js').ExternalHost} ExternalHost
 *
 * The scripts and records of a node.
 * @typedef {object} Outside
 * @property {import('./http.js').Servers} servers
 * @property {import('./secrets.js').Secrets} secrets
 * @property {import('./tools.js').Tools} tools
 * @property {import('./models.js').Models} models
 * @property {import('../index.js').Outgoing[]} parts
 */

/** @implements {ExternalHost} */
export class External {
  /** @type {Map<number, import('./models.js').Answer>} */
  #streams = new Map();
  #started = 0;
  #externalCalls = 0;
  #outside;
  #received;
  #count;
  #callsMax;

  /**
   * @param {Outside} outside
   * @param {import('../index.js').Message} received
   * @param {() => void} count Counts a call, and throws if the reaction may not make it.
   * @param {number} callsMax
   */
  constructor(outside, received, count, callsMax) {
    this.#callsMax = callsMax;
    this.#outside = outside;
    this.#received = received;
    this.#count = count;
  }

  #countExternal() {
    this.#count();
    checkLimit('external_calls', this.#externalCalls + 1, this.#callsMax);
    this.#externalCalls += 1;
  }

  /** Admits a request or a stream, or throws the error of its interface. @param {typeof FetchError} Refusal */
  #admit(Refusal) {
    try {
      this.#countExternal();
    } catch (error) {
      throw error instanceof ContractError ? new Refusal(error.tag, error.message) : error;
    }
    if (this.#streams.size >= OPEN_MAX) throw new Refusal('quota', `${OPEN_MAX} streams and requests are open`);
  }

  /** @type {ExternalHost['fetch']} */
  fetch(request) {
    this.#admit(FetchError);
    return this.#outside.servers.fetch(request);
  }

  /** @param {string} name */
  secret(name) {
    this.#countExternal();
    return this.#outside.secrets.rawValue(name);
  }

  /** @param {string} name */
  placeholder(name) {
    this.#count();
    return this.#outside.secrets.get(name).placeholder;
  }

  listTools() {
    this.#countExternal();
    return this.#outside.tools.list();
  }

  /** @param {string} name @param {string} json */
  callTool(name, json) {
    this.#countExternal();
    return this.#outside.tools.call(name, json);
  }

  /** @type {ExternalHost['complete']} */
  complete(prompt) {
    this.#admit(ModelError);
    const { pieces, completion } = this.#outside.models.answer(prompt);
    const error = pieces.find((piece) => typeof piece !== 'string');
    if (error) throw error;
    return completion;
  }

  /** @type {ExternalHost['start']} */
  start(prompt) {
    this.#admit(ModelError);
    const answer = this.#outside.models.answer(prompt);
    this.#streams.set(this.#started, answer);
    return this.#started++;
  }

  /** @type {ExternalHost['embed']} */
  embed(model, texts, dimensions) {
    this.#admit(ModelError);
    return this.#outside.models.embed(model, texts, dimensions);
  }

  /** @type {ExternalHost['nextPiece']} */
  nextPiece(id) {
    this.#count();
    const answer = this.#streams.get(id);
    if (!answer) throw new ModelError('invalid', `stream ${id} is not open`);
    const piece = answer.pieces.shift();
    if (typeof piece === 'string') return { tag: 'text', val: piece };
    this.#streams.delete(id);
    if (piece) throw piece;
    return { tag: 'done', val: answer.completion };
  }

  /** @param {number} id */
  close(id) {
    this.#count();
    this.#streams.delete(id);
  }

  /** @param {string} contentType @param {Uint8Array} content */
  sendPart(contentType, content) {
    this.#count();
    checkContentType(contentType);
    if (content.length > MESSAGE_BYTES_MAX) throw new Quota(`content: larger than ${MESSAGE_BYTES_MAX} bytes`);
    if (!this.#received.sender.startsWith('operator:')) return;
    this.#outside.parts.push(this.#received.part(new Uint8Array(content), { contentType }));
  }
}
