// Lists the deliveries that are not finished.

import { list } from '../api.js';
import { h } from '../dom.js';
import { badge, card, empty, failure, filterOf, filters, heading, hookLink, region, table, time } from '../widgets.js';

const SHOWN = 100;
/** @type {Parameters<typeof filters>[2]} */
const FIELDS = [['source_id', 'Source', 'any'], ['tenant_id', 'Tenant', 'any'], ['state', 'State', ['pending', 'scheduled', 'inflight', 'dead']]];

/** @param {Page} page */
export function hooks(page) {
  const view = region(page, async () => {
    /** @type {{rows: Delivery[], more: boolean}} */
    const { rows, more } = await list('v1/deliveries', 'deliveries', filterOf(page, FIELDS), SHOWN);
    if (rows.length === 0) return card(null, empty('No unfinished deliveries', 'To open a delivered hook, press / and enter its id, or follow a link in the live tail.'));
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
  return [heading('Hooks', 'Hooks with an unfinished delivery, oldest first. Press / to find any hook by its id.', h('button', { onclick: view.refresh }, 'Refresh')),
    filters('hooks', page, FIELDS), view.element];
}
