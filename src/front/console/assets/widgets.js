// The parts that views are built from.

import { toast } from './actions.js';
import { ApiError, nodeNow, search, sleep } from './api.js';
import { h, patch } from './dom.js';
import { eventId, explain, prose, words } from './format.js';
import { clock, offset, presets, toInstants, toLocal, toShort } from './zone.js';

const TONES = {
  good: ['ok', 'ready', 'running', 'accepted', 'delivered', 'done', 'live', 'latest'],
  warn: ['skipped', 'paused', 'unpolled', 'scheduled', 'retrying', 'failed', 'quarantined', 'quarantine', 'draining', 'starting', 'dropped', 'gap', 'interrupted', 'half_open', 'rejecting', 'silent', 'matching_none', 'stalled', 'impaired', 'unready', 'stopped'],
  bad: ['failing', 'dead', 'purged', 'evicted', 'expired', 'down', 'rejected', 'unavailable', 'unreachable', 'open', 'accepting_none', 'late', 'missing'],
};

/** Whether the node has a tenant other than the default one. Otherwise no view mentions tenants. */
export const tenants = { exist: true };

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
  const field = /** @type {HTMLTextAreaElement} */ (h('textarea.offscreen'));
  field.value = text;
  document.body.append(field);
  field.select();
  const isCopied = document.execCommand('copy');
  field.remove();
  if (!isCopied) throw new Error('The browser does not allow it.');
}

/** @param {string} text @param {string} name */
const copyAndReport = (text, name) => copy(text).then(() => toast('good', 'Copied', h('span', {}, name)), (error) => toast('bad', 'Not copied', error.message));

/** @param {string} text @param {string} name */
export const copyButton = (text, name) => h('button', { type: 'button', 'aria-label': `Copy ${name}`, onclick: () => copyAndReport(text, name) }, 'Copy');

