// Resending. The node decides what it means for each hook and sink: the console shows that plan, and has it confirmed.

import { confirm, toast, warning } from './actions.js';
import { change, submit } from './api.js';
import { h, patch } from './dom.js';
import { count, explain, number, prose } from './format.js';
import { leftOut, queuedWaits, startJobs } from './jobs.js';
import { resendWithoutPlan } from './resend-without-job.js';

/** @typedef {import('./actions.js').Result} Result */
/** The fields of a resend job that select its hooks. @typedef {Record<string, unknown> & {sink?: string, outcome?: string, ids?: (string | null)[]}} Selection */

/** The reasons for leaving out a sink that are no failure. */
const HARMLESS = ['already_sent', 'delivered', 'filtered'];

/** @param {Api.ResendResult} plan */
const isSent = ({ action }) => action !== 'none';

/** @param {Api.ResendResult} plan */
const line = (plan) => [h('b', {}, plan.sink), plan.paused && isSent(plan) && ' (paused)', ': ', prose(plan.message)];

/** @param {Api.ResendResult[]} sinks @returns {Result} */
function report(sinks) {
  const [sent, problems] = [sinks.filter(isSent), sinks.filter((own) => own.paused || !(isSent(own) || HARMLESS.includes(own.reason ?? '')))];
  const title = sent.length > 0 ? `Queued for ${sent.map((own) => own.sink).join(', ')}` : 'Nothing was resent';
  return [problems.length > 0 || sinks.length === 0 ? 'warn' : 'plain', title, (sent.length > 0 ? problems : sinks).map((own) => h('div', {}, line(own)))];
}

/** Selects the dead and the retrying deliveries of a hook. History also has those of its copies. @param {Hook} hook @returns {Selection[]} */
function failedDeliveries({ id, deliveries, history }) {
  const outcomes = [...deliveries.map(({ state }) => (state === 'scheduled' ? 'retrying' : state)), ...(history?.deliveries ?? []).map(({ outcome }) => outcome)];
  return ['retrying', 'dead'].filter((outcome) => outcomes.some((own) => own === outcome)).map((outcome) => ({ outcome, ids: [id] }));
}

/** Resends one hook, if the user confirms. @param {Page} page @param {Hook} hook @returns {Promise<Result | null>} */
export function resendHook(page, hook) {
  /** @type {`v1/hooks/${string}/resend`} */
  const path = `v1/hooks/${encodeURIComponent(hook.id)}/resend`;
  return change('POST', path, { dry_run: true }).then((plan) => confirmHook(page, path, plan), (error) => resendWithoutPlan(page, error, failedDeliveries(hook)));
}

/** @param {Page} page @param {`v1/hooks/${string}/resend`} path @param {Api.ResendReport} plan @returns {Promise<Result | null>} */
async function confirmHook({ signal }, path, { searched_at, sinks }) {
  if (signal.aborted) return null;
  if (!sinks.some(isSent)) return report(sinks);

  const effect = sinks.map((own) => (own.repeats ? warning(line(own)) : h('p', {}, line(own))));
  if (!await confirm('Resend', ['Resend this hook?', effect], 'primary')) return null;

  // The hook may have been delivered meanwhile. These two parameters keep the node from repeating it then.
  return report((await submit(path, { searched_at, undelivered_only: !sinks.some((own) => own.repeats) })).sinks);
}

/** The node's plans for some selections, and the jobs that carry them out. */
class Plan {
  /** @param {{request: Selection, counts: Api.ResendPlan}[]} parts */
  constructor(parts) {
    this.parts = parts;
  }

  /** @param {Selection[]} selections @param {string} [to_sink] */
  static async load(selections, to_sink) {
    return new Plan(await Promise.all(selections.map(async (selection) => {
      // The sink of a selection is only a filter of the page. Choosing another sink does not give up its dead letters.
      const request = { kind: 'resend', ...selection, to_sink, keep_dead_letters: to_sink && selection.sink ? true : undefined };
      return { request, counts: /** @type {Api.ResendPlan} */ (await change('POST', 'v1/replays', { dry_run: true }, request)) };
    })));
  }

  /** @param {'matched' | 'retry' | 'replay' | 'copy' | 'repeats' | 'unchecked'} name */
  sum = (name) => this.parts.reduce((sum, { counts }) => sum + counts[name], 0);

  /** Returns the number of hooks that it sends at most. A hook with several sinks can be in several counts. @param {boolean} hasRepeats */
  size = (hasRepeats) => Math.min(this.sum('matched'), this.sum('retry') + this.sum('replay') + this.sum('copy')) - (hasRepeats ? 0 : this.sum('repeats'));

  /** Whether the node has stopped counting at its limit. A job has none. */
  hasMore = () => this.parts.some(({ counts }) => counts.more);

  /** Whether its jobs have work even if they send nothing: they end the dead letters that a newer hook has replaced. */
  hasSuperseded = () => this.parts.some(({ counts }) => counts.skipped_by.superseded > 0);

  /** @param {boolean} hasRepeats */
  amount = (hasRepeats) => `${this.hasMore() ? 'at least ' : ''}${count(this.size(hasRepeats), 'hook')}`;

  /** The times keep a job from sending a hook that arrived, or was delivered, after the count. @param {boolean} hasRepeats */
  jobs = (hasRepeats) => this.parts.filter(({ counts }) => counts.matched > 0)
    .map(({ request, counts: { searched_at, since, until } }) => ({ ...request, searched_at, since, until, undelivered_only: !hasRepeats }));
}

