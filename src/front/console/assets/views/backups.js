// The status of backups, and the backups in each store.

import { get } from '../api.js';
import { h } from '../dom.js';
import { bytes, count, duration, number, prose } from '../format.js';
import { badge, card, empty, failure, heading, noRows, notice, region, stat, table, time } from '../widgets.js';

/** @param {string} title @param {string | null} text */
const error = (title, text) => notice('bad', title, text);

/** A verification that has passed is no evidence for a store that has failed since. @param {Api.BackupOverview} status @param {Api.BackupList} listed */
function verification({ verified, failures }, { errors }) {
  const checks = Object.entries(verified);
  if (checks.length === 0) return stat('Verification', 'None yet', 'Set backup.verify_interval_ms, or run ankusa ctl backup verify');

  const result = checks.some(([, check]) => check.error) ? 'Failed' : failures + errors.length > 0 ? 'Out of date' : 'Passed';
  return stat('Verification', result, checks.map(([target, check]) => `${target} ${check.error ? 'failed' : 'passed'} ${duration(check.ago_ms)} ago`).join(', '));
}

/** @param {Api.BackupOverview} status @param {Api.BackupList} listed */
function summary(status, listed) {
  const { last, age_ms, fresh, running, failures, last_error, targets, verified, advice, diverged } = status;
  return [
    advice ? error('This store is not current', advice) : failures > 0 && error(`The last ${failures > 1 ? count(failures, 'backup') : 'backup'} failed`, last_error),
    diverged > 0 && error(count(diverged, 'diverged backup'), 'Deliver their hooks with ankusa drain --backup ID, then delete them with ankusa ctl backup discard.'),
    Object.entries(verified).map(([target, check]) => check.error && error(`The ${target} backup failed verification`, check.error)),
    h('div.grid', {},
      stat('Age', duration(age_ms), running ? 'A backup is running' : fresh === false ? 'Older than backup.max_age_ms' : `In ${targets.join(' and ')}`),
      stat('Size', bytes(last?.bytes), last && `${bytes(last.uploaded_bytes)} uploaded in ${duration(last.took_ms)}`),
      verification(status, listed)),
  ];
}

/** @param {Api.RestoreReport} report */
function restored({ backup_id, backup_at, restored_at, hooks_from_archive, hooks_from_log, archive, unread_segments, log, resend, earlier, advice }) {
  return [
    h(`div.notice.${resend || archive === 'pending' ? 'warn' : 'good'}`, {}, h('div', {},
      h('strong', {}, backup_id ? ['Restored at ', time(restored_at), ' from the backup of ', time(backup_at)] : 'Restore report'), h('p', {}, prose(advice)),
      earlier.map(({ from, to }) => h('p', {}, 'Window of an earlier restore: ', time(from), ' to ', time(to))))),
    h('div.grid', {},
      stat('Hooks from the archive', number(hooks_from_archive), unread_segments ? count(unread_segments, 'unread segment') : `Archive: ${archive}`),
      stat('Hooks from the intake log', number(hooks_from_log), `Log: ${log}`)),
  ];
}

/** @param {Api.BackupList} listed */
function stored({ backups: rows, errors }) {
  return [errors.map(({ target, message }) => error(`Cannot list the ${target} store`, message)),
    rows.length === 0 ? noRows('backups', { unread: errors.length > 0 && 'A store cannot be listed.', advice: 'Run ankusa ctl backup now to take one immediately.' })
      : card('Stored backups', table(rows.toSorted((a, b) => b.id.localeCompare(a.id)), [
        ['Backup', (row) => [h('span.mono', {}, row.id), ' ', row.latest && badge('latest'), row.diverged && badge('diverged'), failure(row.error, null)]],
        ['Store', (row) => row.target], ['Created', (row) => time(row.created_at_ms)],
        ['Kept as', (row) => row.kept_as], ['Files', (row) => number(row.files)], ['Size', (row) => bytes(row.bytes)],
      ]))];
}

/** @param {Page} page */
export function backups(page) {
  /** Listing reads the object stores, so it is repeated only after a backup has run, or on request. @type {{after: string, list: Api.BackupList} | null} */
  let cached = null;
  const view = region(page, async () => {
    /** @type {Api.BackupOverview} */
    const status = await get('v1/backup');
    if (!status.enabled) return card(null, empty('Backups are off', 'Set backup.enabled: true, so that a new host can restore this store from the object store.'));

    const after = `${status.last?.id} ${status.failures}`;
    const { list } = (cached = cached?.after === after ? cached : { after, list: await get('v1/backup/list') });
    return [summary(status, list), status.restore && restored(status.restore), stored(list)];
  }, 2000);
  const onclick = () => {
    cached = null;
    view.refresh();
  };
  return [heading('Backups', 'Checkpoints of the local store. A node without a store restores the latest at boot.', h('button', { onclick }, 'Refresh')), view.element];
}
