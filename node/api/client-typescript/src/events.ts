// Server-sent events (HTML, section 9.2), as far as nodes and proxies write them: lines end with LF or CRLF.

import { CaxtonError } from './errors.js';
import { BODY_CHARS_MAX } from './transport.js';

export interface ServerEvent {
  name: string;
  id: string;
  data: string;
}

/** The state of one response. An event that the connection cuts off is never returned. */
export class EventParser {
  #line = '';
  #event: ServerEvent = { name: '', id: '', data: '' };

  feed(chunk: string): ServerEvent[] {
    const events: ServerEvent[] = [];
    const ends = chunk.split('\n');
    const rest = ends.pop() ?? '';
    for (const end of ends) {
      const line = (this.#line + end).replace(/\r$/, '');
      this.#line = '';
      const [prefix = '', field] = /^(data|event|id): ?/.exec(line) ?? [];
      const value = line.slice(prefix.length);
      if (field === 'data') this.#event.data += `${value}\n`;
      else if (field === 'event') this.#event.name = value;
      else if (field === 'id') this.#event.id = value;
      else if (!line) {
        if (this.#event.data) events.push(this.#event);
        this.#event = { name: '', id: '', data: '' };
      }
    }
    this.#line += rest;
    if (this.#line.length + this.#event.data.length > BODY_CHARS_MAX) {
      throw new CaxtonError(`an event of the stream has more than ${BODY_CHARS_MAX} bytes`);
    }
    return events;
  }
}
