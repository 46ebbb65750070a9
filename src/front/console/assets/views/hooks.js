// The recent hooks, from history, their search, and the resending of its result.

import { action } from '../actions.js';
import { get, sleep } from '../api.js';
import { h, patch } from '../dom.js';
import { eraseHooks, eraseMatches } from '../erase.js';
import { bytes, explain, number, shortError } from '../format.js';
import { isLive, jobs, unlessEnded } from '../jobs.js';
import { resendAll } from '../resend.js';
import { rangeOf } from '../triage.js';
import { RANGE, anyId, badge, card, empty, eventLink, filterOf, filteredHeading, filters, notice, once, origin, region, route, table, time } from '../widgets.js';
import { PAYLOAD, deliveries } from './deliveries.js';
import { hook } from './hook.js';
import { sourceRoute } from './sources.js';

const PAGE_ROWS = 50;
/** The node limits the work of one request. After this many, the user decides whether the search continues. */
const PAGE_REQUESTS = 8;
/** The waits between the refreshes after a resend. A search in the bodies is too costly to repeat indefinitely. */
const FOLLOW_UP_MS = [0, 1000, 2000, 4000, 8000, 16_000, 32_000];
const UNREADABLE_SHOWN = 10;
const OUTCOMES = ['delivered', 'pending', 'retrying', 'dead', 'purged', 'erased', 'evicted', 'expired', 'filtered', 'superseded', 'skipped', 'unknown'];
const HOOK_ID = /^[\da-f]{8}-[\da-f]{4}-7[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/i;
const SHORT_ID = /^[.…]*([\da-f]{12})$/;

/** Returns the text of the search box. `key` and `text` are a search of only the ids, or only the bodies. @param {Record<string, string>} query */
export const searched = ({ q, key, text }) => q ?? key ?? text ?? '';

/** Returns the address of a search that keeps the filters of `query`. @param {string} q @param {Query} query */
export const find = (q, query = {}) => (HOOK_ID.test(q) ? route(`hooks/${q}`) : route('hooks', { ...query, key: null, text: null, cursor: null, q }));

/**
 * Opens a hook that history lacks, if the quarantine, the dead letters or the queue show it under this short id, or the
 * quarantine has it under this event id. Returns whether it has.
 * @param {Page} page @param {string} key
 */
async function openListed({ signal }, key) {
  const [, end] = SHORT_ID.exec(key.toLowerCase()) ?? [];
  const open = (/** @type {string} */ address) => {
    if (!signal.aborted) location.replace(address);
    return true;
  };
  for (const path of end ? ['v1/quarantine', 'v1/dlq', 'v1/deliveries'] : []) {
    /** @type {{entries?: Stuck[], deliveries?: Api.Delivery[]}} */
    const listed = await get(path, { limit: 1000 }).catch(() => ({}));
    const found = [...listed.entries ?? listed.deliveries ?? []].find(({ id }) => id?.endsWith(end));
    if (found?.id) return open(find(found.id));
  }
  const held = await get('v1/quarantine', { key, limit: 1 }).catch(() => null);
  return Boolean(held?.entries.length) && open(route('quarantine', { key }));
}

/** Joins responses, which can be short or empty, into a page. @param {Page} page @param {Query} selection */
async function load({ query, signal }, selection) {
  /** @type {FoundHooks} */
  const all = { hooks: [], unreadable: [], next_cursor: query.cursor, oldest_at: null };
  for (let requests = 0; requests < PAGE_REQUESTS && !signal.aborted; requests++) {
    const { hooks, unreadable, missing, fleet, discarding_sources, next_cursor, oldest_at, scanned_bytes, undecided, warnings } = await get('v1/history', { ...selection, cursor: all.next_cursor, limit: PAGE_ROWS - all.hooks.length });
    all.hooks.push(...hooks);
    all.unreadable.push(...unreadable);
    all.warnings = [...new Set([...all.warnings ?? [], ...warnings ?? []])];
    all.undecided = (all.undecided ?? 0) + (undecided ?? 0);
    Object.assign(all, { missing, fleet, discarding_sources, next_cursor, oldest_at, scanned_bytes: (all.scanned_bytes ?? 0) + (scanned_bytes ?? 0) });
    // An id rarely has a second hook, and proving that it has none reads all of history.
    if (!next_cursor || all.hooks.length >= (selection.key ? 1 : PAGE_ROWS)) break;
  }
  return all;
}

/** @typedef {{selection: Query, found: FoundHooks, remark?: Child}} SearchResult */

/**
 * Searches for the text of the search box: as an event type, then as an id, and then in the bodies.
 * @param {Page} page @param {Query} filter @param {Partial<Api.HistoryValues> | null} values null without history @returns {Promise<SearchResult>}
 */
async function lookUp(page, filter, values) {
  const { q } = page.query;
  const inBodies = { ...filter, text: q };
  const offer = h('a', { href: route('hooks', inBodies) }, 'Search the bodies too');
  const isType = values?.event_types?.includes(q) && !filter.event_type;
  const selection = { ...filter, [isType ? 'event_type' : 'key']: q };
  const found = values && await load(page, selection);
  if (found?.hooks.length) return { selection, found, remark: [isType ? 'Found by event type. ' : 'Found by id. ', offer] };

  // History lacks the hooks of a peer that is gone.
  const inherited = found?.fleet?.inherited.length ? await load(page, { ...selection, inherited_only: 'true' }) : null;
  if (inherited?.hooks.length) return { selection, found: { ...inherited, next_cursor: null }, remark: ['Found in the archive of a node that is gone. ', offer] };

  const none = found ?? { hooks: [], unreadable: [], next_cursor: null, oldest_at: null };
  if (Object.keys(filter).length === 0 && await openListed(page, q)) return { selection, found: none };
  try {
    const rest = found?.next_cursor && ['The ids of older hooks were not searched. ', h('a', { href: route('hooks', { ...selection, cursor: found.next_cursor }) }, 'Search them')];
    return { selection: inBodies, found: await load(page, inBodies), remark: rest };
  } catch (error) {
    return { selection, found: none, remark: notice('warn', 'Only ids were searched, not the bodies', explain(error).join('. ')) };
  }
}

/** Returns the hook's outcome. In a search by sink, it is that of the sink's last delivery. @param {Api.HistoryEntry} entry @param {Query} selection */
const outcomeOf = ({ outcome, deliveries }, { sink }) => deliveries.findLast((own) => sink && [own.sink, own.replayed_to].includes(String(sink)))?.outcome ?? outcome;

/** Shows the outcome. For a failure it adds the last error, and its sinks if the hook has others. @param {Api.HistoryEntry} entry @param {Query} selection */
function outcomeCell(entry, selection) {
  const outcome = outcomeOf(entry, selection);
  const failed = entry.deliveries.filter((own) => own.outcome === outcome && (!selection.sink || [own.sink, own.replayed_to].includes(String(selection.sink))));
  const error = outcome !== 'delivered' && failed.findLast((own) => own.last_error)?.last_error;
  const sinks = entry.deliveries.some((own) => own.sink !== failed[0]?.sink) ? `${[...new Set(failed.map((own) => own.replayed_to ?? own.sink))].join(', ')}: ` : '';
  return h('span.outcome', {}, badge(outcome), entry.verification?.status === 'failed' && badge('failed', 'unverified'),
    error && h('span.muted.clipped', { title: error }, sinks + shortError(error)));
}

/**
 * Returns a function that shows hooks, with the controls that select and resend them.
 * @param {Page} page @param {() => void} draw @param {() => void} onStart called when a resend has started
 */
function listing(page, draw, onStart) {
  /** @type {Set<string>} */
  const selected = (page.kept.selected ??= new Set());
  /** @param {Api.HistoryEntry[]} rows @param {string} label */
  const checkbox = (rows, label) => {
    const checked = rows.every(({ id }) => selected.has(id));
    const onchange = () => {
      for (const { id } of rows) selected[checked ? 'delete' : 'add'](id);
      draw();
    };
    return h('input', { type: 'checkbox', checked, onchange, 'aria-label': label });
  };
  /** @param {Query} selection @param {Api.HistoryEntry[]} chosen */
  const resend = async (selection, chosen) => {
    const only = chosen.length > 0 && { ids: chosen.map(({ id }) => id), ...rangeOf(chosen.map((own) => own.received_at)) };
    // A job needs at least one selecting field.
    const result = await resendAll(page, [{ since: 0, ...selection, ...only }]);
    if (result) {
      selected.clear();
      onStart();
    }
    return unlessEnded(result);
  };
  /** @param {Query} selection @param {Api.HistoryEntry[]} chosen */
  const eraseAction = (selection, chosen) => {
    const onBegun = () => {
      selected.clear();
      onStart();
    };
    if (chosen.length > 0) return action({ label: 'Erase selected', target: 'hooks', run: () => eraseHooks(page, chosen.map(({ id }) => id), onBegun) });
    // The node refuses to erase everything.
    return Object.keys(selection).length > 0 && action({ label: 'Erase all matches', target: 'hooks', run: () => eraseMatches(page, selection, onBegun) });
  };

  return (/** @type {SearchResult} */ { selection, found: { hooks: rows, next_cursor } }) => {
    const chosen = rows.filter(({ id }) => selected.has(id));
    const total = `${number(rows.length)}${next_cursor && rows.length >= PAGE_ROWS ? '+' : ''} ${rows.length === 1 ? 'hook' : 'hooks'}${selection.text ? ' with this text' : ''}`;
    return [
      h('div.toolbar', {}, h('label', {}, checkbox(rows, 'Select all on this page'), chosen.length > 0 ? `${chosen.length} selected` : total),
        h('div.actions', {}, action({ label: chosen.length > 0 ? 'Resend selected' : 'Resend all matches', target: 'hooks', run: () => resend(selection, chosen) }),
          eraseAction(selection, chosen))),
      h('section.card.events.recent', {}, table(rows, [
        ['Event', (row) => h('span.pick', {}, h('label', {}, checkbox([row], `Select ${row.id}`)), eventLink(row))],
        ['Outcome', (row) => outcomeCell(row, selection)],
        ['Received', (row) => time(row.received_at)],
        ['Source', origin],
        ['Id', anyId],
      ]))];
  };
}

/** @param {string} tone @param {string} title @param {FoundHooks['unreadable']} ranges */
export const uncovered = (tone, title, ranges) => ranges.length > 0 && notice(tone, title, [
  ranges.slice(0, UNREADABLE_SHOWN).map(({ from, to, reason }) => [from ? [time(from), ' to '] : 'Until ', time(to), `: ${reason}`, h('br')]),
  ranges.length > UNREADABLE_SHOWN && `${ranges.length - UNREADABLE_SHOWN} more ranges. Narrow the time range to see them.`]);

/** Returns the gaps that the page has reached. @param {FoundHooks} found */
const gaps = ({ missing = [], hooks, next_cursor }) => missing.filter(({ to }) => !next_cursor || to >= (hooks.at(-1)?.received_at ?? 0));

/** Names the peers whose hooks the page lacks. @param {FoundHooks} found @param {Query} selection */
function otherNodes({ fleet }, { filter, text }) {
  const elsewhere = Object.entries(fleet?.elsewhere ?? {});
  const inherited = filter || text ? [] : fleet?.inherited ?? [];
  const holders = [...new Set(elsewhere.map(([, holder]) => holder))];
  const silent = Object.entries(fleet?.silent_since ?? {});
  return elsewhere.length + inherited.length + silent.length > 0 && notice('plain', 'Hooks of other nodes are not included', [
    elsewhere.length > 0 && `Search on ${holders.join(', ')} for the hooks of ${elsewhere.map(([node]) => node).join(', ')}. `,
    ...silent.map(([node, since]) => `If ${node} still runs, search on it for its hooks since ${new Date(since).toISOString()}. `),
    inherited.length > 0 && `For those of ${inherited.join(', ')}, search for an id or a text, or run ankusa ctl search.`]);
}

/** Explains a page without hooks. @param {FoundHooks} found @param {Query} selection @param {boolean} isFirst */
function nothing({ next_cursor, unreadable, missing }, selection, isFirst) {
  if (next_cursor) return empty('No match yet', 'The search has not reached the oldest hook. Continue it, or narrow the time range.');
  if (unreadable.length > 0) return empty('No match among the readable hooks', null);
  if (missing?.length) return empty('No match among the hooks that the node still has', null);
  if (!isFirst) return empty('No older hooks', null);
  const { source_id, key } = selection;
  return empty(Object.keys(selection).length > 0 ? 'No hooks match' : 'No hooks yet', [
    'Rejected, quarantined and discarded hooks are not listed. Check the ', h('a', { href: source_id ? sourceRoute(String(source_id)) : route('sources') }, "source's rejected requests"),
    ' and the ', h('a', { href: route('quarantine', { source_id, key }) }, 'quarantine'), '.']);
}

/** Lists what a search did not cover. @param {SearchResult} result */
function limits({ selection, found }) {
  const retained = gaps(found).find((gap) => gap.retained_since)?.retained_since;
  return [
    uncovered('bad', 'Some hooks could not be read, and may match', found.unreadable),
    uncovered('plain', 'Hooks of these times may be missing', gaps(found).filter((gap) => !gap.retained_since)),
    retained !== undefined && notice('plain', 'Older hooks are past the configured retention', [`The retained ${selection.filter || selection.text ? 'data' : 'history'} begins at `, time(retained), '.']),
    otherNodes(found, selection),
    Boolean(found.discarding_sources?.length) && notice('plain', 'Discarded hooks are not included',
      `These sources have unmatched: discard: ${found.discarding_sources?.join(', ')}`),
    Boolean(found.warnings?.length) && notice('warn', 'The filter may be wrong', found.warnings?.join(' ') ?? ''),
    Boolean(found.undecided) && notice('plain', `Hooks left out that may match: ${found.undecided}`,
      'Their bodies cannot be parsed for the filter or do not fit its path, or their event types or outcomes are unknown.'),
  ];
}

/** @param {SearchResult} result @param {boolean} isFirst */
function pager({ selection, found }, isFirst) {
  const extent = selection.filter || selection.text ? `Searched ${bytes(found.scanned_bytes)} of stored and archived hooks, but not the quarantine.`
    : found.oldest_at !== null && ['History begins at ', time(found.oldest_at), '.'];
  return h('div.pager', {}, h('p.muted', {}, extent, ' ', h('a', { href: route('hooks/unfinished') }, 'Unfinished deliveries')), h('div.actions', {},
    !isFirst && h('a', { href: route('hooks', selection) }, '← Newest'),
    found.next_cursor && h('a', { href: route('hooks', { ...selection, cursor: found.next_cursor }) }, found.hooks.length < PAGE_ROWS ? 'Search older hooks →' : 'Older →')));
}

/** The filters that history can apply. @param {Partial<Api.HistoryValues> | null} values their suggestions @returns {Field[]} */
export const historyFields = (values) => [
  ...RANGE, ['outcome', 'Outcome', OUTCOMES], ['source_id', 'Source', 'any', values?.sources], ['event_type', 'Event type', 'any', values?.event_types],
  ['sink', 'Sink', 'any', values?.sinks], ['tenant_id', 'Tenant', 'any', values?.tenants], ['status', 'Response status', '503 or 5xx', ['2xx', '4xx', '5xx']],
];

/** @param {Page} page @param {Partial<Api.HistoryValues> | null} values null without history */
function recent(page, values) {
  const fields = [...historyFields(values), ...PAYLOAD];
  const { q, cursor } = page.query;
  const selection = filterOf(page, [...fields, ['key'], ['text']]);
  // Back shows the same rows, with their current outcomes. Newer hooks would push them down.
  let until = !cursor && !selection.key ? page.kept.newest : undefined;
  const list = async () => {
    const found = await (until ? load(page, { ...selection, until }).catch(() => load(page, selection)) : load(page, selection));
    until = undefined;
    page.kept.newest = Math.max(0, ...found.hooks.map((own) => own.received_at));
    return { selection, found };
  };

  /** @type {SearchResult} */
  let result;
  const view = region(page, async () => {
    result = await (q ? lookUp(page, selection, values) : list());
    return content();
  });
  const progress = jobs(page, (job) => ['resend', 'search'].includes(job.kind) && isLive(job), view.refresh);
  const followUp = async () => {
    progress.refresh();
    for (const waitMs of FOLLOW_UP_MS) {
      await sleep(waitMs, page.signal);
      // New hooks could push selected rows off the page.
      if (page.signal.aborted || page.kept.selected?.size) return;
      await view.refresh();
      if (!result.found.hooks.some(({ outcome }) => outcome === 'pending' || outcome === 'retrying')) return;
    }
  };
  const rows = listing(page, () => patch(view.element, content()), followUp);
  /** @returns {Child} */
  function content() {
    const { found, remark } = result;
    return [remark && h('div.muted', {}, remark), limits(result), found.hooks.length > 0 ? rows(result) : card(null, nothing(found, result.selection, !cursor)), pager(result, !cursor)];
  }
  const folded = filters('hooks', page, fields, filterOf(page, [['q'], ['key'], ['text']]));
  return h('div.stack', {}, filteredHeading('Hooks', null, folded, h('button', { onclick: view.refresh }, 'Refresh')), progress.element, view.element);
}

/** Falls back to the queue if history is off, or the token may not read it. @param {Page} page @param {import('../api.js').ApiError} error */
const withoutHistory = (page, error) => deliveries(page, error.status === 403 ? notice('plain', ...explain(error)) : notice('plain', 'History is off',
  ['To list finished hooks and find them by any id, add ', h('code.mono', {}, 'history: true'), ' to the configuration and restart the node.']));

/** @param {Page} page @param {boolean} isDirect */
export function hooks(page, isDirect) {
  if (page.id) return page.id === 'unfinished' ? deliveries(page) : hook(page, isDirect);
  return once(get('v1/history/values').then((values) => recent(page, values), (error) => {
    if (!['history_disabled', 'forbidden'].includes(error.body?.error)) return recent(page, {});
    return page.query.filter || searched(page.query) ? recent(page, null) : h('div.stack', {}, withoutHistory(page, error));
  }));
}
