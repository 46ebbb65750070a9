// Quarantined hooks, and their release or deletion.

import { change, get } from '../api.js';
import { h, patch } from '../dom.js';
import { words } from '../format.js';
import { isLive, jobs, settled, startJobs, unlessShown } from '../jobs.js';
import { LOADED, rangeOf, triage } from '../triage.js';
import { RANGE, anyId, filterOf, filteredHeading, filters, noRows, notice, origin, route, time } from '../widgets.js';
import { described } from '../zone.js';

/** @type {Parameters<typeof filters>[2]} */
const FIELDS = [['key', 'Id', 'event id, hook id or short id'], ['source_id', 'Source', 'any'], ...RANGE];
const EFFECT = "Each hook is verified with its source's current settings. Those that pass are delivered, and the others stay here.";
/** The length of an IPv6 address. */
const MAX_ADDRESS_CHARS = 45;

/** Releases one hook through a job, and returns the outcome. @param {Api.QuarantineEntry} row @param {boolean} force */
async function release({ id, received_at: at }, force) {
  // The time spares the job a scan of the entire quarantine.
  const job = await settled(/** @type {Api.Replay} */ (await change('POST', 'v1/replays', {}, { kind: 'quarantine', id, since: at, until: at, force })));
  if (job.state !== 'done') return `left to a job that is ${job.state}`;
  const [skipped] = Object.entries(job.skipped_by).find(([, n]) => n) ?? ['not found'];
  return job.moved ? 'released' : `not released (${words(skipped)})`;
}

/** The address that the nearest proxy reports, and the program that the sender names. @param {Api.QuarantineEntry} row */
const sender = ({ forwarded_for, user_agent }) => h('span', { title: 'From the headers X-Forwarded-For and User-Agent, which a sender can forge' },
  forwarded_for && h('span.id', {}, forwarded_for.split(',').at(-1)?.trim().slice(0, MAX_ADDRESS_CHARS)), ' ', h('span.muted.agent', {}, user_agent?.replace(/ \(\+http.*/, '') ?? (!forwarded_for && 'unknown')));

/** @param {Page} page @param {boolean} isDirect */
export function quarantine(page, isDirect) {
  const [filter, folded] = [filterOf(page, FIELDS), filters('quarantine', page, FIELDS)];
  const [text, partial] = [described(filter), h('div.stack')];
  /** @type {import('../triage.js').Bulk<Api.QuarantineEntry>[]} */
  const releases = [
    { label: 'Force release', effect: 'Verification is skipped. Anyone can put a hook into the quarantine, so read the bodies first. A sink with as_provider signs only those that verify.', style: 'danger', success: 'released', each: (row) => release(row, true) },
    { label: 'Release', effect: EFFECT, style: 'primary', success: 'released', each: (row) => release(row, false),
      asJob: (rows) => !filter.key && startJobs({ kind: 'quarantine', ...filter, ...rangeOf(rows.map((row) => Number(row.received_at))) }) },
  ];
  /** @type {ReturnType<typeof triage>} */
  const view = triage(page, {
    noun: 'quarantined hook',
    load: async () => {
      const { entries, stopped_at } = await get('v1/quarantine', { ...filter, limit: LOADED });
      patch(partial, stopped_at && notice('warn', 'Older hooks were not searched', ['The search stopped at ', time(stopped_at), '.'],
        h('a', { href: route('quarantine', { ...filter, until: stopped_at }) }, 'Search older hooks →')));
      return { rows: entries, more: entries.length === LOADED };
    },
    key: (row) => row.id,
    reason: (row) => (row.message ?? words(row.reason)).replace(/^./, (first) => first.toUpperCase()),
    columns: [['Received', (row) => time(row.received_at)], ['Source', origin], ['Sender', sender], ['Id', anyId]],
    bulk: [{ label: 'Delete', effect: 'This is permanent. Their providers received a 202 and will not send them again.', style: 'danger', success: 'deleted',
      each: async ({ id, received_at: at }) => ((await change('DELETE', 'v1/quarantine', { id, since: at, until: at })).deleted ? 'deleted' : 'not found') },
    ...(isDirect ? [] : releases)],
    // A job cannot select by event id.
    all: () => (isDirect || filter.key ? [] : [{
      label: 'Release all', target: 'matching hooks', style: 'primary', run: () => startJobs({ kind: 'quarantine', ...filter }).then(unlessShown(page)), after: () => progress.refresh(),
      question: [text ? `Release all hooks with ${text}?` : 'Release all quarantined hooks?', EFFECT],
    }]),
    nothing: () => noRows('quarantined hooks', { filters: folded, unread: partial.hasChildNodes() && 'The search has not reached the oldest hook.',
      advice: 'A hook that fails verification appears here if its source has on_verify_failure: quarantine.' }),
  });
  const progress = jobs(page, (job) => job.kind === 'quarantine' && isLive(job) && (!job.filter.id || job.state === 'paused' || job.waiting !== null), view.refresh);
  const summary = isDirect ? 'Hooks that failed verification. A node in direct mode cannot release them.' : "Hooks that failed verification. Correct the source's secret, then release them.";
  return [filteredHeading('Quarantine', summary, folded, h('button', { onclick: view.refresh }, 'Refresh')), partial, progress.element, view.element];
}
