// Deleting a runtime source, after a question with the deliveries that it still has.

import { confirm, warning } from './actions.js';
import { get, send } from './api.js';
import { sum } from './chart.js';
import { h } from './dom.js';
import { count } from './format.js';
import { go, route } from './widgets.js';

/** @param {string} source_id @param {{waiting: number, dead: number} | null} counts null if they cannot be read */
const ask = (source_id, counts) => confirm('Delete', [`Delete the source ${source_id}?`, [
  h('p', {}, 'Its URL then rejects every hook, and its settings and secrets cannot be recovered.'),
  counts && (counts.waiting > 0
    ? warning(`It has ${count(counts.waiting, 'waiting delivery', 'waiting deliveries')}, which will not be sent, and will move to the dead letters.`)
    : h('p', {}, 'It has no waiting deliveries.')),
  counts && counts.dead > 0 && h('p', {}, `It has ${count(counts.dead, 'dead letter')}, which you can resend only while a source has this id.`),
]], 'danger');

/** @param {string} source_id @param {{path: string, headers: HeadersInit}} address @returns {Promise<import('./actions.js').Result | null>} */
export async function deleteSource(source_id, { path, headers }) {
  let counts = await get('v1/sinks', { source_id }).then(({ sinks }) => (
    { waiting: sum(sinks.map((own) => own.backlog ?? 0)), dead: sum(sinks.map((own) => own.dead ?? 0)) }), () => null);

  // The node dead-letters waiting deliveries only if the question has named some. Otherwise it responds with their number.
  for (;;) {
    if (!await ask(source_id, counts)) return null;
    const error = await send('DELETE', path, { deliveries: counts?.waiting ? 'dead_letter' : null }, { headers }).then(() => null, (own) => own);
    if (!error) break;
    if (error.body.error !== 'source_has_deliveries') throw error;
    counts = { waiting: error.body.pending + error.body.inflight, dead: counts?.dead ?? 0 };
  }

  go(route('sources'));
  return `Deleted the source ${source_id}`;
}
