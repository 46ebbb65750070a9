// Each source with its URL, and the health of its sinks.

import { action } from '../actions.js';
import { change, get, steps } from '../api.js';
import { h } from '../dom.js';
import { count, duration, number, words } from '../format.js';
import { badge, card, empty, failure, filterOf, filters, heading, region, route, table, time } from '../widgets.js';

const SHOWN = 50;
/** @type {Parameters<typeof filters>[2]} */
const FIELDS = [['source_id', 'Source', 'any'], ['tenant_id', 'Tenant', 'any']];

/** @param {Sink} own @param {() => void} after */
function controls({ source_id, sink, state }, after) {
  const [query, target] = [{ source_id, sink }, `${source_id} → ${sink}`];
  const retry = async () => {
    let due = 0;
    for await (const { made_due } of steps('v1/deliveries/retry', query)) due += made_due;
    return `${count(due, 'delivery', 'deliveries')} made due`;
  };
  return state !== 'disabled' && h('div.actions', {},
    action({ label: 'Retry now', target, after, run: retry, disabled: state === 'paused' }),
    state === 'paused'
      ? action({ label: 'Resume', target, after, run: () => change('POST', 'v1/sinks/resume', query).then(() => `Resumed ${target}`) })
      : action({ label: 'Pause', target, after, run: () => change('POST', 'v1/sinks/pause', query).then(() => `Paused ${target}`),
        question: [`Pause ${target}?`, 'The node still accepts hooks, and stores them until you resume. A pause survives restarts.'] }));
}

/** Returns the ingest port's origin, assuming that it has the console's host name. Without `config:read`, it is empty. */
async function ingestOrigin() {
  const config = await get('v1/config').catch(() => null);
  return config ? `${config.http.tls?.cert_file ? 'https' : 'http'}://${location.hostname}:${config.http.port}` : '';
}

/** @param {Page} page @param {boolean} isDirect */
export function sources(page, isDirect) {
  const origin = ingestOrigin();
  /** The sources of each tenant, read once. Without `sources:read`, there are none. @type {Map<string, Promise<Source[]>>} */
  const tenants = new Map();
  /** @param {Sink} sink */
  const sourceOf = async ({ tenant_id: tenant, source_id }) => {
    if (!tenants.has(tenant)) tenants.set(tenant, get(`v1/tenants/${encodeURIComponent(tenant)}/sources`).then(({ entries }) => entries, () => []));
    return (await tenants.get(tenant))?.find((source) => source.source_id === source_id);
  };
  /** @param {[string, Sink[]]} entry @returns {Promise<Child>} */
  const section = async ([id, sinks]) => {
    const source = await sourceOf(sinks[0]);
    return h('section.card.source', {},
      h('h2', {}, id, source && badge('', `verify: ${words(source.verify.type)}`), source?.enabled === false && badge('disabled'),
        source && h('span.mono.muted.wrap', {}, await origin, source.ingest_path)),
      table(sinks, [
        ['Sink', (own) => [h('div', {}, own.sink), h('div.muted.wrap', {}, own.destination ?? own.type)]],
        ['Health', (own) => [badge(own.state), own.breaker && own.breaker !== 'closed' && badge(own.breaker, `breaker ${words(own.breaker)}`)]],
        ['Backlog', (own) => (own.backlog
          ? [h('a', { href: route('hooks', { source_id: id }) }, number(own.backlog)), h('div.muted', {}, `oldest ${duration(own.oldest_age_ms)}`)] : number(own.backlog))],
        ['Last success', (own) => time(own.last_success_at)],
        ['Last error', (own) => [failure(own.last_error, own.last_response), h('div.muted', {}, time(own.last_error_at))]],
        ['', (own) => !isDirect && controls(own, view.refresh)],
      ]));
  };
  const view = region(page, async () => {
    /** @type {{sinks: Sink[]}} */
    const { sinks } = await get('v1/sinks', filterOf(page, FIELDS));
    if (sinks.length === 0) return card(null, empty('No sources', 'Add one under sources in the configuration file, or with ankusa ctl sources put.'));
    // Failing sources come first only if some would be hidden, so that rows do not move under the pointer.
    const groups = [...Map.groupBy(sinks, (own) => own.source_id)];
    const isFailing = (/** @type {Sink[]} */ own) => Number(own.some(({ state }) => state === 'failing' || state === 'paused'));
    if (groups.length > SHOWN) groups.sort(([, a], [, b]) => isFailing(b) - isFailing(a));
    return [await Promise.all(groups.slice(0, SHOWN).map(section)),
      groups.length > SHOWN && h('p.muted', {}, `Showing ${SHOWN} of ${number(groups.length)} sources, failing and paused ones first. Use the filters to find others.`)];
  }, 2000);
  return [heading('Sources and sinks', isDirect ? 'In direct mode the provider retries, so a sink cannot be paused or retried here.' : 'The URL of each source, and the health of its sinks.'),
    filters('sources', page, FIELDS), view.element];
}
