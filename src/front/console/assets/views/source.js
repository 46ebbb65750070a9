// One source: its health, its rejected requests, its settings and a trial of them. A runtime source can be created, edited and deleted here.

import { action, afterDryRun, confirm, toast } from '../actions.js';
import { ApiError, get, send } from '../api.js';
import { h, patch } from '../dom.js';
import { discardDraft, draftOf, keepDraft } from '../drafts.js';
import { count, eventId, explain } from '../format.js';
import { deleteSource } from '../source-deletion.js';
import { editor, parseExact, pretty } from '../source-editor.js';
import { trial } from '../source-trial.js';
import { badge, card, copyable, go, heading, noRows, once, region, route, table, tenants, time } from '../widgets.js';
import { sourceCards, sourceRoute } from './sources.js';

/** Fields of a response that are not settings. */
const SHOWN_ONLY = ['name', 'tenant', 'source_id', 'ingest_path', 'origin', 'revision'];
const EXAMPLE = { provider: 'github', verify: { secret: '' }, sinks: [{ name: 'worker', url: '', secret: '' }] };

/** @param {string} tenant @param {string[]} name */
const pathOf = (tenant, ...name) => ['v1', 'tenants', tenant, 'sources', ...name].map(encodeURIComponent).join('/');

/** The path of a stored source, and the header that makes the node reject a change if the source is no longer the one that was loaded. @param {Api.Source} stored */
const addressOf = ({ tenant, name, revision }) => ({ path: pathOf(tenant, name), headers: { 'if-match': `"${pretty(revision)}"` } });

/** @param {Api.Source | null} stored */
const subjectOf = (stored) => stored?.source_id ?? '';

/** Reads a source. Only the id of a runtime source contains its tenant. @param {string} id @returns {Promise<Api.Source>} */
export async function load(id) {
  const [tenant, name] = id.includes('.') ? id.split(/\.(.*)/)
    : [await get('v1/source-health', { source_id: id }).then(({ sources }) => sources[0].tenant_id, () => 'default'), id];
  return parseExact(await (await send('GET', pathOf(tenant, name))).text());
}

/** Returns the settings, with the sinks last. @param {Api.Source} source @returns {Definition} */
export const definitionOf = ({ sinks, ...rest }) => ({ ...Object.fromEntries(Object.entries(rest).filter(([key]) => !SHOWN_ONLY.includes(key))), sinks });

/** The inputs for the tenant and the name of a new source. */
function naming() {
  const [tenant, name] = ['default', ''].map((value) => /** @type {HTMLInputElement} */ (
    h('input', { value, required: true, pattern: '[\\w\\-]{1,64}', title: '1 to 64 of A-Z a-z 0-9 _ -', autocomplete: 'off', spellcheck: 'false' })));
  const errors = h('div.errors', { role: 'alert' });
  return { tenant, name, errors, element: h('div', {}, h('div.filters', {}, h('label', {}, 'Tenant', tenant), h('label', {}, 'Name', name)), errors) };
}

/** @param {unknown} error @param {Api.Source | null} stored */
function rejection(error, stored) {
  const [title, advice] = explain(error);
  const isStale = stored && error instanceof ApiError && error.status === 412;
  return h('div.notice.bad', {}, h('div', {}, h('strong', {}, isStale ? 'The source changed while you were editing' : title),
    h('p', {}, isStale ? `Nothing was saved. Copy your edits, press Cancel to load revision ${error.body.revision}, and apply them again.` : advice)));
}

/**
 * Replaces a source, or returns null if the user declines its effects. An ambiguous change of its sinks needs to be forced.
 * @param {Api.Source} stored @param {Definition} definition @returns {Promise<Api.Source | null>}
 */
async function replace(stored, definition) {
  const { path, headers } = addressOf(stored);
  const put = async (/** @type {Query} */ query) => (await send('PUT', path, query, { body: JSON.stringify(definition), headers })).json();
  return afterDryRun('Save', `Save ${stored.source_id}?`, put).catch(async (error) => {
    if (error.body?.error !== 'redirects_deliveries') throw error;
    if (!await confirm('Force', ['Force this change of the sinks?', h('p', {}, error.body.message)], 'danger')) throw error;
    return afterDryRun('Save', `Save ${stored.source_id}?`, (query) => put({ ...query, force: true }));
  });
}

