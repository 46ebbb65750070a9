// Buttons that change something: confirmation, and the report of the result.

import { h } from './dom.js';
import { explain, prose } from './format.js';

const TOAST_MS = 8000;
/** Keys of the actions in progress. A refresh rebuilds a button, so the button cannot hold this state. */
const running = new Set();

/**
 * @typedef {'good' | 'plain' | 'warn' | 'bad'} Tone
 * @typedef {string | [tone: Tone, title: string, text?: Child]} Result a string is the message of a success
 */

/** Shows a result. A warning or an error stays until it is dismissed. @param {Tone} tone @param {string} title @param {Child} [text] */
export function toast(tone, title, text) {
  const close = () => element.remove();
  const element = h(`div.notice.${tone}`, {}, h('div', {}, h('strong', {}, prose(title)), text && h('p', {}, prose(text))),
    h('button.close', { onclick: close, 'aria-label': 'Dismiss' }, '×'));
  document.getElementById('toasts')?.append(element);
  if (tone === 'good' || tone === 'plain') setTimeout(close, TOAST_MS);
}

/** @param {MouseEvent} event */
const isSecondClick = (event) => event.detail > 1;

/** The first click of a double click can open or close a dialog, or change the view. The second must not hit what appears there. */
export function dropStrayClicks() {
  /** @type {EventTarget | null} */
  let first = null;
  addEventListener('click', (event) => {
    if (!isSecondClick(event)) first = event.target;
    else if (event.target !== first) {
      event.preventDefault();
      event.stopPropagation();
    }
  }, { capture: true });
}

/**
 * Opens a modal dialog with the focus on Cancel, and returns whether the user confirmed.
 * @param {string} verb @param {[string | HTMLElement, Child]} question @param {string} style @returns {Promise<boolean>}
 */
export function confirm(verb, [title, effect], style) {
  const { promise, resolve } = /** @type {PromiseWithResolvers<boolean>} */ (Promise.withResolvers());
  // The event `close` waits for the next frame, which a tab that is being left may not draw.
  const accept = () => {
    resolve(true);
    dialog.close();
  };
  const dialog = /** @type {HTMLDialogElement} */ (h('dialog', { 'aria-labelledby': 'question' },
    h('h2', { id: 'question' }, typeof title === 'string' ? prose(title) : title), h('div.effect', {}, effect),
    h('div.actions', {},
      h('button', { autofocus: true, onclick: () => dialog.close() }, 'Cancel'),
      h(`button.${style}`, { onclick: accept }, verb))));
  document.body.append(dialog);
  dialog.showModal();
  dialog.addEventListener('close', () => {
    dialog.remove();
    resolve(false);
  });
  return promise;
}

/** A warning within a question. @param {Child} text */
export const warning = (text) => h('p.notice.warn', {}, h('span', {}, text));

/**
 * Tries a change as a dry run, and asks the user if the node has warnings. Returns the response to the change, or null if the user declines.
 * @template {{warnings?: string[]}} Response
 * @param {string} verb @param {string} title @param {(query: Query) => Promise<Response>} request
 */
export async function afterDryRun(verb, title, request) {
  const { warnings = [] } = await request({ dry_run: true });
  if (warnings.length > 0 && !await confirm(verb, [title, warnings.map((text) => warning(prose(text)))], 'primary')) return null;

  // Deliveries may have arrived while the question was open.
  const response = await request({});
  for (const text of response.warnings ?? []) if (!warnings.includes(text)) toast('warn', 'Applied with a warning', text);
  return response;
}

/**
 * @typedef {object} Action
 * @property {string} label
 * @property {string} target what it changes; completes the accessible name
 * @property {() => Promise<Result | null>} run null if the page shows the result
 * @property {[string, Child]} [question] the title and the effect, if the user must confirm
 * @property {'primary' | 'danger'} [style]
 * @property {boolean} [showsTarget] for one of several buttons with this label
 * @property {boolean} [disabled]
 * @property {() => unknown} [after] runs after success or failure
 */

/** @param {Action} action */
export function action({ label, target, run, question, style, showsTarget, disabled, after }) {
  const name = `${label}: ${target}`;
  const onclick = async (/** @type {MouseEvent} */ event) => {
    const button = /** @type {HTMLElement} */ (event.currentTarget);
    // A refresh can give the same button another action between the two clicks.
    if (isSecondClick(event) || running.has(name) || (question && !(await confirm(label, question, style ?? 'primary')))) return;
    running.add(name);
    button.ariaBusy = 'true';
    // An earlier warning would contradict the result of a second try.
    document.getElementById('toasts')?.replaceChildren();
    await run().then((result) => (typeof result === 'string' ? toast('good', result) : result && toast(...result)), (error) => toast('bad', ...explain(error)));
    running.delete(name);
    button.ariaBusy = null;
    after?.();
  };
  return h(style ? `button.${style}` : 'button', { onclick, disabled, 'aria-label': name, 'aria-busy': running.has(name) && 'true' }, showsTarget ? name : label);
}

/** Makes the browser ask before it closes the tab, until `work` has ended. @template T @param {() => Promise<T>} work */
export async function keepingTabOpen(work) {
  const ended = new AbortController();
  addEventListener('beforeunload', (event) => event.preventDefault(), { signal: ended.signal });
  return work().finally(() => ended.abort());
}