/** @param {Plan} plan @param {boolean} hasRepeats */
function effects(plan, hasRepeats) {
  const [retry, replay, repeats] = [plan.sum('retry'), plan.sum('replay'), plan.sum('repeats')];
  const [copies, unsent] = [plan.sum('copy') - repeats, plan.sum('matched') - plan.size(true)];
  const unchecked = plan.sum('unchecked');
  const others = plan.parts.flatMap(({ counts }) => [...leftOut(counts.skipped_by), ...queuedWaits(counts)]);
  return [
    hasRepeats && repeats > 0 && warning(`A sink already has, or may have, ${number(repeats)} of them, and gets ${repeats === 1 ? 'it' : 'them'} again.`),
    plan.parts.some(({ counts }) => counts.incomplete) && warning('The search could not cover or decide every hook, so others may match too.'),
    h('p', {}, retry > 0 && `${count(retry, 'waiting hook is', 'waiting hooks are')} retried now. `,
      replay > 0 && `${count(replay, 'hook leaves', 'hooks leave')} the dead-letter queue. `,
      copies > 0 && `${count(copies, 'hook goes to a sink that lacks it', 'hooks go to a sink that lacks them')}. `,
      unsent > 0 && `${count(unsent, 'match is', 'matches are')} left out. `,
      others.length > 0 && `Of the matches: ${others.join(', ')}. `,
      plan.hasSuperseded() && 'A superseded dead letter leaves the queue without being sent. ',
      unchecked > 0 && `${count(unchecked, 'hook')} could not be read in time, and may be left out. `,
      plan.size(hasRepeats) > 0 && 'You can close this tab afterwards.')];
}

/** Returns the sinks to choose from, or none if there is no choice. A waiting delivery keeps its sink. @param {Plan} plan */
function choices({ parts }) {
  const current = [...new Set(parts.flatMap(({ counts }) => counts.sinks))];
  const named = parts.flatMap(({ request }) => request.sink ?? []);
  const isWaiting = parts.some(({ request }) => ['retrying', 'pending'].includes(request.outcome ?? ''));
  return new Set([...current, ...named]).size > 1 && !isWaiting ? current : [];
}

/** Shows a plan with its choices, and returns its jobs if the user confirms. @param {Selection[]} selections @param {Plan} first */
async function ask(selections, first) {
  const [title, scope, effect] = [h('span'), h('div', { role: 'radiogroup', 'aria-label': 'Which hooks' }), h('div.stack', { 'aria-live': 'polite' })];
  /** Null while the node plans for another sink. @type {Plan | null} */
  let plan = null;
  let hasRepeats = false;
  const allow = (/** @type {boolean} */ isAllowed) => title.closest('dialog')?.querySelector('.primary')?.toggleAttribute('disabled', !isAllowed);

  /** A handler may not be idempotent, so each plan starts without repeats. @param {Plan} own */
  function show(own, withRepeats = false) {
    [plan, hasRepeats] = [own, withRepeats];
    const radio = (/** @type {boolean} */ value, /** @type {string} */ label) => h('label.choice', {},
      h('input', { type: 'radio', name: 'scope', checked: value === hasRepeats, onchange: () => show(own, value) }), `${label}: ${own.amount(value)}`);
    patch(title, `Resend ${own.amount(hasRepeats)}?`);
    patch(scope, own.sum('repeats') > 0 && [radio(false, 'Only those not delivered'), radio(true, 'All')]);
    patch(effect, effects(own, hasRepeats));
    allow(own.size(hasRepeats) > 0 || own.hasMore() || own.hasSuperseded());
  }

  async function onchange() {
    const { value } = select;
    plan = null;
    allow(false);
    patch(scope);
    patch(effect, h('p', {}, 'Counting…'));
    await Plan.load(selections, value || undefined).then((own) => select.value === value && show(own),
      (error) => select.value === value && patch(effect, warning(prose(explain(error).join('. ')))));
  }

  const sinks = choices(first);
  const select = /** @type {HTMLSelectElement} */ (h('select', { onchange },
    h('option', { value: '' }, selections.length === 1 && selections[0].sink ? `As selected: ${selections[0].sink}` : "Each hook's own sinks"), sinks.map((name) => h('option', {}, name))));
  const isConfirmed = confirm('Resend', [title, [sinks.length > 0 && h('label', {}, 'Send to', select), scope, effect]], 'primary');
  show(first);
  return await isConfirmed && /** @type {Plan | null} */ (plan)?.jobs(hasRepeats);
}

/**
 * Starts a job for each selection, if the user confirms. Returns null if it has started none.
 * @param {Page} page @param {Selection[]} selections @returns {Promise<Result | null>}
 */
export function resendAll(page, selections) {
  return Plan.load(selections).then((plan) => confirmJobs(page, selections, plan), (error) => resendWithoutPlan(page, error, selections));
}

/** @param {Page} page @param {Selection[]} selections @param {Plan} plan @returns {Promise<Result | null>} */
async function confirmJobs({ signal }, selections, plan) {
  if (signal.aborted) return null;
  if (plan.parts.every(({ counts }) => counts.matched === 0 || counts.sinks.length === 0)) {
    toast('warn', 'Nothing can be resent', plan.sum('matched') === 0 ? 'No hook matches any more.' : 'No source of these hooks has a sink any more.');
    return null;
  }

  const requests = await ask(selections, plan);
  return requests ? startJobs(...requests) : null;
}
