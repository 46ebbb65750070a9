// One hook: its outcome, its request, its body, and the timeline of its deliveries.

import { action } from '../actions.js';
import { get, send } from '../api.js';
import { body, decoded, download, formOf, wholeText } from '../body.js';
import { h, patch } from '../dom.js';
import { eraseHooks } from '../erase.js';
import { followEvents } from '../events.js';
import { CAUSES, bytes, eventId, explain, words } from '../format.js';
import { startJobs } from '../jobs.js';
import { resendHook } from '../resend.js';
import { tryOn, verdicts } from '../source-trial.js';
import { isDeclined, timeline } from '../timeline.js';
import { card, copyButton, copyable, empty, eventName, facts, heading, notice, region, route, shellWord, tenants, time, tone } from '../widgets.js';
import { definitionOf, load } from './source.js';
import { sourceRoute } from './sources.js';

const MAX_EVENTS = 50;
const SLACK_COMMAND = /^\/\S{1,32}$/u;

/** The title and the meaning of each outcome of a hook. @type {Record<string, [string, string] | undefined>} */
const OUTCOMES = {
  delivered: ['Delivered', 'Every sink that selected this hook has received it.'],
  declined: ['Declined by the handler', 'The handler returned an error that its sink lists in accepted_responses, so the hook counts as delivered and is not retried.'],
  superseded: ['Superseded', 'A newer hook has replaced this one, because the sink wants only the latest. A resend rolls back to this hook.'],
  pending: ['Not delivered yet', 'A delivery is waiting for its first attempt.'],
  retrying: ['Not delivered yet', 'A delivery has failed, and will be retried.'],
  dead: ['Not delivered: dead letter', 'The node has stopped retrying. Correct the cause, then resend the hook.'],
  purged: ['Not delivered: purged', 'An operator deleted a delivery that had not succeeded.'],
  evicted: ['Not delivered: evicted', 'A dead letter was deleted at a limit of the dead-letter queue, after the hook was archived.'],
  expired: ['Not delivered: expired', "A message was deleted from a pull sink's queue after its expire_after_ms."],
  filtered: ['Not sent: filtered', 'No sink selected this hook, or only one that is not durable, such as a log sink.'],
  unknown: ['Outcome unknown', 'The end of a delivery was not recorded.'],
};

/** @type {Record<Hook['location'], string>} */
const LOCATIONS = { local: 'Local store', quarantine: 'Quarantine', archive: 'Archive', history: 'History only', deleted: 'No longer stored' };

/** Returns the hook's outcome, or `declined` if the latest delivery to a sink got an accepted response. @param {NonNullable<Hook['history']>} history */
function outcomeOf({ outcome, deliveries }) {
  const latest = new Map(deliveries.map((own) => [own.replayed_to ?? own.sink, own]));
  return outcome === 'delivered' && [...latest.values()].some((own) => isDeclined(own.attempts.at(-1))) ? 'declined' : outcome;
}

/** Reports whether the hook was delivered, and why it failed verification. @param {Hook} found */
function verdict({ history, deliveries, location, source_id, verification }) {
  const reason = words(verification?.reason ?? 'unknown reason');
  const unverified = verification?.status === 'failed' && notice('warn', `Verification failed: ${reason}`, CAUSES[reason]);
  if (location === 'quarantine') {
    return [notice('bad', 'Not delivered: quarantined', 'It is sent only if you release it.',
      h('a', { href: route('quarantine', { source_id }) }, 'Open the quarantine')), unverified];
  }
  const has = (/** @type {string} */ state) => deliveries.some((own) => own.state === state);
  if (!history && deliveries.length === 0) {
    return [notice('plain', 'No unfinished deliveries', 'History does not have this hook, so it may have been delivered, filtered or purged.'), unverified];
  }
  const outcome = history ? outcomeOf(history) : has('dead') ? 'dead' : deliveries.some((own) => own.attempts) ? 'retrying' : 'pending';
  const skipped = outcome === 'skipped' && history?.deliveries.findLast((own) => own.outcome === 'skipped');
  if (skipped) {
    return [notice('warn', 'Skipped: delivered by another copy of the store',
      `The latest backup showed the delivery to ${skipped.sink} as done. If that worker's data was reset too, resend the hook.`), unverified];
  }
  const moved = outcome === 'delivered' && history?.deliveries.find((own) => own.replayed_to);
  if (moved) return [notice(tone(outcome), 'Delivered to another sink', `${moved.replayed_to} took over the failed delivery to ${moved.sink}.`), unverified];
  return [notice(tone(outcome), ...OUTCOMES[outcome] ?? [words(outcome), '']), unverified];
}

