// The destinations, and every sink of the node in one table, the worst first.

import { action } from '../actions.js';
import { change, get } from '../api.js';
import { destinations } from '../destinations.js';
import { h } from '../dom.js';
import { count, duration, number, shortError, words } from '../format.js';
import { resendAll } from '../resend.js';
import { badge, card, filterOf, filteredHeading, filters, noRows, region, route, table, time } from '../widgets.js';
import { waitingRoute } from './deliveries.js';

const SHOWN = 200;
const LASTING_MS = 10_000;
/** The states of a sink that needs attention, the worst first. `ctl sinks` has the same order. */
const TROUBLE = ['failing', 'late', 'stalled', 'unpolled', 'unknown', 'impaired', 'paused'];
/** @type {Field[]} */
const FIELDS = [['source_id', 'Source', 'any'], ['tenant_id', 'Tenant', 'any']];

/** @param {Api.SinkStatus} sink */
export const needsAttention = ({ state, dead }) => TROUBLE.includes(state) || Boolean(dead);

/** @param {Api.SinkStatus[]} all */
function worstFirst(all) {
  const rank = (/** @type {Api.SinkStatus} */ { state }) => (TROUBLE.includes(state) ? TROUBLE.indexOf(state) : TROUBLE.length);
  // A backlog that comes and goes would move the rows under the pointer.
  const backlog = (/** @type {Api.SinkStatus} */ own) => (Number(own.oldest_age_ms) >= LASTING_MS ? Number(own.backlog) : 0);
  const failed = (/** @type {Api.SinkStatus} */ { recent }) => (recent ? 1 - recent.succeeded / recent.attempts : 0);
  return all.toSorted((a, b) => rank(a) - rank(b) || Number(b.dead) - Number(a.dead) || failed(b) - failed(a) || backlog(b) - backlog(a));
}

/** Links to a sink's hooks. A node in direct mode stores none, so there it links to the source. @param {Api.SinkStatus} sink @param {boolean} isDirect */
export const sinkLink = ({ source_id, sink }, isDirect) =>
  h('a.main', { href: isDirect ? route(`sources/${encodeURIComponent(source_id)}`) : route('hooks', { source_id, sink }) }, sink);

/** @param {Page} page @param {Api.SinkStatus} own @param {() => void} after */
export function controls(page, { source_id, sink, state, backlog, destination_name }, after) {
  const [query, target] = [{ source_id, sink }, `${source_id} → ${sink}`];
  /** @returns {Promise<string | ['warn', string]>} */
  const resume = async () => ((await change('POST', 'v1/sinks/resume', query)).paused.includes(sink)
    ? ['warn', `${target} stays paused until you resume the destination ${destination_name}, on the page Sinks`] : `Resumed ${target}`);
  return state !== 'disabled' && h('div.actions', {},
    state !== 'paused' && backlog !== 0 && action({ label: 'Resend', target: `waiting hooks of ${target}`, after, run: () => resendAll(page, ['retrying', 'pending'].map((outcome) => ({ outcome, ...query }))) }),
    state === 'paused'
      ? action({ label: 'Resume', target, after, style: 'primary', run: resume })
      : action({ label: 'Pause', target, after, run: () => change('POST', 'v1/sinks/pause', query).then(() => ['plain', `Paused ${target}`]),
        question: [`Pause ${target}?`, 'The node still accepts hooks, and stores them until you resume. A pause survives restarts.'] }));
}

/** Rounds down, so that one failure never reads as 100%. @param {Api.SinkStatus} sink */
const success = ({ recent }) => (recent
  ? [h(`div.rate.${recent.succeeded < 0.9 * recent.attempts ? 'bad' : recent.succeeded < recent.attempts ? 'warn' : 'good'}`, {}, `${Math.floor((100 * recent.succeeded) / recent.attempts)}%`), h('div.muted', {}, `of ${recent.attempts}`)] : '–');

/** @param {Page} page @param {Api.SinkStatus[]} rows @param {boolean} isDirect @param {(sink: Api.SinkStatus) => boolean} isMarked @param {() => void} after runs after each button */
function sinkTable(page, rows, isDirect, isMarked, after) {
  /** @type {[Child, (own: Api.SinkStatus) => Child][]} */
  const buttons = isDirect ? [] : [['', (own) => controls(page, own, after)]];
  return h('div.sinks', {}, table(rows, [
    ['Sink', (own) => [h('a', { href: route(`sources/${encodeURIComponent(own.source_id)}`) }, own.source_id), h('span.muted', {}, ' → '), sinkLink(own, isDirect)]],
    ['State', (own) => [badge(own.state), own.breaker && own.breaker !== 'closed' && h('div.muted', {}, `breaker ${words(own.breaker)}`),
      Boolean(own.reduced_concurrency) && h('div.muted', {}, `concurrency reduced to ${own.reduced_concurrency}`)]],
    ['Success', success],
    ['Latency', ({ recent }) => (recent ? [h('div.id', {}, duration(recent.p50_ms)), h('div.muted.id', {}, `p95 ${duration(recent.p95_ms)}`)] : '–')],
    ['Waiting', ({ backlog, source_id, sink }) => (backlog ? h('a', { href: waitingRoute({ source_id, sink }) }, number(backlog)) : number(backlog))],
    ['Oldest', (own) => h('span.id', {}, duration(own.oldest_age_ms))],
    ['Dead', ({ dead, source_id, sink }) => (dead ? h('a', { href: route('dead-letters', { source_id, sink }), 'aria-label': count(dead, 'dead letter') }, number(dead)) : number(dead))],
    ['Last error', ({ last_error, last_error_at, last_response }) => last_error && [h('div.clipped', { title: last_error }, shortError(last_error)),
      h('div.clipped.muted', { title: last_response }, time(last_error_at), last_response && ` · ${last_response}`)]],
    ...buttons,
  ], isMarked));
}

/** `review` in the address is a kind of attention item. Its sinks are marked. @param {Page} page @param {boolean} isDirect */
export function sinks(page, isDirect) {
  const folded = filters('sinks', page, FIELDS);
  const isMarked = (/** @type {Api.SinkStatus} */ own) => own.attention.includes(page.query.review);
  /** @type {ReturnType<typeof region>} */
  const view = region(page, async () => {
    const [report, shared] = await Promise.all([get('v1/sinks', filterOf(page, FIELDS)), destinations(isDirect, () => view.refresh())]);
    const all = worstFirst(report.sinks);
    if (all.length === 0) return [shared, noRows('sinks', { filters: folded, advice: 'Each source lists the sinks that get its hooks.' })];
    // Once, after the rows are drawn. Back restores the user's own position.
    page.kept.scrolled ??= setTimeout(() => view.element.querySelector('[aria-current]')?.scrollIntoView({ block: 'nearest' }));
    return [shared, card(null, sinkTable(page, all.slice(0, SHOWN), isDirect, isMarked, view.refresh)),
      all.length > SHOWN && h('p.muted', {}, `Showing the worst ${SHOWN} of ${number(all.length)} sinks. Use the filters to find others.`)];
  }, 2000);
  return [filteredHeading('Sinks', "The worst first. Success and latency (the median) are those of each sink's last 100 attempts.", folded), view.element];
}
