// The parts that views are built from.

import { toast } from './actions.js';
import { ApiError, search, sleep } from './api.js';
import { h, patch } from './dom.js';
import { explain, prose, words } from './format.js';
import { clock, offset, toInstant, toLocal } from './zone.js';

const TONES = {
  good: ['ok', 'ready', 'running', 'accepted', 'delivered', 'done', 'live', 'latest'],
  warn: ['paused', 'unpolled', 'scheduled', 'retrying', 'failed', 'quarantined', 'quarantine', 'draining', 'starting', 'dropped', 'interrupted', 'half_open', 'rejecting', 'silent', 'matching_none', 'stalled', 'impaired', 'unready', 'stopped'],
  bad: ['failing', 'dead', 'purged', 'evicted', 'expired', 'down', 'rejected', 'unavailable', 'unreachable', 'open', 'accepting_none', 'late'],
};

/** Returns the class that colours a state. @param {string} state */
export const tone = (state) => Object.entries(TONES).find(([, states]) => states.includes(state))?.[0] ?? 'plain';

/** @param {string} state @param {string} [label] */
export const badge = (state, label = words(state)) => h(`span.badge.${tone(state)}`, {}, label);

/** Every link is a fragment of this page, so no data can choose a link's scheme or host. @param {string} view @param {Query} query */
export const route = (view, query = {}) => `#/${view}${search(query)}`;

/** @param {string} text */
async function copy(text) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  // A page that is neither local nor served over TLS has no clipboard API.
  const field = /** @type {HTMLTextAreaElement} */ (h('textarea.offscreen', {}, text));
  document.body.append(field);
  field.select();
  const isCopied = document.execCommand('copy');
  field.remove();
  if (!isCopied) throw new Error('The browser does not allow it.');
}

/** Shows `content` with a button that copies `text`. @param {string} text @param {Child} content @param {string} name */
export const copyable = (text, content = h('span.mono', {}, text), name = text) => h('span.copyable', {}, content,
  h('button.copy', { type: 'button', 'aria-label': `Copy ${name}`, onclick: () => copy(text).then(() => toast('good', 'Copied', h('span', {}, name)), (error) => toast('bad', 'Not copied', error.message)) },
    h('svg', { viewBox: '0 0 20 20', 'aria-hidden': 'true' }, h('path', { d: 'M7 7h10v10H7zM13 4V3H3v10h1' }))));

/** Links to a hook by the random end of its id. @param {string | null | undefined} id */
export const hookLink = (id) => (id ? copyable(id, h('a.main.mono.id', { href: route(`hooks/${encodeURIComponent(id)}`), title: id }, `…${id.slice(-12)}`)) : '–');

/** @param {number | string | null} at */
export function time(at) {
  const date = new Date(at ?? NaN);
  return Number.isNaN(date.getTime()) ? '–' : h('time', { title: date.toISOString() }, clock(date));
}

/** @param {string} title @param {Child} summary @param {Child[]} actions */
export const heading = (title, summary, ...actions) =>
  h('header', {}, h('div', {}, h('h1', {}, title), h('p.muted', {}, summary)), h('div.actions', {}, actions));

/** @param {Child} title @param {Child[]} content */
export const card = (title, ...content) => h('section.card', {}, title && h('h2', {}, title), content);

/** @param {string} label @param {Child} value @param {Child} note */
export const stat = (label, value, note) => card(label, h('p.figure', {}, value), h('p.muted', {}, note));

/** @param {string} title @param {Child} advice */
export const empty = (title, advice) => h('div.empty', {}, h('strong', {}, title), h('p.muted', {}, prose(advice)));

/** @param {string} tone @param {string} title @param {Child} text @param {Child} [link] */
export const notice = (tone, title, text, link) => h(`div.notice.${tone}`, {}, h('div', {}, h('strong', {}, prose(title)), h('p', {}, prose(text))), link);

