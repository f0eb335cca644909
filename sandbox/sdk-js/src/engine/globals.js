// Globals that the engine QuickJS lacks or that a compiled program must not keep from its build.
//
// A program is a snapshot of the engine after the build, seed included: without this, `Math.random` would repeat after
// each start. Its numbers come from the node instead, as do those of `crypto`.

/// <reference path="../contract.d.ts" />

import { getRandomBytes } from 'wasi:random/random@0.2.12';

import { isReacting } from '../host.js';
import { refuseLocales } from '../locales.js';
import { console } from '../logs.js';
import { TextDecoder, TextEncoder } from '../web/encoding.js';
import { clearTimeout, setInterval, setTimeout } from '../web/timers.js';
import { define } from './jobs.js';

/** Bytes that one call to the node returns: 128 numbers. */
const BUFFER_BYTES = 1024;

const randomOfBuild = Math.random;
/** @type {DataView} */
let buffer = new DataView(new ArrayBuffer(0));
let used = 0;

Math.random = () => {
  // The build has no node. Its numbers must not be kept, so it fills no buffer.
  if (!isReacting()) return randomOfBuild();
  if (used + 8 > buffer.byteLength) {
    const bytes = getRandomBytes(BigInt(BUFFER_BYTES));
    buffer = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    used = 0;
  }
  const [high, low] = [buffer.getUint32(used), buffer.getUint32(used + 4)];
  used += 8;
  return ((high >>> 5) * 2 ** 26 + (low >>> 6)) / 2 ** 53;
};

/** The part of the Web Cryptography API that needs nothing but random numbers. */
const crypto = {
  /** @template {ArrayBufferView} T @param {T} array @returns {T} */
  getRandomValues(array) {
    const bytes = new Uint8Array(array.buffer, array.byteOffset, array.byteLength);
    if (bytes.length > 65536) throw new RangeError(`at most 65536 random bytes at once, not ${bytes.length}`);
    if (!isReacting()) throw new Error('no message is being handled: a random number of the build would repeat');
    bytes.set(getRandomBytes(BigInt(bytes.length)));
    return array;
  },
  randomUUID() {
    const bytes = crypto.getRandomValues(new Uint8Array(16));
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    const hex = Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');
    return hex.replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
  },
};

refuseLocales(() => true);
define({ TextDecoder, TextEncoder, console, crypto });
define({ clearInterval: clearTimeout, clearTimeout, setInterval, setTimeout });

// The engine subtracts the clock of the build from that of the instance, which begins at zero. This clock continues from
// its last reading in the build.
const nowOfEngine = performance.now.bind(performance);
let endOfBuild = 0;
/** @type {number | undefined} */
let origin;

function now() {
  const time = nowOfEngine();
  if (!isReacting()) return (endOfBuild = time);
  origin ??= time;
  return endOfBuild + (time - origin);
}

define({
  performance: {
    now,
    get timeOrigin() {
      return Date.now() - now();
    },
  },
});
