// Dead letters, and their replay.

import { action } from '../actions.js';
import { change, get, list, steps } from '../api.js';
import { h } from '../dom.js';
import { count } from '../format.js';
import { jobs } from '../jobs.js';
import { LOADED, triage } from '../triage.js';
import { RANGE, failure, filterOf, filters, heading, time } from '../widgets.js';
import { described } from '../zone.js';

/** @type {Parameters<typeof filters>[2]} */
const FIELDS = [
  ['source_id', 'Source', 'any'], ['tenant_id', 'Tenant', 'any'],
  ['reason', 'Reason', ['sink', 'timeout', 'panicked', 'transform', 'source_gone', 'sink_gone', 'disabled', 'unreadable']],
  ...RANGE,
];

/** Replays without pacing, and returns the number of dead letters queued. @param {Query} filter */
async function replay(filter) {
  let moved = 0;
  for await (const { replayed } of steps('v1/dlq/replay', filter)) moved += replayed.moved;
  return moved;
}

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
  const view = triage(page, {
    noun: 'dead letter',
    load: () => /** @type {Promise<{rows: DeadLetter[], more: boolean}>} */ (list('v1/dlq', 'entries', filter, LOADED)),
    reason: (row) => row.reason,
    columns: [
      ['Source', (row) => row.source_id], ['Event type', (row) => row.event_type ?? '–'], ['Sink', (row) => row.sink],
      ['Dead since', (row) => time(row.dead_lettered_at)], ['Attempts', (row) => row.attempts], ['Response', (row) => failure(null, row.response)],
    ],
    bulk: [{ label: 'Replay', style: 'primary', effect: target.element,
      // The time and the class distinguish this row from the hook's dead letters for other sinks.
      each: async ({ id, sink, reason_class: reason, dead_lettered_at: at }) => (await replay({ id, reason, since: at, until: at, ...redirect(sink) }) ? 'queued' : 'already replayed or unreadable') }],
    nothing: text ? ['No dead letters match', 'Change or clear the filters.'] : ['No dead letters', 'A delivery appears here when its sink rejects it permanently or its attempts run out.'],
  });
  const progress = jobs(page, (job) => job.kind !== 'quarantine', view.refresh);
  // A job cannot select by tenant or by reason.
  const isPaced = !filter.tenant_id && !filter.reason;
  const replayAll = action({
    label: 'Replay all', target: 'matching dead letters', after: () => [progress, view].map((own) => own.refresh()),
    question: [text ? `Replay all dead letters with ${text}?` : 'Replay all dead letters of this node?',
      [target.element, h('p', {}, isPaced ? 'For the sink that failed, a background job paces them, and you can pause it.' : 'With a tenant or reason filter they are queued immediately, without pacing.')]],
    run: async () => (isPaced && !target.select.value
      ? change('POST', 'v1/replays', {}, { kind: 'dlq', ...filter }).then(() => 'Replay job started')
      : `${count(await replay({ ...filter, ...redirect() }), 'dead letter')} queued`),
  });
  return [heading('Dead letters', 'Deliveries that are no longer retried, grouped by reason.', h('button', { onclick: view.refresh }, 'Refresh'), replayAll),
    filters('dead-letters', page, FIELDS), progress.element, view.element];
}
