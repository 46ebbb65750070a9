// Purging dead letters. A dry run counts them, and the user confirms.

import { confirm, keepingTabOpen } from './actions.js';
import { change } from './api.js';
import { h } from './dom.js';
import { count } from './format.js';

/** Follows each selection to its end, and sums the responses. @param {Query[]} selections @param {boolean} [dry_run] */
async function purgeAll(selections, dry_run) {
  const total = { deleted: 0, unarchived: 0 };
  for (const selection of selections) {
    /** @type {string | null} */
    let cursor = null;
    do {
      /** @type {Api.PurgedDeadLetters} */
      const step = await change('DELETE', 'v1/dlq', { ...selection, cursor, dry_run });
      total.deleted += step.deleted;
      total.unarchived += step.unarchived;
      cursor = step.next_cursor;
    } while (cursor);
  }
  return total;
}

/** @param {number} unarchived */
const kept = (unarchived) => unarchived > 0 && `The node keeps ${count(unarchived, 'dead letter')} whose hook is not in the archive, because it has no other copy. `
  + 'If the archive is on, try again in a minute.';

/** Purges dead letters, if the user confirms. @param {Page} page @param {Query[]} selections @returns {Promise<import('./actions.js').Result | null>} */
export async function purge({ signal }, selections) {
  const counted = await purgeAll(selections, true);
  if (signal.aborted) return null;
  if (counted.deleted === 0) return ['warn', 'Nothing can be purged', kept(counted.unarchived) || 'No dead letter matches any more.'];

  const effect = [
    h('p', {}, 'Their sinks do not get these hooks. The hooks stay in the archive, and you can resend them from there until it expires them.'),
    h('p', {}, kept(counted.unarchived))];
  if (!await confirm('Purge', [`Purge ${count(counted.deleted, 'dead letter')}?`, effect], 'danger')) return null;

  const { deleted, unarchived } = await keepingTabOpen(() => purgeAll(selections));
  return [unarchived > 0 ? 'warn' : 'good', `Purged ${count(deleted, 'dead letter')}`, kept(unarchived)];
}
