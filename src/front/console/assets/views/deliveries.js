// Lists the deliveries that are not finished.

import { list } from '../api.js';
import { h } from '../dom.js';
import { badge, card, empty, failure, filterOf, filteredHeading, filters, hookLink, region, route, table, time } from '../widgets.js';

const SHOWN = 100;
/** @type {Field[]} */
const FIELDS = [['source_id', 'Source', 'any'], ['sink', 'Sink', 'any'], ['tenant_id', 'Tenant', 'any'], ['state', 'State', ['pending', 'scheduled', 'inflight', 'dead']]];
/** A payload search needs no history. @type {Field[]} */
export const PAYLOAD = [['filter', 'Payload filter', '{json.data.object.customer: cus_9}']];

/** @param {Page} page @param {Child} [advice] the reason that this list replaces that of history */
export function deliveries(page, advice) {
  const view = region(page, async () => {
    /** @type {{rows: Api.Delivery[], more: boolean}} */
    const { rows, more } = await list('v1/deliveries', 'deliveries', filterOf(page, FIELDS), SHOWN);
    if (rows.length === 0) return card(null, empty('No unfinished deliveries', 'A delivery is listed here until it succeeds or is deleted.'));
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
    return [filteredHeading('Unfinished deliveries', ['The queue of this node, oldest first. ', h('a', { href: route('hooks') }, 'All hooks')], filters('hooks/unfinished', page, FIELDS), refresh), view.element];
  }
  return [filteredHeading('Hooks', 'Hooks with an unfinished delivery, oldest first.', filters('hooks', page, [...FIELDS, ...PAYLOAD]), refresh), advice, view.element];
}
