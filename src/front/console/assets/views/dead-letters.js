// Dead letters, and their resending.

import { list } from '../api.js';
import { h } from '../dom.js';
import { shortError } from '../format.js';
import { jobs, startJobs, unlessEnded } from '../jobs.js';
import { resendWithoutJob } from '../resend-without-job.js';
import { resendAll } from '../resend.js';
import { LOADED, triage } from '../triage.js';
import { RANGE, anyId, filterOf, filteredHeading, filters, origin, time } from '../widgets.js';
import { described } from '../zone.js';

/** @type {Parameters<typeof filters>[2]} */
const FIELDS = [
  ['source_id', 'Source', 'any'], ['tenant_id', 'Tenant', 'any'],
  ['reason', 'Reason', ['sink', 'timeout', 'panicked', 'transform', 'filter', 'interactive', 'source_gone', 'sink_gone', 'disabled', 'unreadable']],
  ...RANGE,
];

/** A resend job cannot select by the reason or the time of death. A `dlq` job can by the time, but not by a tenant. @param {Page} page @param {Query} filter */
function resendMatching(page, filter) {
  if (!filter.reason && !filter.since && !filter.until) return { run: () => resendAll(page, [{ outcome: 'dead', ...filter }]).then(unlessEnded) };
  const isJob = !filter.reason && !filter.tenant_id;
  return {
    /** @type {[string, string]} */
    question: [`Resend all dead letters with ${described(filter)}?`, `Each goes to the sink that failed. ${isJob ? 'You can close this tab afterwards.' : 'Keep this tab open until the result appears.'}`],
    run: () => (isJob ? startJobs({ kind: 'dlq', ...filter }).then(unlessEnded) : resendWithoutJob([{ outcome: 'dead', ...filter }])),
  };
}

/** A hook can have a dead letter at several sinks, so each sink has its own job. @param {Api.DeadLetterEntry[]} rows */
const bySink = (rows) => [...Map.groupBy(rows, (row) => row.sink)].map(([sink, own]) => ({ outcome: 'dead', sink, ids: [...new Set(own.map((row) => row.id))] }));

/** @param {Page} page */
export function deadLetters(page) {
  const filter = filterOf(page, FIELDS);
  const after = () => [progress, view].map((own) => own.refresh());
  /** @type {ReturnType<typeof triage>} */
  const view = triage(page, {
    noun: 'dead letter',
    load: () => /** @type {Promise<{rows: Api.DeadLetterEntry[], more: boolean}>} */ (list('v1/dlq', 'entries', filter, LOADED)),
    reason: (row) => shortError(row.reason),
    response: (row) => row.response,
    columns: [['Dead since', (row) => time(row.dead_lettered_at)], ['Sink', (row) => [origin(row), ` → ${row.sink}`]], ['Id', anyId]],
    bulk: [(rows) => ({ label: 'Resend', target: 'selected', style: 'primary', after, run: () => resendAll(page, bySink(rows)).then(unlessEnded) })],
    all: { label: 'Resend all', target: 'matching dead letters', style: 'primary', after, ...resendMatching(page, filter) },
    nothing: described(filter) ? ['No dead letters match', 'Change or clear the filters.'] : ['No dead letters', 'A delivery appears here when its sink rejects it permanently or its attempts run out.'],
  });
  const progress = jobs(page, (job) => job.kind !== 'quarantine' && job.state !== 'done' && job.state !== 'cancelled', view.refresh);
  return [filteredHeading('Dead letters', 'Deliveries that are no longer retried.', filters('dead-letters', page, FIELDS), h('button', { onclick: view.refresh }, 'Refresh')),
    progress.element, view.element];
}
