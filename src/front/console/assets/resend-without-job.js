// Retries and replays through the routes of the queue, which need no job and no `replays:write`. Neither sends a copy.

import { confirm, keepingTabOpen, toast } from './actions.js';
import { ApiError, change } from './api.js';
import { count } from './format.js';

/** @typedef {import('./resend.js').Selection} Selection */

/** The route for the deliveries of each outcome. @type {Record<string, 'v1/dlq/replay' | 'v1/deliveries/retry'>} */
const ROUTES = { dead: 'v1/dlq/replay', retrying: 'v1/deliveries/retry' };
/** The fields that mean the same to these routes as to a job. */
const SHARED_FIELDS = ['outcome', 'source_id', 'tenant_id', 'sink', 'ids'];

/** Returns the number of deliveries that it has queued. @param {(typeof ROUTES)[string]} path @param {Query} query */
async function queueAll(path, query) {
  let queued = 0;
  /** @type {string | null} */
  let cursor = null;
  do {
    /** @type {Api.ReplayedDeadLetters | Api.RetriedDeliveries} */
    const step = await change('POST', path, { ...query, cursor });
    queued += 'replayed' in step ? step.replayed.moved : step.made_due;
    cursor = step.next_cursor;
  } while (cursor);
  return queued;
}

/** Resends the deliveries, and shows the result, because no job's banner does. @param {Selection[]} selections */
export const resendWithoutJob = (selections) => keepingTabOpen(async () => {
  let queued = 0;
  for (const { outcome = '', ids, ...filter } of selections) {
    // An unreadable dead letter has no id, and a query without one would select all.
    const queries = ids?.filter((id) => id !== null).map((id) => ({ ...filter, id })) ?? [filter];
    for (const query of queries) queued += await queueAll(ROUTES[outcome], /** @type {Query} */ (query));
  }

  if (queued > 0) toast('plain', `${count(queued, 'delivery', 'deliveries')} resent`);
  else toast('warn', 'Nothing was resent');
  return null;
});

/** @param {unknown} error */
const isForbidden = (error) => error instanceof ApiError && error.body.error === 'forbidden';

/** @param {Selection} selection */
const hasRoute = (selection) => Object.hasOwn(ROUTES, selection.outcome ?? '') && Object.keys(selection).every((name) => SHARED_FIELDS.includes(name));

/**
 * Serves a token that has `dlq:write` or `deliveries:write`, but may not ask for a plan. In any other case, it throws `planError`.
 * @param {Page} page @param {unknown} planError @param {Selection[]} requested @returns {Promise<null>}
 */
export async function resendWithoutPlan({ signal }, planError, requested) {
  // The route for retrying deliveries also closes the circuit breaker, for which the pending ones may wait.
  const selections = requested.filter(({ outcome }) => outcome !== 'pending');
  if (!isForbidden(planError) || selections.length === 0 || !selections.every(hasRoute)) throw planError;

  const effect = 'Each goes only to the sink that failed. Keep this tab open until the result appears.';
  if (signal.aborted || !await confirm('Resend', ['Resend the failed deliveries?', effect], 'primary')) return null;
  return resendWithoutJob(selections).catch((error) => Promise.reject(isForbidden(error) ? planError : error));
}
