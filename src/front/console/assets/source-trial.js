// Tries a source's filters and templates on a stored hook. The node evaluates them, and changes nothing.

import { get, send } from './api.js';
import { body } from './body.js';
import { h, patch } from './dom.js';
import { explain } from './format.js';
import { card, facts, hookLink } from './widgets.js';
import { clock } from './zone.js';

const RECENT = 25;
const UNMATCHED = { archived: 'archived, and a resend can deliver it', discarded: 'discarded', kept: 'kept, because a path does not fit it' };

/** @param {string} id @param {Definition} source @returns {Promise<Api.FilterTrial>} */
export const tryOn = async (id, source) => (await send('POST', `v1/hooks/${encodeURIComponent(id)}/try-filters`, {}, { body: JSON.stringify(source) })).json();

/** @param {Api.TemplatePreview} preview */
const rendered = ({ error, body: text, content_type, headers, truncated }) => [
  error && h('p.notice.bad', {}, error),
  text !== null && h('div.body', {}, body(new TextEncoder().encode(text), content_type, error !== null)),
  h('p.muted', {}, [content_type, headers.length > 0 && `headers: ${headers.join(', ')}`, truncated && 'only the start is shown'].filter(Boolean).join(' · '))];

/** Shows whether each sink gets the hook, with the test that failed or the rendered body. @param {Api.FilterTrial['sinks']} sinks */
export const verdicts = (sinks) => h('ul.verdicts', {}, sinks.map(({ index, name, type, selected, undecided, reason, preview }) => h('li', {},
  h('div.verdict', {}, h('strong.wrap', {}, name ?? `${type}:${index}`),
    preview?.error || undecided ? h('span.badge.bad', {}, undecided ? 'undecided: dead letter' : 'template fails') : h(`span.badge.${selected ? 'good' : 'plain'}`, {}, selected ? 'selected' : 'not selected')),
  reason && h('samp', {}, reason), preview && rendered(preview))));

/** @param {Api.FilterTrial} trial */
function report({ id, source_id, event_type, sinks, unmatched, warnings }) {
  return [
    facts([['Hook', [hookLink(id), ` of ${source_id}`]], ['Event type', event_type ?? '–']]),
    verdicts(sinks),
    unmatched && h('p.notice.warn', {}, `No durable sink selects this hook, so it would be ${UNMATCHED[unmatched]}.`),
    warnings.map((warning) => h('p.notice.warn', {}, warning)),
  ];
}

/** Offers the newest hooks in history, if the node keeps it and the token may read it. @param {string | null} source_id @param {HTMLInputElement} input */
async function recentHooks(source_id, input) {
  // Only the first page: a quiet source would make the node scan all of history.
  /** @type {{hooks: {id: string, source_id: string, received_at: number, event_type: string | null}[]}} */
  const { hooks } = await get('v1/history', { source_id, limit: RECENT }).catch(() => ({ hooks: [] }));
  if (hooks.length === 0) return null;
  const select = /** @type {HTMLSelectElement} */ (h('select', { onchange: () => (input.value = select.value) }, hooks.map((hook) =>
    h('option', { value: hook.id }, [clock(new Date(hook.received_at)), !source_id && hook.source_id, hook.event_type, `…${hook.id.slice(-12)}`].filter(Boolean).join(' · ')))));
  input.value ||= select.value;
  select.value = input.value;
  input.oninput = () => (select.value = input.value);
  return h('label', {}, 'Recent hooks', select);
}

/**
 * @param {string | null} sourceId null for a new source, which can be tried on the hooks of any other
 * @param {() => Definition | null} read returns the source to try
 * @param {(error: unknown) => boolean} showErrors returns whether it has shown the error
 * @param {string} [hookId] the hook that is offered first
 */
export function trial(sourceId, read, showErrors, hookId) {
  const input = /** @type {HTMLInputElement} */ (h('input.mono', { value: hookId, required: true, autocomplete: 'off', spellcheck: 'false' }));
  const result = h('div.stack', { 'aria-live': 'polite' });
  let latest = 0;
  /** Removes the result, and ignores that of a request in progress. */
  const clear = () => {
    latest += 1;
    patch(result);
  };
  const correct = () => h('p.notice.bad', {}, 'Correct the errors in the settings, and try again.');
  const failed = (/** @type {unknown} */ error) => {
    const [title, advice] = explain(error);
    return showErrors(error) ? correct() : h('div.notice.bad', {}, h('div', {}, h('strong', {}, title), h('p', {}, advice)));
  };
  const onsubmit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    clear();
    const [own, source] = [latest, read()];
    const show = (/** @type {(value: any) => Child} */ view) => (/** @type {unknown} */ value) => own === latest && result.replaceChildren(h('div.stack', {}, view(value)));
    if (!source) patch(result, correct());
    else await tryOn(input.value.trim(), source).then(show(report), show(failed));
  };
  const form = /** @type {HTMLFormElement} */ (h('form.filters', { onsubmit, oninput: clear }, h('label', {}, 'Hook id', input), h('button', {}, 'Try')));
  recentHooks(sourceId, input).then((label) => label && form.prepend(label));
  return {
    clear,
    run: () => form.requestSubmit(),
    element: card('Try the filters and templates', h('div.stack.trial', {},
      h('p.muted', {}, 'Shows which sinks would get a stored hook, and the rendered bodies, with any unsaved edits. Nothing is saved or delivered.'), form, result)),
  };
}
