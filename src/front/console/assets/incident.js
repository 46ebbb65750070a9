// One entry of the attention list: its cause, its effects, and its next step, as a button if the console can take it.

import { action } from './actions.js';
import { change } from './api.js';
import { h } from './dom.js';
import { prose } from './format.js';
import { startJobs } from './jobs.js';
import { reloadConfiguration } from './reload.js';
import { resendAll } from './resend.js';
import { sourceRoute } from './views/sources.js';
import { route } from './widgets.js';

/** A command in a step. The list of a node names only options with plain values. */
const COMMAND = /\b[Rr]un `ankusa ctl ([^`]+)`/g;
/** The node joins the commands of one step for several sinks. */
const COMMANDS = /\b[Rr]un `ankusa ctl [^`]+`(?:, and run `ankusa ctl [^`]+`)*/g;
const RESEND = /^resend --outcome (retrying|dead)(?: --source ([\w.-]+))?(?: --sink ([\w.:-]+))?$/;
const EDIT = /^sources patch ([\w-]+) ([\w-]+) FILE$/;
/** A worker's response within an effect. It may contain quotes, so the match extends to the last one. */
const RESPONSE = /(?<=Response: )(".*")/s;

/**
 * The other commands that the console can run: the words that replace each in its sentence, and its button.
 * @type {[RegExp, string, (values: string[]) => import('./actions.js').Action][]}
 */
const STEPS = [
  [/^quarantine release --source ([\w.-]+)$/, 'release them', ([source_id]) => ({
    label: 'Release', target: `hooks of ${source_id}`, run: () => startJobs({ kind: 'quarantine', source_id }),
    question: [`Release the quarantined hooks of ${source_id}?`, 'Each is verified again. Those that pass are delivered, and the others stay in the quarantine.'],
  })],
  [/^sinks resume --source ([\w.-]+) --sink ([\w.:-]+)$/, 'resume the sink', ([source_id, sink]) => ({
    label: 'Resume', target: `${source_id} → ${sink}`, run: () => change('POST', 'v1/sinks/resume', { source_id, sink }).then(() => `Resumed ${source_id} → ${sink}`),
  })],
  [/^replays resume ([\da-f-]+)$/, 'resume the job', ([id]) => ({
    label: 'Resume', target: `job ${id}`, run: () => change('PATCH', `v1/replays/${id}`, {}, { state: 'running' }).then(() => 'The job is running'),
  })],
  [/^reload$/, 'reload the configuration', () => ({
    label: 'Reload configuration', target: 'this node',
    run: () => reloadConfiguration().then((report) => report && (report.changed.length > 0 ? 'Reloaded the configuration' : ['plain', 'The configuration has not changed'])),
  })],
];

/** @param {Record<string, string | undefined>} selection */
const nameOf = ({ outcome, source_id, sink }) => `${outcome === 'dead' ? 'dead letters' : 'waiting hooks'}${source_id ? ` of ${source_id}` : ''}${sink ? ` → ${sink}` : ''}`;

/** Replaces the commands that the console can run with words, and returns their buttons and links. @param {Page} page @param {Api.Incident} incident @param {() => void} after */
function nextStep(page, { next, dismiss }, after) {
  /** @type {Map<string, import('./actions.js').Action>} */
  const buttons = new Map();
  /** The hooks of all resend commands, which share one button. @type {Map<string, Record<string, string | undefined>>} */
  const resent = new Map();
  /** The runtime sources to correct. @type {Set<string>} */
  const edited = new Set();
  const inWords = (/** @type {string} */ command) => {
    if (command.startsWith('attention dismiss ')) return dismiss.length > 0 && 'dismiss this entry';
    const [, outcome, source_id, sink] = RESEND.exec(command) ?? [];
    if (outcome) {
      resent.set(command, { outcome, source_id, sink });
      return `resend the ${nameOf({ outcome })}`;
    }
    const [, tenant, name] = EDIT.exec(command) ?? [];
    if (name) {
      edited.add(`${tenant}.${name}`);
      return 'save it in the editor';
    }
    const [pattern, words, button] = STEPS.find(([own]) => own.test(command)) ?? [];
    if (pattern && button) buttons.set(command, button(pattern.exec(command)?.slice(1) ?? []));
    return words;
  };
  const text = next.replace(COMMANDS, (joined) => {
    const phrases = [...joined.matchAll(COMMAND)].map(([, command]) => inWords(command) || `run \`ankusa ctl ${command}\``);
    const words = [...new Set(phrases)].join(', and ');
    return joined.startsWith('R') ? words[0].toUpperCase() + words.slice(1) : words;
  });

  const [all, selections] = [[...buttons.values()], [...resent.values()]];
  if (selections.length > 0) all.push({ label: 'Resend', target: selections.map(nameOf).join(', '), run: () => resendAll(page, selections) });
  const isAmbiguous = (/** @type {string} */ label) => all.filter((own) => own.label === label).length > 1;
  return {
    text,
    buttons: [
      [...edited].map((id) => h('a', { href: route(`sources/${id}`, { edit: true }) }, `Edit ${id} →`)),
      all.map((own, at) => action({ ...own, after, style: at === 0 && edited.size === 0 ? 'primary' : undefined, showsTarget: isAmbiguous(own.label) }))],
  };
}

