// Each source with its URL and its health, and the filters and the health of its sinks.

import { action } from '../actions.js';
import { change, get, getConfig, list } from '../api.js';
import { h } from '../dom.js';
import { count, duration, explain, number, words } from '../format.js';
import { badge, card, failure, filterOf, filteredHeading, filters, go, noRows, notice, region, route, table, time } from '../widgets.js';
import { waitingRoute } from './deliveries.js';
import { controls, needsAttention, sinkLink } from './sinks.js';

const SHOWN = 50;
/** The most sources in a list without their health. */
const LISTED = 500;
const HEALTHY = ['ok', 'idle', 'disabled'];
/** @type {Parameters<typeof filters>[2]} */
const FIELDS = [['source_id', 'Source', 'any'], ['tenant_id', 'Tenant', 'any'], ['destination_name', 'Destination', 'any']];

/** The results of a source's requests since the node started. @param {Api.SourceHealth} health */
function results({ source_id, accepted, duplicate, rejected, quarantined, owed, last_accepted_at, expect_every_ms, last_rejection: last, filters: counts, secrets = [] }) {
  /** @type {[string, Child][]} */
  const figures = [
    ['Accepted', number(accepted)], ['Duplicate', number(duplicate)], ['Rejected', rejected ? h('a', { href: sourceRoute(source_id) }, number(rejected)) : 0],
    ['Quarantined', quarantined ? h('a', { href: route('quarantine', { source_id }) }, number(quarantined)) : 0],
    ['Still missing', owed ? h('a', { href: sourceRoute(source_id) }, number(owed)) : null],
    ['Selected by no sink', counts && `${number(counts.unmatched_archived)} archived, ${number(counts.unmatched_discarded)} discarded`],
    ['Unparsable', counts?.undecided ? number(counts.undecided) : null],
    ['Last accepted', time(last_accepted_at)],
    ['Expected every', expect_every_ms ? duration(expect_every_ms) : null],
    ['Last rejection', last ? [time(last.at), `: ${last.message}`] : '–'],
  ];
  if (secrets.length > 1) secrets.forEach(({ last_used_at }, at) => figures.push([`Secret [${at}] last used`, time(last_used_at)]));
  return h('dl.results', {}, figures.map(([name, value]) => value !== null && h('div', {}, h('dt', {}, name), h('dd', {}, value))));
}

/** The state of a source's catch-up with GitHub. @param {Api.CatchUpStatus} own @param {() => void} after */
function catchUp({ source_id, state, listed_at, missing, requested, abandoned, error }, after) {
  const run = async () => `${count((await change('POST', 'v1/catch-up', { source_id })).total, 'hook')} missing`;
  const isIdle = ['disabled', 'other_node'].includes(state);
  /** @type {[string, Child][]} */
  const figures = [
    ['Catch-up', [badge(error ? 'failing' : state, words(state)), failure(error, null)]], ['Last listing', time(listed_at)],
    ['Missing', number(missing)], ['Requested', number(requested)], ['Abandoned', number(abandoned)],
  ];
  return [h('dl.results', {}, figures.slice(0, isIdle ? 1 : undefined).map(([name, value]) => h('div', {}, h('dt', {}, name), h('dd', {}, value)))),
    !isIdle && h('div.actions', {}, action({ label: 'Catch up now', target: source_id, after, run }))];
}

/** A sink's filter, and the number of hooks that it selected. @param {Api.SinkStatus} sink @param {unknown} filter */
const selection = ({ selected }, filter) => selected !== null && [
  h('div.muted', {}, `${count(selected, 'hook')} selected`),
  filter !== undefined && filter !== null && h('samp', { title: 'The filter' }, JSON.stringify(filter))];

/** The consumers of a pull sink. @param {Api.SinkStatus} sink */
const consumers = ({ pull }) => pull && [
  h('div.muted', {}, pull.waiting_requests > 0 ? `${count(pull.waiting_requests, 'poll')} waiting`
    : pull.last_poll_at === null ? 'not polled yet' : ['polled ', time(pull.last_poll_at)]),
  h('div.muted', {}, `${number(pull.leases)} leased`, pull.expired > 0 && `, ${number(pull.expired)} expired`)];

