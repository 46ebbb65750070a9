// The hooks of a search, counted by period and by type, source or tenant. Each bar and each row opens its hooks.

import { get, send } from '../api.js';
import { chart } from '../chart.js';
import { h, patch } from '../dom.js';
import { count, duration, number } from '../format.js';
import { filterOf, filteredHeading, filters, go, noRows, notice, once, region, route, table, tenants, time } from '../widgets.js';
import { ZONE } from '../zone.js';
import { historyFields, uncovered } from './hooks.js';

const DEFAULT_SINCE = '7d';
/** The label and `since` of each range that has a button. */
const RANGES = [['Day', '24h'], ['Week', DEFAULT_SINCE], ['Month', '30d']];
/** A longer range has a bar for each day. */
const MAX_HOURLY_MS = 3 * 86_400_000;
const ROWS_SHOWN = 50;

/** The heading of each field of the table, and its name in a row and in a search. @type {Record<string, [string, 'event_type' | 'source_id' | 'tenant_id']>} */
const GROUPS = { type: ['Type', 'event_type'], source: ['Source', 'source_id'], tenant: ['Tenant', 'tenant_id'] };

/** The orders of the table, each by the largest value. @type {Record<string, (row: Api.TrafficRow) => number>} */
const ORDERS = { 'Most hooks': (row) => row.count, 'Most undelivered': (row) => row.undelivered, 'Slowest handler': (row) => row.handler_p95_ms ?? -1 };

/** @type {['first_try' | 'retried' | 'waiting' | 'undelivered' | 'other', string][]} */
const OUTCOMES = [['first_try', 'First try'], ['retried', 'Retried'], ['waiting', 'Waiting'], ['undelivered', 'Undelivered'], ['other', 'Other']];

/** A long history can take more time than other reads. Leaving the page ends the node's work. @param {Page} page @param {Query} query @returns {Promise<Api.HistoryTraffic>} */
const counted = async ({ signal }, query) => (await send('GET', 'v1/history/traffic', { ...query, time_zone: ZONE }, { signal })).json();

/** @param {Api.HistoryTraffic} traffic its rows are periods @param {Query} selection @param {Period} range @param {string} period */
function charts({ rows, total, oldest_at, missing, unreadable }, selection, range, period) {
  /** @type {(Api.TrafficFigures & Period)[]} */
  const points = rows.map((row) => ({ ...row, from: row.since ?? range.from, to: (row.until ?? range.to) + 1 }));
  const gaps = [{ from: range.from, to: oldest_at ?? range.to }, ...missing, ...unreadable];
  const shared = {
    range, points,
    summary: { ...total, ...range },
    shaded: gaps.filter(({ from, to }) => from < to),
    link: (/** @type {Period} */ { from, to }) => route('hooks', { ...selection, since: from, until: to - 1 }),
  };
  return h('div.grid.wide.charts', {},
    chart({ ...shared, title: 'Hooks', caption: `${number(total.count)} in all, by ${period}`, marks: 'bars', format: number, style: 'progress',
      series: OUTCOMES.map(([name, label]) => [(/** @type {Api.TrafficFigures} */ point) => point[name], label.toLowerCase()]) }),
    chart({ ...shared, title: 'Handler latency', caption: `by ${period}`, marks: 'lines', format: duration,
      series: [[(point) => point.handler_p50_ms, 'p50'], [(point) => point.handler_p95_ms, 'p95']] }));
}

/** Says which hooks are not counted. @param {Api.HistoryTraffic} traffic */
function limits({ begins_before_history, oldest_at, missing, unreadable, fleet }) {
  const peers = [...Object.keys(fleet?.elsewhere ?? {}), ...fleet?.inherited ?? []];
  return [
    uncovered('bad', 'Some hooks could not be read, and are not counted', unreadable),
    uncovered('plain', 'Hooks of these times may be missing', missing.filter((gap) => !gap.retained_since)),
    begins_before_history && oldest_at !== null && notice('plain', 'The range begins before the history', ['The history begins at ', time(oldest_at), '.']),
    peers.length > 0 && notice('plain', 'Hooks of other nodes are not counted', `Each node counts its own history. The others are ${peers.join(', ')}.`),
  ];
}

/** A search cannot select the hooks without a type, or the remaining groups. @param {Api.TrafficRow} row @param {string} by @param {Query} selection */
function groupName(row, by, selection) {
  const [, field] = GROUPS[by];
  if (row[field] === undefined) return h('span.muted', {}, row.is_rest ? `All other ${by}s` : `No ${by}`);
  return h('a.main.event', { href: route('hooks', { ...selection, [field]: row[field] }) }, row[field]);
}

