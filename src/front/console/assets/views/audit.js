// The audit trail.

import { list } from '../api.js';
import { h } from '../dom.js';
import { RANGE, badge, card, filterOf, filteredHeading, filters, noRows, region, table, tenants, time } from '../widgets.js';

const PAGE_ROWS = 100;
/** @type {Parameters<typeof filters>[2]} */
const FIELDS = [['actor', 'Actor', 'token name'], ['action', 'Action', 'sinks.pause'], ['tenant', 'Tenant', 'any'], ...RANGE];

/** @param {Api.AuditEntry} entry */
const detail = ({ detail: { changed, ...rest } }) => [
  Array.isArray(changed) && h('div.wrap', {}, changed.length > 0 ? ['Changed ', h('span.mono', {}, changed.join(', '))] : 'Changed nothing'),
  Object.keys(rest).length > 0 && h('samp', {}, JSON.stringify(rest, (_, value) => value ?? undefined))];

/** @param {Page} page */
export function audit(page) {
  const folded = filters('audit', page, FIELDS);
  page.kept.limit ??= PAGE_ROWS;
  const older = () => {
    page.kept.limit += PAGE_ROWS;
    view.refresh();
  };
  /** @type {ReturnType<typeof region>} */
  const view = region(page, async () => {
    /** @type {{rows: Api.AuditEntry[], more: boolean}} */
    const { rows, more } = await list('v1/audit', 'entries', filterOf(page, FIELDS), page.kept.limit);
    if (rows.length === 0) return noRows('changes', { filters: folded, advice: 'Changes made through the console, the API or ankusa ctl are recorded here.' });
    return card(null, table(rows, [
      ['Time', (row) => time(row.at)],
      ['Actor', (row) => [row.actor, h('div.muted', {}, row.remote_ip)]],
      ['Action', (row) => h('span.mono.id', {}, row.action)],
      ['Resource', (row) => [h('div.wrap', {}, row.resource), tenants.exist && h('div.muted', {}, row.tenant)]],
      ['Result', (row) => badge(row.result)],
      ['Detail', detail],
    ]), more && h('button.more', { onclick: older }, 'Show older changes'));
  });
  return [filteredHeading('Audit trail', 'Administrative changes, newest first.', folded, h('button', { onclick: view.refresh }, 'Refresh')), view.element];
}
