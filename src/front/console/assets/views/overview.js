// The overview: what needs attention, then traffic and storage.

import { action } from '../actions.js';
import { ApiError, change, get, send } from '../api.js';
import { bars, chart } from '../chart.js';
import { h } from '../dom.js';
import { bytes, count, duration, explain, number, prose, words } from '../format.js';
import { badge, card, heading, notice, region, route, stat, table, time } from '../widgets.js';
import { needsAttention, sinkTable, worstFirst } from './sinks.js';
import { sourceRoute } from './sources.js';

const UNKNOWN = 'Not available';
const WORST_SHOWN = 5;
const NODES_SHOWN = 10;

/** The periods of the charts, and their hours. @type {[string, number][]} */
const PERIODS = [['Hour', 1], ['Day', 24], ['Week', 168]];

/** Returns the address that has more about an incident. For sinks, that is their rows. @param {Incident} incident @param {Attention[]} all */
function review({ view, items }, all) {
  // An item with several subjects has its kind as its id.
  const own = all.filter((item) => items.some((id) => (item.id === item.kind ? id.startsWith(item.id) : id === item.id)));
  const { kind, source_id } = own.find((item) => item.kind === 'sinks_failing') ?? own.find((item) => item.view === view) ?? {};
  if (kind?.startsWith('sinks_')) return route('sinks', { review: kind });
  return source_id && (view ?? 'sources') === 'sources' ? sourceRoute(source_id) : view && route(view, { source_id });
}

/** @param {'acks' | 'delivered' | 'failed'} name @returns {(interval: Interval) => number} */
const perSecond = (name) => (own) => (1000 * own[name]) / Math.max(1000, own.to - own.from);

/** @param {Sink[]} all @param {boolean} isDirect */
function worstSinks(all, isDirect) {
  const worst = worstFirst(all.filter(needsAttention));
  return worst.length > 0 && card(['Sinks with problems', h('a.actions', { href: route('sinks') }, worst.length > WORST_SHOWN ? `${worst.length - WORST_SHOWN} more →` : 'All sinks →')],
    sinkTable(worst.slice(0, WORST_SHOWN), isDirect));
}

/** Lists the nodes of the fleet, those with problems first. @param {FleetNode[]} all @param {Page} page @param {() => void} after */
function nodes(all, { kept }, after) {
  const states = [...new Set(all.map((own) => own.state))].map((state) => `${all.filter((own) => own.state === state).length} ${state}`);
  const onclick = () => {
    kept.allNodes = !kept.allNodes;
    after();
  };
  const incident = (/** @type {Incident} */ { severity, title }) =>
    h('div.wrap', {}, h(`span.badge.${severity === 'critical' ? 'bad' : 'warn'}`, {}, severity), ' ', prose(title));
  return card([`Nodes: ${states.join(', ')}`, all.length > NODES_SHOWN && h('span.actions', {}, h('button', { onclick }, kept.allNodes ? 'Show fewer' : `Show all ${all.length}`))],
    table(kept.allNodes ? all : all.slice(0, NODES_SHOWN), [
      ['Node', (own) => [own.node, own.is_self && h('div.muted', {}, 'this node')]],
      ['State', (own) => badge(own.state)],
      ['Backlog', (own) => number(own.backlog?.deliveries)],
      ['Dead', (own) => number(own.backlog?.dead)],
      ['Quarantined', (own) => number(own.backlog?.quarantined)],
      ['Last status', (own) => time(own.status_at)],
      ['Incidents', ({ note, incidents }) => (note ? h('div.wrap', {}, note)
        : [incidents.length ? incident(incidents[0]) : '–', incidents.length > 1 && h('div.muted', {}, `and ${incidents.length - 1} more`)])]]));
}

/** @param {Incident} incident @param {() => void} after */
const dismissal = ({ dismiss, title }, after) => dismiss.length > 0 && action({
  label: 'Dismiss', target: title, after,
  question: [`Dismiss “${title}”?`, 'This repairs nothing and deletes no hook. A failure that continues stays listed, and the entry returns if it happens again. The audit trail records the dismissal.'],
  run: async () => {
    // An item may have ended since the page showed it.
    for (const id of dismiss) await change('POST', 'v1/attention/dismiss', { id }).catch((error) => error.status === 404 || Promise.reject(error));
    return `Dismissed: ${title}`;
  },
});

/**
 * Shows one entry for each incident.
 * @param {{incidents: Incident[], items?: Attention[]}} list @param {string[]} reasons the reasons that some checks did not run @param {() => void} after
 */
function attention({ incidents, items = [] }, reasons, after) {
  const unchecked = reasons.filter((reason) => !incidents.some(({ effects }) => effects.join().includes(reason)));
  const entry = (/** @type {Incident} */ own) => {
    const [tone, href] = [own.severity === 'critical' ? 'bad' : 'warn', review(own, items)];
    return h(`li.notice.incident.${tone}`, {},
      h('div', {}, h('p', {}, h('span.badge', {}, own.severity), h('strong', {}, prose(own.title))), own.effects.map((effect) => h('p', {}, prose(effect))),
        own.next && h('p.next', {}, h('b', {}, 'Next: '), prose(own.next))),
      h('span.actions', {}, href && h('a', { href, 'aria-label': `Review: ${own.title}` }, 'Review →'), dismissal(own, after)));
  };
  return h('ul.attention', { 'aria-label': 'Needs attention' }, incidents.map(entry),
    unchecked.length > 0 && h('li', {}, notice('plain', 'Some checks did not run', unchecked.join(' · '))),
    incidents.length + unchecked.length === 0 && h('li', {}, notice('good', 'Nothing needs attention', 'No hook is being rejected, is late or has ended undelivered.')));
}