/** A response is the worker's text, and is not formatted like the node's. @param {string} effect */
const effectLine = (effect) => h('p', {}, effect.split(RESPONSE).map((part, at) => (at % 2 ? part : prose(part))));

/** Returns the address that has more about an incident. For sinks, that is their rows. @param {Api.Incident} incident @param {Api.AttentionItem[]} all */
function review({ view, items }, all) {
  // An item with several subjects has its kind as its id.
  const own = all.filter((item) => items.some((id) => (item.id === item.kind ? id.startsWith(item.id) : id === item.id)));
  const { kind, source_id } = own.find((item) => item.kind === 'sinks_failing') ?? own.find((item) => item.view === view) ?? {};
  if (kind?.startsWith('sinks_')) return route('sinks', { review: kind });
  return source_id && (view ?? 'sources') === 'sources' ? sourceRoute(source_id) : view && route(view, { source_id });
}

/** @param {Api.Incident} incident @param {() => void} after */
const dismissal = ({ dismiss, title }, after) => dismiss.length > 0 && action({
  label: 'Dismiss', target: title, after,
  question: [`Dismiss “${title}”?`, 'This repairs nothing and deletes no hook. A failure that continues stays listed, and the entry returns if it happens again. The audit trail records the dismissal.'],
  run: async () => {
    // An item may have ended since the page showed it.
    for (const id of dismiss) await change('POST', 'v1/attention/dismiss', { id }).catch((error) => error.status === 404 || Promise.reject(error));
    return `Dismissed: ${title}`;
  },
});

/**
 * @param {Page} page @param {Api.Incident} incident @param {Api.AttentionItem[]} items @param {() => void} after
 * @param {boolean} isLocal whether it concerns only this node. A button cannot act on another one
 */
export function incidentEntry(page, incident, items, isLocal, after) {
  const href = review(incident, items);
  const { text, buttons } = isLocal ? nextStep(page, incident, after) : { text: incident.next, buttons: [] };
  return h(`li.notice.incident.${incident.severity === 'critical' ? 'bad' : 'warn'}`, {},
    h('div', {}, h('p', {}, h('span.badge', {}, incident.severity), h('strong', {}, prose(incident.title))),
      incident.effects.map(effectLine),
      text && h('p.next', {}, h('b', {}, 'Next: '), prose(text))),
    h('div.actions', {}, buttons, dismissal(incident, after), href && h('a', { href, 'aria-label': `Review: ${incident.title}` }, 'Review →')));
}