/** Returns the ingest port's origin, assuming that it has the console's host name. Without `config:read`, it is empty. */
async function ingestOrigin() {
  const config = await getConfig().catch(() => null);
  return config ? `${config.http.tls?.cert_file ? 'https' : 'http'}://${location.hostname}:${config.http.port}` : '';
}

/** @param {string} id */
export const sourceRoute = (id) => route(`sources/${encodeURIComponent(id)}`);

/** Lists the sources for a token that may not read their health. @param {Query} filter @param {unknown} error names the missing scope @param {() => Child} nothing */
async function withoutHealth({ search, destination_name, source_id, tenant_id }, error, nothing) {
  const listed = await list('v1/sources', 'entries', { search: source_id ?? search ?? tenant_id, destination_name }, LISTED).catch(() => Promise.reject(error));
  const rows = listed.rows.filter((own) => own.source_id === (source_id ?? own.source_id) && own.tenant === (tenant_id ?? own.tenant));
  return [notice('plain', 'The health of the sources is not shown', explain(error).join('. ')),
    rows.length === 0 ? nothing() : card(null, table(rows, [
      ['Source', (own) => h('a.main', { href: sourceRoute(own.source_id) }, own.source_id)],
      ['Path', (own) => h('span.mono.wrap', {}, own.ingest_path)]])),
    listed.more && h('p.muted', {}, `Showing the first ${number(LISTED)} sources. Search to find others.`)];
}

