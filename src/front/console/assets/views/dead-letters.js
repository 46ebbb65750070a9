// Dead letters, and their resending or purging.

import { list } from '../api.js';
import { h } from '../dom.js';
import { shortError } from '../format.js';
import { jobs, startJobs, unlessShown } from '../jobs.js';
import { purge } from '../purge.js';
import { resendWithoutJob } from '../resend-without-job.js';
import { resendAll } from '../resend.js';
import { LOADED, triage } from '../triage.js';
import { RANGE, anyId, filterOf, filteredHeading, filters, noRows, origin, time } from '../widgets.js';
import { described } from '../zone.js';

/** @type {Parameters<typeof filters>[2]} */
const FIELDS = [
  ['source_id', 'Source', 'any'], ['sink', 'Sink', 'any'], ['tenant_id', 'Tenant', 'any'],
  ['reason', 'Reason', ['sink', 'timeout', 'panicked', 'transform', 'filter', 'interactive', 'source_gone', 'sink_gone', 'disabled', 'unreadable']],
  ...RANGE,
];

/** A resend job cannot select by the reason or the time of death. A `dlq` job can by the time, but not by a tenant or a sink. @param {Page} page @param {Query} filter */
function resendMatching(page, filter) {
  if (!filter.reason && !filter.since && !filter.until) return { run: () => resendAll(page, [{ outcome: 'dead', ...filter }]).then(unlessShown(page)) };
  const isJob = !filter.reason && !filter.tenant_id && !filter.sink;
  return {
    /** @type {[string, string]} */
    question: [`Resend all dead letters with ${described(filter)}?`, `Each goes to the sink that failed. ${isJob ? 'You can close this tab afterwards.' : 'Keep this tab open until the result appears.'}`],
    run: () => (isJob ? startJobs({ kind: 'dlq', ...filter }).then(unlessShown(page)) : resendWithoutJob([{ outcome: 'dead', ...filter }])),
  };
}

/** A hook can have a dead letter at several sinks, so each sink has its own job. @param {Api.DeadLetterEntry[]} rows */
const bySink = (rows) => [...Map.groupBy(rows, (row) => row.sink)].map(([sink, own]) => ({ outcome: 'dead', sink, ids: [...new Set(own.map((row) => row.id))] }));

/** @param {Page} page */
export function deadLetters(page) {
  const [filter, folded] = [filterOf(page, FIELDS), filters('dead-letters', page, FIELDS)];
  const after = () => [progress, view].map((own) => own.refresh());
  /** A delivery that dies after the list was loaded is left out. @param {Api.DeadLetterEntry[]} rows */
  const purgeAll = (rows) => purge(page, [{ ...filter, until: Math.max(...rows.map((row) => row.dead_lettered_at)) }]);
  /** @param {Api.DeadLetterEntry[]} rows */
  const purgeSelected = (rows) => purge(page, rows.map(({ id, sink, dead_lettered_at: at }) => ({ id, sink, since: at, until: at })));

  /** @type {ReturnType<typeof triage>} */
  const view = triage(page, {
    noun: 'dead letter',
    load: () => /** @type {Promise<{rows: Api.DeadLetterEntry[], more: boolean}>} */ (list('v1/dlq', 'entries', filter, LOADED)),
    key: (row) => `${row.seq} ${row.sink} ${row.dead_lettered_at}`,
    reason: (row) => shortError(row.reason),
    response: (row) => row.response,
    columns: [['Dead since', (row) => time(row.dead_lettered_at)], ['Sink', (row) => [origin(row), ` → ${row.sink}`]], ['Id', anyId]],
    bulk: [
      (rows) => ({ label: 'Purge', target: 'selected', style: 'danger', after, run: () => purgeSelected(rows) }),
      (rows) => ({ label: 'Resend', target: 'selected', style: 'primary', after, run: () => resendAll(page, bySink(rows)).then(unlessShown(page)) })],
    all: (rows) => [
      { label: 'Purge all', target: 'matching dead letters', style: 'danger', after, run: () => purgeAll(rows) },
      { label: 'Resend all', target: 'matching dead letters', style: 'primary', after, ...resendMatching(page, filter) }],
    nothing: () => noRows('dead letters', { filters: folded, advice: 'A delivery appears here when its sink rejects it permanently or its attempts run out.' }),
  });
  const progress = jobs(page, (job) => job.kind !== 'quarantine' && job.state !== 'done' && job.state !== 'cancelled', view.refresh);
  return [filteredHeading('Dead letters', 'Deliveries that are no longer retried.', folded, h('button', { onclick: view.refresh }, 'Refresh')),
    progress.element, view.element];
}
