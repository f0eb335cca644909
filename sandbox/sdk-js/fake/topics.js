// The subscriptions of the agent under test.

import { Invalid, Quota } from '../src/errors.js';
import { checkTopic, sorted } from './limits.js';

const TOPICS_MAX = 64;

export class Topics {
  #deployed;
  #subscribed;

  /** @param {string[]} deployed @param {Iterable<string>} [subscribed] */
  constructor(deployed, subscribed = deployed) {
    deployed.forEach(checkTopic);
    this.#deployed = deployed;
    this.#subscribed = new Set(subscribed);
  }

  /** The same subscriptions, to restore them if a reaction fails. */
  copy() {
    return new Topics(this.#deployed, this.#subscribed);
  }

  list() {
    return sorted(this.#subscribed);
  }

  /** @param {string} topic */
  subscribe(topic) {
    checkTopic(topic);
    if (this.#subscribed.size >= TOPICS_MAX && !this.#subscribed.has(topic)) {
      throw new Quota(`an agent subscribes to at most ${TOPICS_MAX} topics`);
    }
    this.#subscribed.add(topic);
  }

  /** @param {string} topic */
  unsubscribe(topic) {
    checkTopic(topic);
    if (this.#deployed.includes(topic)) throw new Invalid(`topic \`${topic}\` belongs to the deployment`);
    this.#subscribed.delete(topic);
  }
}
