// The ways of sending hooks again. A job on the node sends several hooks, so that it continues when the tab is closed.

import { confirm, keepingTabOpen, toast } from './actions.js';
import { ApiError, change, get, steps } from './api.js';
import { h, patch } from './dom.js';
import { count, explain, number } from './format.js';
import { startJob } from './jobs.js';

/** The most matches that are counted before the confirmation. The job has no limit. */
const MAX_COUNTED = 10_000;
const PAGE_HOOKS = 1000;

/** Makes waiting deliveries due. @param {Query} query @returns {Promise<import('./actions.js').Result>} */
export async function retryNow(query) {
  let due = 0;
  for await (const { made_due } of steps('v1/deliveries/retry', query)) due += made_due;
  return due > 0 ? `Retrying ${count(due, 'delivery', 'deliveries')}` : ['warn', 'No delivery was waiting for a retry'];
}

/**
 * Queues dead letters without a job, and returns their number.
 * @param {Query} filter @param {{isOneOfMany?: boolean}} options One of many hooks does not roll back a sink with `latest`.
 */
export async function reviveDead(filter, { isOneOfMany = false } = {}) {
  let moved = 0;
  for await (const { replayed } of steps('v1/dlq/replay', filter, isOneOfMany ? { prefer: 'skip-interactive' } : {})) moved += replayed.moved;
  return moved;
}

/** @param {object} filter */
export const resendDead = (filter) => startJob({ kind: 'dlq', ...filter });

/** @param {object} filter */
export const releaseAll = (filter) => startJob({ kind: 'quarantine', ...filter });

/** @param {HistoryEntry} hook @param {string} sink @param {string[]} outcomes */
const has = (hook, sink, ...outcomes) => hook.deliveries.some((own) => (own.replayed_to ?? own.sink) === sink && outcomes.includes(own.outcome));

/** Whether the hook is still meant for the sink, and is known not to have reached it. @param {HistoryEntry} hook @param {string} sink */
const isUndelivered = (hook, sink) => !has(hook, sink, 'delivered') && has(hook, sink, 'pending', 'retrying', 'dead', 'evicted', 'expired');

/** A hook that history lacks has no seq, and only its unfinished deliveries are known. @param {HistoryEntry} hook @param {string} sink */
const isUnrecorded = (hook, sink) => hook.seq === null || has(hook, sink, 'unknown');

/** Describes what a resend does with these hooks. @param {HistoryEntry[]} hooks @param {string} sink */
function effects(hooks, sink) {
  const stateOf = (/** @type {HistoryEntry} */ hook) => ['retrying', 'pending', 'delivered', 'dead', 'purged'].find((outcome) => has(hook, sink, outcome)) ?? 'other';
  const { retrying, pending, delivered, dead, purged } = Object.fromEntries(Map.groupBy(hooks, stateOf));
  const unrecorded = hooks.filter((hook) => isUnrecorded(hook, sink));
  const warning = (/** @type {string} */ text) => h('p.notice.warn', {}, text);
  return [
    delivered && warning(`${sink} has already received ${number(delivered.length)} of them, and gets ${delivered.length === 1 ? 'it' : 'them'} again.`),
    unrecorded.length > 0 && warning(`${sink} may already have received ${count(unrecorded.length, 'hook')} whose outcome is not in history.`),
    purged && warning(`This also sends ${count(purged.length, 'hook')} that an operator has purged.`),
    h('p', {}, dead && `${count(dead.length, 'dead letter leaves', 'dead letters leave')} the dead-letter queue. `,
      retrying && `${count(retrying.length, 'waiting hook is', 'waiting hooks are')} retried now. `,
      pending && `${count(pending.length, 'hook is', 'hooks are')} still queued, and not sent twice. `,
      !retrying && 'You can close this tab afterwards.')];
}

/** Returns the sinks to offer, and the likely one. @param {HistoryEntry[]} hooks @param {Query} selection */
async function sinksFor(hooks, selection) {
  /** A token may resend without being allowed to list sinks. @type {{sinks: Sink[]} | null} */
  const listed = await get('v1/sinks', { source_id: selection.source_id }).catch((error) => (error.body?.error === 'source_not_found' ? { sinks: [] } : null));
  const sources = new Set(hooks.map((hook) => hook.source_id));
  const sinks = listed ? listed.sinks.filter((own) => sources.has(own.source_id)) : hooks.flatMap((hook) => hook.deliveries);
  const names = [...new Set(sinks.map((own) => own.sink))];

  const failed = names.find((name) => hooks.some((hook) => has(hook, name, 'dead')));
  const likely = names.find((name) => name === (selection.sink ?? failed ?? (names.length === 1 ? names[0] : null)));
  return { names, likely, hasSeveralSources: sources.size > 1 };
}