/** @param {Page} page @param {Api.TrafficRow[]} rows @param {string} by @param {Query} selection */
function groups({ query, kept }, rows, by, selection) {
  /** @param {Page['kept']} change @param {Event} event */
  const redraw = (change, { currentTarget }) => {
    Object.assign(kept, change);
    patch(/** @type {Element} */ (/** @type {Element} */ (currentTarget).closest('.groups')), content());
  };

  /** @returns {Child} */
  function content() {
    const valueOf = ORDERS[kept.order ?? 'Most hooks'];
    const ordered = rows.toSorted((a, b) => valueOf(b) - valueOf(a));
    const offered = Object.entries(GROUPS).filter(([own]) => own !== 'tenant' || own === by || tenants.exist);
    return [
      h('div.controls', {},
        h('div.periods', { role: 'group', 'aria-label': 'Rows of the table' }, offered.map(([own, [label]]) =>
          h('button', { 'aria-pressed': String(own === by), onclick: () => go(route('traffic', { ...query, by: own })) }, label))),
        h('select', { 'aria-label': 'Order of the rows', onchange: (event) => redraw({ order: event.target.value }, event) },
          Object.keys(ORDERS).map((order) => h('option', { selected: order === kept.order }, order)))),
      table(kept.showsAll ? ordered : ordered.slice(0, ROWS_SHOWN), [
        [GROUPS[by][0], (row) => groupName(row, by, selection)],
        ['Hooks', (row) => number(row.count)],
        ...OUTCOMES.map(([name, label]) => /** @type {[string, (row: Api.TrafficRow) => Child]} */ ([label, (row) => h(row[name] ? `span.${name}` : 'span.muted', {}, number(row[name]))])),
        ['Handler p50', (row) => duration(row.handler_p50_ms)],
        ['Handler p95', (row) => duration(row.handler_p95_ms)],
        ['Delay p95', (row) => duration(row.delay_p95_ms)]]),
      rows.length > ROWS_SHOWN && h('button.more', { onclick: (event) => redraw({ showsAll: !kept.showsAll }, event) }, kept.showsAll ? 'Show fewer' : `Show all ${count(rows.length, 'row')}`),
    ];
  }
  return h('section.card.groups', {}, content());
}

/** @param {Page} page @param {Query} filter @param {import('../widgets.js').Filters} folded */
async function load(page, filter, folded) {
  const by = Object.hasOwn(GROUPS, page.query.by) ? page.query.by : 'type';
  const byGroup = await counted(page, { ...filter, by });
  if (byGroup.total.count === 0) {
    return [limits(byGroup), noRows(byGroup.oldest_at === null ? 'hooks' : 'hooks in this range', {
      filters: folded, unread: byGroup.unreadable.length > 0 && 'Some hooks could not be read.',
      advice: 'Rejected, quarantined and discarded hooks are not counted, and neither are duplicates.' })];
  }

  // An age moves with the clock. The charts and the links need the range that the table has counted.
  const [since, until] = [byGroup.since ?? 0, Math.min(byGroup.until ?? Infinity, byGroup.counted_at)];
  const selection = { ...filter, since, until };
  const range = { from: since || (byGroup.oldest_at ?? 0), to: until + 1 };
  const period = range.to - range.from > MAX_HOURLY_MS ? 'day' : 'hour';
  const byPeriod = await counted(page, { ...selection, by: period });
  return [limits(byGroup), charts(byPeriod, selection, range, period), groups(page, byGroup.rows, by, selection)];
}

/** @param {Page} page @param {Partial<Api.HistoryValues>} values the suggestions for the filters */
function withFilters(page, values) {
  const fields = historyFields(values);
  const chosen = filterOf(page, fields);
  const filter = chosen.until ? { since: '0', ...chosen } : { since: DEFAULT_SINCE, ...chosen };
  const folded = filters('traffic', page, fields, { by: page.query.by });
  const view = region(page, () => load(page, filter, folded));

  const ranges = h('div.actions.periods', { role: 'group', 'aria-label': 'Range' }, RANGES.map(([label, since]) => h('button', {
    'aria-pressed': String(since === filter.since && !chosen.until),
    onclick: () => go(route('traffic', { ...page.query, since, until: null })),
  }, label)));
  return h('div.stack', {}, filteredHeading('Traffic', 'Each hook counts at the time of its arrival, with the outcome that it has now.', folded), ranges, view.element);
}

/** If the suggestions cannot be read, the count shows the cause. @param {Page} page */
export const traffic = (page) => once(get('v1/history/values').catch(() => ({})).then((values) => withFilters(page, values)));
