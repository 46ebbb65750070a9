// Events of all hooks as they happen.

import { sleep, tail } from '../api.js';
import { h, patch } from '../dom.js';
import { count, duration, reasonOf } from '../format.js';
import { badge, card, copyable, empty, failure, filterOf, filteredHeading, filters, hookLink, problem, table, time } from '../widgets.js';

const SHOWN = 200;
const DRAW_MS = 250;
const RECONNECT_MS = 2000;
/** @type {Parameters<typeof filters>[2]} */
const FIELDS = [['source_id', 'Source', 'any'], ['event', 'Event', ['accepted', 'duplicate', 'quarantined', 'rejected', 'delivered', 'failed', 'dead']]];

/** The provider's type and id of the event. @param {Api.TailEvent} event */
const providerEvent = ({ event_type, event_id }) => [event_type && h('div', {}, event_type),
  event_id && copyable(event_id, h('span.mono.muted.clipped', { title: event_id }, event_id))];

/** The handler's status and time. Only an HTTP response has a status. @param {Api.TailEvent} event */
const response = ({ status, duration_ms }) => duration_ms !== undefined && h('div', {}, `${status ?? ''} in ${duration(duration_ms)}`.trim());

/** @param {Page} page */
export function liveTail(page) {
  const { source_id, event: wanted } = filterOf(page, FIELDS);
  const [controls, content] = [h('div.actions'), h('div.stack.tail')];
  /** @type {Api.TailEvent[]} */
  let events = [];
  /** @type {unknown} */
  let error = null;
  let [isConnected, isPaused, isStale] = [false, false, true];
  const toggle = () => {
    isPaused = !isPaused;
    draw();
  };
  function draw() {
    patch(controls, badge(isPaused ? 'paused' : isConnected ? 'live' : 'connecting'), h('button', { onclick: toggle }, isPaused ? 'Resume' : 'Pause'));
    if (isPaused) return;
    isStale = false;
    patch(content, error !== null && problem(error), events.length > 0 ? card(null, table(events, [
      ['Time', (own) => time(own.at)],
      ['Event', (own) => badge(own.event)],
      ['Source', (own) => own.source_id],
      ['Type', providerEvent],
      ['Hook', (own) => hookLink(own.id)],
      ['Sink', (own) => own.sink && `${own.sink}, attempt ${own.attempt}`],
      ['Detail', (own) => [response(own), failure(own.events ? `${count(own.events, 'event')} skipped: the browser fell behind` : reasonOf(own), null)]],
    ])) : error === null && card(null, empty('Waiting for hooks', 'Events appear here as they happen. Earlier ones are not stored.')));
  }
  (async () => {
    while (!page.signal.aborted) {
      try {
        const batches = await tail({ source_id }, page.signal);
        [isConnected, error, isStale] = [true, null, true];
        for await (const batch of batches) {
          const own = batch.filter(({ event }) => !wanted || event === wanted || event === 'dropped');
          events = [...own.reverse(), ...events].slice(0, SHOWN);
          isStale ||= own.length > 0;
        }
      } catch (cause) {
        error = cause;
      }
      [isConnected, isStale] = [false, true];
      await sleep(RECONNECT_MS, page.signal);
    }
  })();
  const timer = setInterval(() => isStale && draw(), DRAW_MS);
  page.signal.addEventListener('abort', () => clearInterval(timer));
  draw();
  return [filteredHeading('Live tail', `The last ${SHOWN} events since you opened this page, newest first.`, filters('tail', page, FIELDS), controls), content];
}
