// Shows a hook's body as indented JSON, form fields, text or a hex dump.
//
// A sender chooses the body, and the browser's time goes into elements, lines and characters. So the text is produced
// lazily and shown in portions of bounded cost, whatever its depth, width or size.

import { h } from './dom.js';
import { bytes } from './format.js';
import { compression, inflate } from './inflate.js';
import { facts } from './widgets.js';

/** Also limits decompression. */
const MAX_TEXT_BYTES = 1024 * 1024;
const MAX_HEX_BYTES = 4096;
const MAX_INDENT = 24;
const MAX_FORM_FIELDS = 500;
/** The cost of a portion, in characters. Each token and each line costs `PIECE_COST` more than its length. */
const PORTION_COST = 100_000;
const PIECE_COST = 16;
/** The end of a portion looks like a line break, so a portion can cost this much more to finish its line. */
const LINE_COST = 5000;
const PIECE = /[^\n]{1,1000}\n?|\n/gu;
const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"(\s*:)?|\{\s*\}|\[\s*\]|[{}[\],]|[^\s{}[\],]+/g;

/** @typedef {[text: string, style?: string]} Token */

/**
 * Indents the tokens of valid JSON. Parsing and printing it again would round large numbers and drop repeated keys.
 * @param {string} text @returns {Generator<Token>}
 */
function* json(text) {
  let depth = 0;
  const line = () => `\n${'  '.repeat(Math.min(depth, MAX_INDENT))}`;
  for (const [token, colon] of text.matchAll(JSON_TOKEN)) {
    if (token === '{' || token === '[') yield (depth++, [token + line()]);
    else if (token === '}' || token === ']') yield (depth--, [line() + token]);
    else if (token === ',') yield [token + line()];
    else if (colon) yield* [[token.slice(0, -colon.length), 'key'], [': ']];
    else yield [token, token.startsWith('"') ? 'string' : 'literal'];
  }
}

/** Yields each portion, and returns the last. @param {Iterable<Token>} tokens @returns {Generator<Child, Child>} */
function* portions(tokens) {
  /** @type {Child[]} */
  const portion = [];
  let [cost, isLineStart] = [0, true];
  for (const [text, style] of tokens) {
    for (const [piece] of text.matchAll(PIECE)) {
      if (cost >= PORTION_COST + (isLineStart ? 0 : LINE_COST)) yield (cost = 0, portion.splice(0));
      portion.push(style ? h(`span.${style}`, {}, piece) : piece);
      cost += piece.length + PIECE_COST;
      isLineStart = piece.endsWith('\n');
    }
  }
  return portion;
}

/** Each portion is a block, so that adding one does not lay out the others again. @param {Iterable<Token>} tokens */
function listing(tokens) {
  const [rest, pre] = [portions(tokens), h('pre', { tabindex: 0 })];
  const extend = () => {
    const { done, value } = rest.next();
    const block = pre.appendChild(h('div', {}, value));
    pre.scrollTop = block.offsetTop;
    more.hidden = Boolean(done);
  };
  const more = h('button.more', { onclick: extend }, 'Show more');
  extend();
  return [pre, more];
}

/** @param {Uint8Array} data */
function hex(data) {
  return Array.from({ length: Math.ceil(data.length / 16) }, (_, row) => {
    const line = [...data.subarray(row * 16, row * 16 + 16)];
    const digits = line.map((byte) => byte.toString(16).padStart(2, '0')).join(' ');
    const letters = line.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : '.')).join('');
    return `${(row * 16).toString(16).padStart(4, '0')}  ${digits.padEnd(47)}  ${letters}\n`;
  });
}

/** Returns null if the operation throws. @template T @param {() => T} operation */
function attempt(operation) {
  try {
    return operation();
  } catch {
    return null;
  }
}

/**
 * Returns the content of a body, and a note if it is compressed.
 * @param {Uint8Array<ArrayBuffer>} data @param {string} encoding @returns {Promise<[Uint8Array, string | null]>}
 */
export async function decoded(data, encoding) {
  const format = compression(data, encoding);
  if (!format) return [data, null];
  const name = format.replace('-raw', '');
  return inflate(data, format, MAX_TEXT_BYTES).then(
    (content) => [content, `Decompressed from ${bytes(data.length)} of ${name}. Sinks and downloads get the compressed bytes.`],
    () => [data, `The browser cannot decompress this body as ${name}. It is shown as it was received.`]);
}

/** Returns null unless the body is a form of a moderate size. @param {string} text @param {string | null} contentType */
export function formOf(text, contentType) {
  const isForm = /^application\/x-www-form-urlencoded/i.test(contentType ?? '') && text.length <= PORTION_COST && /^[^\s=]+=\S*$/.test(text);
  return isForm ? new URLSearchParams(text) : null;
}

/** @param {Uint8Array} data @param {string | null} contentType @param {boolean} isRaw */
export function body(data, contentType, isRaw) {
  if (data.length === 0) return h('p.muted', {}, 'The body is empty.');
  const isCut = data.length > MAX_TEXT_BYTES;
  const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
  // `stream` allows the cut to fall inside a character.
  const text = attempt(() => decoder.decode(data.subarray(0, MAX_TEXT_BYTES), { stream: isCut }));
  const note = (/** @type {number} */ limit) => data.length > limit && h('p.muted', {}, `Only the first ${bytes(limit)} can be shown. Download the body to see all of it.`);
  if (text === null) return [h('pre.hex', { tabindex: 0 }, hex(data.subarray(0, MAX_HEX_BYTES))), note(MAX_HEX_BYTES)];
  if (isRaw || isCut) return [listing([[text]]), note(MAX_TEXT_BYTES)];
  if (attempt(() => [JSON.parse(text)])) return listing(json(text));
  const form = formOf(text, contentType);
  return form && form.size <= MAX_FORM_FIELDS ? facts([...form]) : listing([[text]]);
}

/** Returns null if the body is not text, or may have been cut. @param {Uint8Array} data */
export const wholeText = (data) => (data.length > MAX_TEXT_BYTES ? null : attempt(() => new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(data)));

/** Saves the body under a type that no browser renders. @param {Uint8Array<ArrayBuffer>} data @param {string} id */
export function download(data, id) {
  const href = URL.createObjectURL(new Blob([data], { type: 'application/octet-stream' }));
  h('a', { href, download: `${id}.bin` }).click();
  URL.revokeObjectURL(href);
}
