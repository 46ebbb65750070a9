// Adds a provider: shows the source that `ankusa init` writes for it, and the command that puts it into the node's file.

import { action } from '../actions.js';
import { ApiError, get, getConfig } from '../api.js';
import { h, patch } from '../dom.js';
import { explain } from '../format.js';
import { reloadConfiguration } from '../reload.js';
import { card, copyButton, heading, notice, once, problem, route, shellWord } from '../widgets.js';
import { workbench } from './source.js';

/** The pause in typing after which the source is shown. */
const TYPING_MS = 250;
/** `init` adds this to the id of a source that verifies nothing. */
const RANDOM_SUFFIX = /_[\da-f]{32}$/;

/** @typedef {{provider: string, id: string, worker: string}} Choice */

/** @param {Choice} choice @param {string | null} file @param {{text: string, instructions: string[], egress?: string}} source */
function steps({ provider, id, worker }, file, { text, instructions, egress }) {
  const config = file ? ['--config', file] : [];
  const line = (/** @type {string[]} */ ...words) => ['ankusa', ...words, ...config].map(shellWord).join(' ');
  const add = line('init', '--add', '--provider', id && id !== provider ? `${id}=${provider}` : provider, ...worker ? ['--worker', worker] : []);
  const reload = action({ label: 'Reload', target: 'the configuration', run: async () => {
    if (!await reloadConfiguration()) return null;
    const { sources } = await getConfig();
    const loaded = Object.keys(sources).find((own) => own.replace(RANDOM_SUFFIX, '') === (id || provider));
    return loaded ? `The source ${loaded} is loaded` : ['warn', `The file has no source ${id || provider}`, 'Run the command first.'];
  } });
  return h('div.grid.wide.workbench', {},
    card('Steps', h('ol.steps', {},
      egress && h('li', {}, h('p', {}, "The node's egress rules do not reach this worker. Add these rules to those in its file."),
        h('pre.command', {}, egress), copyButton(egress, 'the rules')),
      h('li', {}, h('p', {}, "Run this on the node's host. It adds the source to the file, and prints its URL and the file of its secret."),
        h('pre.command', {}, add.split(/(?= --)/).map((option) => h('span', {}, option))), copyButton(add, 'the command')),
      h('li', {}, h('p', {}, instructions.join(' '))),
      h('li', {}, h('p', {}, 'Reload the configuration, so that the URL exists.'), reload),
      h('li', {}, h('p', {}, 'Give the provider that URL.')),
      h('li', {}, h('p', {}, 'If you have changed the secret or the source, reload again. Then release any hooks in the ',
        h('a', { href: route('quarantine') }, 'quarantine'), '.')))),
    card(['The source', h('span.actions', {}, copyButton(text, 'the source'))], h('pre.source-text', { tabindex: 0 }, text)));
}

/** @param {string[]} providers @param {string | null} file @param {boolean} needsWorker `init --add` requires one if another source has one */
function providerForm(providers, file, needsWorker) {
  const input = (/** @type {string} */ name, /** @type {string} */ placeholder) => h('input', { name, placeholder, autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false' });
  /** @param {string} label @param {HTMLElement} control @param {string} hint */
  const field = (label, control, hint) => h('label', {}, label, control, h('span.muted', {}, hint));
  const errors = h('div.errors', { role: 'alert' });
  const result = h('div.stack');
  let latest = 0;
  let timer = 0;

  const show = async () => {
    const own = ++latest;
    const choice = /** @type {Choice} */ (Object.fromEntries([...new FormData(form)].map(([name, value]) => [name, String(value).trim()])));
    /** @type {Partial<Api.ProviderList> & {error?: ApiError}} */
    const found = choice.provider ? await get('v1/providers', choice).catch((error) => ({ error })) : {};
    if (own !== latest) return;
    const { source, error } = found;
    const invalid = source?.exists ? 'id' : error?.body?.field;
    for (const control of form.querySelectorAll('input')) control.ariaInvalid = String(control.name === invalid);
    patch(errors, invalid && h('p', {}, source ? 'The node already has a source with this name. Choose another name.' : `The ${invalid === 'id' ? 'name' : 'URL'} ${error?.message}.`));
    const askForWorker = needsWorker && !choice.worker && notice('plain', "Enter your worker's URL", 'The steps then appear here.');
    patch(result, !invalid && (error ? problem(error) : source && (askForWorker || steps(choice, file, source))));
  };
  const oninput = () => {
    clearTimeout(timer);
    timer = setTimeout(show, TYPING_MS);
  };
  const form = /** @type {HTMLFormElement} */ (h('form.card.provider', { oninput, onsubmit: (/** @type {Event} */ event) => event.preventDefault() },
    field('Provider', h('select', { name: 'provider' }, h('option', { value: '' }, 'Choose a provider'), providers.map((name) => h('option', {}, name))), 'For one that is not listed, start from hmac.'),
    field("Your worker's URL", input('worker', 'http://127.0.0.1:8080/hooks'), needsWorker ? 'The node delivers the hooks to this URL.' : 'Without a worker, the node only logs the hooks.'),
    field('Name', input('id', "The provider's name"), 'The source receives at /webhooks/NAME.'), errors));
  return h('div.stack', {}, form, result);
}

/** @param {Page} page */
export function newSource({ query, kept }) {
  const noStore = new ApiError(409, { error: 'source_store_read_only' });
  const config = getConfig().catch(() => null);
  if (query.new === 'runtime') {
    const opened = config.then((own) => (own?.source_store.type === 'static' ? Promise.reject(noStore) : workbench(null)));
    return [heading('New runtime source', 'It accepts hooks as soon as it is created. Its id is TENANT.NAME.'), once(opened)];
  }

  const [runtime, storeAdvice] = [h('span'), h('div.stack')];
  config.then((own) => (own?.source_store.type === 'static' ? patch(storeAdvice, notice('plain', ...explain(noStore)))
    : patch(runtime, h('a', { href: route('sources', { new: 'runtime' }) }, 'Create a runtime source instead →'))));

  // The steps link to other views, and Back returns to the filled form.
  const load = async () => {
    const hasWorker = get('v1/sinks').then(({ sinks }) => sinks.some(({ type }) => type === 'http'), () => true);
    const { providers, file } = await get('v1/providers');
    return (kept.form ??= providerForm(providers, file, await hasWorker));
  };
  return [heading('New source', 'A source receives the hooks of one provider.', runtime), once(load()), storeAdvice];
}
