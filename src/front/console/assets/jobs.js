// Replay jobs, with their live progress.

import { action } from './actions.js';
import { change, get } from './api.js';
import { h } from './dom.js';
import { number, prose, words } from './format.js';
import { badge, card, region, table, time } from './widgets.js';
import { described } from './zone.js';

const FINISHED_SHOWN = 3;

/** @param {Job} job */
const isLive = (job) => job.state === 'running' || job.state === 'paused';

/** @param {Record<string, number>} reasons */
const skips = (reasons) => Object.entries(reasons).filter(([, n]) => n).map(([reason, n]) => `${number(n)} skipped (${words(reason)})`);

/** @param {Job} job */
function progress(job) {
  const counts = [`${number(job.moved)} queued`, `${number(job.delivered)} delivered`, job.dead && `${number(job.dead)} dead again`, ...skips(job.skipped_by)];
  return [h('progress', { max: 1, value: job.state === 'done' ? 1 : job.scanned / Math.max(job.total, 1), 'aria-label': 'Progress' }),
    h('div', {}, counts.filter(Boolean).join(' · ')),
    h('div.muted.wrap', {}, prose(job.error) ?? (job.waiting && `Waiting: ${words(job.waiting)}`))];
}

/** @param {Job} job @param {() => void} after */
function controls(job, after) {
  /** @param {string} label @param {string} state @param {[string, string]} [question] */
  const set = (label, state, question) => action({ label, target: `job ${job.id}`, question, after,
    run: () => change('PATCH', `v1/replays/${encodeURIComponent(job.id)}`, {}, { state }).then(() => `The job is ${state}`) });
  return isLive(job) && h('div.actions', {}, job.state === 'paused' ? set('Resume', 'running') : set('Pause', 'paused'),
    set('Cancel job', 'cancelled', ['Cancel this job?', 'It cannot be resumed. Deliveries that it has queued continue.']));
}

/**
 * Shows the live jobs and the last finished ones. It stays empty if they cannot be read.
 * @param {Page} page @param {(job: Job) => boolean} isShown @param {() => void} onChange called when a job changes its state
 */
export function jobs(page, isShown, onChange) {
  /** @type {string | undefined} */
  let known;
  const view = region(page, async () => {
    /** @type {{replays: Job[]}} */
    const { replays } = await get('v1/replays').catch(() => ({ replays: [] }));
    const own = replays.filter(isShown);
    const states = own.map((job) => job.id + job.state).join();
    if (known !== undefined && known !== states) onChange();
    known = states;
    const shown = [...own.filter(isLive), ...own.filter((job) => !isLive(job)).slice(0, FINISHED_SHOWN)];
    return shown.length > 0 && card('Replay jobs', table(shown, [
      ['Started', (job) => time(job.created_at)],
      ['Selection', (job) => h('div.wrap', {}, `${job.kind} ${described(job.filter)}`)],
      ['State', (job) => badge(job.state)],
      ['Progress', progress],
      ['', (job) => controls(job, view.refresh)],
    ]));
  }, 1000);
  return view;
}
