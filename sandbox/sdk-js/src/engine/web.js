// The globals of the web platform that are too large for every program. bundle.js adds them if a program names one.

/// <reference path="../contract.d.ts" />

import 'core-js/stable/atob.js';
import 'core-js/stable/btoa.js';
import 'core-js/stable/dom-exception/index.js';
import 'core-js/stable/structured-clone.js';
import 'core-js/stable/url/index.js';
import 'web-streams-polyfill/polyfill';

import { Request, Response } from '../web/bodies.js';
import { AbortController, AbortSignal, CustomEvent, Event, EventTarget } from '../web/events.js';
import { fetch } from '../web/fetch.js';
import { Blob, File, FormData } from '../web/forms.js';
import { Headers } from '../web/headers.js';
import { define } from './jobs.js';

/** @extends {TransformStream<Uint8Array, string>} */
class TextDecoderStream extends TransformStream {
  /** @param {ConstructorParameters<typeof TextDecoder>} settings */
  constructor(...settings) {
    const decoder = new TextDecoder(...settings);
    /** @type {(text: string, stream: TransformStreamDefaultController<string>) => void} */
    const pass = (text, stream) => void (text && stream.enqueue(text));
    super({
      transform: (chunk, stream) => pass(decoder.decode(chunk, { stream: true }), stream),
      flush: (stream) => pass(decoder.decode(), stream),
    });
  }
}

/** @extends {TransformStream<string, Uint8Array>} */
class TextEncoderStream extends TransformStream {
  constructor() {
    // The first half of a surrogate pair waits for the next chunk.
    let rest = '';
    /** @type {(text: string, stream: TransformStreamDefaultController<Uint8Array>) => void} */
    const pass = (text, stream) => void (text && stream.enqueue(new TextEncoder().encode(text)));
    super({
      transform(chunk, stream) {
        const text = rest + chunk;
        rest = /[\ud800-\udbff]/.test(text.slice(-1)) ? text.slice(-1) : '';
        pass(text.slice(0, text.length - rest.length), stream);
      },
      flush: (stream) => pass(rest, stream),
    });
  }
}

define({ AbortController, AbortSignal, CustomEvent, Event, EventTarget });
define({ Blob, File, FormData, Headers, Request, Response, fetch });
define({ TextDecoderStream, TextEncoderStream });
