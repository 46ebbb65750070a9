// Sends hooks of a search to one sink again, with one request per hook. `ctl replays start search` follows the same rules.

import { confirm, toast } from './actions.js';
import { ApiError, change, get, steps } from './api.js';
import { h, patch } from './dom.js';
import { count, explain, number, words } from './format.js';

/** The most hooks of one replay. It is no job, so it ends when the user leaves the view. */
const MAX_RESENT = 10_000;
const PAGE_HOOKS = 1000;
/** The error codes that concern one hook. Any other error ends the replay. */
const OF_ONE_HOOK = ['hook_not_found', 'gone', 'not_redeliverable', 'invalid_filter'];
/** @type {Record<string, string | undefined>} */
const SKIPPED = { hook_not_found: 'body no longer stored', no_sink: "not selected by the sink's filter, or sink disabled", invalid_filter: 'source has no such sink' };

/** @param {HistoryEntry} hook @param {string} sink @param {string[]} outcomes */
const deliveries = (hook, sink, ...outcomes) => hook.deliveries.filter((own) => (own.replayed_to ?? own.sink) === sink && outcomes.includes(own.outcome));

/**
 * Sends nothing while a delivery to `sink` is unfinished. Otherwise replays the hook's newest dead letter for it, or else queues
 * a copy. Returns the result.
 * @param {HistoryEntry} found @param {string} sink
 */
async function send(found, sink) {
  const isQueued = (/** @type {HistoryEntry} */ own) => deliveries(own, sink, 'pending', 'retrying').length > 0;
  /** The delivery may have ended since the search. @type {HistoryEntry} */
  const hook = isQueued(found) ? (await get('v1/history', { key: found.id, limit: 1 })).hooks[0] ?? found : found;
  const times = deliveries(hook, sink, 'dead').map((own) => Number(own.ended_at));
  if (isQueued(hook) || (isQueued(found) && times.length === 0)) return 'still queued';
  if (times.length === 0) return change('POST', `v1/hooks/${encodeURIComponent(hook.id)}/redeliver`, { sink }).then(() => 'queued');
  // The time selects one dead letter, and spares the node a scan of the others.
  const newest = Math.max(...times);
  for await (const { replayed } of steps('v1/dlq/replay', { id: hook.id, sink, since: newest, until: newest })) {
    if (replayed.moved) return 'queued';
  }
  return 'skipped (dead letter gone or unreadable, or sink removed)';
}

/** @param {unknown} error */
function skipped(error) {
  if (!(error instanceof ApiError && OF_ONE_HOOK.includes(error.body.error))) throw error;
  const code = error.body.reason ?? error.body.error;
  return `skipped (${SKIPPED[code] ?? words(code)})`;
}

/**
 * Shows the count and asks for the sink. Returns it, or null if the user cancels.
 * @param {HistoryEntry[]} hooks @param {Query} selection @param {boolean} isPartial
 */
async function ask(hooks, selection, isPartial) {
  /** Without `sinks:read`, history names the sinks. @type {{sinks: Sink[]}} */
  const { sinks } = await get('v1/sinks').catch(() => ({ sinks: [] }));
  const sources = new Set(hooks.map((hook) => hook.source_id));
  const current = sinks.filter((own) => sources.has(own.source_id));
  const names = [...new Set((current.length > 0 ? current : hooks.flatMap((hook) => hook.deliveries)).map((own) => own.sink))];
  const effect = h('p', { 'aria-live': 'polite' });
  const explainChoice = () => {
    const has = (/** @type {string[]} */ ...outcomes) => hooks.filter((hook) => deliveries(hook, select.value, ...outcomes).length > 0).length;
    const [dead, delivered, queued] = [has('dead'), has('delivered'), has('pending', 'retrying')];
    patch(effect, dead > 0 && `${count(dead, 'dead letter')} will leave the dead-letter queue. `, delivered > 0 && `This sink already has ${number(delivered)} of these hooks, and gets them again. `,
      queued > 0 && `${count(queued, 'hook is', 'hooks are')} still queued for it, and not sent twice. `, 'Other sinks get nothing.');
  };
  const failed = names.find((name) => hooks.some((hook) => deliveries(hook, name, 'dead').length > 0));
  const wanted = names.find((name) => name === (selection.sink ?? failed ?? (names.length === 1 ? names[0] : null)));
  const select = /** @type {HTMLSelectElement} */ (h('select', { onchange: explainChoice }, !wanted && h('option', { value: '' }, 'Choose a sink'),
    names.map((value) => h('option', { value, selected: value === wanted }, value))));
  explainChoice();
  const isConfirmed = await confirm('Replay', [`Replay ${count(hooks.length, 'hook')}?`, [h('label', {}, 'To the sink', select), effect,
    Boolean(selection.sink) && !wanted && h('p.notice.warn', {}, `These sources no longer have the sink ${selection.sink}.`),
    sources.size > 1 && h('p', {}, `They are from ${sources.size} sources. Each goes to the sink of this name in its own source.`),
    isPartial && h('p.notice.warn', {}, 'The search could not cover or decide every hook, so others may match too.')]], 'primary');
  if (isConfirmed && !select.value) toast('warn', 'Nothing was sent, because no sink was chosen');
  return isConfirmed ? select.value : null;
}