/** Returns Release for a quarantined hook, and Resend for any other that is stored. @param {Page} page @param {Hook} found @param {() => void} after */
function mainAction(page, found, after) {
  const { id, location, received_at: at } = found;
  if (location === 'quarantine') {
    // The time spares the job a scan of the entire quarantine.
    return action({ label: 'Release', target: id, style: 'primary', after, run: () => startJobs({ kind: 'quarantine', id, since: at, until: at }),
      question: ['Release this hook?', "It is verified with its source's current settings. If it passes, it is delivered. Otherwise it stays in the quarantine."] });
  }
  return (location === 'local' || location === 'archive') && action({ label: 'Resend', target: id, style: canChange(found) ? 'primary' : undefined, after, run: () => resendHook(page, found) });
}

/** The page has loaded the body, so the erase leaves it for the hook's row in history. @param {Page} page @param {Hook} found */
const eraseAction = (page, { id, location: place }) => place !== 'deleted' && action({ label: 'Erase', target: id,
  run: () => eraseHooks(page, [id], () => location.replace(route('hooks', { key: id }))) });

/** Returns the search that finds `id` as an event's id or in a body. Either can have the form of a hook id. @param {string} id */
async function otherSearch(id) {
  /** @param {Query} query @returns {Promise<Api.HistoryPage | null>} */
  const first = (query) => get('v1/history', { ...query, limit: 1 }).catch(() => null);
  if ((await first({ key: id }))?.hooks.some((own) => eventId(own.dedupe_key ?? '') === id)) return { key: id };
  const inBodies = await first({ text: id });
  return inBodies?.hooks.length || inBodies?.next_cursor ? { text: id } : null;
}

/** @param {Hook} found */
const request = (found) => facts([
  ['Tenant', tenants.exist || found.tenant_id !== 'default' ? found.tenant_id : null],
  ['Hook id', copyable(found.id)],
  ['Event id', found.dedupe_key && copyable(eventId(found.dedupe_key))],
  ['Idempotency key', found.history && copyable(found.history.idempotency_key)],
  ['Verification', found.verification && (found.verification.status === 'ok' ? 'passed' : found.verification.status)],
  ['Target', found.path && h('span.mono', {}, `${found.method} ${found.path}${found.query ? `?${found.query}` : ''}`)],
  ['Subpath', found.path ? null : found.history?.subpath ?? null],
  ['Content type', found.content_type],
  ['Size', bytes(found.size)],
  ['Location', LOCATIONS[found.location]],
]);

/** Loads the body once. @param {Page} page @param {Hook} found @param {(command: string) => void} onCommand called if it is a Slack command */
const bodyCard = (page, { id, content_type, headers }, onCommand) => region(page, async () => {
  const loaded = await send('GET', `v1/hooks/${encodeURIComponent(id)}/body`).then((response) => response.arrayBuffer()).catch((error) => explain(error));
  if (Array.isArray(loaded)) return card('Body', empty(...loaded));
  const data = new Uint8Array(loaded);
  const [content, note] = await decoded(data, headers.find(({ name }) => name.toLowerCase() === 'content-encoding')?.value ?? '');
  const text = wholeText(content);
  const command = formOf(text ?? '', content_type)?.get('command') ?? '';
  if (SLACK_COMMAND.test(command)) onCommand(command);
  const draw = (/** @type {boolean} */ isRaw) => h('div', {}, body(content, content_type, isRaw));
  const view = h('div', {}, draw(false));
  const toggle = () => {
    const isRaw = raw.ariaPressed !== 'true';
    raw.ariaPressed = String(isRaw);
    view.replaceChildren(draw(isRaw));
  };
  const raw = h('button', { onclick: toggle, 'aria-pressed': 'false' }, 'Raw');
  return card(['Body', h('span.actions', {}, text !== null && copyButton(text, 'the body'), raw, h('button', { onclick: () => download(data, id) }, 'Download'))],
    h('div.body', {}, view, note && h('p.muted', {}, note)));
}).element;

/**
 * Shows the rendered bodies and the failed tests, if the source has templates or filters. The node stores neither, so they
 * follow from the source's current settings.
 * @param {Hook} found
 */
async function sent({ id, source_id }) {
  /** @param {Child} content */
  const titled = (content) => card(['What each sink gets', h('a.actions', { href: route(`sources/${encodeURIComponent(source_id)}`, { hook: id }) }, 'Change and preview →')], content);
  try {
    const definition = definitionOf(await load(source_id));
    if (!definition.sinks.some((/** @type {{filter?: unknown, transform?: unknown}} */ own) => own.filter || own.transform)) return null;
    const { sinks, warnings } = await tryOn(id, definition);
    return titled([h('p.muted', {}, "With the source's current filters and templates, which may have changed since the delivery. A sink without a template gets the hook's own body."),
      verdicts(sinks), warnings.map((warning) => h('p.notice.warn', {}, warning))]);
  } catch (error) {
    return titled(h('p.muted', {}, explain(error).join('. ')));
  }
}

