// Deleting a runtime source, after a question with the hooks that it still has.

import { confirm, warning } from './actions.js';
import { get, send } from './api.js';
import { sum } from './chart.js';
import { h } from './dom.js';
import { count } from './format.js';
import { go, route } from './widgets.js';

/** The most quarantined hooks that the node lists. */
const COUNTED_HOOKS = 1000;

/** A count is null if the token may not read it. @typedef {{waiting: number | null, dead: number | null, quarantined: number | null}} Remains */

/** @param {string} source_id @returns {Promise<Remains>} */
async function remainsOf(source_id) {
  const [report, quarantine] = await Promise.all([
    get('v1/sinks', { source_id }).catch(() => null), get('v1/quarantine', { source_id, limit: COUNTED_HOOKS }).catch(() => null)]);
  return {
    waiting: report && sum(report.sinks.map((own) => own.backlog ?? 0)),
    dead: report && sum(report.sinks.map((own) => own.dead ?? 0)),
    quarantined: quarantine && quarantine.entries.length,
  };
}

/** @param {string} source_id @param {Remains} remains */
const ask = (source_id, { waiting, dead, quarantined }) => confirm('Delete', [`Delete the source ${source_id}?`, [
  h('p', {}, 'Its URL then rejects every hook, and its settings and secrets cannot be recovered.'),
  waiting ? warning(`It has ${count(waiting, 'waiting delivery', 'waiting deliveries')}, which will not be sent, and will move to the dead letters.`)
    : waiting === 0 && h('p', {}, 'It has no waiting deliveries.'),
  dead ? warning(`It has ${count(dead, 'dead letter')}, which you can resend only while a source has this id.`) : null,
  quarantined ? warning(`It has ${quarantined === COUNTED_HOOKS ? 'at least ' : ''}${count(quarantined, 'quarantined hook')}, which you can release only while a source has this id.`) : null,
  (dead === null || quarantined === null) && warning('Its dead letters or quarantined hooks could not be counted.'),
]], 'danger');

/** @param {string} source_id @param {{path: string, headers: HeadersInit}} address @returns {Promise<import('./actions.js').Result | null>} */
export async function deleteSource(source_id, { path, headers }) {
  const remains = await remainsOf(source_id);

  // The node dead-letters waiting deliveries only if the question has named some. Otherwise it responds with their number.
  for (;;) {
    if (!await ask(source_id, remains)) return null;
    const error = await send('DELETE', path, { deliveries: remains.waiting ? 'dead_letter' : null }, { headers }).then(() => null, (own) => own);
    if (!error) break;
    if (error.body.error !== 'source_has_deliveries') throw error;
    remains.waiting = error.body.pending + error.body.inflight;
  }

  go(route('sources'));
  return `Deleted the source ${source_id}`;
}