/** The choice between all matches and the undelivered ones. Its title and its fields show the effect. @param {Matches} matches */
function scopeChoice({ hooks, hasMore }) {
  const title = h('span');
  const radios = h('div', { role: 'radiogroup', 'aria-label': 'Which hooks' });
  const effect = h('div.stack', { 'aria-live': 'polite' });
  const amount = (/** @type {HistoryEntry[]} */ some) => `${hasMore ? 'at least ' : ''}${count(some.length, 'hook')}`;
  const undelivered = (/** @type {string} */ sink) => hooks.filter((hook) => isUndelivered(hook, sink));
  const chosen = { isUndeliveredOnly: false, isEmpty: false };

  /** @param {string} sink @param {boolean} isUndeliveredOnly */
  function choose(sink, isUndeliveredOnly) {
    const sent = isUndeliveredOnly ? undelivered(sink) : hooks;
    Object.assign(chosen, { isUndeliveredOnly, isEmpty: sent.length === 0 && !hasMore });

    const leftOut = isUndeliveredOnly ? hooks.filter((hook) => isUnrecorded(hook, sink) && !isUndelivered(hook, sink)) : [];
    title.textContent = `Resend ${amount(sent)}?`;
    patch(effect, sink && sent.length > 0 && effects(sent, sink),
      leftOut.length > 0 && h('p', {}, `This leaves out ${count(leftOut.length, 'hook')} whose outcome is not in history.`));
  }

  /** A worker may not be idempotent, so the choice without duplicates is the default. @param {string} sink */
  function resetFor(sink) {
    const radio = (/** @type {boolean} */ isUndeliveredOnly, /** @type {string} */ label) => h('label.choice', {},
      h('input', { type: 'radio', name: 'scope', checked: isUndeliveredOnly, onchange: () => choose(sink, isUndeliveredOnly) }), label);
    radios.replaceChildren(radio(true, `Only those not delivered: ${amount(undelivered(sink))}`), radio(false, `All: ${amount(hooks)}`));
    radios.hidden = !sink || (undelivered(sink).length === hooks.length && !hasMore);
    choose(sink, Boolean(sink));
  }

  return { title, fields: [radios, effect], chosen, resetFor };
}

/** Asks for the sink and the hooks, and returns them as fields of the job if the user confirms. @param {Matches} matches @param {Query} selection */
async function ask(matches, selection) {
  const { names, likely, hasSeveralSources } = await sinksFor(matches.hooks, selection);
  if (names.length === 0) {
    toast('warn', 'Nothing can be resent', 'No source of these hooks has a sink any more.');
    return null;
  }

  const scope = scopeChoice(matches);
  const select = /** @type {HTMLSelectElement} */ (h('select', { onchange: () => scope.resetFor(select.value) },
    !likely && h('option', { value: '' }, 'Choose a sink'), names.map((value) => h('option', { value, selected: value === likely }, value))));
  scope.resetFor(select.value);

  const isConfirmed = await confirm('Resend', [scope.title, [
    h('label', { hidden: Boolean(likely) && names.length === 1 }, hasSeveralSources ? 'To the sink of this name in each source' : 'To the sink', select), ...scope.fields,
    Boolean(selection.sink) && !likely && h('p.notice.warn', {}, `These sources no longer have the sink ${selection.sink}.`),
    matches.isPartial && h('p.notice.warn', {}, 'The search could not cover or decide every hook, so others may match too.')]], 'primary');
  if (!isConfirmed) return null;

  if (!select.value) toast('warn', 'Nothing was sent, because no sink was chosen');
  else if (scope.chosen.isEmpty) toast('plain', 'Nothing was resent', 'No match is known to be undelivered. To send copies, choose All.');
  else return { to_sink: select.value, undelivered_only: scope.chosen.isUndeliveredOnly };
  return null;
}

/** @typedef {{hooks: HistoryEntry[], isPartial?: boolean, hasMore?: boolean, searched_at?: number}} Matches */