/** @param {Page} page @param {Hook} found @param {(command: string) => void} onCommand @returns {HTMLElement[]} */
const payload = (page, found, onCommand) => (found.location === 'history'
  ? [card(null, empty('The body and the headers are no longer stored', 'History keeps only this summary. To read or resend a finished hook, the node must archive it.'))]
  : [bodyCard(page, found, onCommand), h('details.card', {}, h('summary', {}, 'Headers'), h('div.mono', {}, facts(found.headers.map(({ name, value }) => [name, value]))),
    h('p.muted', {}, 'Signatures and tokens are masked. ', h('code', {}, `ankusa ctl hook ${found.id} --with-credentials`), ' shows them.'))]);

/** Offers the command that sends a stored or archived hook to a handler on the user's machine. @param {Hook} found */
function localCommand({ id, location, received_at }) {
  if (location !== 'local' && location !== 'archive') return null;
  // The time spares the export a scan of every newer segment.
  const until = new Date(received_at + 1000).toISOString().replace(/\.\d+/, '');
  const shown = h('div.stack');
  const url = /** @type {HTMLInputElement} */ (h('input', { placeholder: 'http://localhost:3000/webhooks', autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false' }));
  const draw = () => {
    const command = `ankusa ctl export --key ${shellWord(id)} --until ${until} | ankusa send --to ${shellWord(url.value.trim() || 'URL')}`;
    patch(shown, h('pre.command', {}, command.split(/(?= --| \|)/).map((part) => h('span', {}, part))), h('div', {}, copyButton(command, 'the command')));
  };
  return h('details.card', { ontoggle: draw, oninput: draw }, h('summary', {}, 'Send to a local handler'), h('div.stack', {},
    h('p.muted', {}, 'Run this on your own machine, with ', h('code', {}, 'ssh HOST'), " in front of it and your handler's secret in ",
      h('code', {}, 'ANKUSA_PROVIDER_SECRET'), '. It changes nothing on the node.'),
    h('label', {}, "Your handler's URL", url), shown));
}

/** @param {Hook} found */
const canChange = ({ deliveries, history }) => deliveries.length > 0 || history?.deliveries.some(({ outcome }) => ['pending', 'retrying', 'dead'].includes(outcome));

/** @param {Page} page @param {boolean} isDirect */
export function hook(page, isDirect) {
  /** @type {Api.TailEvent[]} */
  const events = [];
  /** @type {Hook | null} */
  let found = null;
  let isStale = false;
  /** @type {string | null} */
  let command = null;
  // The body is loaded once, so it is outside of the parts that a refresh replaces.
  const [deliveries, details, results] = [h('div.stack'), h('div.stack'), h('div.stack.sent')];
  const content = h('div.hook', {}, deliveries);
  const refresh = () => {
    isStale = true;
    view.refresh();
  };
  /** Without history, the live events are the only record of a delivery that has ended. @param {Hook} own */
  const follow = ({ id }) => followEvents(page, (update) => {
    const own = update.events.filter((event) => event.id === id);
    events.push(...own);
    events.splice(0, events.length - MAX_EVENTS);
    if (own.length > 0 || update.gap) refresh();
  });
  const read = () => get(`v1/hooks/${encodeURIComponent(page.id)}`, { with_source_id: 'true' });
  /** @type {Promise<Hook>} */
  const first = read().then((/** @type {Hook} */ own) => {
    const [shownBody, headers] = payload(page, own, (name) => {
      command = name;
      view.refresh();
    });
    content.append(shownBody, h('div.stack', {}, results, details, headers, localCommand(own)));
    if (own.location !== 'history') sent(own).then((element) => element && results.append(element));
    if (!own.history) follow(own);
    // The user may have resent or erased the hook in another tab or a terminal.
    addEventListener('focus', refresh, { signal: page.signal });
    return own;
  }, async (error) => {
    const search = error.status === 404 && await otherSearch(page.id);
    if (search && !page.signal.aborted) location.replace(route('hooks', search));
    throw error;
  });
  /** A hook that is not archived is deleted with its last delivery. @param {Hook} known @returns {Promise<Hook>} */
  const reread = (known) => read().then(({ location, verification, deliveries, history }) => ({ ...known, location, verification, deliveries, history }),
    (error) => (error.status === 404 ? { ...known, location: 'deleted', deliveries: [], history: null } : Promise.reject(error)));
  const view = region(page, async () => {
    // A lookup can read the archive, so it is repeated only while its result can change.
    const isDue = isStale || (found && canChange(found));
    isStale = false;
    const own = (found = found && isDue ? await reread(found) : found ?? await first);
    const title = eventName({ ...own, event_type: own.event_type ?? command });
    if (!page.signal.aborted) document.title = `${title} · Ankusa`;
    patch(deliveries, card('Deliveries', timeline(own, events)));
    patch(details, card('Request', request(own)));
    return [
      heading(title, ['From ', h('a', { href: sourceRoute(own.source_id) }, own.source_id), ' at ', time(own.received_at)], !isDirect && mainAction(page, own, refresh), eraseAction(page, own)),
      h('div.attention', {}, verdict(own)),
    ];
  }, 2000);
  return [view.element, content];
}