/**
 * The replay of one search. `draw` runs whenever `progress` changes, and `after` once hooks were sent.
 * @param {Page} page @param {Query} selection @param {() => void} draw @param {() => void} after
 */
export function resender({ signal }, selection, draw, after) {
  /** @type {{text: string, isStopped: boolean} | null} */
  let running = null;
  const isStopped = () => running?.isStopped || signal.aborted;
  const report = (/** @type {string} */ text) => {
    if (running) running.text = text;
    draw();
  };
  /** Returns every match, and whether the search left hooks out. @returns {Promise<[HistoryEntry[], boolean]>} */
  async function collect() {
    /** A payload search can repeat an id. @type {Map<string, HistoryEntry>} */
    const all = new Map();
    let [cursor, isPartial] = [/** @type {string | null} */ (null), false];
    do {
      report(`Counting: ${number(all.size)} so far`);
      /** @type {HistoryPage} */
      const found = await get('v1/history', { ...selection, cursor, limit: PAGE_HOOKS });
      for (const hook of found.hooks) all.set(hook.id, hook);
      if (all.size > MAX_RESENT) throw new ApiError(400, { error: 'too_many_hooks', message: `More than ${number(MAX_RESENT)} match, so nothing was sent. Narrow the search, or use ankusa ctl replays start archive.` });
      cursor = found.next_cursor;
      isPartial ||= found.unreadable.length > 0 || Boolean(found.undecided) || (!cursor && Boolean(found.missing?.some(({ from, lost, retained_since, hooks_remain }) => (!retained_since || hooks_remain) && (from || lost || selection.filter || selection.text))));
    } while (cursor && !isStopped());
    return [[...all.values()], isPartial];
  }
  /** @param {HistoryEntry[] | null} chosen @param {string[]} results */
  async function replay(chosen, results) {
    const [hooks, isPartial] = chosen ? [chosen, false] : await collect();
    if (isStopped()) return;
    if (hooks.length === 0) return toast('warn', 'No hook matches any more');
    report('Waiting for your confirmation');
    const sink = await ask(hooks, selection, isPartial);
    if (!sink) return;
    results.push(...hooks.map(() => 'not started'));
    for (const [at, hook] of hooks.toSorted((a, b) => (a.id < b.id ? -1 : 1)).entries()) {
      if (isStopped()) return;
      report(`Replaying ${number(at + 1)} of ${number(hooks.length)}`);
      results[at] = await send(hook, sink).catch(skipped);
    }
  }
  return {
    progress: () => running && [h('span', { role: 'status' }, running.text), h('div.actions', {}, h('button', { onclick: () => running && (running.isStopped = true) }, 'Stop'))],
    /** @param {HistoryEntry[] | null} chosen null for every match */
    async start(chosen) {
      if (running) return;
      /** @type {string[]} */
      const results = [];
      running = { text: '', isStopped: false };
      await replay(chosen, results).catch((error) => toast('bad', ...explain(error)));
      running = null;
      draw();
      if (results.length === 0) return;
      const counts = [...Map.groupBy(results, (result) => result)].map(([result, all]) => `${number(all.length)} ${result}`);
      toast(results.every((result) => result.endsWith('queued')) ? 'good' : 'warn', counts.join(', '));
      after();
    },
  };
}