/** Whether a page of a search left out hooks that may match. @param {HistoryPage} found @param {Query} selection */
const isIncomplete = ({ unreadable, undecided, next_cursor, missing = [] }, selection) => unreadable.length > 0 || Boolean(undecided)
  || (!next_cursor && missing.some(({ from, lost, retained_since, hooks_remain }) => (!retained_since || hooks_remain) && (from || lost || selection.filter || selection.text)));

/** Counts the matches for the confirmation. @param {Query} selection @param {AbortSignal} signal @returns {Promise<Matches>} */
async function collect(selection, signal) {
  /** A payload search can repeat an id. @type {Map<string, HistoryEntry>} */
  const all = new Map();
  let cursor = null;
  let isPartial = false;
  let searched_at;
  do {
    /** @type {HistoryPage} */
    const found = await get('v1/history', { ...selection, cursor, limit: PAGE_HOOKS });
    for (const hook of found.hooks) all.set(hook.id, hook);
    cursor = found.next_cursor;
    searched_at ??= found.searched_at;
    isPartial ||= isIncomplete(found, selection);
  } while (cursor && all.size <= MAX_COUNTED && !signal.aborted);
  return { hooks: [...all.values()].slice(0, MAX_COUNTED), isPartial, hasMore: all.size > MAX_COUNTED, searched_at };
}

/**
 * Makes single deliveries due. One that cannot be retried, for example because its sink is paused, does not stop the others.
 * @param {{id: string, sink: string}[]} deliveries @returns {Promise<[import('./actions.js').Tone, string, string?]>}
 */
export async function retryEach(deliveries) {
  let due = 0;
  const problems = new Set();
  for (const delivery of deliveries) {
    try {
      const { made_due, dead } = await change('POST', 'v1/deliveries/retry', delivery);
      due += made_due;
      if (dead > 0) problems.add('A delivery has become a dead letter. Resend it again');
    } catch (error) {
      // A hook that is not found has been delivered meanwhile.
      if (!(error instanceof ApiError && error.body?.error === 'hook_not_found')) problems.add(explain(error)[0]);
    }
  }
  if (problems.size > 0) return ['warn', 'Not every delivery was retried', `${[...problems].join('. ')}.`];
  return ['plain', due > 0 ? `Retrying ${count(due, 'delivery', 'deliveries')}` : 'Each attempt is already due or running'];
}

/** @param {Matches} matches @param {Query} selection @param {object} choice */
function startSearchJob({ hooks, hasMore, searched_at }, selection, choice) {
  // The job sends no hook that arrived, or was delivered, after the count. A start such as `2h` would also move while the dialog is open.
  const times = hooks.map((hook) => hook.received_at);
  const since = selection.since && !hasMore ? Math.min(...times) : selection.since;
  return change('POST', 'v1/replays', {}, { kind: 'search', ...selection, since, until: Math.max(...times), ...choice, searched_at });
}

/**
 * Resends the matches of a search, if the user confirms. Returns whether it has.
 * @param {Page} page @param {Query} selection @param {Matches} chosen without hooks for every match
 */
export async function resendMatches({ signal }, selection, chosen) {
  try {
    const matches = chosen.hooks.length > 0 ? chosen : await collect(selection, signal);
    if (signal.aborted) return false;
    if (matches.hooks.length === 0) toast('warn', 'No hook matches any more');
    const choice = matches.hooks.length > 0 && await ask(matches, selection);
    if (!choice) return false;

    // A job leaves queued hooks alone, and their next attempts can be hours away.
    const sink = choice.to_sink;
    const sent = matches.hooks.filter((hook) => !choice.undelivered_only || isUndelivered(hook, sink));
    const queued = sent.filter((hook) => has(hook, sink, 'pending', 'retrying')).reverse();
    const ids = chosen.hooks.length > 0 ? chosen.hooks.map((hook) => hook.id) : null;
    if (queued.length < sent.length || matches.hasMore) await startSearchJob(matches, selection, { ids, ...choice });

    // Pending hooks wait only for the circuit breaker, which any retry closes.
    const retried = queued.filter((hook, at) => at === 0 || has(hook, sink, 'retrying'));
    if (retried.length > 0) toast(...await keepingTabOpen(() => retryEach(retried.map(({ id }) => ({ id, sink })))));
    return true;
  } catch (error) {
    toast('bad', ...explain(error));
    return false;
  }
}
