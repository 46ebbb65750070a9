// Buttons that change something: confirmation, and the report of the result.

import { h } from './dom.js';
import { explain, prose } from './format.js';

const TOAST_MS = 8000;
/** Keys of the actions in progress. A refresh rebuilds a button, so the button cannot hold this state. */
const running = new Set();

/** Shows a result. A warning or an error stays until it is dismissed. @param {'good' | 'warn' | 'bad'} tone @param {string} title @param {Child} [text] */
export function toast(tone, title, text) {
  const close = () => element.remove();
  const element = h(`div.notice.${tone}`, {}, h('div', {}, h('strong', {}, prose(title)), text && h('p', {}, prose(text))),
    h('button', { onclick: close, 'aria-label': 'Dismiss' }, '×'));
  document.getElementById('toasts')?.append(element);
  if (tone === 'good') setTimeout(close, TOAST_MS);
}

/**
 * Opens a modal dialog with the focus on Cancel, and returns whether the user confirmed.
 * @param {string} verb @param {[string, Child]} question @param {string} style @returns {Promise<boolean>}
 */
export function confirm(verb, [title, effect], style) {
  const dialog = /** @type {HTMLDialogElement} */ (h('dialog', { 'aria-labelledby': 'question' },
    h('h2', { id: 'question' }, prose(title)), h('div.effect', {}, effect),
    h('div.actions', {},
      h('button', { autofocus: true, onclick: () => dialog.close() }, 'Cancel'),
      h(`button.${style}`, { onclick: () => dialog.close('confirmed') }, verb))));
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => dialog.addEventListener('close', () => {
    dialog.remove();
    resolve(dialog.returnValue === 'confirmed');
  }));
}

/**
 * @typedef {object} Action
 * @property {string} label
 * @property {string} target what it changes; completes the accessible name
 * @property {() => Promise<string>} run returns the message of success
 * @property {[string, Child]} [question] the title and the effect, if the user must confirm
 * @property {'primary' | 'danger'} [style]
 * @property {boolean} [disabled]
 * @property {() => unknown} [after] runs after success or failure
 */

/** @param {Action} action */
export function action({ label, target, run, question, style, disabled, after }) {
  const name = `${label}: ${target}`;
  const onclick = async () => {
    if (running.has(name) || (question && !(await confirm(label, question, style ?? 'primary')))) return;
    running.add(name);
    await run().then((message) => toast('good', message), (error) => toast('bad', ...explain(error)));
    running.delete(name);
    after?.();
  };
  return h(style ? `button.${style}` : 'button', { onclick, disabled, 'aria-label': name }, label);
}
