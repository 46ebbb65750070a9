// The overview: what needs attention, then whether hooks arrive, are delivered, wait or have failed. The node's speed has its own view.

import { ApiError, get, send } from '../api.js';
import { chart, sum } from '../chart.js';
import { h } from '../dom.js';
import { bytes, count, duration, explain, number, prose, words } from '../format.js';
import { incidentEntry } from '../incident.js';
import { badge, card, heading, notice, region, route, stat, table, time } from '../widgets.js';
import { waitingRoute } from './deliveries.js';

const UNKNOWN = 'Not available';
const NODES_SHOWN = 10;
/** A node that started recently has less than an hour to show. */
const [MIN_SPAN_MS, MAX_SPAN_MS] = [60_000, 3_600_000];

/** The periods of the charts, and their hours. @type {[string, number][]} */
const PERIODS = [['Hour', 1], ['Day', 24], ['Week', 168]];

/** @param {'acks' | 'delivered' | 'failed'} name @returns {(interval: Api.TrafficInterval) => number} */
const perSecond = (name) => (own) => (1000 * own[name]) / Math.max(1000, own.to - own.from);

/** Lists the nodes of the fleet, those with problems first. @param {Api.NodeReport[]} all @param {Page} page @param {() => void} after */
function nodes(all, { kept }, after) {
  const states = [...new Set(all.map((own) => own.state))].map((state) => `${all.filter((own) => own.state === state).length} ${state}`);
  const onclick = () => {
    kept.allNodes = !kept.allNodes;
    after();
  };
  const incident = (/** @type {Api.Incident} */ { severity, title }) =>
    h('div.wrap', {}, h(`span.badge.${severity === 'critical' ? 'bad' : 'warn'}`, {}, severity), ' ', prose(title));
  return card([`Nodes: ${states.join(', ')}`, all.length > NODES_SHOWN && h('span.actions', {}, h('button', { onclick }, kept.allNodes ? 'Show fewer' : `Show all ${all.length}`))],
    table(kept.allNodes ? all : all.slice(0, NODES_SHOWN), [
      ['Node', (own) => [own.node, own.is_self && h('div.muted', {}, 'this node')]],
      ['State', (own) => badge(own.state === 'ready' && own.incidents.length > 0 ? '' : own.state, words(own.state))],
      ['Backlog', (own) => number(own.backlog?.deliveries)],
      ['Dead', (own) => number(own.backlog?.dead)],
      ['Quarantined', (own) => number(own.backlog?.quarantined)],
      ['Last status', (own) => time(own.status_at)],
      ['Incidents', ({ note, incidents }) => (note ? h('div.wrap', {}, note)
        : [incidents.length ? incident(incidents[0]) : '–', incidents.length > 1 && h('div.muted', {}, `and ${incidents.length - 1} more`)])]]));
}

/**
 * Shows one entry for each incident.
 * @param {Page} page @param {Api.Incident[]} incidents @param {{incidents: Api.Incident[], items: Api.AttentionItem[], fleet?: {nodes: Api.NodeReport[]}} | null} list the node's response
 * @param {string[]} reasons the reasons that some checks did not run @param {() => void} after
 */
function attention(page, incidents, list, reasons, after) {
  const unchecked = reasons.filter((reason) => !incidents.some(({ effects }) => effects.join().includes(reason)));
  const isLocal = (/** @type {Api.Incident} */ { thing }) => !list?.fleet
    || (list.incidents.some((own) => own.thing === thing) && !list.fleet.nodes.some((node) => !node.is_self && node.incidents.some((own) => own.thing === thing)));
  return h('ul.attention', { 'aria-label': 'Needs attention' }, incidents.map((own) => incidentEntry(page, own, list?.items ?? [], isLocal(own), after)),
    unchecked.length > 0 && h('li', {}, notice('plain', 'Some checks did not run', unchecked.join(' · '))),
    incidents.length + unchecked.length === 0 && h('li', {}, notice('good', 'Nothing needs attention', 'No hook is being rejected, is late or has ended undelivered.')));
}

