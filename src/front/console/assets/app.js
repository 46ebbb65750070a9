// The frame of the console: navigation, theme, session, and the view that the address selects.

import { dropStrayClicks } from './actions.js';
import { get, sendSession, shareSession, signOut, sleep, token } from './api.js';
import { h, patch } from './dom.js';
import { count } from './format.js';
import { audit } from './views/audit.js';
import { backups } from './views/backups.js';
import { deadLetters } from './views/dead-letters.js';
import { find, hooks, searched } from './views/hooks.js';
import { newSource } from './views/new-source.js';
import { overview, performance } from './views/overview.js';
import { quarantine } from './views/quarantine.js';
import { signIn } from './views/sign-in.js';
import { sinks } from './views/sinks.js';
import { source } from './views/source.js';
import { sources } from './views/sources.js';
import { liveTail } from './views/tail.js';
import { traffic } from './views/traffic.js';
import { tree } from './views/tree.js';
import { badge, card, empty, go, heading, route, tenants } from './widgets.js';
import { ZONE, offset } from './zone.js';

/**
 * Each view's path, title and icon, and whether it needs a queue. `isDirect` tells a view that the node has none.
 * @type {[string, string, (page: Page, isDirect: boolean) => Child, string, boolean?][]}
 */
const VIEWS = [
  ['', 'Overview', overview, 'M2 10h3l3-6 4 12 3-6h3'],
  ['hooks', 'Hooks', hooks, 'M3 5h14v10H3zM3 6l7 5 7-5'],
  ['traffic', 'Traffic', traffic, 'M4 17v-6M8 17V3M12 17V8M16 17v-4', true],
  ['dead-letters', 'Dead letters', deadLetters, 'M10 3l8 14H2zM10 8v4M10 14.5v.01', true],
  ['quarantine', 'Quarantine', quarantine, 'M10 2l7 3v5c0 4-3 7-7 8-4-1-7-4-7-8V5z'],
  ['sources', 'Sources', (page, isDirect) => (page.id ? source : page.query.new ? newSource : sources)(page, isDirect), 'M2 10h10M9 7l3 3-3 3M12 3h5v14h-5'],
  ['sinks', 'Sinks', sinks, 'M2 10h6l4-5h6M8 10l4 5h6M16 3l2 2-2 2M16 13l2 2-2 2'],
  ['tail', 'Live tail', liveTail, 'M3 5l5 5-5 5M10 15h7'],
  ['performance', 'Performance', performance, 'M4 16a8 8 0 1 1 12 0M10 11l4-4'],
  ['backups', 'Backups', backups, 'M2 4h16v4H2zM4 8v8h12V8M8 11h4'],
  ['audit', 'Audit trail', audit, 'M5 2h10v16H5zM8 6h4M8 10h4M8 14h2'],
  ['tree', 'Supervision tree', tree, 'M7 3h6v4H7zM2 13h6v4H2zM12 13h6v4h-6zM10 7v3M5 13v-3h10v3'],
];
/** The number of views in the main navigation. The others are under "More". */
const MAIN_VIEWS = 7;
const PROBE_MS = 2000;
const INCIDENTS_MS = 10_000;
/** The longest delay of the first view by a slow node. */
const TENANTS_WAIT_MS = 3000;
/** The number of entries of the tab's history whose position is kept. Browsers keep about as many. */
const KEPT_VISITS = 50;
const THEME = 'ankusa.theme';
const THEMES = ['system', 'light', 'dark'];

const part = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));
const finder = /** @type {HTMLInputElement} */ (part('find').lastElementChild);
let current = new AbortController();
let isSignedOut = false;
let isDirect = false;
/** The scroll position and the view's state for each entry of the tab's history, oldest first. @type {Map<number, {top: number, kept: Page['kept']}>} */
const visits = new Map();
let visit = enter(true);

