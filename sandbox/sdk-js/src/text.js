// UTF-8 for an engine without TextEncoder and TextDecoder.

/** Code points that become text at once. */
const CHUNK = 4096;
const REPLACEMENT = 0xfffd;
const NOT_ASCII = /[^\0-\x7f]/;

/** Half of a surrogate pair, which a cut text can end with. The engine panics if an import gets one. */
const LONE_SURROGATE = /[\ud800-\udfff]/gu;

/**
 * Text as UTF-8.
 * @param {string} text
 */
export function encode(text) {
  // One character for each byte. ASCII is that already.
  const binary = NOT_ASCII.test(text) ? unescape(encodeURIComponent(wellFormed(text))) : text;
  const { length } = binary;
  const bytes = new Uint8Array(length);
  for (let at = 0; at < length; at++) bytes[at] = binary.charCodeAt(at);
  return bytes;
}

/**
 * UTF-8 as text. Wrong bytes become replacement characters, as many as the Encoding Standard asks for.
 * @param {Uint8Array} [bytes]
 */
export function decode(bytes = new Uint8Array()) {
  let binary = '';
  for (let at = 0; at < bytes.length; at += CHUNK) {
    binary += Reflect.apply(String.fromCharCode, undefined, bytes.slice(at, at + CHUNK));
  }
  if (!NOT_ASCII.test(binary)) return binary;
  try {
    return decodeURIComponent(escape(binary));
  } catch {
    return repaired(bytes);
  }
}

/**
 * The text of bytes that are not valid UTF-8.
 * @param {Uint8Array} bytes
 */
function repaired(bytes) {
  let text = '';
  /** @type {number[]} */
  let codes = [];
  for (let at = 0; at < bytes.length;) {
    const first = bytes[at++];
    let missing = first < 0x80 ? 0 : first < 0xc2 ? -1 : first < 0xe0 ? 1 : first < 0xf0 ? 2 : first < 0xf5 ? 3 : -1;
    let code = missing < 0 ? REPLACEMENT : missing === 0 ? first : first & (0x3f >> missing);
    // The second byte excludes long forms, surrogates and code points above U+10FFFF.
    let low = first === 0xe0 ? 0xa0 : first === 0xf0 ? 0x90 : 0x80;
    let high = first === 0xed ? 0x9f : first === 0xf4 ? 0x8f : 0xbf;
    for (; missing > 0; missing--) {
      const next = bytes[at];
      if (!(next >= low && next <= high)) {
        code = REPLACEMENT;
        break;
      }
      code = (code << 6) | (next & 0x3f);
      at++;
      [low, high] = [0x80, 0xbf];
    }
    codes.push(code);
    if (codes.length === CHUNK) {
      text += String.fromCodePoint(...codes);
      codes = [];
    }
  }
  return text + String.fromCodePoint(...codes);
}

/** The bytes of a buffer or a view, without a copy. @param {ArrayBuffer | ArrayBufferView} source @returns {Uint8Array} */
export const viewOf = (source) =>
  ArrayBuffer.isView(source)
    ? new Uint8Array(source.buffer, source.byteOffset, source.byteLength)
    : new Uint8Array(source);

/** @param {Uint8Array[]} chunks */
export function concat(chunks) {
  const bytes = new Uint8Array(chunks.reduce((length, chunk) => length + chunk.length, 0));
  chunks.reduce((at, chunk) => (bytes.set(chunk, at), at + chunk.length), 0);
  return bytes;
}

/**
 * Content as bytes.
 * @param {unknown} content
 */
export function toBytes(content) {
  if (typeof content === 'string') return encode(content);
  if (content instanceof Uint8Array) return content;
  throw new TypeError(
    `expected a string or Uint8Array, not ${nameOf(content)}; \`JSON.stringify\` makes text of other values`,
  );
}

/**
 * A text for an import. Any other value would end the program with a panic of the engine, which names no place.
 * @param {unknown} value
 * @param {string} name
 */
export function toText(value, name) {
  if (typeof value !== 'string') throw new TypeError(`${name}: expected a string, not ${nameOf(value)}`);
  const at = value.search(LONE_SURROGATE);
  if (at >= 0) throw new TypeError(`${name}: half of a surrogate pair at index ${at} cannot be encoded as UTF-8`);
  return value;
}

/**
 * Options as they are. A number or a boolean in their place would be ignored.
 * @template T
 * @param {T} options
 */
export function toOptions(options) {
  if (typeof options === 'object' && options !== null) return options;
  throw new TypeError(`options: expected an object, not ${nameOf(options)}`);
}

/**
 * An object that has no other fields than the named ones. A misspelt field would be ignored.
 * @template {object} T
 * @param {string[]} names
 * @param {T} fields
 * @param {string} [noun]
 */
export function withOnly(names, fields, noun = 'option') {
  if (typeof fields !== 'object' || fields === null) {
    throw new TypeError(`${noun}s: expected an object, not ${nameOf(fields)}`);
  }
  const unknown = Object.keys(fields).find((name) => !names.includes(name));
  if (unknown === undefined) return fields;
  throw new TypeError(`unknown ${noun} \`${unknown}\`; expected one of ${names.join(', ')}`);
}

/**
 * A value as JSON.
 * @param {unknown} value
 * @param {string} name
 */
export function toJson(value, name) {
  const json = JSON.stringify(value);
  if (json === undefined) throw new TypeError(`${name}: expected a value that JSON can encode, not ${nameOf(value)}`);
  return json;
}

/**
 * A text with U+FFFD for each lone surrogate. For logs and errors, where an exception would hide the text.
 * @param {string} text
 */
export const wellFormed = (text) => text.replace(LONE_SURROGATE, '\ufffd');

/**
 * The type of a value, for errors.
 * @param {any} value
 */
export function nameOf(value) {
  return value === null || typeof value !== 'object'
    ? `${value === null ? 'null' : typeof value}`
    : (value.constructor?.name ?? 'object');
}