/** Shows an error. A missing scope, role or hook is a state, not a failure. @param {unknown} error */
export function problem(error) {
  const [title, advice] = explain(error);
  if (error instanceof ApiError && [403, 404, 409, 410].includes(error.status)) return card(null, empty(title, advice));
  return h('div.notice.bad', { role: 'alert' }, h('div', {}, h('strong', {}, title), h('p', {}, prose(advice))));
}

/** An error, and the start of the worker's response. @param {string | null} error @param {string | null} response */
export const failure = (error, response) => [error && h('div.wrap', {}, prose(error)), response && h('samp', { title: "The worker's response" }, response)];

/** @param {[string, Child][]} pairs */
export const facts = (pairs) => h('dl', {}, pairs.map(([name, value]) => value !== null && [h('dt', {}, name), h('dd', {}, value)]));

/**
 * A row with an `a.main` is a link to its target. On a narrow screen each row becomes a block, whose cells are labelled through `data-label`.
 * @template Row @param {Row[]} rows @param {[Child, (row: Row) => Child][]} columns
 * @param {(row: Row) => boolean} [isMarked]
 */
export function table(rows, columns, isMarked) {
  const cells = (/** @type {Row} */ row) =>
    columns.map(([name, cell]) => h('td', { 'data-label': typeof name === 'string' && name }, h('div', {}, cell(row))));
  return h('div.table', {}, h('table', {},
    h('thead', {}, h('tr', {}, columns.map(([name]) => h('th', { scope: 'col' }, name)))),
    h('tbody', {}, rows.map((row) => h('tr', { 'aria-current': isMarked?.(row) && 'true' }, cells(row))))));
}

/** @type {Field[]} */
export const RANGE = [['since', 'Since', '2h, 14:30 or a date', ['15m', '1h', '24h', '7d']], ['until', 'Until', 'now']];

/**
 * A form whose values are the query of the view's address.
 * @param {string} view @param {Page} page @param {Field[]} fields
 */
export function filters(view, { query }, fields) {
  const onsubmit = (/** @type {SubmitEvent & {target: HTMLFormElement}} */ event) => {
    event.preventDefault();
    const values = [...new FormData(event.target)].map(([name, value]) => [name, toInstant(name, String(value).trim())]);
    go(route(view, Object.fromEntries(values)));
  };
  const controls = fields.map(([name, label, hint, known]) => h('label', {}, label, ['since', 'until'].includes(name) && ` (${offset()})`, Array.isArray(hint)
    ? h('select', { name }, ['', ...hint].map((value) => h('option', { value, selected: value === query[name] }, words(value) || 'any')))
    : h('input', { name, value: toLocal(name, query[name]), placeholder: hint, list: known && `known-${name}`, autocomplete: 'off', spellcheck: 'false' }),
  known && h('datalist', { id: `known-${name}` }, known.map((value) => h('option', { value })))));
  return h('form.filters', { onsubmit }, controls, h('button', {}, 'Filter'),
    fields.some(([name]) => query[name]) && h('a', { href: route(view) }, 'Clear'));
}

/** Returns the values of these fields in the page's address. @param {Page} page @param {[string, ...unknown[]][]} fields */
export const filterOf = ({ query }, fields) => Object.fromEntries(fields.filter(([name]) => query[name]).map(([name]) => [name, toInstant(name, query[name])]));

/** Opens an address, or reloads the view if it is the current one. @param {string} hash */
export function go(hash) {
  if (location.hash === hash) dispatchEvent(new Event('hashchange'));
  else location.hash = hash;
}

/**
 * A region that shows the result of `load`, or its error. With `everyMs` it reloads while its tab is visible.
 * @param {Page} page @param {() => Promise<Child>} load @param {number} [everyMs]
 */
export function region({ signal }, load, everyMs) {
  const element = h('div.stack', {}, h('p.muted', {}, 'Loading…'));
  let latest = 0;
  const refresh = async () => {
    const own = ++latest;
    const content = await load().catch(problem);
    if (own === latest) patch(element, content);
  };
  (async () => {
    await refresh();
    while (everyMs && !signal.aborted) {
      await sleep(everyMs, signal);
      if (!signal.aborted && !document.hidden) await refresh();
    }
  })();
  return { element, refresh };
}