/** Returns the record of the current entry of the tab's history. @param {boolean} isFresh discards the view's state */
function enter(isFresh) {
  if (!history.state) history.replaceState(Math.random(), '');
  const own = visits.get(history.state) ?? { top: 0, kept: {} };
  if (isFresh) own.kept = {};
  visits.set(history.state, own);
  if (visits.size > KEPT_VISITS) visits.delete([...visits.keys()][0]);
  return own;
}

/** Scrolls to `top` as the view loads and grows, until it is reached or the user takes over. @param {number} top */
function restoreScroll(top) {
  const { signal } = current;
  const observer = new ResizeObserver(() => {
    scrollTo(0, top);
    if (scrollY >= top - 1) observer.disconnect();
  });
  scrollTo(0, top);
  observer.observe(/** @type {Element} */ (part('main').firstElementChild));
  signal.addEventListener('abort', () => observer.disconnect());
  for (const type of ['wheel', 'pointerdown', 'keydown']) addEventListener(type, () => observer.disconnect(), { signal });
}

/** A click anywhere in a row follows the row's main link, unless it is on a control or ends a selection. @param {MouseEvent} event */
function followRow(event) {
  // The path outlives a control that its own handler has replaced.
  const path = event.composedPath().filter((own) => own instanceof Element);
  if (path.some((own) => own.matches('a, button, input, label')) || String(getSelection())) return;
  const { ctrlKey, metaKey, shiftKey } = event;
  path.find((own) => own.matches('tbody tr'))?.querySelector('a.main')?.dispatchEvent(new MouseEvent('click', { ctrlKey, metaKey, shiftKey }));
}

/** Replaces the view, and stops the requests of the previous one. @param {string} title @param {(signal: AbortSignal) => Child} view */
function mount(title, view) {
  current.abort();
  current = new AbortController();
  document.title = `${title} · Ankusa`;
  document.querySelector('dialog')?.close();
  part('main').replaceChildren(h('div.stack', {}, view(current.signal)));
  part('sign-out').hidden = !token.get();
  part('find').hidden = isSignedOut;
}

function address() {
  const [, path = '', id = '', search] = /^#\/([^/?]*)\/?([^?]*)\??(.*)/.exec(location.hash) ?? [];
  return { path, id, query: Object.fromEntries(new URLSearchParams(search)), isList: path === 'hooks' && !id };
}

/** Links to the overview while it has incidents, so that no other view looks healthy then. @param {AbortSignal} signal */
async function watchIncidents(signal) {
  signal.addEventListener('abort', () => patch(part('incidents')));
  for (; !signal.aborted; await sleep(INCIDENTS_MS, signal)) {
    if (document.hidden) continue;
    /** @type {{incidents?: Api.Incident[], status?: number}} */
    const { incidents, status } = await get('v1/attention').catch((error) => error);
    if (signal.aborted || status === 403) return;
    const tone = incidents?.some(({ severity }) => severity === 'critical') ? 'bad' : 'warn';
    patch(part('incidents'), incidents?.length !== 0 && h(`a.badge.${tone}`, { href: route('') }, incidents ? count(incidents.length, 'incident') : 'health unknown'));
  }
}

function show() {
  if (isSignedOut) return;
  const { path, id, query, isList } = address();
  const links = VIEWS.map(([own, title, , d]) =>
    h('a', { href: route(own), 'aria-current': own === path && 'page' }, h('svg', { viewBox: '0 0 20 20', 'aria-hidden': 'true' }, h('path', { d })), title));
  patch(part('navigation'), links.slice(0, MAIN_VIEWS));
  patch(part('internals'), links.slice(MAIN_VIEWS));
  part('more').removeAttribute('open');
  finder.value = isList ? searched(query) : '';

  const [, title = 'Not found', view, , needsQueue] = VIEWS.find(([own]) => own === path) ?? [];
  mount(title, (signal) => {
    if (path) watchIncidents(signal);
    if (!view) return card(null, empty('No such page', h('a', { href: route('') }, 'Go to the overview')));
    if (isDirect && (needsQueue || (path === 'hooks' && ['', 'unfinished'].includes(id)))) {
      return [heading(title, null), card(null, empty('This node has no queue',
        'In direct mode (wal.type: none) a hook goes to its sinks within the request, and the provider retries failures. The live tail shows each result.'))];
    }
    return view({ id, query, signal, kept: visit.kept }, isDirect);
  });
}