/**
 * Returns an incident if the node is not ready, for use when the node's list cannot be read.
 * @param {{status: string, reasons?: Record<string, string>, startup?: {phase: string}, advice?: string}} ready
 * @returns {Api.Incident[]}
 */
function notReady({ status, reasons = {}, startup, advice }) {
  const isReady = status === 'ready';
  if (isReady && reasons.intake !== 'writes_failing') return [];
  const detail = [!isReady && status, startup?.phase, ...Object.entries(reasons).map(([check, why]) => `${check}: ${words(why)}`), advice];
  const title = status === 'draining' ? 'The node is stopping' : 'The node is not accepting hooks';
  return [{ severity: 'critical', thing: 'node', title, effects: [detail.filter(Boolean).join('; ')], next: '', view: null, items: [], dismiss: [] }];
}

/** @param {string | null} metrics @param {Api.NodeQueue | null} queue */
function disk(metrics, queue) {
  const [free, total] = ['free', 'total'].map((name) => Number(metrics?.match(`\nankusa_disk_${name}_bytes.* (\\S+)`)?.[1]));
  if (Number.isNaN(free) || !total) return stat('Disk', '–', UNKNOWN);
  return stat('Disk', `${bytes(free)} free`, [
    h('progress', { max: total, value: total - free, 'aria-label': 'Disk space used' }),
    `of ${bytes(total)}`, queue && `; the store uses ${bytes(queue.disk_bytes)}`]);
}

/** @param {Api.NodeQueue | null} queue */
function unfinished(queue) {
  if (!queue) return [stat('Waiting', '–', UNKNOWN), stat('Failed', '–', UNKNOWN)];
  const { pending, scheduled, inflight, dead } = queue.queue;
  return [
    stat('Waiting', count(pending + scheduled + inflight, 'delivery', 'deliveries'), h('a', { href: waitingRoute({}) }, `${number(scheduled)} of them for a retry`)),
    stat('Failed', count(dead, 'dead letter'), h('a', { href: route('dead-letters') }, 'No longer retried'))];
}

/** @param {Api.ArchiveStatus | null} archive */
function archiveLag(archive) {
  if (!archive) return stat('Archive lag', '–', UNKNOWN);
  if (!archive.enabled) return stat('Archive lag', 'Off', 'The node does not run the role storage');
  return stat('Archive lag', archive.pending ? duration(archive.oldest_unarchived_age_ms) : 'Up to date',
    archive.trimmed?.message ?? `${count(archive.pending, 'hook')} to archive`);
}

/** @param {Api.BackupOverview | null} backup */
function backupAge(backup) {
  if (!backup) return stat('Backup age', '–', UNKNOWN);
  if (!backup.enabled) return stat('Backup age', 'Off', 'Set backup.enabled to survive the loss of this host');
  return stat('Backup age', duration(backup.age_ms), `In ${backup.targets.join(' and ')}`);
}

/**
 * Draws the node's samples of the last hour. The figures are those of the last sample.
 * @param {string} title @param {Api.TrafficInterval[]} intervals @param {Chart<Api.TrafficInterval>['format']} format
 * @param {Chart<Api.TrafficInterval>['series']} series @param {string} [style]
 */
function lastHour(title, intervals, format, series, style) {
  const to = intervals.at(-1)?.to ?? Date.now();
  const spanMs = Math.min(MAX_SPAN_MS, Math.max(1, Math.ceil((to - (intervals[0]?.from ?? to)) / MIN_SPAN_MS)) * MIN_SPAN_MS);
  return chart({ title, marks: 'lines', range: { from: to - spanMs, to }, points: intervals, series, format, summary: intervals.at(-1), caption: 'now', style });
}

/**
 * Draws the counts of each hour. The figures are their totals.
 * @param {string} title @param {Api.TrafficHour[]} hours @param {[Exclude<keyof Api.TrafficHour, 'partial'>, string][]} fields @param {string} [style]
 */
