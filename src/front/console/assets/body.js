// Shows a hook's body as indented JSON, form fields, text or a hex dump.

import { h } from './dom.js';
import { bytes } from './format.js';
import { facts } from './widgets.js';

const MAX_TEXT_BYTES = 256 * 1024;
const MAX_HEX_BYTES = 4096;
const MAX_INDENT = 24;
const JSON_TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/g;

/**
 * Indents the tokens of valid JSON. Parsing and printing it again would round large numbers and drop repeated keys.
 * @param {string} text
 */
function json(text) {
  const tokens = text.match(JSON_TOKEN) ?? [];
  let depth = 0;
  const line = () => `\n${'  '.repeat(Math.min(depth, MAX_INDENT))}`;
  return tokens.map((token, index) => {
    if (token === '{' || token === '[') return (depth++, token + line());
    if (token === '}' || token === ']') return (depth--, line() + token);
    if (token === ',') return token + line();
    if (token === ':') return ': ';
    return h(tokens[index + 1] === ':' ? 'span.key' : token.startsWith('"') ? 'span.string' : 'span.literal', {}, token);
  });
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

/** @param {Uint8Array} data @param {string | null} contentType @param {boolean} isRaw */
export function body(data, contentType, isRaw) {
  if (data.length === 0) return h('p.muted', {}, 'The body is empty.');
  const isCut = data.length > MAX_TEXT_BYTES;
  const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
  // `stream` allows the cut to fall inside a character.
  const text = attempt(() => decoder.decode(data.subarray(0, MAX_TEXT_BYTES), { stream: isCut }));
  const pre = (/** @type {Child} */ content) => h('pre', { tabindex: 0 }, content);
  const note = (/** @type {number} */ limit) => data.length > limit && h('p.muted', {}, `Showing the first ${bytes(limit)}. Download the body to see all of it.`);
  if (text === null) return [h('pre.hex', { tabindex: 0 }, hex(data.subarray(0, MAX_HEX_BYTES))), note(MAX_HEX_BYTES)];
  if (isRaw || isCut) return [pre(text), note(MAX_TEXT_BYTES)];
  if (attempt(() => [JSON.parse(text)])) return pre(json(text));
  const isForm = /^application\/x-www-form-urlencoded/i.test(contentType ?? '') && /^[^\s=]+=\S*$/.test(text);
  return isForm ? facts([...new URLSearchParams(text)]) : pre(text);
}

/** Saves the body under a type that no browser renders. @param {Uint8Array<ArrayBuffer>} data @param {string} id */
export function download(data, id) {
  const href = URL.createObjectURL(new Blob([data], { type: 'application/octet-stream' }));
  h('a', { href, download: `${id}.bin` }).click();
  URL.revokeObjectURL(href);
}
