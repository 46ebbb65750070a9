// Asks for a token, after the node has responded with 401.

import { token } from '../api.js';
import { h } from '../dom.js';

/** @param {boolean} wasRejected @param {() => void} done */
export function signIn(wasRejected, done) {
  const onsubmit = (/** @type {SubmitEvent & {target: HTMLFormElement}} */ event) => {
    event.preventDefault();
    token.set(String(new FormData(event.target).get('token')).trim());
    done();
  };
  return h('form.card.stack.sign-in', { onsubmit },
    h('h1', {}, 'Sign in'),
    h('p.muted', {}, "Enter a token from admin.tokens in the node's configuration. It is kept until you close the console's last tab or sign out."),
    wasRejected && h('div.notice.bad', { role: 'alert' }, 'The node rejected this token.'),
    h('label', {}, 'Token', h('input', { name: 'token', type: 'password', required: true, pattern: '[ -~]+', autocomplete: 'current-password' })),
    h('button.primary', {}, 'Sign in'));
}
