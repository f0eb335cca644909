// The interaction protocols that a node enforces for an agent which declares them: FIPA SC00026H (request), SC00027H
// (query) and SC00029H (contract net).
//
// `agree` may be omitted before `inform` or `failure`, and `not-understood` ends a conversation in any state.

export const PROTOCOLS = ['request', 'query', 'contract-net'];

/**
 * The performatives that start a conversation, with its protocol and state.
 * @type {Map<string, [string, string]>}
 */
const BEGINNINGS = new Map([
  ['request', ['request', 'asked']],
  ['query', ['query', 'asked']],
  ['cfp', ['contract-net', 'called']],
]);

/** Who may send what in which state, and the next state. In the state `start` a conversation is over. */
const STEPS = [
  ['participant', 'asked', 'agree', 'agreed'],
  ['participant', 'asked called cancelling', 'refuse', 'start'],
  ['participant', 'asked agreed cancelling', 'inform failure', 'start'],
  ['participant', 'called', 'propose', 'proposed'],
  ['initiator', 'proposed', 'accept-proposal', 'agreed'],
  ['initiator', 'proposed', 'reject-proposal', 'start'],
  ['initiator', 'asked called proposed agreed', 'cancel', 'cancelling'],
  // Sent before the participant received the `cancel`.
  ['participant', 'cancelling', 'agree propose', 'cancelling'],
  ['initiator participant', 'asked called proposed agreed cancelling', 'not-understood', 'start'],
].map((step) => step.map((words) => words.split(' ')));

export class Refused extends Error {
  name = 'Refused';
}

/**
 * An open conversation, with the role of the agent under test.
 * @typedef {{ protocol: string, state: string, role: string }} Open
 *
 * A message, as far as the protocols need it.
 * @typedef {{ conversation: string, peer: string, protocol: string | undefined, act: string, isSent: boolean, isApart?: boolean }} Act
 */

/** The open conversations of the agent under test, by conversation and peer. */
export class Conversations {
  /** @param {string[]} declared @param {Map<string, Open>} [open] */
  constructor(declared, open = new Map()) {
    const unknown = declared.find((protocol) => !PROTOCOLS.includes(protocol));
    if (unknown) throw new TypeError(`unknown protocol \`${unknown}\`; expected one of ${PROTOCOLS.join(', ')}`);
    this.declared = declared;
    this.open = open;
  }

  /** The same conversations, to restore them if a reaction fails. */
  copy() {
    return new Conversations(this.declared, new Map(this.open));
  }

  /**
   * Checks and records a message that the agent sends or receives. One that `isApart` from the exchange being handled may
   * have any performative, unless it names a protocol or its conversation is open.
   * @param {Act} message
   */
  step(message) {
    const { conversation, peer, protocol, act, isSent, isApart } = message;
    if (this.declared.length === 0 || peer === 'node') return;
    const key = `${conversation} ${peer}`;
    const current = this.open.get(key) ?? this.#start(message);
    if (!current) return;
    const sender = isSent ? current.role : other(current.role);
    const state = next(current, sender, act);
    if (!state && isApart && !protocol && current.state === 'start') return;
    if (!state)
      throw new Refused(`\`${act}\` is illegal in state \`${current.state}\` of protocol \`${current.protocol}\``);
    if (state === 'start') this.open.delete(key);
    else this.open.set(key, { ...current, state });
  }

  /**
   * Ends a conversation, as the node's answer for a failed program does.
   * @param {string} conversation
   * @param {string} peer
   */
  end(conversation, peer) {
    this.open.delete(`${conversation} ${peer}`);
  }

  /** The conversation that a first message opens; nothing if no declared protocol covers it. @param {Act} message */
  #start({ protocol, act, isSent }) {
    const named = protocol && this.declared.includes(protocol) ? protocol : this.#implied(act);
    if (!named || !this.declared.includes(named)) return undefined;
    return { protocol: named, state: 'start', role: isSent ? 'initiator' : 'participant' };
  }

  /** @param {string} act */
  #implied(act) {
    if (['propose', 'accept-proposal', 'reject-proposal'].includes(act)) return 'contract-net';
    if (['agree', 'refuse', 'cancel'].includes(act)) return this.declared[0];
    return BEGINNINGS.get(act)?.[0];
  }
}

/** @param {string} role */
const other = (role) => (role === 'initiator' ? 'participant' : 'initiator');

/** @param {Open} current @param {string} sender @param {string} act */
function next(current, sender, act) {
  if (current.state === 'start') {
    const [protocol, state] = BEGINNINGS.get(act) ?? [];
    return sender === 'initiator' && protocol === current.protocol ? state : undefined;
  }
  const legal = STEPS.find(([roles, states, acts]) => {
    return roles.includes(sender) && states.includes(current.state) && acts.includes(act);
  });
  return legal?.[3][0];
}
