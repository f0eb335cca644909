// `Headers` (Fetch Standard, section 5.1). As in Node.js, no name is forbidden; the node refuses some.

const TOKEN = /^[\w!#$%&'*+.^`|~-]+$/;

/** @typedef {Iterable<readonly string[]> | Record<string, string>} HeadersSource */

/** @param {string} name */
function normalizedName(name) {
  if (!TOKEN.test(name)) throw new TypeError(`invalid name of a header: \`${name}\``);
  return String(name).toLowerCase();
}

/** @param {string} name @param {string} value */
function normalizedValue(name, value) {
  const text = String(value).replace(/^[\t\n\r ]+|[\t\n\r ]+$/g, '');
  // SECURITY: the error does not quote the value, which can be a credential.
  if (/[\n\r\u0100-\uffff]/.test(text) || text.includes('\0'))
    throw new TypeError(`invalid value of the header \`${name}\``);
  return text;
}

export class Headers {
  /** @type {Map<string, string[]>} */
  #values = new Map();

  /** @param {HeadersSource} [source] */
  constructor(source = []) {
    for (const pair of Symbol.iterator in source ? source : Object.entries(source)) {
      if (pair.length !== 2) throw new TypeError('headers: expected pairs of a name and a value');
      this.append(pair[0], pair[1]);
    }
  }

  /** @param {string} name @param {string} value */
  append(name, value) {
    const key = normalizedName(name);
    this.#values.set(key, [...(this.#values.get(key) ?? []), normalizedValue(name, value)]);
  }

  /** @param {string} name @param {string} value */
  set(name, value) {
    this.#values.set(normalizedName(name), [normalizedValue(name, value)]);
  }

  /** @param {string} name */
  get(name) {
    return this.#values.get(normalizedName(name))?.join(', ') ?? null;
  }

  getSetCookie() {
    return [...(this.#values.get('set-cookie') ?? [])];
  }

  /** @param {string} name */
  has(name) {
    return this.#values.has(normalizedName(name));
  }

  /** @param {string} name */
  delete(name) {
    this.#values.delete(normalizedName(name));
  }

  /** @param {(value: string, name: string, headers: Headers) => void} visit @param {unknown} [self] */
  forEach(visit, self) {
    for (const [name, value] of this) visit.call(self, value, name, this);
  }

  /** @returns {Generator<[string, string]>} */
  *entries() {
    for (const [name, values] of [...this.#values].sort(([left], [right]) => (left < right ? -1 : 1))) {
      for (const value of name === 'set-cookie' ? values : [values.join(', ')]) yield [name, value];
    }
  }

  *keys() {
    for (const [name] of this) yield name;
  }

  *values() {
    for (const [, value] of this) yield value;
  }

  [Symbol.iterator]() {
    return this.entries();
  }

  get [Symbol.toStringTag]() {
    return 'Headers';
  }
}
