// The deliveries of one hook, newest first: how each ended, and its attempts.
//
// History has the finished deliveries and the attempts. The queue has the schedule of the unfinished ones, and is all that
// a node without history knows.

import { h } from './dom.js';
import { count, duration, prose } from './format.js';
import { badge, failure, hookLink, time, tone } from './widgets.js';

/** The meaning of each outcome of a delivery, unless the page's verdict has it. @type {Record<string, string | undefined>} */
const ENDINGS = {
  purged: 'Not delivered. An operator deleted this delivery.',
  evicted: 'Not delivered. The dead letter was deleted at a limit of the dead-letter queue.',
  expired: "Not delivered. No consumer received it within the sink's expire_after_ms, or before disk space was short.",
  filtered: "Not sent. The sink's filter did not select this hook.",
  skipped: 'This store made no attempt. The attempt below is that of another copy of the store.',
  unknown: 'The end of this delivery was not recorded.',
};

/** The meaning of each value of an attempt's `reply`. @type {Record<string, string | undefined>} */
const REPLIES = {
  passed_on: 'The provider got this reply.',
  late: 'The provider did not get this reply: it came too late.',
  too_large: 'The provider did not get this reply: it is too large.',
  unreadable: 'The provider did not get this reply: it is incomplete, or in an unknown encoding.',
};

/** A request id or a time, by which the responses of one failure differ. */
const VARYING = /\b[\da-f]{8}[\da-f-]*\b|\d{4}-\d\d-\d\d[T ][\d:.]+Z?/gi;

/** Whether the handler has sent one of the sink's `accepted_responses`. @param {Api.HistoryAttempt | undefined} attempt */
export const isDeclined = (attempt) => Boolean(attempt?.is_delivered) && (attempt?.status ?? 0) >= 300;

/** @param {string} state @param {Child} title @param {Child[]} detail */
const step = (state, title, ...detail) => h(`li.${tone(state)}`, {}, h('div.title', {}, title), detail);

/** @param {Child} text */
const muted = (text) => text && h('span.muted', {}, text);

/** @param {Child} text */
const remark = (text) => h('li.muted', {}, text);

/** Whether a replay has started a new run of attempts. @param {Api.HistoryAttempt} attempt @param {Api.HistoryAttempt} before */
const isNewRun = (attempt, before) => attempt.number <= before.number || attempt.replay_id !== before.replay_id;

/** @param {Api.HistoryAttempt} attempt */
const resultOf = ({ is_delivered, status, error, response, reply }) => JSON.stringify([is_delivered, status, error, response?.replace(VARYING, ''), reply]);

/** Groups consecutive attempts that have the same result. @param {Api.HistoryAttempt[]} all */
function equalAttempts(all) {
  /** @type {Api.HistoryAttempt[][]} */
  const groups = [];
  all.forEach((attempt, at) => {
    const before = all[at - 1];
    if (before && !isNewRun(attempt, before) && resultOf(attempt) === resultOf(before)) groups[groups.length - 1].push(attempt);
    else groups.push([attempt]);
  });
  return groups;
}

/** Shows equal attempts as one, with the response of the newest. @param {Api.HistoryAttempt[]} group */
function attemptGroup(group) {
  const [first] = group;
  const last = group[group.length - 1];
  const { number, at, took_ms, is_delivered, status, error, response, reply } = last;
  const [result, state] = isDeclined(last) ? ['was declined', 'declined'] : is_delivered ? ['succeeded', 'delivered'] : ['failed', 'failed'];
  const omitted = number - first.number + 1 - group.length;
  return h('li', {},
    h('div.title', {}, h('span', {}, `${group.length > 1 ? `Attempts ${first.number}–${number}` : `Attempt ${number}`} ${result}`),
      status !== null && badge(state, `HTTP ${status}`),
      muted([at - first.at >= 1000 && [time(first.at), ' to '], time(at), ` · ${duration(took_ms)}`, omitted > 0 && ` · ${omitted} not recorded`])),
    failure(error === `worker answered ${status}` ? null : error, response), reply && h('p.muted', {}, REPLIES[reply] ?? reply));
}

