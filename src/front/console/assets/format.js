// Formats numbers, sizes, sentences and errors for people.

import { ApiError } from './api.js';
import { h } from './dom.js';
import { inZone } from './zone.js';

const NONE = '–';

/** @param {number | null | undefined} value */
export const number = (value) => value?.toLocaleString('en', { maximumFractionDigits: value < 1 ? 2 : value < 100 ? 1 : 0 }) ?? NONE;

/** @param {number} n @param {string} one @param {string} many */
export const count = (n, one, many = `${one}s`) => `${number(n)} ${n === 1 ? one : many}`;

/** @param {number | null | undefined} value @param {[number, string][]} units in descending order */
function scaled(value, units) {
  if (value === null || value === undefined) return NONE;
  const [size, unit] = units.find(([size]) => value >= size) ?? units[units.length - 1];
  return `${number(value / size)} ${unit}`;
}

/** @param {number | null | undefined} value */
export const bytes = (value) => scaled(value, [[2 ** 40, 'TiB'], [2 ** 30, 'GiB'], [2 ** 20, 'MiB'], [1024, 'KiB'], [1, 'B']]);

/** @param {number | null | undefined} ms */
export const duration = (ms) => scaled(ms, [[864e5, 'd'], [36e5, 'h'], [6e4, 'min'], [1000, 's'], [1, 'ms']]);

/** @param {string} code */
export const words = (code) => code.replace(/^:/, '').replaceAll('_', ' ');

/** The usual cause of each verification failure. @type {Record<string, string | undefined>} */
export const CAUSES = {
  'no match': "The signature matches none of the source's secrets. Check the secret, and that no proxy changes the body.",
  'missing signature': 'The request lacks the signature or another signed header. Compare its headers with the keys of verify, such as signature_header or token_header, and check that the provider has a secret.',
  'malformed signature': 'The signature or its timestamp cannot be parsed. Check verify.type.',
  'timestamp out of tolerance': "The signature is too old, or from the future. Check the host's clock.",
  'bad secret': 'The source has no usable secret.',
  'malformed body': 'The body cannot be decoded as its headers specify.',
  'inflated body too large': 'The decompressed body exceeds max_body_bytes.',
};

/** Removes the suffix that distinguishes a source's endpoints. The provider does not know it. @param {string} dedupeKey */
export const eventId = (dedupeKey) => dedupeKey.replace(/@[0-9a-f]{16}$/i, '');

/** @param {string} error */
export const shortError = (error) => error.replace(/^worker answered /, 'HTTP ');

/** Returns a live event's reason in words. That of an attempt already is. @param {Pick<Api.TailEvent, 'reason' | 'sink'>} event */
export const reasonOf = ({ reason, sink }) => (reason && !sink ? CAUSES[words(reason)] ?? words(reason) : reason ?? null);

/**
 * Formats the node's sentences. Their times move to the console's zone, but a command in backticks stays as it is.
 * @param {Child} text @returns {Child}
 */
export function prose(text) {
  if (Array.isArray(text)) return text.map(prose);
  return typeof text === 'string' ? text.split(/`([^`]+)`/).map((part, at) => (at % 2 ? h('code', {}, part) : inZone(part))) : text;
}

/** Returns a title for an error, and what to do about it. @param {unknown} error @returns {[string, string]} */
export function explain(error) {
  if (!(error instanceof ApiError)) return ['The request failed', String(error)];
  const { error: code = `HTTP ${error.status}`, message = '', scope, role, field } = error.body;
  if (error.status === 0 && error.body.method !== 'GET') return ['The node is not responding', 'It may have carried out the request. Check the result before you try again.'];
  if (error.status === 0) return ['The node is not responding', 'Check that it is running and that its admin port is reachable.'];
  switch (code) {
    case 'forbidden': return [`Missing scope ${scope}`, 'Add it to your token in admin.tokens, or sign in with another token.'];
    case 'forbidden_host': case 'forbidden_origin': return ['This address is not allowed', message];
    case 'role_not_enabled': return ['Not available on this node', `The node does not run the role ${role}.`];
    case 'source_store_read_only': return ['This node has no runtime sources', 'To create and edit sources in the console or through the API, add `source_store: {type: persistent}` to the configuration, and restart the node.'];
    case 'invalid_filter': return [`Invalid value for ${field}`, message];
    case 'redirects_deliveries': return ['This change of the sinks is ambiguous', message];
    case 'invalid_id': return ['Not a hook id', message];
    case 'hook_not_found': return ['Hook not found', message || 'A finished hook can be found only while history or the archive has it.'];
    case 'gone': return ['Hook erased', message];
    default: return [words(code).replace(/^./, (first) => first.toUpperCase()), message];
  }
}
