// The overview: what needs attention, then traffic and storage.

import { action } from '../actions.js';
import { ApiError, change, get, send } from '../api.js';
import { chart } from '../chart.js';
import { h } from '../dom.js';
import { bytes, count, duration, explain, number, words } from '../format.js';
import { card, heading, region, route, stat } from '../widgets.js';
import { needsAttention, sinkTable, worstFirst } from './sinks.js';

const UNKNOWN = 'Not available';
const WORST_SHOWN = 5;

/** Returns the address that has more about an item. For sinks, that is their rows. @param {Attention} item */
const review = ({ kind, view, source_id }) => (kind?.startsWith('sinks_') ? route('sinks', { review: kind }) : view && route(view, { source_id }));

/** @param {'acks' | 'delivered' | 'failed'} name @returns {(interval: Interval) => number} */
const perSecond = (name) => (own) => (1000 * own[name]) / Math.max(1000, own.to - own.from);

/** @param {Sink[]} all @param {boolean} isDirect */
function worstSinks(all, isDirect) {
  const worst = worstFirst(all.filter(needsAttention));
  return worst.length > 0 && card(['Sinks with problems', h('a.actions', { href: route('sinks') }, worst.length > WORST_SHOWN ? `${worst.length - WORST_SHOWN} more →` : 'All sinks →')],
    sinkTable(worst.slice(0, WORST_SHOWN), isDirect));
}

/** @param {Attention} item @param {() => void} after */
const dismiss = ({ id, title }, after) => action({
  label: 'Dismiss', target: title, after, run: () => change('POST', 'v1/attention/dismiss', { id }).then(() => `Dismissed: ${title}`),
  question: [`Dismiss “${title}”?`, 'This repairs nothing. The item returns if it happens again, and the audit trail records the dismissal.'],
});

/**
 * Shows the node's list.
 * @param {Attention[]} items @param {string[]} reasons the reasons that some checks did not run @param {() => void} after
 */
function attention(items, reasons, after) {
  const unchecked = reasons.filter((reason) => !items.some(({ detail }) => detail.includes(reason)));
  /** @param {string} tone @param {string} title @param {Child} detail @param {string | null} [href] @param {Child} [button] */
  const notice = (tone, title, detail, href, button) => h(`li.notice.${tone}`, {}, h('div', {}, h('strong', {}, title), h('p', {}, detail)),
    href && h('a', { href, 'aria-label': `Review: ${title}` }, 'Review →'), button);
  return h('ul.attention', { 'aria-label': 'Needs attention' },
    items.map((item) => notice(item.severity === 'critical' ? 'bad' : 'warn', item.title, item.detail,
      review(item), item.dismissible ? dismiss(item, after) : null)),
    unchecked.length > 0 && notice('plain', 'Some checks did not run', unchecked.join(' · ')),
    items.length + unchecked.length === 0 && notice('good', 'Nothing needs attention', 'No hook is being rejected, is late or has ended undelivered.'));
}

/**
 * Returns the item `not_ready` if it applies, for use when the node's list cannot be read.
 * @param {{status: string, reasons?: Record<string, string>, startup?: {phase: string}, advice?: string}} ready
 * @returns {Attention[]}
 */
function notReady({ status, reasons = {}, startup, advice }) {
  const isReady = status === 'ready';
  if (isReady && reasons.intake !== 'writes_failing') return [];
  const detail = [!isReady && status, startup?.phase, ...Object.entries(reasons).map(([check, why]) => `${check}: ${words(why)}`), advice];
  const title = status === 'draining' ? 'The node is stopping' : 'The node is not accepting hooks';
  return [{ severity: 'critical', title, detail: detail.filter(Boolean).join('; '), view: null, source_id: null }];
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

/** @param {Page} page @param {boolean} isDirect */
export function overview(page, isDirect) {
  const view = region(page, async () => {
    const unchecked = new Set();
    /** Returns null on an error. A 409 means that the node does not have the feature. @param {Promise<any>} request */
    const read = (request) => request.catch((error) => {
      if (!(error instanceof ApiError && error.status === 409)) unchecked.add(explain(error)[0]);
      return null;
    });
    // A node that does not respond to `ready` replaces the view with that error.
    const [ready, queue, metrics, list, archive, backup, traffic, report] = await Promise.all([get('ready'), get('v1/queue').catch(() => null),
      read(send('GET', 'metrics').then((response) => response.text())),
      ...['attention', 'archive', 'backup', 'traffic', 'sinks'].map((name) => read(get(`v1/${name}`)))]);
    const intervals = traffic?.intervals ?? [];
    for (const reason of list?.unchecked ?? []) unchecked.add(reason);
    return [
      attention(list?.items ?? notReady(ready), [...unchecked].sort(), view.refresh),
      backup?.new_store && h('div.notice.plain', {}, h('div', {}, h('strong', {}, 'New store'), h('p', {}, backup.new_store.message))),
      worstSinks(report?.sinks ?? [], isDirect),
      h('div.grid.wide.charts', {},
        chart('Ack rate', intervals, number, [[perSecond('acks'), 'per second']]),
        chart('Delivery attempts per second', intervals, number, [[perSecond('delivered'), 'succeeded'], [perSecond('failed'), 'failed']], 'outcomes'),
        chart('Ack latency', intervals, duration, [[(own) => own.p50_ms, 'p50'], [(own) => own.p99_ms, 'p99']]),
        chart(isDirect ? 'In flight' : 'Backlog', intervals, number, [[(own) => own.backlog, isDirect ? 'hooks' : 'deliveries']])),
      h('div.grid', {}, disk(metrics, queue), isDirect ? stat('Archive lag', 'Off', 'Direct mode stores no hooks') : archiveLag(archive), backupAge(backup)),
    ];
  }, 2000);
  return [heading('Overview', isDirect ? 'This node has no queue: in direct mode, an ack means that every sink has the hook.' : 'Health and traffic of this node.'), view.element];
}