/** Quotes `text` as one word of a command that the user copies. @param {string} text */
export const shellWord = (text) => (/^[\w/.+:@,=-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

/** Shows `content` with a button that copies `text`. @param {string} text @param {Child} content @param {string} name */
export const copyable = (text, content = h('span.mono', {}, text), name = text) => h('span.copyable', {}, content,
  h('button.copy', { type: 'button', 'aria-label': `Copy ${name}`, onclick: () => copyAndReport(text, name) },
    h('svg', { viewBox: '0 0 20 20', 'aria-hidden': 'true' }, h('path', { d: 'M7 7h10v10H7zM13 4V3H3v10h1' }))));

/** Links to a hook by the random end of its id. @param {string | null | undefined} id */
export const hookLink = (id) => (id ? copyable(id, h('a.main.mono.id', { href: route(`hooks/${encodeURIComponent(id)}`), title: id }, `…${id.slice(-12)}`)) : '–');

/** The title of a hook: its event type, if its source defines one. @param {{event_type?: string | null, source_id: string | null}} hook */
export const eventName = ({ event_type, source_id }) => event_type ?? `Hook from ${source_id ?? 'an unknown source'}`;

/** Lets a long name wrap after its dots and slashes. @param {string} name */
const breakable = (name) => name.split(/(?<=[./])/).map((part, at) => [at > 0 && h('wbr'), part]);

/** @param {{id: string | null, event_type?: string | null, source_id: string | null}} hook */
export const eventLink = (hook) => (hook.id ? h('a.main.event', { href: route(`hooks/${encodeURIComponent(hook.id)}`), title: hook.id }, breakable(eventName(hook))) : 'Unreadable hook');

/** The provider's event id, or else the random end of the hook's own. @param {{id: string | null, dedupe_key?: string | null}} hook */
export function anyId({ id, dedupe_key }) {
  const key = dedupe_key && eventId(dedupe_key);
  return key ? copyable(key, h('span.mono.muted.clipped', { title: key }, key)) : id && copyable(id, h('span.mono.muted.id', {}, `…${id.slice(-12)}`));
}

/** @param {{source_id: string | null, tenant_id?: string | null, subpath?: string}} hook */
export const origin = ({ source_id, tenant_id, subpath }) => [source_id, subpath && h('span.muted', {}, subpath), tenant_id && tenant_id !== 'default' && h('span.muted', {}, ` (${tenant_id})`)];

/** @param {number | string | null | undefined} at */
export function time(at) {
  const date = new Date(at ?? NaN);
  return Number.isNaN(date.getTime()) ? '–' : h('time', { title: date.toISOString() }, clock(date));
}

/** @param {string} title @param {Child} summary @param {Child[]} actions */
export const heading = (title, summary, ...actions) =>
  h('header', {}, h('h1', {}, title), h('div.actions', {}, actions), h('p.muted', {}, summary));

/** @param {Child} title @param {Child[]} content */
export const card = (title, ...content) => h('section.card', {}, title && h('h2', {}, title), content);

/** @param {string} label @param {Child} value @param {Child} note */
export const stat = (label, value, note) => card(label, h('p.figure', {}, value), h('p.muted', {}, note));

/** @param {string} title @param {Child} advice */
export const empty = (title, advice) => h('div.empty', {}, h('strong', {}, title), h('p.muted', {}, prose(advice)));

/** @param {string} tone @param {string} title @param {Child} text @param {Child} [link] */
export const notice = (tone, title, text, link) => h(`div.notice.${tone}`, {}, h('div', {}, h('strong', {}, prose(title)), h('p', {}, prose(text))), link);

/** A missing scope, role or hook is a state, not a failure. @param {unknown} error */
const isState = (error) => error instanceof ApiError && [403, 404, 409, 410].includes(error.status);

/** Shows an error. @param {unknown} error @param {Child} [remark] */
export function problem(error, remark) {
  const [title, advice] = explain(error);
  if (isState(error)) return card(null, empty(title, advice));
  return h('div.notice.bad', { role: 'alert' }, h('div', {}, h('strong', {}, title), h('p', {}, prose(advice)), remark && h('p', {}, remark)));
}

/**
 * Explains a list without rows. It reports that there are none only if the list was read completely, and without filters.
 * @param {string} noun in the plural
 * @param {object} causes
 * @param {Child} causes.advice describes the rows that the list would have
 * @param {Pick<Filters, 'labels' | 'cleared'>} [causes.filters]
 * @param {Child} [causes.unread] describes the part that was not read, if there is one
 */
export function noRows(noun, { advice, filters: applied, unread }) {
  const narrowed = applied && applied.labels.length > 0 && [`The filters are ${applied.labels.join(', ')}. `, h('a', { href: applied.cleared }, 'Clear the filters'), '. '];
  if (unread) return card(null, empty(`No ${noun} found, but the result is incomplete`, [unread, ' ', narrowed]));
  return card(null, empty(narrowed ? `No ${noun} match the filters` : `No ${noun}`, [narrowed, advice]));
}

/** An error, and the start of the worker's response. @param {string | null} error @param {string | null} response */
export const failure = (error, response) => [error && h('div.wrap', {}, prose(error)), response && h('samp', {}, response)];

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
export const RANGE = [['since', 'Since', '2h, 14:30, date'], ['until', 'Until', 'now']];

/**
 * @typedef {object} Filters
 * @property {HTMLElement} toggle
 * @property {Child} element
 * @property {string[]} labels the name and the value of each filter that is set
 * @property {string} cleared the address of the view without them
 */

/**
 * A folded form whose values are the query of the view's address, and a link for each value that removes it.
 * @param {string} view @param {Page} page @param {Field[]} fields @param {Query} [kept] the part of the query that has no field
 * @returns {Filters}
 */
export function filters(view, { query }, fields, kept = {}) {
  /** Opens the view with the form's values. @param {Record<string, string>} [range] replaces its times */
  const apply = (range) => {
    const entered = [...new FormData(/** @type {HTMLFormElement} */ (form))].map(([name, value]) => [name, String(value).trim()]);
    go(route(view, { ...kept, ...toInstants({ ...Object.fromEntries(entered), ...range }) }));
  };
  const onsubmit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    apply();
  };
  const ranges = fields.includes(RANGE[0]) && h('div.presets', { role: 'group', 'aria-label': 'Time range' },
    presets().map(([label, since, until = '']) => h('button', { type: 'button', onclick: () => apply({ since, until }) }, label)));
  const offered = fields.filter(([name]) => tenants.exist || query[name] || !name.startsWith('tenant'));
  const controls = offered.map(([name, label, hint, known]) => h('label', {}, label, ['since', 'until'].includes(name) && ` (${offset()})`, Array.isArray(hint)
    ? h('select', { name }, ['', ...hint].map((value) => h('option', { value, selected: value === query[name] }, words(value) || 'any')))
    : h('input', { name, value: toLocal(name, query[name]), placeholder: hint, list: known && `known-${name}`, autocomplete: 'off', spellcheck: 'false' }),
  known && h('datalist', { id: `known-${name}` }, known.map((value) => h('option', { value })))));
  const form = h('form.card.filters', { onsubmit, hidden: true }, ranges, controls, h('button.primary', {}, 'Apply'));

  const onclick = () => {
    form.hidden = !form.hidden;
    toggle.ariaExpanded = String(!form.hidden);
  };
  const toggle = h('button.fold', { onclick, 'aria-expanded': 'false' }, 'Filters');
  const active = fields.filter(([name]) => query[name]);
  const values = Object.fromEntries(active.map(([name]) => [name, query[name]]));
  const labels = active.map(([name, label]) => `${label}: ${toShort(name, query[name])}`);
  const chips = active.map(([name], at) => h('a.chip', { href: route(view, { ...kept, ...values, [name]: null }), title: 'Remove this filter' }, h('span.wrap', {}, labels[at])));
  return { toggle, element: [chips.length > 0 && h('div.chips', {}, chips), form], labels, cleared: route(view, kept) };
}

/**
 * A view's heading, with the button that unfolds its filters.
 * @param {string} title @param {Child} summary @param {Filters} folded @param {Child[]} actions
 */
export const filteredHeading = (title, summary, folded, ...actions) => [heading(title, summary, folded.toggle, actions), folded.element];

/** Returns the values of these fields in the page's address. @param {Page} page @param {[string, ...unknown[]][]} fields */
export const filterOf = ({ query }, fields) => toInstants(Object.fromEntries(fields.filter(([name]) => query[name]).map(([name]) => [name, query[name]])));

/** Opens an address, or reloads the view if it is the current one. @param {string} hash */
export function go(hash) {
  if (location.hash === hash) dispatchEvent(new Event('hashchange'));
  else location.hash = hash;
}

/** Shows the result of `loading` as it is. A region would copy it, and lose the state of its fields. @param {Promise<HTMLElement>} loading */
export function once(loading) {
  const element = h('div.stack', {}, h('p.muted', {}, 'Loading…'));
  loading.catch((error) => problem(error)).then((content) => element.replaceChildren(content));
  return element;
}

/**
 * A region that shows the result of `load`, or its error. With `everyMs` it reloads while its tab is visible.
 *
 * If a refresh fails, a list keeps its rows below the error. A region that reloads by itself shows the present state, and keeps nothing.
 * @param {Page} page @param {() => Promise<Child>} load @param {number} [everyMs]
 */
export function region({ signal }, load, everyMs) {
  const [failed, content] = [h('div.stack'), h('div.stack', {}, h('p.muted', {}, 'Loading…'))];
  /** The time of the content that an error may leave in place. @type {number | null} */
  let loadedAt = null;
  const update = () => load().then((loaded) => {
    loadedAt = everyMs ? null : nodeNow();
    patch(failed);
    patch(content, loaded);
  }, (error) => {
    if (isState(error)) loadedAt = null;
    if (loadedAt === null) patch(content);
    patch(failed, problem(error, loadedAt !== null && ['The page still shows the result of ', time(loadedAt), '.']));
  });

  // A search can be costly, so the refreshes that are requested during a load share the next one.
  let running = update();
  /** @type {Promise<void> | null} */
  let next = null;
  const refresh = () => (next ??= running.then(() => {
    next = null;
    return signal.aborted ? undefined : (running = update());
  }));

  (async () => {
    await running;
    while (everyMs && !signal.aborted) {
      await sleep(everyMs, signal);
      if (!document.hidden) await refresh();
    }
  })();
  return { element: h('div.stack.region', {}, failed, content), refresh, redraw: (/** @type {Child} */ drawn) => patch(content, drawn) };
}
