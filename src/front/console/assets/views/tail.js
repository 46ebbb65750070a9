// Events of all hooks as they happen.

import { h, patch } from '../dom.js';
import { followEvents } from '../events.js';
import { count, duration, reasonOf } from '../format.js';
import { badge, card, copyable, failure, filterOf, filteredHeading, filters, hookLink, noRows, problem, route, table, time } from '../widgets.js';

const SHOWN = 200;
const DRAW_MS = 250;
/** The uncertainty of a gap's times, which come from a clock that has whole seconds. */
const GAP_MARGIN_MS = 2000;
/** @type {Parameters<typeof filters>[2]} */
const FIELDS = [['source_id', 'Source', 'any'], ['event', 'Event', ['accepted', 'duplicate', 'quarantined', 'rejected', 'delivered', 'failed', 'dead']]];

/** The provider's type and id of the event. @param {TailRow} row */
const providerEvent = ({ event_type, event_id }) => [event_type && h('div', {}, event_type),
  event_id && copyable(event_id, h('span.mono.muted.clipped', { title: event_id }, event_id))];

/** The handler's status and time. Only an HTTP response has a status. @param {TailRow} row */
const response = ({ status, duration_ms }) => duration_ms !== undefined && h('div', {}, `${status ?? ''} in ${duration(duration_ms)}`.trim());

/** An event, or a time in which events may have been lost. @typedef {Omit<Api.TailEvent, 'event'> & {event: Api.TailEventKind | 'gap', gap?: Period}} TailRow */

/** @param {TailRow} row @param {string | undefined} source_id */
function detail(row, source_id) {
  if (row.events) return failure(`${count(row.events, 'event')} skipped: the browser fell behind`, null);
  if (!row.gap) return [response(row), failure(reasonOf(row), null)];

  const { from, to } = row.gap;
  return ['Events since ', time(from), ' may be missing. ',
    h('a', { href: route('hooks', { source_id, since: from - GAP_MARGIN_MS, until: to + GAP_MARGIN_MS }) }, 'Hooks of that time')];
}

/** A node that is stopping ends each new stream immediately, so a gap can continue the previous one. @param {TailRow[]} rows newest first @param {Period} gap */
function addGap(rows, { from, to }) {
  const previous = rows[0]?.gap;
  const continues = previous && from - previous.to <= GAP_MARGIN_MS;
  rows.splice(0, continues ? 1 : 0, { event: 'gap', at: to, gap: { from: continues ? previous.from : from, to } });
}

/** @param {Page} page */
export function liveTail(page) {
  const { source_id, event: wanted } = filterOf(page, FIELDS);
  const isWanted = (/** @type {Api.TailEvent} */ own) => own.event === 'dropped' || ((!wanted || own.event === wanted) && (!source_id || own.source_id === source_id));
  const [folded, controls, content] = [filters('tail', page, FIELDS), h('div.actions'), h('div.stack.tail')];
  /** Newest first. @type {TailRow[]} */
  const rows = (page.kept.rows ??= []);
  /** @type {LiveUpdate} */
  let latest = { isLive: false, events: [] };
  let [isPaused, isStale] = [false, true];

  const toggle = () => {
    isPaused = !isPaused;
    draw();
  };
  function draw() {
    const { isLive, error } = latest;
    patch(controls, badge(isPaused ? 'paused' : isLive ? 'live' : 'connecting'), h('button', { onclick: toggle }, isPaused ? 'Resume' : 'Pause'));
    if (isPaused) return;
    isStale = false;
    patch(content, error !== undefined && problem(error), rows.length > 0 ? card(null, table(rows, [
      ['Time', (own) => time(own.at)],
      ['Event', (own) => badge(own.event)],
      ['Source', (own) => own.source_id],
      ['Type', providerEvent],
      ['Hook', (own) => hookLink(own.id)],
      ['Sink', (own) => own.sink && `${own.sink}, attempt ${own.attempt}`],
      ['Detail', (own) => detail(own, source_id)],
    ])) : isLive && noRows('new events', { filters: folded, advice: 'Events appear here as they happen. Earlier ones are not stored.' }));
  }

  followEvents(page, (update) => {
    const { gap, events } = (latest = update);
    if (gap) addGap(rows, gap);
    rows.unshift(...events.filter(isWanted).slice(-SHOWN).reverse());
    rows.splice(SHOWN);
    isStale = true;
  });
  const timer = setInterval(() => isStale && draw(), DRAW_MS);
  page.signal.addEventListener('abort', () => clearInterval(timer));
  draw();
  return [filteredHeading('Live tail', `The last ${SHOWN} events since you opened this page, newest first.`, folded, controls), content];
}
