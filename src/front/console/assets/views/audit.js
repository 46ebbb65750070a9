// The audit trail.

import { list } from '../api.js';
import { h } from '../dom.js';
import { RANGE, badge, card, empty, filterOf, filteredHeading, filters, region, table, tenants, time } from '../widgets.js';

const PAGE_ROWS = 100;
/** @type {Parameters<typeof filters>[2]} */
const FIELDS = [['actor', 'Actor', 'token name'], ['action', 'Action', 'sinks.pause'], ['tenant', 'Tenant', 'any'], ...RANGE];

/** @param {Page} page */
export function audit(page) {
  let limit = PAGE_ROWS;
  const older = () => {
    limit += PAGE_ROWS;
    view.refresh();
  };
  /** @type {ReturnType<typeof region>} */
  const view = region(page, async () => {
    /** @type {{rows: Api.AuditEntry[], more: boolean}} */
    const { rows, more } = await list('v1/audit', 'entries', filterOf(page, FIELDS), limit);
    if (rows.length === 0) return card(null, empty('No changes found', 'Changes made through the console, the API or ankusa ctl are recorded here.'));
    return card(null, table(rows, [
      ['Time', (row) => time(row.at)],
      ['Actor', (row) => [row.actor, h('div.muted', {}, row.remote_ip)]],
      ['Action', (row) => h('span.mono.id', {}, row.action)],
      ['Resource', (row) => [h('div.wrap', {}, row.resource), tenants.exist && h('div.muted', {}, row.tenant)]],
      ['Result', (row) => badge(row.result)],
      ['Detail', (row) => Object.keys(row.detail).length > 0 && h('samp', {}, JSON.stringify(row.detail, (_, value) => value ?? undefined))],
    ]), more && h('button.more', { onclick: older }, 'Show older changes'));
  });
  return [filteredHeading('Audit trail', 'Administrative changes, newest first.', filters('audit', page, FIELDS), h('button', { onclick: view.refresh }, 'Refresh')), view.element];
}