/** @param {string} tenant @param {string} name @param {Definition} definition @returns {Promise<Api.Source>} */
async function create(tenant, name, definition) {
  const created = await (await send('POST', pathOf(tenant), {}, { body: JSON.stringify({ ...definition, name }) })).json();
  for (const warning of created.warnings ?? []) toast('warn', 'Saved with a warning', warning);
  return created;
}

/**
 * The form for a stored source, or for a new one. The node keeps each secret that is still redacted, and rejects a
 * redaction that it cannot match.
 * @param {Api.Source | null} stored @param {ReturnType<typeof trial>} tried @param {() => void} onEdit
 */
function form(stored, tried, onEdit) {
  const isConfigured = stored !== null && stored.origin !== 'api';
  const changed = () => {
    tried.clear();
    onEdit();
  };
  const [fields, names, outcome] = [editor(stored ? definitionOf(stored) : EXAMPLE, changed, tried.run), naming(), h('div.stack', { role: 'alert' })];
  const button = h('button.primary', {}, stored ? 'Save' : 'Create');
  const save = async (/** @type {Definition} */ definition) => {
    const saved = await (stored ? replace(stored, definition) : create(names.tenant.value, names.name.value, definition));
    if (!saved) return;

    discardDraft(subjectOf(stored));
    tenants.exist ||= saved.tenant !== 'default';
    toast('good', `Saved ${saved.source_id} as revision ${saved.revision}`);
    if (button.isConnected) go(sourceRoute(saved.source_id));
  };
  const onsubmit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    if (button.ariaBusy) return;
    for (const errors of [outcome, names.errors]) patch(errors);
    const definition = fields.read();
    if (!definition) return;
    button.ariaBusy = 'true';
    await save(definition).catch((error) => {
      if (error.body?.error === 'source_exists') {
        patch(names.errors, h('p', {}, 'The tenant already has a source with this name.'));
        names.name.focus();
      } else if (!fields.showErrors(error)) patch(outcome, rejection(error, stored));
    });
    button.ariaBusy = null;
  };
  const cancel = () => {
    discardDraft(subjectOf(stored));
    go(stored ? sourceRoute(stored.source_id) : route('sources'));
  };
  return {
    ...fields,
    element: h('form.stack.editor', { onsubmit, oninput: onEdit },
      h('p.muted', {}, 'JSON, with the keys of the configuration file. ', isConfigured ? 'This copy is only for trials: make the change in that file, and run ankusa ctl reload.' : stored
        ? "Leave [REDACTED] in place to keep a secret. Enter it again if you change its sink's URL or its section's type. A change also applies to the backlog." : 'References such as ${NAME} are not expanded.'),
      !stored && names.element, fields.element, outcome,
      h('div.actions', {}, h('button', { type: 'button', onclick: cancel }, 'Cancel'), !isConfigured && button)),
  };
}

/**
 * The settings next to the trial. Unsaved edits of the source are shown again as the user has left them.
 * @param {Api.Source | null} stored null for a new source @param {Page['query']} query `edit` opens the editor, and `hook` also tries that hook
 */
export const workbench = (stored, query = {}) => draftOf(subjectOf(stored)) ?? newWorkbench(stored, query);

/** @param {Api.Source} stored */
const deletion = (stored) => action({ label: 'Delete', target: stored.source_id, style: 'danger', run: () => deleteSource(stored.source_id, addressOf(stored)) });