function askForToken() {
  if (isSignedOut) return;
  isSignedOut = true;
  const wasRejected = token.get() !== null;
  token.clear();
  mount('Sign in', () => signIn(wasRejected, () => begin().then(() => sendSession(true))));
  part('main').querySelector('input')?.focus();
}

/** Tenants stay in view unless the node is known to have only the default one. */
async function findTenants() {
  /** @type {{sinks: Api.SinkStatus[]} | null} */
  const report = await get('v1/sinks').catch(() => null);
  /** @type {Api.HistoryValues | null} */
  const values = report && await get('v1/history/values').catch(() => null);
  tenants.exist = !report || [...report.sinks.map((own) => own.tenant_id), ...values?.tenants ?? []].some((name) => name !== 'default');
}

/** Shows the first view of a session. */
async function begin() {
  isSignedOut = false;
  await Promise.race([findTenants(), sleep(TENANTS_WAIT_MS)]);
  show();
}

/** Updates the node's name and state, from routes that need no token. */
async function probe() {
  /** @type {[Partial<Api.LivenessReport>, Api.Ready] | null} */
  const state = await Promise.all([get('health'), get('ready')]).catch(() => null);
  if (state && !state[1].startup) isDirect = state[1].store === 'none';
  const status = state?.[1].status === 'ready' && state[1].reasons?.intake === 'writes_failing' ? 'rejecting' : state?.[1].status;
  // A ready node can have critical incidents, so readiness is shown only when it is missing.
  patch(part('state'), status !== 'ready' && badge(status ?? 'unreachable'));
  patch(part('node'), state?.[0].version && h('p', {}, `Instance ${state[0].instance} · v${state[0].version}`), h('p', {}, `Times in ${ZONE}`, ZONE !== offset() && ` (${offset()})`));
}

/** @param {string} theme */
function setTheme(theme) {
  document.documentElement.dataset.theme = theme;
  part('theme').textContent = `Theme: ${theme}`;
  part('theme').onclick = () => {
    const next = THEMES[(THEMES.indexOf(theme) + 1) % THEMES.length];
    localStorage.setItem(THEME, next);
    setTheme(next);
  };
}

setTheme(localStorage.getItem(THEME) ?? THEMES[0]);
part('find').onsubmit = (event) => {
  event.preventDefault();
  const { query, isList } = address();
  go(find(finder.value.trim(), isList ? query : {}));
};
part('skip').onclick = () => part('main').focus();
part('sign-out').onclick = signOut;
addEventListener('keydown', (event) => {
  if (event.key !== '/' || event.ctrlKey || event.metaKey || document.activeElement?.matches('input:not([type=checkbox]), select, textarea')) return;
  event.preventDefault();
  finder.focus();
  finder.select();
});
addEventListener('unauthorized', askForToken);
dropStrayClicks();
part('main').addEventListener('click', followRow);
history.scrollRestoration = 'manual';
addEventListener('hashchange', (event) => {
  visit.top = scrollY;
  // `go` reloads the current view with an event of its own.
  visit = enter(!event.isTrusted);
  show();
  part('main').focus({ preventScroll: true });
  restoreScroll(visit.top);
});

let hasBegun = false;
// Another tab's session usually arrives during the probe.
shareSession(() => hasBegun && isSignedOut && begin());
await probe();
hasBegun = true;
await begin();
for (;;) {
  await sleep(PROBE_MS);
  if (!document.hidden) await probe();
}
