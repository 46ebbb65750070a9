// One hook: its request, its body, and the timeline of its deliveries.

import { action } from '../actions.js';
import { change, get, send, tail } from '../api.js';
import { body, download } from '../body.js';
import { h } from '../dom.js';
import { bytes, count, explain, words } from '../format.js';
import { badge, card, empty, facts, failure, heading, region, route, time } from '../widgets.js';

const MAX_EVENTS = 50;

/** @param {string} tone @param {Child} title @param {Child[]} detail */
const step = (tone, title, ...detail) => h(`li.${tone}`, {}, h('div', {}, title), detail);

/** The store keeps the number of failed attempts, and the details of the last one. @param {Delivery} delivery */
function delivery({ sink, destination, state, attempts, last_error, response, held_by, next_attempt_at }) {
  const name = () => h('strong', {}, sink);
  const next = held_by ? `Held by its ${held_by === 'pause' ? 'paused sink' : 'lane'}`
    : state === 'dead' ? 'Not retried until it is replayed'
      : state === 'scheduled' ? ['Next attempt at ', time(next_attempt_at)] : null;
  return [
    attempts > 1 && step('warn', [name(), `${count(attempts - 1, 'earlier attempt')} failed`]),
    attempts > 0 && step('warn', [name(), `Attempt ${attempts} failed`], failure(last_error, response)),
    step(state === 'dead' ? 'bad' : 'plain', [name(), badge(state), destination && h('span.muted', {}, destination)], h('div', {}, next),
      attempts === 0 && failure(last_error, response)),
  ];
}

/** @param {Hook} found @param {TailEvent[]} events those that happened while this page was open */
function timeline(found, events) {
  return h('ol.timeline', {},
    step('good', [h('strong', {}, 'Received'), time(found.received_at)]),
    events.map(({ event, sink, attempt, at, reason }) => step(event === 'delivered' ? 'good' : 'warn',
      [h('strong', {}, sink ?? 'Ingest'), attempt && `Attempt ${attempt}`, badge(event), time(at)], failure(reason ?? null, null))),
    found.deliveries.map(delivery),
    found.location === 'quarantine'
      ? step('bad', [h('strong', {}, 'Failed verification'), h('a', { href: route('quarantine', { source_id: found.source_id }) }, 'Open the quarantine')])
      : found.deliveries.length === 0 && step('plain', [h('strong', {}, 'No unfinished deliveries'), found.location === 'archive' && 'The hook is in the archive']));
}

/** @param {Hook} found @param {() => void} after */
function actions({ id, location, deliveries }, after) {
  const has = (/** @type {string} */ state) => deliveries.some((own) => own.state === state);
  return [
    has('scheduled') && action({ label: 'Retry now', target: id, after,
      run: () => change('POST', 'v1/deliveries/retry', { id }).then(({ made_due }) => `${count(made_due, 'delivery', 'deliveries')} made due`) }),
    has('dead') && action({ label: 'Replay', target: id, after,
      question: ["Replay this hook's dead letters?", 'Each goes to the sink that failed, with a full set of attempts.'],
      run: () => change('POST', 'v1/dlq/replay', { id }).then(({ replayed }) => `${count(replayed.moved, 'dead letter')} queued`) }),
    location !== 'quarantine' && action({ label: 'Redeliver', target: id, style: 'primary', after,
      question: ['Redeliver this hook?', "A copy goes to all of its source's current sinks, including those that already have it."],
      run: () => change('POST', `v1/hooks/${encodeURIComponent(id)}/redeliver`).then((sent) => `${count(sent.deliveries, 'delivery', 'deliveries')} queued`) }),
  ];
}

/** Loads the body once. @param {Page} page @param {Hook} found */
function bodyCard(page, { id, content_type }) {
  const loading = send('GET', `v1/hooks/${encodeURIComponent(id)}/body`).then(async (response) => new Uint8Array(await response.arrayBuffer()));
  let isRaw = false;
  const toggle = () => {
    isRaw = !isRaw;
    view.refresh();
  };
  /** @type {ReturnType<typeof region>} */
  const view = region(page, () => loading.then(
    (data) => card(['Body', h('span.actions', {},
      h('button', { onclick: toggle, 'aria-pressed': String(isRaw) }, 'Raw'),
      h('button', { onclick: () => download(data, id) }, 'Download'))], body(data, content_type, isRaw)),
    (error) => card('Body', empty(...explain(error)))));
  return view.element;
}

/** @param {Page} page */
export function hook(page) {
  /** @type {TailEvent[]} */
  const events = [];
  /** @type {Hook | null} */
  let found = null;
  const content = h('div.grid.wide');
  /** Adds the hook's live events to the timeline. Without a free stream, it shows only the stored state. @param {Hook} own */
  const follow = async ({ id, source_id }) => {
    for await (const batch of await tail({ source_id }, page.signal).catch(() => [])) {
      const own = batch.filter((event) => event.id === id);
      events.push(...own);
      events.splice(0, events.length - MAX_EVENTS);
      if (own.length) view.refresh();
    }
  };
  const path = `v1/hooks/${encodeURIComponent(page.id)}`;
  /** A lookup can read the archive, so it is repeated only while the hook has deliveries. @type {Promise<Hook>} */
  const first = get(path).then((/** @type {Hook} */ own) => {
    const headers = facts(own.headers.map(({ name, value }) => [name, value]));
    content.append(bodyCard(page, own), card('Headers', h('div.mono', {}, headers)));
    follow(own);
    return own;
  });
  /** A hook that is not archived is deleted with its last delivery. @param {Hook} known @returns {Promise<Hook>} */
  const reread = (known) => get(path).catch((error) => (error.status === 404 ? { ...known, deliveries: [] } : Promise.reject(error)));
  const view = region(page, async () => {
    const own = (found = found?.deliveries.length ? await reread(found) : found ?? await first);
    return [
      heading('Hook', h('span.mono', {}, own.id), actions(own, view.refresh)),
      h('div.grid.wide', {}, card('Timeline', timeline(own, events)), card('Request', facts([
        ['Source', h('a', { href: route('sources', { source_id: own.source_id }) }, own.source_id)],
        ['Tenant', own.tenant_id],
        ['Target', h('span.mono', {}, `${own.method} ${own.path}${own.query ? `?${own.query}` : ''}`)],
        ['Content type', own.content_type],
        ['Size', bytes(own.size)],
        ['Dedupe key', own.dedupe_key],
        ['Location', words(own.location)],
      ]))),
    ];
  }, 2000);
  return [view.element, content];
}