/** A card for each source that matches `filter`. @param {Page} page @param {Query} filter @param {boolean} isDirect @param {() => Child} nothing replaces an empty list */
export function sourceCards(page, filter, isDirect, nothing) {
  const { search, destination_name, ...query } = filter;
  const origin = ingestOrigin();
  /** The sources of each tenant, read once. Without `sources:read`, there are none. @type {Map<string, Promise<Api.Source[]>>} */
  const tenants = new Map();
  /** @param {Api.SinkStatus | Api.SourceHealth} owner */
  const sourceOf = async ({ tenant_id: tenant, source_id }) => {
    if (!tenants.has(tenant)) tenants.set(tenant, get(`v1/tenants/${encodeURIComponent(tenant)}/sources`).then(({ entries }) => entries, () => []));
    return (await tenants.get(tenant))?.find((source) => source.source_id === source_id);
  };
  /** @param {Query} query @returns {Promise<Api.SourceHealth[]>} */
  const healthOf = async (query) => (await get('v1/source-health', query)).sources;
  /** @param {[string, Api.SinkStatus[]]} entry @param {Api.SourceHealth} [listed] @param {Api.CatchUpStatus} [catching] @returns {Promise<Child>} */
  const section = async ([id, sinks], listed, catching) => {
    const health = listed ?? (await healthOf({ source_id: id }))[0];
    const source = await sourceOf(sinks[0] ?? health);
    return h('section.card.source', {},
      h('h2', {}, page.id ? id : h('a', { href: sourceRoute(id) }, id), health && !(health.state === 'ok' && sinks.some(needsAttention)) && badge(health.state), source && badge('', `verify: ${words(source.verify.type ?? 'none')}`),
        source && h('span.mono.muted.wrap', {}, await origin, source.ingest_path)),
      health && results(health),
      catching && catchUp(catching, view.refresh),
      sinks.length === 0 ? h('p.muted', {}, 'This source has no sinks, so its hooks are only archived.') : table(sinks, [
        ['Sink', (own) => [h('div', {}, sinkLink(own, isDirect)), h('div.muted.wrap', {}, own.destination_name && `${own.destination_name}: `, own.destination ?? own.type),
          selection(own, page.id ? null : source?.sinks[sinks.indexOf(own)]?.filter)]],
        ['State', (own) => [badge(own.state), own.breaker && own.breaker !== 'closed' && badge(own.breaker, `breaker ${words(own.breaker)}`), consumers(own),
          own.dead ? h('div', {}, h('a', { href: route('dead-letters', { source_id: id, sink: own.sink }) }, count(own.dead, 'dead letter'))) : null]],
        ['Waiting', (own) => (own.backlog
          ? [h('a', { href: waitingRoute({ source_id: id, sink: own.sink }) }, number(own.backlog)), h('div.muted', {}, `oldest ${duration(own.oldest_age_ms)}`)] : number(own.backlog))],
        ['Last success', (own) => time(own.last_success_at)],
        ['Last error', (own) => [failure(own.last_error, own.last_response), h('div.muted', {}, time(own.last_error_at))]],
        ['', (own) => !isDirect && controls(page, own, view.refresh)],
      ]));
  };
  const load = async () => {
    /** @type {[{sinks: Api.SinkStatus[]}, Api.SourceHealth[], {sources: Api.CatchUpStatus[]}]} */
    const [{ sinks }, listed, catching] = await Promise.all([get('v1/sinks', query), healthOf({ ...query, limit: search ? 10_000 : 1000 }), get('v1/catch-up')]);
    const health = new Map(listed.map((own) => [own.source_id, own]));
    const sinksBySource = Map.groupBy(sinks, (own) => own.source_id);
    for (const id of health.keys()) if (!sinksBySource.has(id)) sinksBySource.set(id, []);

    const text = String(search ?? '').toLowerCase();
    const groups = [...sinksBySource].filter(([id, own]) => [id, health.get(id)?.tenant_id].some((name) => name?.toLowerCase().includes(text))
      && (!destination_name || own.some((sink) => sink.destination_name === destination_name)));
    if (groups.length === 0) return nothing();

    // Failing sources come first only if some would be hidden, so that rows do not move under the pointer.
    const isFailing = (/** @type {[string, Api.SinkStatus[]]} */ [id, own]) => Number([health.get(id)?.state ?? 'ok', ...own.map(({ state }) => state)]
      .some((state) => !HEALTHY.includes(state)));
    if (groups.length > SHOWN) groups.sort((a, b) => isFailing(b) - isFailing(a));
    return [await Promise.all(groups.slice(0, SHOWN).map((group) => section(group, health.get(group[0]), catching.sources.find((own) => own.source_id === group[0])))),
      groups.length > SHOWN && h('p.muted', {}, `Showing ${SHOWN} of ${number(groups.length)} sources, failing and paused ones first. Search to find others.`)];
  };
  const view = region(page, () => load().catch((error) => (error.status === 403 && !page.id ? withoutHealth(filter, error, nothing) : Promise.reject(error))), 2000);
  return view.element;
}

/** @param {Page} page @param {boolean} isDirect */
export function sources(page, isDirect) {
  const { search } = page.query;
  const onsubmit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const entered = new FormData(/** @type {HTMLFormElement} */ (event.currentTarget)).get('search');
    go(route('sources', { ...filterOf(page, FIELDS), search: String(entered).trim() }));
  };
  const folded = filters('sources', page, FIELDS, { search });
  const applied = { labels: [...search ? [`Search: ${search}`] : [], ...folded.labels], cleared: route('sources') };
  const nothing = () => noRows('sources', { filters: applied, advice: 'Choose New source to add a provider.' });
  return [filteredHeading('Sources', isDirect ? 'In direct mode the provider retries, so you cannot pause a sink or resend a hook here.' : 'The health of each source and of its sinks. Counts start when the node starts.',
    folded, h('button.primary', { onclick: () => go(route('sources', { new: true })) }, 'New source')),
  h('form.search', { onsubmit, role: 'search' },
    h('input', { name: 'search', type: 'search', value: search, placeholder: 'A part of an id or a tenant', 'aria-label': 'Search sources', autocomplete: 'off', spellcheck: 'false' }),
    h('button', {}, 'Search')),
  sourceCards(page, { ...filterOf(page, FIELDS), search }, isDirect, nothing)];
}