/** @param {Api.Source | null} stored @param {Page['query']} query */
function newWorkbench(stored, { hook: hookId, edit: isEdited }) {
  const definition = stored && definitionOf(stored);
  /** @type {ReturnType<typeof form> | undefined} */
  let editing;
  const tried = trial(stored?.source_id ?? null, () => (editing ? editing.read() : definition), (error) => editing?.showErrors(error) ?? false, hookId);
  const edit = () => {
    editing = form(stored, tried, () => keepDraft(subjectOf(stored), element));
    settings.replaceChildren(h('h2', {}, 'Settings', h('span.badge.warn.unsaved-mark', {}, 'unsaved')), editing.element);
    /** @type {HTMLElement} */ (settings.querySelector('input, textarea')).focus({ preventScroll: true });
  };
  const isRuntime = stored?.origin === 'api';
  const settings = card(['Settings', h('div.actions', {}, isRuntime && deletion(stored), h('button', { onclick: edit }, isRuntime ? 'Edit' : 'Try a change'))], h('div.stack', {},
    h('p.muted', {}, isRuntime ? `Revision ${pretty(stored.revision)} of this runtime source.` : 'To change them, edit the configuration file and run ankusa ctl reload.', ' Secrets are redacted.'),
    h('pre', {}, pretty(definition))));
  const element = h('div.grid.wide.workbench', {}, settings, tried.element);
  if (!stored || hookId || isEdited) edit();
  // A form can be submitted or scrolled to only once it is in the page.
  setTimeout(() => {
    if (hookId) tried.run();
    if (hookId || isEdited) settings.querySelector(hookId ? '.template textarea' : 'textarea')?.scrollIntoView({ block: 'center' });
  });
  return element;
}

/** The refused hooks that have not come again. @param {Api.MissingHooks[]} owed */
function toResend(owed) {
  const ids = owed.flatMap((own) => own.event_id ?? []).map(eventId);
  return card(['Refused hooks that are still missing', ids.length > 1 && h('span.actions.muted', {}, copyable(ids.join('\n'), 'All event ids', 'all event ids'))],
    h('p.muted', {}, 'The node does not have these hooks. Have the provider send them again.'),
    h('div.owed', { tabindex: 0 }, table(owed, [
      ['Event id', (own) => (own.event_id ? copyable(eventId(own.event_id), h('span.mono.wrap', {}, eventId(own.event_id))) : `${count(own.hooks, 'hook')}, id not available`)],
      ['Time', (own) => [time(own.first_at), own.last_at > own.first_at && [' to ', time(own.last_at)]]],
      ['Reason', (own) => [own.message, own.path && h('div.mono.muted.wrap', {}, own.path)]],
    ])));
}

/** The source's hooks to resend, and its latest rejected requests. Its card reports an error. @param {Page} page */
const rejected = (page) => region(page, async () => {
  /** @type {Partial<Api.SourceHealthList>} */
  const { rejections = [], owed = [] } = await get('v1/source-health', { source_id: page.id }).catch(() => ({}));
  return [owed.length > 0 && toResend(owed), rejections.length > 0 && card('Latest rejected requests', h('div.rejections', { tabindex: 0 }, table(rejections, [
    ['Time', (own) => time(own.at)],
    ['Response', (own) => own.status ?? 'none'],
    ['Reason', (own) => own.message],
    ['Client', (own) => [own.client, own.peer !== own.client && h('span.muted', {}, ` via ${own.peer}`)]],
    ['Result', (own) => (own.quarantined ? h('a.main', { href: route('quarantine', { source_id: page.id }) }, badge('quarantined')) : badge('rejected'))],
  ])))];
}, 2000).element;

/** @param {Page} page @param {boolean} isDirect */
export function source(page, isDirect) {
  // A source's id has no character that an address would escape.
  const { id } = page;
  // The card above already reports an unknown source.
  const opened = load(id).then((stored) => workbench(stored, page.query),
    (error) => draftOf(id) ?? (error.status === 404 ? h('div.stack') : Promise.reject(error)));
  return [heading(`Source ${id}`, null, !isDirect && h('a', { href: route('hooks', { source_id: id }) }, 'Hooks of this source →')),
    sourceCards(page, { source_id: id }, isDirect, () => noRows('source with this id', { advice: h('a', { href: route('sources') }, 'All sources') })), !page.query.hook && rejected(page), once(opened)];
}
