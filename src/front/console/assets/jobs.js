// Replay jobs: their start, and their progress.

import { action } from './actions.js';
import { change, get, nodeNow, sleep, submit } from './api.js';
import { h } from './dom.js';
import { count, number, prose, words } from './format.js';
import { region, route, time } from './widgets.js';
import { described } from './zone.js';

/** The time for which a finished job stays in view, unless it is closed. */
const FINISHED_SHOWN_MS = 3_600_000;
/** The time for which a button waits for the result of its job. */
const RESULT_WAIT_MS = 3000;
const POLL_MS = 100;
const ORIGINS = 'ankusa.jobs';
const KEPT_ORIGINS = 50;

/** @type {import('./actions.js').Result} */
const CONTINUES = ['plain', 'The job continues on the node', 'You can close this tab.'];

/** @type {Record<string, string | undefined>} */
const SKIPPED = {
  still_queued: 'already queued or just delivered',
  delivered: 'not copied to a sink that has them, because another sink lacks them',
  purged: 'purged',
  paused: 'waiting for a paused sink',
  delayed: "waiting for their sink's delay",
  filter: "not selected by their sink's filter",
  waits_for_other_sink: 'still waiting for their own sink',
  interactive: 'interactive, and sent only if selected',
  superseded: 'superseded by a newer hook',
  no_sink: 'not for this sink, or it is disabled or removed',
  unreadable: 'no longer stored, or unreadable',
  verification_failed: 'still failing verification',
  duplicate: 'already accepted',
};

/** The address at which this browser started each job. It is null once the job's banner is closed. @returns {Map<string, string | null>} */
const origins = () => new Map(JSON.parse(localStorage.getItem(ORIGINS) ?? '[]'));

/** @param {string[]} ids @param {string | null} address */
const setOrigin = (ids, address) => localStorage.setItem(ORIGINS, JSON.stringify([...origins(), ...ids.map((id) => [id, address])].slice(-KEPT_ORIGINS)));

/** The address of the view and its search, which is the same on each page of the results. */
const currentAddress = () => location.hash.replace(/[?&]cursor=[^&]*/, '');

/** @param {Api.Replay} job */
export const isLive = (job) => job.state === 'running' || job.state === 'paused';

/** @param {Record<string, number>} skipped_by */
export const leftOut = (skipped_by) => Object.entries(skipped_by).filter(([, n]) => n).map(([reason, n]) => `${number(n)} ${SKIPPED[reason] ?? `skipped (${words(reason)})`}`);

/** Describes the waiting hooks of a plan that `leftOut` lacks. @param {Api.ResendPlan} plan */
export function queuedWaits({ still_waiting, skipped_by }) {
  const [paused, limited] = [still_waiting.pause - (skipped_by.paused ?? 0), still_waiting.rate_limit];
  return [paused > 0 && `${number(paused)} queued for a paused sink`, limited > 0 && `${number(limited)} waiting for their sink's rate limit`].filter(Boolean);
}

/** The outcomes of a job count deliveries. So its figures are of deliveries, unless each hook has exactly one. @param {Api.Replay} job */
const countsDeliveries = ({ unit, moved, queued_deliveries }) => unit === 'delivery' || queued_deliveries !== moved;

/** Describes what a job has not delivered yet, or has left out. @param {Api.Replay} job */
function skips(job) {
  const { unit, paused_deliveries, still_waiting, skipped_by } = job;
  const ofHooks = [...leftOut(skipped_by), ...still_waiting?.rate_limit ? [`${number(still_waiting.rate_limit)} waiting for their sink's rate limit`] : []];
  return [
    ...paused_deliveries ? [`${number(paused_deliveries)} queued for a paused sink`] : [],
    ...countsDeliveries(job) && unit !== 'delivery' && ofHooks.length > 0 ? [`of the ${unit}s: ${ofHooks.join(', ')}`] : ofHooks];
}

/**
 * A job that sent nothing, or not everything, is no success. Nor is one whose hooks are still waiting, or one that has retried some: it does
 * not follow those.
 * @param {Api.Replay} job @returns {['good' | 'plain' | 'warn', string]}
 */
function verdict(job) {
  const { kind, unit, state, moved, queued_deliveries, retried = 0, delivered, skipped_by, dead, error } = job;
  const [verb, doing] = kind === 'quarantine' ? ['released', 'Releasing'] : ['resent', 'Resending'];
  if (state === 'running') return ['plain', `${doing}…`];
  const queued = countsDeliveries(job) ? count(queued_deliveries, 'delivery', 'deliveries') : count(moved, unit);
  const sent = [moved > 0 && queued, retried > 0 && count(retried, 'waiting delivery', 'waiting deliveries')].filter(Boolean);
  const done = `${sent.join(' and ') || 'Nothing was'} ${verb}`;
  if (state !== 'done') return ['warn', `${words(state).replace(/^./, (first) => first.toUpperCase())}: ${done.toLowerCase()}`];
  const hasLeftSome = Object.entries(skipped_by).some(([reason, n]) => n && !['still_queued', 'delayed'].includes(reason));
  if (sent.length === 0 || hasLeftSome || dead || error) return ['warn', done];
  return [delivered >= queued_deliveries && retried === 0 ? 'good' : 'plain', done];
}

