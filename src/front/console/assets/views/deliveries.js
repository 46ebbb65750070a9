// Lists the deliveries that are not finished.

import { list } from '../api.js';
import { h } from '../dom.js';
import { badge, card, failure, filterOf, filteredHeading, filters, hookLink, noRows, region, route, table, time } from '../widgets.js';

const SHOWN = 100;
/** The states that a sink's backlog counts. The filter calls them `waiting`. */
const WAITING = ['pending', 'scheduled', 'inflight'];
/** @type {Field[]} */
const FIELDS = [['source_id', 'Source', 'any'], ['sink', 'Sink', 'any'], ['tenant_id', 'Tenant', 'any'], ['state', 'State', ['waiting', ...WAITING, 'dead']]];
/** A payload search needs no history. @type {Field[]} */
export const PAYLOAD = [['filter', 'Payload filter', '{json.data.object.customer: cus_9}']];

/** The node lists one state at a time, and a delivery can change its state between two requests. @param {Query} filter */
async function load(filter) {
  const states = filter.state === 'waiting' ? WAITING : [filter.state];
  const lists = await Promise.all(states.map((state) => list('v1/deliveries', 'deliveries', { ...filter, state }, SHOWN)));
  const distinct = new Map(lists.flatMap((own) => own.rows).map((row) => [`${row.seq} ${row.sink}`, row]));
  const rows = [...distinct.values()].sort((a, b) => a.seq - b.seq);
  return { rows: rows.slice(0, SHOWN), more: rows.length > SHOWN || lists.some((own) => own.more) };
}

/** Links to the deliveries that a backlog counts. @param {Query} filter */
export const waitingRoute = (filter) => route('hooks/unfinished', { ...filter, state: 'waiting' });

/** @param {Page} page @param {Child} [advice] the reason that this list replaces that of history */
export function deliveries(page, advice) {
  const folded = advice ? filters('hooks', page, [...FIELDS, ...PAYLOAD]) : filters('hooks/unfinished', page, FIELDS);
  const view = region(page, async () => {
    const { rows, more } = await load(filterOf(page, FIELDS));
    if (rows.length === 0) return noRows('unfinished deliveries', { filters: folded, advice: 'A delivery is listed here until it succeeds or is deleted.' });
    return [card(null, table(rows, [
      ['Hook', (row) => hookLink(row.id)],
      ['Received', (row) => time(row.received_at)],
      ['Source', (row) => row.source_id],
      ['Sink', (row) => row.sink],
      ['State', (row) => badge(row.state)],
      ['Attempts', (row) => row.attempts],
      ['Last error', (row) => failure(row.last_error, null)],
    ])), more && h('p.muted', {}, `Showing the oldest ${SHOWN}. Use the filters to find others.`)];
  });
  const refresh = h('button', { onclick: view.refresh }, 'Refresh');
  if (!advice) {
    return [filteredHeading('Unfinished deliveries', ['The queue of this node, oldest first. ', h('a', { href: route('hooks') }, 'All hooks')], folded, refresh), view.element];
  }
  return [filteredHeading('Hooks', 'Hooks with an unfinished delivery, oldest first.', folded, refresh), advice, view.element];
}
