// The destinations, each with the sums of the sinks that refer to it.

import { action } from './actions.js';
import { change, get } from './api.js';
import { h } from './dom.js';
import { count, duration, number, shortError } from './format.js';
import { badge, card, route, table, time } from './widgets.js';

/** @param {Api.DestinationStatus} destination @param {() => void} after */
function pauseButton({ destination_name: name, paused_at, sinks }, after) {
  const path = `v1/destinations/${encodeURIComponent(name)}`;
  const target = `the destination ${name}`;
  return paused_at !== null
    ? action({ label: 'Resume', target, after, style: 'primary', run: () => change('POST', `${path}/resume`).then(() => `Resumed ${target}`) })
    : action({ label: 'Pause', target, after, run: () => change('POST', `${path}/pause`).then(() => ['plain', `Paused ${target}`]),
      question: [`Pause ${target}?`, `This holds the deliveries of ${count(sinks, 'sink')}, and of any new one, until you resume. The node still accepts hooks.`] });
}

/** Returns nothing on a node without destinations. @param {boolean} isDirect @param {() => void} after runs after each button */
export async function destinations(isDirect, after) {
  const listed = (await get('v1/destinations')).destinations;
  return listed.length > 0 && card('Destinations', h('div.destinations', {}, table(listed, [
    ['Destination', ({ destination_name, destination, type }) => [h('a.main', { href: route('sources', { destination_name }) }, destination_name),
      h('div.muted.wrap', {}, destination ?? type ?? 'not in the configuration')]],
    ['State', ({ state }) => badge(state)],
    ['Sinks', ({ sinks, failing_sinks }) => [number(sinks), failing_sinks > 0 && h('div.muted', {}, `${number(failing_sinks)} failing`)]],
    ['Waiting', ({ backlog }) => number(backlog)],
    ['Oldest', ({ oldest_age_ms }) => h('span.id', {}, duration(oldest_age_ms))],
    ['Dead', ({ dead }) => number(dead)],
    ['Last error', ({ last_error, last_error_at }) => last_error && [h('div.clipped', { title: last_error }, shortError(last_error)), h('div.muted', {}, time(last_error_at))]],
    ['', (own) => !isDirect && h('div.actions', {}, pauseButton(own, after))],
  ])));
}