/**
 * Returns an incident if the node is not ready, for use when the node's list cannot be read.
 * @param {{status: string, reasons?: Record<string, string>, startup?: {phase: string}, advice?: string}} ready
 * @returns {Incident[]}
 */
function notReady({ status, reasons = {}, startup, advice }) {
  const isReady = status === 'ready';
  if (isReady && reasons.intake !== 'writes_failing') return [];
  const detail = [!isReady && status, startup?.phase, ...Object.entries(reasons).map(([check, why]) => `${check}: ${words(why)}`), advice];
  const title = status === 'draining' ? 'The node is stopping' : 'The node is not accepting hooks';
  return [{ severity: 'critical', title, effects: [detail.filter(Boolean).join('; ')], next: '', view: null, items: [], dismiss: [] }];
}

/** @param {string | null} metrics @param {Queue | null} queue */
function disk(metrics, queue) {
  const [free, total] = ['free', 'total'].map((name) => Number(metrics?.match(`\nankusa_disk_${name}_bytes.* (\\S+)`)?.[1]));
  if (Number.isNaN(free) || !total) return stat('Disk', '–', UNKNOWN);
  return stat('Disk', `${bytes(free)} free`, [
    h('progress', { max: total, value: total - free, 'aria-label': 'Disk space used' }),
    `of ${bytes(total)}`, queue && `; the store uses ${bytes(queue.disk_bytes)}`]);
}

/** @param {Archive | null} archive */
function archiveLag(archive) {
  if (!archive) return stat('Archive lag', '–', UNKNOWN);
  if (!archive.enabled) return stat('Archive lag', 'Off', 'The node does not run the role storage');
  return stat('Archive lag', archive.pending ? duration(archive.oldest_unarchived_age_ms) : 'Up to date', `${count(archive.pending, 'hook')} to archive`);
}

/** @param {Backup | null} backup */
function backupAge(backup) {
  if (!backup) return stat('Backup age', '–', UNKNOWN);
  if (!backup.enabled) return stat('Backup age', 'Off', 'Set backup.enabled to survive the loss of this host');
  return stat('Backup age', duration(backup.age_ms), `In ${backup.targets.join(' and ')}`);
}

/** @param {Interval[]} intervals */
const rates = (intervals) => [
  chart('Ack rate', intervals, number, [[perSecond('acks'), 'per second']]),
  chart('Delivery attempts per second', intervals, number, [[perSecond('delivered'), 'succeeded'], [perSecond('failed'), 'failed']], 'outcomes')];

/** @param {Hour[]} hours */
const counts = (hours) => [
  bars('Hooks', hours, [['acks', 'accepted'], ['quarantined', 'quarantined'], ['refused', 'refused'], ['no_source', 'to no source']]),
  bars('Delivery attempts', hours, [['delivered', 'succeeded'], ['failed', 'failed']], 'outcomes')];

/** @param {Page} page @param {boolean} isDirect */
export function overview(page, isDirect) {
  const choose = (/** @type {number} */ hours) => {
    page.kept.period = hours;
    view.refresh();
  };
  const view = region(page, async () => {
    const unchecked = new Set();
    /** Returns null on an error. A 409 means that the node does not have the feature. @param {Promise<any>} request */
    const read = (request) => request.catch((error) => {
      if (!(error instanceof ApiError && error.status === 409)) unchecked.add(explain(error)[0]);
      return null;
    });
    // A node that does not respond to `ready` replaces the view with that error.
    const [ready, queue, metrics, list, archive, backup, traffic, week, report] = await Promise.all([get('ready'), get('v1/queue').catch(() => null),
      read(send('GET', 'metrics').then((response) => response.text())),
      ...['attention', 'archive', 'backup', 'traffic', 'traffic/hours', 'sinks'].map((name) => read(get(`v1/${name}`)))]);
    const [intervals, period] = [traffic?.intervals ?? [], page.kept.period ?? 24];
    /** @type {Hour[] | undefined} */
    const hours = period > 1 ? week?.hours.slice(-period) : undefined;
    for (const reason of [...list?.unchecked ?? [], ...list?.fleet?.unchecked ?? []]) unchecked.add(reason);
    return [
      attention({ items: list?.items, incidents: (list?.fleet ?? list)?.incidents ?? notReady(ready) }, [...unchecked].sort(), view.refresh),
      backup?.new_store && notice('plain', 'New store', backup.new_store.message),
      list?.fleet && nodes(list.fleet.nodes, page, view.refresh),
      worstSinks(report?.sinks ?? [], isDirect),
      week && h('div.actions.periods', { role: 'group', 'aria-label': 'Period of the charts' },
        hours?.some((own) => own.partial) && h('span.muted', {}, 'The shaded hours may lack hooks: they precede an upgrade, a crash or a restore, history was off, or the clock was wrong.'),
        PERIODS.map(([name, own]) => h('button', { 'aria-pressed': String(own === period), onclick: () => choose(own) }, name))),
      h('div.grid.wide.charts', {}, hours ? counts(hours) : rates(intervals),
        chart('Ack latency', intervals, duration, [[(own) => own.p50_ms, 'p50'], [(own) => own.p99_ms, 'p99']]),
        chart(isDirect ? 'In flight' : 'Backlog', intervals, number, [[(own) => own.backlog, isDirect ? 'hooks' : 'deliveries']])),
      h('div.grid', {}, disk(metrics, queue), isDirect ? stat('Archive lag', 'Off', 'Direct mode stores no hooks') : archiveLag(archive), backupAge(backup)),
    ];
  }, 2000);
  return [heading('Overview', isDirect ? 'This node has no queue: in direct mode, an ack means that every sink has the hook.' : 'Health and traffic of this node.'), view.element];
}
