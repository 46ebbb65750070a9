// Erasing hooks. A dry run finds them, the user confirms, and exactly those ids are erased.

import { confirm, toast, warning } from './actions.js';
import { change, get, sleep } from './api.js';
import { h } from './dom.js';
import { count, number, words } from './format.js';

/** @typedef {import('./actions.js').Result} Result */

const POLL_MS = 300;

/** Lists what the search has left out. @param {Api.EraseResult} found */
function omissions({ unsearched, undecided, not_found, fleet, unfinished }) {
  const elsewhere = [...new Set(Object.values(fleet?.elsewhere ?? {}))];
  return [
    ...new Set(unsearched.map(({ reason }) => `Some hooks could not be searched: ${reason}.`)),
    ...undecided > 0 ? [`${count(undecided, 'hook')} could not be tested, and may match too.`] : [],
    ...not_found.length > 0 ? [`${count(not_found.length, 'hook')} could not be found.`] : [],
    ...unfinished.map(({ id, last_error }) => `An earlier erase is not done${last_error ? `: ${last_error}` : ''}. See ankusa ctl erases ${id}`),
    ...elsewhere.length > 0 ? [`Repeat the search on ${elsewhere.join(', ')}, for the hooks of the other nodes.`] : [],
  ];
}

/** @param {string[]} texts */
const lines = (texts) => texts.map((text) => h('div', {}, text));

/** @param {Api.EraseResult} found */
function ask(found) {
  const states = Object.entries(found.matched_by).map(([state, hooks]) => `${number(hooks)} ${words(state)}`);
  return confirm('Erase', [`Erase ${count(found.matched, 'hook')}?`, [
    omissions(found).map(warning),
    h('p', {}, `The matches: ${states.join(', ')}.`),
    h('p', {}, "This cannot be undone. It removes their headers, their bodies and the handler's responses, and cancels their deliveries."),
  ]], 'danger');
}

/** Waits until the erase is done or meets an error. @param {Api.HookErase} begun @param {string[]} leftOut @returns {Promise<Result>} */
async function outcome(begun, leftOut) {
  let erase = begun;
  while (erase.state === 'running' && !erase.last_error) {
    await sleep(POLL_MS);
    erase = await get(`v1/erases/${erase.id}`);
  }

  const hooks = count(erase.hooks, 'hook');
  if (erase.last_error) {
    return ['bad', `The node no longer shows or sends ${hooks}, but some bytes remain`,
      lines([`${erase.last_error}.`, `The erase continues by itself. See ankusa ctl erases ${erase.id}`, ...leftOut])];
  }
  const remarks = [...erase.copies.map(({ message }) => message), ...leftOut];
  return [remarks.length > 0 ? 'warn' : 'good', `Erased ${hooks} from the store and the archive`, lines(remarks)];
}

/** @param {Page} page @param {Api.EraseResult} found @param {() => void} onBegun @returns {Promise<Result | null>} */
async function eraseFound({ signal }, found, onBegun) {
  if (signal.aborted) return null;
  if (found.matched === 0) return ['warn', 'No hook matches any more', lines(omissions(found))];
  if (!await ask(found)) return null;

  const begun = await change('POST', 'v1/erases', {}, { ids: found.ids });
  if (!begun.erase) return ['warn', 'No hook matches any more', lines(omissions(begun))];
  onBegun();
  toast('plain', 'Removing the bytes…', 'The erase continues if you close this tab.');
  const result = await outcome(begun.erase, [...new Set([...omissions({ ...found, unfinished: [] }), ...omissions(begun)])]);
  document.getElementById('toasts')?.replaceChildren();
  return result;
}

/** Erases hooks, if the user confirms. @param {Page} page @param {string[]} ids @param {() => void} onBegun called once the node hides them */
export const eraseHooks = async (page, ids, onBegun) => eraseFound(page, await change('POST', 'v1/erases', { dry_run: true }, { ids }), onBegun);

/** The same for the matches of a search, which include quarantined hooks. @param {Page} page @param {Query} selection @param {() => void} onBegun */
export const eraseMatches = async (page, selection, onBegun) => eraseFound(page, await change('POST', 'v1/history/erase', { ...selection, dry_run: true }), onBegun);
