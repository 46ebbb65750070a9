// Quarantined hooks, and their release or deletion.

import { action } from '../actions.js';
import { change, get, sleep } from '../api.js';
import { h } from '../dom.js';
import { bytes, words } from '../format.js';
import { jobs } from '../jobs.js';
import { LOADED, triage } from '../triage.js';
import { filterOf, filters, heading, time } from '../widgets.js';

/** @type {Parameters<typeof filters>[2]} */
const FIELDS = [['source_id', 'Source', 'any'], ['since', 'Since', '2h or a date'], ['until', 'Until', 'now']];
const EFFECT = "Each hook is verified with its source's current settings. Those that pass are delivered, and the others stay here.";
const POLL_MS = 100;

/** Releases one hook through a job, and returns the outcome. @param {Page} page @param {Quarantined} row @param {boolean} force */
async function release({ signal }, { id, received_at: at }, force) {
  /** The time spares the job a scan of the entire pen. @type {Job} */
  let job = await change('POST', 'v1/replays', {}, { kind: 'quarantine', id, since: at, until: at, force });
  while (job.state === 'running' && !job.waiting && !signal.aborted) {
    await sleep(POLL_MS, signal);
    job = await get(`v1/replays/${encodeURIComponent(job.id)}`);
  }
  if (job.state !== 'done') return `left to a job that is ${job.state}`;
  const [skipped] = Object.entries(job.skipped_by).find(([, n]) => n) ?? ['not found'];
  return job.moved ? 'released' : `not released (${words(skipped)})`;
}

/** @param {Page} page @param {boolean} isDirect */
export function quarantine(page, isDirect) {
  const filter = filterOf(page, FIELDS);
  const described = Object.entries(filter).map(([name, value]) => `${name}=${value}`).join(', ');
  /** @type {import('../triage.js').Bulk<Quarantined>[]} */
  const releases = [
    { label: 'Force release', effect: 'Verification is skipped. Anyone can put a hook into the quarantine, so read the bodies first.', style: 'danger', each: (row) => release(page, row, true) },
    { label: 'Release', effect: EFFECT, style: 'primary', each: (row) => release(page, row, false) },
  ];
  const view = triage(page, {
    noun: 'quarantined hook',
    load: async () => {
      /** @type {{entries: Quarantined[]}} */
      const { entries } = await get('v1/quarantine', { ...filter, limit: LOADED });
      return { rows: entries, more: entries.length === LOADED };
    },
    reason: (row) => words(row.reason),
    columns: [['Source', (row) => row.source_id], ['Tenant', (row) => row.tenant_id], ['Received', (row) => time(row.received_at)], ['Size', (row) => bytes(row.size)]],
    bulk: [{ label: 'Delete', effect: 'This is permanent. Their providers received a 202 and will not send them again.', style: 'danger',
      each: async ({ id, received_at: at }) => ((await change('DELETE', 'v1/quarantine', { id, since: at, until: at })).deleted ? 'deleted' : 'not found') },
    ...(isDirect ? [] : releases)],
    nothing: described ? ['No quarantined hooks match', 'Change or clear the filters.']
      : ['The quarantine is empty', 'A hook that fails verification appears here if its source has on_verify_failure: quarantine.'],
  });
  const progress = jobs(page, (job) => job.kind === 'quarantine' && (!job.filter.id || job.state === 'paused' || job.waiting !== null), view.refresh);
  const releaseAll = !isDirect && action({
    label: 'Release all', target: 'matching hooks', after: progress.refresh,
    question: [described ? `Release all hooks with ${described}?` : 'Release all quarantined hooks?', EFFECT],
    run: () => change('POST', 'v1/replays', {}, { kind: 'quarantine', ...filter }).then(() => 'Release job started'),
  });
  const summary = isDirect ? 'Hooks that failed verification. A node in direct mode cannot release them.' : "Hooks that failed verification. Correct the source's secret, then release them.";
  return [heading('Quarantine', summary, h('button', { onclick: view.refresh }, 'Refresh'), releaseAll), filters('quarantine', page, FIELDS), progress.element, view.element];
}
