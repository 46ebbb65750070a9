// Dead letters, and their resending.

import { get, list } from '../api.js';
import { h } from '../dom.js';
import { count, shortError } from '../format.js';
import { jobs, unlessEnded } from '../jobs.js';
import { resendDead, reviveDead } from '../resend.js';
import { LOADED, rangeOf, triage } from '../triage.js';
import { RANGE, anyId, filterOf, filteredHeading, filters, origin, time } from '../widgets.js';
import { described } from '../zone.js';

/** @type {Parameters<typeof filters>[2]} */
const FIELDS = [
  ['source_id', 'Source', 'any'], ['tenant_id', 'Tenant', 'any'],
  ['reason', 'Reason', ['sink', 'timeout', 'panicked', 'transform', 'interactive', 'source_gone', 'sink_gone', 'disabled', 'unreadable']],
  ...RANGE,
];

/** Offers the sinks that can take a source's dead letters. The value is empty for the sink that failed. @param {string | undefined} source_id */
function targets(source_id) {
  const select = /** @type {HTMLSelectElement} */ (h('select', {}, h('option', { value: '' }, 'The sink that failed')));
  if (!source_id) return { select, element: h('p', {}, 'Each goes to the sink that failed, with a full set of attempts. To choose another sink, filter by source first.') };
  const canTake = (/** @type {Sink} */ { sink, type, state }) => !sink.includes(':') && !['log', 'redis'].includes(type) && state !== 'disabled';
  get('v1/sinks', { source_id }).then((/** @type {{sinks: Sink[]}} */ { sinks }) => select.append(...sinks.filter(canTake).map(({ sink }) => h('option', {}, sink))), () => null);
  return { select, element: [h('label', {}, 'Send to', select), h('p', {}, 'Each gets a full set of attempts. A sink that you name gets them whatever its filter, without pacing.')] };
}

/** @param {Page} page */
export function deadLetters(page) {
  const filter = filterOf(page, FIELDS);
  const [text, target] = [described(filter), targets(filter.source_id)];
  /** @param {string} [sink] */
  const redirect = (sink) => (target.select.value ? { source_id: filter.source_id, sink, to_sink: target.select.value } : {});
  // A job cannot select by tenant or by reason, or change the sink.
  const isPaced = !filter.tenant_id && !filter.reason;
  /** @returns {Promise<import('../actions.js').Result | null>} */
  const resendAll = async () => {
    if (isPaced && !target.select.value) return resendDead(filter).then(unlessEnded);
    const moved = await reviveDead({ ...filter, ...redirect() });
    return moved > 0 ? `${count(moved, 'hook')} resent` : ['warn', 'Nothing was resent'];
  };
  /** @type {ReturnType<typeof triage>} */
  const view = triage(page, {
    noun: 'dead letter',
    load: () => /** @type {Promise<{rows: DeadLetter[], more: boolean}>} */ (list('v1/dlq', 'entries', filter, LOADED)),
    reason: (row) => shortError(row.reason),
    response: (row) => row.response,
    columns: [['Dead since', (row) => time(row.dead_lettered_at)], ['Sink', (row) => [origin(row), ` → ${row.sink}`]], ['Id', anyId]],
    bulk: [{ label: 'Resend', style: 'primary', effect: target.element, success: 'resent',
      asJob: (rows) => isPaced && !target.select.value && resendDead({ ...filter, ...rangeOf(rows.map((row) => row.dead_lettered_at)) }),
      // The time and the class distinguish this row from the hook's dead letters for other sinks.
      each: async ({ id, sink, reason_class: reason, dead_lettered_at: at }) => {
        const moved = await reviveDead({ id, reason, since: at, until: at, ...redirect(sink) }, { isOneOfMany: true });
        return moved ? 'resent' : 'already gone or unreadable';
      } }],
    all: {
      label: 'Resend all', target: 'matching dead letters', style: 'primary', run: resendAll, after: () => [progress, view].map((own) => own.refresh()),
      question: [text ? `Resend all dead letters with ${text}?` : 'Resend all dead letters of this node?',
        [target.element, !isPaced && h('p', {}, 'With a tenant or reason filter they are queued immediately, without pacing.')]],
    },
    nothing: text ? ['No dead letters match', 'Change or clear the filters.'] : ['No dead letters', 'A delivery appears here when its sink rejects it permanently or its attempts run out.'],
  });
  const progress = jobs(page, (job) => job.kind === 'dlq' || (job.kind !== 'quarantine' && job.state !== 'done' && job.state !== 'cancelled'), view.refresh);
  return [filteredHeading('Dead letters', 'Deliveries that are no longer retried.', filters('dead-letters', page, FIELDS), h('button', { onclick: view.refresh }, 'Refresh')),
    progress.element, view.element];
}