function byHour(title, hours, fields, style) {
  const range = { from: hours[0].from, to: hours[hours.length - 1].to };
  const totals = Object.fromEntries(fields.map(([name]) => [name, sum(hours.map((hour) => hour[name]))]));
  return chart({
    title, marks: 'bars', range, points: hours, format: number, style,
    series: fields.map(([name, label]) => [(/** @type {Api.TrafficHour} */ hour) => hour[name], label]),
    summary: { ...hours[0], ...totals },
    caption: `last ${hours.length > 24 ? `${hours.length / 24} days` : `${hours.length} hours`}, by hour`,
    shaded: hours.filter((hour) => hour.partial),
  });
}

/** @param {Api.TrafficInterval[]} intervals */
const rates = (intervals) => [
  lastHour('Hooks per second', intervals, number, [[perSecond('acks'), 'accepted']]),
  lastHour('Delivery attempts per second', intervals, number, [[perSecond('delivered'), 'succeeded'], [perSecond('failed'), 'failed']], 'outcomes')];

/** @param {Api.TrafficHour[]} hours */
const counts = (hours) => [
  byHour('Hooks', hours, [['acks', 'accepted'], ['quarantined', 'quarantined'], ['refused', 'refused'], ['no_source', 'to no source']]),
  byHour('Delivery attempts', hours, [['delivered', 'succeeded'], ['failed', 'failed']], 'outcomes')];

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
    const [ready, queue, metrics, list, backup, traffic, week] = await Promise.all([get('ready'), get('v1/queue').catch(() => null),
      read(send('GET', 'metrics').then((response) => response.text())),
      ...['attention', 'backup', 'traffic', 'traffic/hours'].map((name) => read(get(`v1/${name}`)))]);
    const [intervals, period] = [traffic?.intervals ?? [], page.kept.period ?? 24];
    /** @type {Api.TrafficHour[] | undefined} */
    const hours = period > 1 ? week?.hours.slice(-period) : undefined;
    for (const reason of [...list?.unchecked ?? [], ...list?.fleet?.unchecked ?? []]) unchecked.add(reason);
    return [
      attention(page, (list?.fleet ?? list)?.incidents ?? notReady(ready), list, [...unchecked].sort(), view.refresh),
      backup?.new_store && notice('plain', 'New store', backup.new_store.message),
      list?.fleet && nodes(list.fleet.nodes, page, view.refresh),
      week && h('div.actions.periods', { role: 'group', 'aria-label': 'Period of the charts' },
        hours?.some((own) => own.partial) && h('span.muted', {}, 'The shaded hours may lack hooks: they precede an upgrade, a crash or a restore, history was off, or the clock was wrong.'),
        PERIODS.map(([name, own]) => h('button', { 'aria-pressed': String(own === period), onclick: () => choose(own) }, name))),
      // Empty charts would read as a time without hooks.
      (hours || traffic) && h('div.grid.wide.charts', {}, hours ? counts(hours) : rates(intervals)),
      h('div.grid.figures', {}, isDirect ? stat('In flight', number(intervals.at(-1)?.backlog), 'Hooks whose providers wait for the response') : unfinished(queue),
        disk(metrics, queue), backupAge(backup)),
    ];
  }, 2000);
  return [heading('Overview', isDirect ? 'This node has no queue: in direct mode, an ack means that every sink has the hook.' : null), view.element];
}

/** @param {Page} page @param {boolean} isDirect */
export function performance(page, isDirect) {
  const view = region(page, async () => {
    /** @type {[{intervals: Api.TrafficInterval[]}, Api.ArchiveStatus | null]} */
    const [{ intervals }, archive] = await Promise.all([get('v1/traffic'), get('v1/archive').catch(() => null)]);
    return h('div.grid.wide.charts', {},
      lastHour('Ack latency', intervals, duration, [[(own) => own.p50_ms, 'p50'], [(own) => own.p99_ms, 'p99']]),
      lastHour(isDirect ? 'In flight' : 'Backlog', intervals, number, [[(own) => own.backlog, isDirect ? 'hooks' : 'deliveries']]),
      isDirect ? stat('Archive lag', 'Off', 'Direct mode stores no hooks') : archiveLag(archive));
  }, 2000);
  return [heading('Performance', 'The time that the node needs to acknowledge a hook, and the work that it has yet to do.'), view.element];
}