/** History keeps the first attempt and the last nine of each run. @param {Api.HistoryAttempt[]} all */
const attempts = (all) => equalAttempts(all).map((group, at, groups) => {
  const [first] = group;
  const before = groups[at - 1]?.at(-1);
  const omitted = first.number - 1 - (before && first.number > before.number ? before.number : 0);
  return [attemptGroup(group), omitted > 0 && remark(`${count(omitted, 'attempt')} not recorded`), before && isNewRun(first, before) && remark('Resent')];
}).reverse();

/** The queue keeps the number of failed attempts, and the details of the last one. @param {Api.ExplainedDelivery} queued */
const lastAttempt = ({ attempts, last_error, response }) => [
  (attempts > 0 || last_error) && h('li', {}, attempts > 0 && `Attempt ${attempts} failed`, failure(last_error, response)),
  attempts > 1 && remark(`${count(attempts - 1, 'earlier attempt')} failed`),
];

/** @param {Api.ExplainedDelivery} queued */
const schedule = ({ state, wait }) => (wait ? prose(wait) : state === 'inflight' && 'An attempt is in progress.');

/** A delivery that waits in the node's memory is `inflight` too, which would read as an attempt. @param {Api.ExplainedDelivery} queued */
const shownState = ({ state, wait, attempts }) => (state === 'inflight' && wait ? (attempts ? 'scheduled' : 'pending') : state);

/** @param {Api.ExplainedDelivery} queued */
const queuedStep = (queued) => step(shownState(queued), [h('strong', {}, queued.sink), badge(shownState(queued)), muted(queued.destination)],
  h('p', {}, schedule(queued)), h('ol.attempts', {}, lastAttempt(queued)));

/** @param {Api.HistoryDelivery} recorded @param {Api.ExplainedDelivery | undefined} queued */
function recordedStep({ sink, replayed_to, superseded_by, outcome, replay_id, ended_at, last_error, attempts: all }, queued) {
  // A delivery can also fail without an attempt, for example when its sink is removed.
  const reason = outcome !== 'delivered' && last_error !== all.at(-1)?.error && last_error;
  return step(outcome,
    [h('strong', {}, replayed_to ? `${sink} → ${replayed_to}` : sink), badge(outcome), all.length === 0 && ended_at !== null && muted(time(ended_at)),
      replay_id && !all.some((own) => !own.replay_id) && muted('resent'), muted(queued?.destination)],
    h('p', {}, superseded_by ? ['Replaced by the newer hook ', hookLink(superseded_by)] : ENDINGS[outcome] ?? (queued && schedule(queued))),
    h('ol.attempts', {}, all.length === 0 && queued ? lastAttempt(queued) : [reason && h('li', {}, failure(reason, null)), attempts(all)]));
}

/** @param {Api.TailEvent} event */
const eventStep = ({ event, sink, attempt, at, reason }) =>
  step(event, [h('strong', {}, sink ?? 'Ingest'), attempt && `Attempt ${attempt}`, badge(event), muted(time(at))], failure(reason ?? null, null));

/** @param {Hook} found @param {Api.TailEvent[]} events those that happened while this page was open */
export function timeline({ received_at, history, deliveries }, events) {
  // The sinks that did not select the hook come last.
  const recorded = (history?.deliveries ?? []).toReversed().toSorted((a, b) => Number(a.outcome === 'filtered') - Number(b.outcome === 'filtered'));
  /** @param {Api.HistoryDelivery} one @param {Api.ExplainedDelivery} other */
  const isSame = (one, other) => (one.replayed_to ?? one.sink) === other.sink && one.seq === other.seq;
  return h('ol.timeline', {},
    deliveries.filter((queued) => !recorded.some((own) => isSame(own, queued))).map(queuedStep),
    recorded.map((own) => recordedStep(own, deliveries.find((queued) => isSame(own, queued)))),
    !history && events.toReversed().map(eventStep),
    recorded.length + deliveries.length === 0 && step('', [h('strong', {}, 'Received'), muted(time(received_at))]));
}
