// Lists what needs an operator's attention, most serious first.

import { h } from './dom.js';
import { bytes, count, duration, words } from './format.js';
import { samples } from './samples.js';
import { route } from './widgets.js';

const LOW_DISK_SHARE = 0.1;
/** A restart needs attention for this long. */
const RECENT_RESTART_MS = 3_600_000;
/** A window of possible loss needs attention for this long after its end. */
const RECENT_LOSS_MS = 86_400_000;

/**
 * A member is null if it could not be read.
 * @typedef {{ready: Ready, sinks: Sink[] | null, archive: Archive | null, backup: Backup | null, tree: TreeChild[] | null, jobs: Job[] | null}} Status
 * @typedef {['bad' | 'warn', string, string | null | undefined, string?]} Finding tone, title, detail and view
 */

/** @param {Status} status @returns {Generator<Finding>} */
function* findings({ ready, sinks, archive, backup, tree, jobs }) {
  const reasons = Object.entries(ready.reasons ?? {}).map(([check, reason]) => `${check}: ${words(reason)}`);
  const isSuperseded = ready.reasons?.backup === 'not_current';
  if (isSuperseded) yield ['bad', 'This store is not current', backup?.advice ?? ready.advice, 'backups'];
  if (ready.status !== 'ready' && !(isSuperseded && reasons.length === 1)) yield ['bad', 'The node is not accepting hooks', [ready.startup?.phase ?? ready.status, ...reasons, ready.advice].filter(Boolean).join(' · ')];
  for (const child of tree ?? []) {
    if (child.state === 'down') yield ['bad', `${child.id} is down`, child.last_failure, 'tree'];
    else if (child.last_failure && child.for_ms < RECENT_RESTART_MS) yield ['warn', `${child.id} restarted ${duration(child.for_ms)} ago`, child.last_failure, 'tree'];
  }
  for (const [state, tone] of /** @type {const} */ ([['failing', 'bad'], ['paused', 'warn']])) {
    const found = sinks?.filter((sink) => sink.state === state) ?? [];
    const names = found.slice(0, 3).map((sink) => `${sink.source_id} → ${sink.sink}`).join(', ');
    if (found.length) yield [tone, `${count(found.length, 'sink is', 'sinks are')} ${state}`, names + (found.length > 3 ? ', …' : ''), 'sources'];
  }
  if (archive?.failures) yield ['bad', 'The archive is failing', archive.last_error];
  if (backup?.failures && !isSuperseded) yield ['bad', 'Backups are failing', backup.last_error, 'backups'];
  else if (backup?.fresh === false) yield ['bad', 'The last backup is too old', 'It is older than backup.max_age_ms.', 'backups'];
  if (backup?.diverged) yield ['warn', count(backup.diverged, 'diverged backup'), 'They may hold hooks that this store never had.', 'backups'];
  for (const [target, { error }] of Object.entries(backup?.verified ?? {})) if (error) yield ['bad', `The ${target} backup failed verification`, error, 'backups'];
  const restore = backup?.restore;
  if (restore?.resend && Date.now() - restore.resend.to_ms < RECENT_LOSS_MS) yield ['warn', 'A restore may have lost hooks', restore.advice, 'backups'];
  else if (restore?.archive === 'pending') yield ['warn', 'A restore has not read the archive yet', restore.advice, 'backups'];
  const { disk_free_bytes: free = 0, disk_total_bytes: total = 0, quarantine_entries: quarantined } = samples.scrape?.gauges ?? {};
  if (free < total * LOW_DISK_SHARE) yield ['warn', 'Disk space is low', `${bytes(free)} of ${bytes(total)} is free.`];
  const dead = samples.queue?.queue.dead;
  if (dead) yield ['warn', count(dead, 'dead letter'), 'These deliveries are not retried until you replay them.', 'dead-letters'];
  if (quarantined) yield ['warn', count(quarantined, 'quarantined hook'), 'Their signatures could not be verified.', 'quarantine'];
  for (const job of jobs ?? []) {
    if (job.state === 'paused') yield ['warn', 'A replay job is paused', job.error, job.kind === 'quarantine' ? 'quarantine' : 'dead-letters'];
  }
}

/** @param {Status} status @param {string[]} unchecked the reasons that some checks did not run */
export function attention(status, unchecked) {
  const found = [...findings(status)].sort(([a], [b]) => a.localeCompare(b));
  /** @param {string} tone @param {string} title @param {Child} detail @param {string} [view] */
  const notice = (tone, title, detail, view) => h(`li.notice.${tone}`, {}, h('div', {}, h('strong', {}, title), h('p', {}, detail)),
    view && h('a', { href: route(view), 'aria-label': `Review: ${title}` }, 'Review →'));
  return h('ul.attention', { 'aria-label': 'Needs attention' }, found.map((finding) => notice(...finding)),
    unchecked.length > 0 && notice('plain', 'Some checks did not run', unchecked.join(' · ')),
    found.length + unchecked.length === 0 && notice('good', 'Nothing needs attention', 'The node is ready, and no sink is failing.'));
}
