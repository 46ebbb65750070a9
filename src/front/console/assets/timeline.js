// The deliveries of one hook: how each ended, and its attempts.
//
// History has the finished deliveries and the attempts. The queue has the schedule of the unfinished ones, and is all that
// a node without history knows.

import { h } from './dom.js';
import { count, duration } from './format.js';
import { badge, failure, time, tone } from './widgets.js';

/** The meaning of each outcome of a delivery. @type {Record<string, string | undefined>} */
const ENDINGS = {
  dead: 'Not delivered. Not retried until it is replayed.',
  purged: 'Not delivered. An operator deleted this delivery.',
  evicted: 'Not delivered. The dead letter was deleted at a limit of the dead-letter queue.',
  expired: "Not delivered. No consumer received it within the sink's expire_after_ms, or before disk space was short.",
  filtered: "Not sent. The sink's filter did not select this hook.",
  unknown: 'The end of this delivery was not recorded.',
};

/** The meaning of each value of `held_by`. @type {Record<string, string | undefined>} */
const HOLDS = { pause: 'Held by its paused sink.', lane: 'Held by its lane.', consumer: 'Waiting for a consumer to receive it.' };

/** @param {string} state @param {Child} title @param {Child[]} detail */
const step = (state, title, ...detail) => h(`li.${tone(state)}`, {}, h('div.title', {}, title), detail);

/** @param {Child} text */
const muted = (text) => text && h('span.muted', {}, text);

/** @param {Child} text */
const remark = (text) => h('li.muted', {}, text);

/** History keeps the first attempt and the last nine of each run. A replay starts a new run. @param {Attempt[]} all */
function attempts(all) {
  return all.map(({ number, at, took_ms, is_delivered, status, error, response, replay_id }, index) => {
    const before = all[index - 1];
    const isReplayed = before && (number <= before.number || replay_id !== before.replay_id);
    const omitted = number - 1 - (before && number > before.number ? before.number : 0);
    return [
      isReplayed && remark('The dead letter was replayed'),
      omitted > 0 && remark(`${count(omitted, 'attempt')} not recorded`),
      h('li', {}, h('div.title', {}, h('span', {}, `Attempt ${number} ${is_delivered ? 'succeeded' : 'failed'}`),
        status !== null && badge(is_delivered ? 'delivered' : 'failed', `HTTP ${status}`), muted([time(at), ` · ${duration(took_ms)}`])),
      failure(error === `worker answered ${status}` ? null : error, response)),
    ];
  });
}

/** The queue keeps the number of failed attempts, and the details of the last one. @param {Delivery} queued */
const lastAttempt = ({ attempts, last_error, response }) => [
  attempts > 1 && remark(`${count(attempts - 1, 'earlier attempt')} failed`),
  (attempts > 0 || last_error) && h('li', {}, attempts > 0 && `Attempt ${attempts} failed`, failure(last_error, response)),
];

/** @param {Delivery} queued */
const schedule = ({ state, held_by, next_attempt_at }) => (held_by ? HOLDS[held_by]
  : state === 'scheduled' ? ['Next attempt at ', time(next_attempt_at), '.'] : state === 'inflight' && 'An attempt is in progress.');

/** @param {Delivery} queued */
const queuedStep = (queued) => step(queued.state, [h('strong', {}, queued.sink), badge(queued.state), muted(queued.destination)],
  h('p', {}, ENDINGS[queued.state] ?? schedule(queued)), h('ol.attempts', {}, lastAttempt(queued)));

/** @param {RecordedDelivery} recorded @param {Delivery | undefined} queued */
function recordedStep({ sink, replayed_to, outcome, replay_id, ended_at, last_error, attempts: all }, queued) {
  // A delivery can also fail without an attempt, for example when its sink is removed.
  const reason = outcome !== 'delivered' && last_error !== all.at(-1)?.error && last_error;
  return step(outcome,
    [h('strong', {}, replayed_to ? `${sink} → ${replayed_to}` : sink), badge(outcome), ended_at !== null && muted(time(ended_at)), replay_id && !all.some((own) => !own.replay_id) && muted('sent again'), muted(queued?.destination)],
    h('p', {}, ENDINGS[outcome] ?? (queued && schedule(queued))),
    h('ol.attempts', {}, all.length === 0 && queued ? lastAttempt(queued) : [attempts(all), reason && h('li', {}, failure(reason, null))]));
}

/** @param {TailEvent} event */
const eventStep = ({ event, sink, attempt, at, reason }) =>
  step(event, [h('strong', {}, sink ?? 'Ingest'), attempt && `Attempt ${attempt}`, badge(event), muted(time(at))], failure(reason ?? null, null));

/** @param {Hook} found @param {TailEvent[]} events those that happened while this page was open */
export function timeline({ received_at, history, deliveries }, events) {
  const recorded = history?.deliveries ?? [];
  /** @param {RecordedDelivery} one @param {Delivery} other */
  const isSame = (one, other) => (one.replayed_to ?? one.sink) === other.sink && one.seq === other.seq;
  return h('ol.timeline', {},
    step('accepted', [h('strong', {}, 'Received'), muted(time(received_at))]),
    !history && events.map(eventStep),
    recorded.map((own) => recordedStep(own, deliveries.find((queued) => isSame(own, queued)))),
    deliveries.filter((queued) => !recorded.some((own) => isSame(own, queued))).map(queuedStep));
}