/** Returns a job once it has ended, or is waiting, or has run for a while. @param {Api.Replay} job @returns {Promise<Api.Replay>} */
export async function settled(job) {
  for (const end = Date.now() + RESULT_WAIT_MS; job.state === 'running' && !job.waiting && Date.now() < end;) {
    await sleep(POLL_MS);
    // A token may start jobs without being allowed to read them.
    const current = await get(`v1/replays/${encodeURIComponent(job.id)}`).catch(() => null);
    if (!current) break;
    job = current;
  }
  return job;
}

/** Starts jobs, whose banners replace the earlier ones of the current address. @param {object[]} requests @returns {Promise<import('./actions.js').Result>} */
export async function startJobs(...requests) {
  const address = currentAddress();
  setOrigin([...origins()].filter(([, origin]) => origin === address).map(([id]) => id), null);
  const started = await Promise.all(requests.map(async (request) => {
    const job = /** @type {Api.Replay} */ (await submit('v1/replays', {}, request));
    setOrigin([job.id], address);
    return settled(job);
  }));
  if (started.some((job) => job.state === 'running')) return CONTINUES;

  const verdicts = started.map(verdict);
  const [tone] = verdicts.find(([own]) => own === 'warn') ?? verdicts.find(([own]) => own === 'plain') ?? verdicts[0];
  return [tone, verdicts.map(([, title]) => title).join(', '), started.flatMap(skips).join(', ')];
}

/** Drops the result of a job that has ended, if the user is still on the page that shows it with `jobs`. @param {Page} page */
export const unlessShown = ({ signal }) => (/** @type {import('./actions.js').Result | null} */ result) => (result === CONTINUES || signal.aborted ? result : null);

/** @param {Api.Replay} job @param {() => void} after */
function controls(job, after) {
  /** @param {string} label @param {string} state @param {[string, string]} [question] */
  const set = (label, state, question) => action({ label, target: `job ${job.id}`, question, after,
    run: () => change('PATCH', `v1/replays/${encodeURIComponent(job.id)}`, {}, { state }).then(() => `The job is ${state}`) });
  const close = () => {
    setOrigin([job.id], null);
    after();
  };
  if (!isLive(job)) return h('button.close', { onclick: close, 'aria-label': `Close: job ${job.id}` }, '×');
  return h('div.actions', {}, job.state === 'paused' ? set('Resume', 'running') : set('Pause', 'paused'),
    set('Cancel job', 'cancelled', ['Cancel this job?', 'It cannot be resumed. Deliveries that it has queued continue.']));
}

/** @param {Api.Replay} job @param {() => void} after */
function entry(job, after) {
  const [tone, title] = verdict(job);
  // The node shows only a hash of the searched text.
  const { ids, text, to_sink, keep_dead_letters, undelivered_only, ...filter } = job.filter;
  const counts = [job.state === 'running' && `${number(job.queued_deliveries)} queued`, job.moved && `${number(job.delivered)} delivered`, job.dead && `${number(job.dead)} failed again`, ...skips(job)];
  return h(`div.notice.job.${tone}`, {},
    h('div', {}, h('p', {}, h('strong', {}, title), counts.filter(Boolean).map((figure) => ` · ${figure}`)),
      isLive(job) && h('progress', { max: Math.max(job.total, 1), value: job.scanned, 'aria-label': 'Progress' }),
      h('p.muted', {}, 'Started at ', time(job.created_at), Boolean(to_sink) && ` · ${keep_dead_letters ? 'copies ' : ''}to ${to_sink}`, Boolean(undelivered_only) && ' · only those not delivered', ids ? ' · selected hooks' : [text && ' · a search in the bodies', described(filter) && ` · ${described(filter)}`]),
      Boolean(job.retried) && h('p', {}, 'A waiting delivery can fail again, and then stays among the ', h('a', { href: route('hooks/unfinished') }, 'unfinished deliveries'), '.'),
      h('p', {}, prose(job.error) ?? (job.waiting && `Waiting: ${words(job.waiting)}`))),
    controls(job, after));
}

/**
 * Shows the jobs that were started at this address. It stays empty if they cannot be read.
 * @param {Page} page @param {(job: Api.Replay) => boolean} isAlsoShown selects jobs that were started elsewhere
 * @param {() => void} onChange called when a job ends, and when its deliveries do
 */
export function jobs(page, isAlsoShown, onChange) {
  const address = currentAddress();
  /** @type {string | undefined} */
  let known;
  const view = region(page, async () => {
    /** @type {{replays: Api.Replay[]}} */
    const { replays } = await get('v1/replays').catch(() => ({ replays: [] }));
    const started = origins();
    const isClosed = (/** @type {Api.Replay} */ job) => !isLive(job) && (started.get(job.id) === null || nodeNow() - Number(job.finished_at) >= FINISHED_SHOWN_MS);
    const own = replays.filter((job) => started.get(job.id) === address || isAlsoShown(job));
    const states = own.map((job) => [job.id, job.state, !isLive(job) && job.delivered + job.dead >= job.queued_deliveries]).join();
    if (known !== undefined && known !== states) onChange();
    known = states;
    return own.filter((job) => !isClosed(job)).map((job) => entry(job, view.refresh));
  }, 1000);
  // Most pages have no job, and their rows must not move.
  view.redraw(null);
  return view;
}
