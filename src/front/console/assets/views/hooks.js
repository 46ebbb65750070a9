// The recent hooks, from history, their search, and the resending of its result.

import { action } from '../actions.js';
import { get, sleep } from '../api.js';
import { h } from '../dom.js';
import { eraseHooks, eraseMatches } from '../erase.js';
import { bytes, explain, number, shortError } from '../format.js';
import { isLive, jobs, unlessShown } from '../jobs.js';
import { resendAll } from '../resend.js';
import { rowSelection } from '../selection.js';
import { rangeOf } from '../triage.js';
import { RANGE, anyId, badge, eventLink, filterOf, filteredHeading, filters, noRows, notice, once, origin, region, route, table, time } from '../widgets.js';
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
    const { hooks, unreadable, missing, fleet, discarding_sources, next_cursor, oldest_at, scanned_bytes, undecided, warnings } = await get('v1/history', { ...selection, cursor: all.next_cursor, limit: PAGE_ROWS - all.hooks.length }, signal);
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

/** `unread` describes a part of the search that has not run. @typedef {{selection: Query, found: FoundHooks, remark?: Child, unread?: Child}} SearchResult */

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

  // The user is looking for one hook, and the filters may be left over from another search.
  const isFiltered = Object.keys(filter).length > 0;
  const hidden = found && isFiltered && !isType ? await load(page, { key: q }) : null;
  if (hidden?.hooks.length) return { selection: { key: q }, found: hidden, remark: notice('warn', 'The filters hide this id', 'These hooks have it, and are shown without the filters.') };

  // History lacks the hooks of a peer that is gone.
  const inherited = found?.fleet?.inherited.length ? await load(page, { ...selection, inherited_only: 'true' }) : null;
  if (inherited?.hooks.length) return { selection, found: { ...inherited, next_cursor: null }, remark: ['Found in the archive of a node that is gone. ', offer] };

  const none = found ?? { hooks: [], unreadable: [], next_cursor: null, oldest_at: null };
  if (!isFiltered && await openListed(page, q)) return { selection, found: none };

  const older = found?.next_cursor && ['The ids of older hooks were not searched. ', h('a', { href: route('hooks', { ...selection, cursor: found.next_cursor }) }, 'Search them')];
  const unread = found ? older : 'History is off, so the ids of finished hooks were not searched.';
  return load(page, inBodies).then((own) => ({ selection: inBodies, found: own, unread }), (error) => {
    if (!found || error.status !== 403) throw error;
    return { selection, found, unread: `Only ids were searched, not the bodies. ${explain(error).join('. ')}` };
  });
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
  const selected = rowSelection(page, (/** @type {Api.HistoryEntry} */ row) => row.id, draw);
  const { checkbox } = selected;
  /** @param {Query} selection @param {Api.HistoryEntry[]} chosen */
  const resend = async (selection, chosen) => {
    const only = chosen.length > 0 && { ids: chosen.map(({ id }) => id), ...rangeOf(chosen.map((own) => own.received_at)) };
    // A job needs at least one selecting field.
    const result = await resendAll(page, [{ since: 0, ...selection, ...only }]);
    if (result) {
      selected.clear();
      onStart();
    }
    return unlessShown(page)(result);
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

  /** @type {[string, (row: Api.HistoryEntry) => Child]} */
  const eventColumn = ['Event', (row) => h('span.pick', {}, h('label', {}, checkbox([row], `Select ${row.id}`)), eventLink(row))];
  /** @type {(typeof eventColumn)[]} */
  const otherColumns = [['Received', (row) => time(row.received_at)], ['Source', origin], ['Id', anyId]];

  return (/** @type {SearchResult} */ { selection, found: { hooks: rows, next_cursor } }) => {
    const chosen = selected.rows();
    // Their outcomes are no longer known, so they are listed without them.
    const displaced = chosen.filter(({ id }) => !rows.some((row) => row.id === id));
    const total = `${number(rows.length)}${next_cursor && rows.length >= PAGE_ROWS ? '+' : ''} ${rows.length === 1 ? 'hook' : 'hooks'}${selection.text ? ' with this text' : ''}`;
    return [
      h('div.toolbar', {}, h('label', {}, checkbox(rows, 'Select all on this page'), chosen.length > 0 ? `${chosen.length} selected` : total),
        h('div.actions', {}, action({ label: chosen.length > 0 ? 'Resend selected' : 'Resend all matches', target: 'hooks', run: () => resend(selection, chosen) }),
          eraseAction(selection, chosen))),
      displaced.length > 0 && h('section.card.events', {}, h('h2', {}, 'Selected, but no longer on this page'), table(displaced, [eventColumn, ...otherColumns])),
      h('section.card.events.recent', {}, table(rows, [eventColumn, ['Outcome', (row) => outcomeCell(row, selection)], ...otherColumns]))];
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

/** Explains a page without hooks. @param {SearchResult} result @param {import('../widgets.js').Filters} folded @param {boolean} isFirst */
function nothing({ selection: { source_id, key, text }, found: { next_cursor, unreadable, missing, undecided }, unread }, folded, isFirst) {
  const omissions = [
    next_cursor && 'The search has not reached the oldest hook. Continue it, or narrow the time range. ',
    (unreadable.length > 0 || undecided) && 'Some hooks could not be read or tested. ',
    missing?.some((gap) => !gap.retained_since) && 'The node no longer has some hooks. ',
    unread,
  ].filter(Boolean);
  return noRows(`${isFirst ? '' : 'older '}hooks${key || text ? ' with this text' : ''}`, {
    filters: folded,
    unread: omissions.length > 0 && omissions,
    advice: ['Rejected, quarantined and discarded hooks are not listed. Check the ', h('a', { href: source_id ? sourceRoute(String(source_id)) : route('sources') }, "source's rejected requests"),
      ' and the ', h('a', { href: route('quarantine', { source_id, key }) }, 'quarantine'), '.'],
  });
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
  const folded = filters('hooks', page, fields, filterOf(page, [['q'], ['key'], ['text']]));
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
      // New hooks would move the rows that the user is selecting.
      if (page.signal.aborted || page.kept.selected?.size) return;
      await view.refresh();
      if (!result.found.hooks.some(({ outcome }) => outcome === 'pending' || outcome === 'retrying')) return;
    }
  };
  const rows = listing(page, () => view.redraw(content()), followUp);
  /** @returns {Child} */
  function content() {
    const { found, remark, unread } = result;
    const shown = found.hooks.length > 0 ? [unread && h('div.muted', {}, unread), rows(result)] : nothing(result, folded, !cursor);
    return [remark && h('div.muted', {}, remark), limits(result), shown, pager(result, !cursor)];
  }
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
