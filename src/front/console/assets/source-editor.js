// Edits a source as JSON: one field for its settings and one for each sink. A sink's template is edited as text.
// Each error appears at the key that it names.

import { ApiError } from './api.js';
import { h, patch } from './dom.js';

/** The longest object or list that stays on one line. */
const INLINE_CHARS = 56;
/** The API joins errors with semicolons, and starts each with its key. */
const NEXT_ERROR = /; (?=sinks\[|[\w.[\]-]+(?:: | must be ))/;
const NEW_SINK = { type: 'http', url: '', secret: '' };
const NEW_TEMPLATE = '{"text": "Hook {{ id }} from {{ source }}"}';

/** Parses JSON, and keeps the digits of numbers that a double would round, such as an id in a filter. @param {string} text */
export const parseExact = (text) => JSON.parse(text, (_, value, /** @type {{source: string} | undefined} */ context = undefined) => {
  if (typeof value !== 'number') return value;
  if (context) return Reflect.get(JSON, 'rawJSON')(context.source);
  if (Math.abs(value) > Number.MAX_SAFE_INTEGER) throw new RangeError(`This browser would round a number near ${value}; use ankusa ctl sources`);
  return value;
});

/** @param {any} value @param {string} indent @returns {string} */
export function pretty(value, indent = '') {
  const line = JSON.stringify(value, null, 1).replace(/,\n */g, ', ').replace(/\n */g, '');
  if (!/^[[{]./.test(line) || line.length <= (indent ? INLINE_CHARS : 2)) return line;
  const members = Object.entries(value).map(([key, own]) => `${indent}  ${Array.isArray(value) ? '' : `${JSON.stringify(key)}: `}${pretty(own, `${indent}  `)}`);
  return `${line[0]}\n${members.join(',\n')}\n${indent}${line.at(-1)}`;
}

/**
 * Returns the line, from 0, of the deepest key in valid JSON that `error` starts with.
 * @param {string} text @param {string} root the key of the text itself @param {string} error
 */
function lineOf(text, root, error) {
  /** The enclosing objects and lists. Only a list has an index. @type {{path: string, index?: number}[]} */
  const open = [];
  let [path, line, longest, found] = [root, 0, root.length, -1];
  for (const [token, key] of text.matchAll(/("(?:[^"\\]|\\.)*")(?=\s*:)|"(?:[^"\\]|\\.)*"|[^\s"]|\n/g)) {
    const parent = open.at(-1);
    if (token === '\n') line += 1;
    else if (token === ']' || token === '}') open.pop();
    else if (token === ',') {
      if (parent?.index !== undefined) parent.index += 1;
    } else {
      if (key) path = [parent?.path, JSON.parse(key)].filter(Boolean).join('.');
      else if (parent?.index !== undefined) path = `${parent.path}[${parent.index}]`;
      if (path.length > longest && error.startsWith(path) && /^[.[: ]/.test(error.slice(path.length))) [longest, found] = [path.length, line];
      if (token === '{' || token === '[') open.push({ path, index: token === '[' ? 0 : undefined });
    }
  }
  return found;
}

/** A text area over a copy of its text, which gives it its height and marks the lines that have errors. @param {string} text */
function textField(text) {
  const [copy, errors] = [h('div.copy', { 'aria-hidden': 'true' }), h('div.errors', { role: 'alert' })];
  const input = /** @type {HTMLTextAreaElement} */ (h('textarea', { spellcheck: 'false', autocapitalize: 'off', autocomplete: 'off', oninput: () => mark([]) }));
  // As a property: content would have its invisible characters escaped, and be saved that way.
  input.value = text;
  const mark = (/** @type {number[]} */ marked) => patch(copy, input.value.split('\n').map((line, at) => h(marked.includes(at) ? 'div.marked' : 'div', {}, line || ' ')));
  mark([]);
  return {
    input,
    element: [h('div.json', {}, copy, input), errors],
    /** @param {string[]} messages @param {number[]} lines */
    show(messages, lines) {
      input.setAttribute('aria-invalid', String(messages.length > 0));
      patch(errors, messages.map((message) => h('p', {}, message)));
      mark(lines);
    },
  };
}

/** The JSON of the settings or of a sink. The `transform.body` of a sink moves to a field of its own. @param {any} value */
function jsonField(value) {
  const { body, ...others } = value.transform ?? {};
  // A text area would drop carriage returns.
  const hasTemplate = typeof body === 'string' && !body.includes('\r');
  const rest = hasTemplate ? { ...value, transform: Object.keys(others).length > 0 ? others : undefined } : value;
  return { ...textField(pretty(Object.fromEntries(Object.entries(rest).filter(([, own]) => own !== undefined)))), template: hasTemplate ? textField(body) : null };
}

/** Returns a key that valid JSON has twice in one object. Parsing keeps only its last value. @param {string} text */
function repeatedKey(text) {
  const keysOf = (/** @type {string} */ json) => [...json.matchAll(/("(?:[^"\\]|\\.)*")(\s*:)?/g)].flatMap(([, quoted, colon]) => (colon ? JSON.parse(quoted) : []));
  const [written, kept] = [text, JSON.stringify(JSON.parse(text))].map((json) => Map.groupBy(keysOf(json), String));
  return [...written].find(([key, uses]) => uses.length !== kept.get(key)?.length)?.[0];
}

/** Returns a field's object. If it has none, shows why and returns null. @param {ReturnType<typeof textField>} field @param {boolean} isSettings */
function objectIn({ input, show }, isSettings) {
  try {
    const value = parseExact(input.value);
    if (!input.value.trimStart().startsWith('{')) throw new TypeError('Expected a JSON object');
    if (isSettings && 'sinks' in value) throw new TypeError('Write each sink in its own field below');
    const repeated = repeatedKey(input.value);
    if (repeated !== undefined) throw new TypeError(`${repeated}: is written twice`);
    show([], []);
    return value;
  } catch (error) {
    const { message } = /** @type {Error} */ (error);
    show([message], [Number(/line (\d+)/.exec(message)?.[1]) - 1]);
    return null;
  }
}

/** @param {Definition} definition @param {() => void} changed @param {() => void} preview */
export function editor({ sinks, ...settings }, changed, preview) {
  /** The settings, then each sink. */
  const fields = [settings, ...sinks].map(jsonField);
  const element = h('div.stack', { oninput: changed });
  const focusError = () => fields.flatMap((field) => [field, field.template ?? field]).find(({ input }) => input.getAttribute('aria-invalid') === 'true')?.input.focus();
  /** @param {number} at @param {number} removed @param {object[]} added */
  const splice = (at, removed, ...added) => {
    fields.splice(at, removed, ...added.map(jsonField));
    // The errors name sinks by position.
    for (const field of fields) field.show([], []);
    render();
    fields[Math.min(at, fields.length - 1)].input.focus();
    changed();
  };
  /** @param {ReturnType<typeof jsonField>} field @param {string} label */
  const template = (field, label) => {
    const toggle = () => {
      field.template = field.template ? null : textField(NEW_TEMPLATE);
      render();
      (field.template ?? field).input.focus();
      changed();
    };
    /** @param {string} text @param {string} name @param {() => void} onclick */
    const button = (text, name, onclick) => h('button', { type: 'button', 'aria-label': `${name} ${label}`, onclick }, text);
    field.template?.input.setAttribute('aria-label', `Template of ${label}`);
    return h('div.template', {}, h('div.caption', {}, field.template && `${label}.transform.body`, h('div.actions', {}, field.template
      ? [button('Preview', 'Preview', preview), button('Remove', 'Remove the template of', toggle)] : button('Add a template', 'Add a template to', toggle))), field.template?.element);
  };
  const render = () => element.replaceChildren(...fields.map((field, at) => {
    const label = at === 0 ? 'Source' : `sinks[${at - 1}]`;
    field.input.setAttribute('aria-label', label);
    return h('div', {}, h('div.caption', {}, label,
      at > 0 && h('button', { type: 'button', 'aria-label': `Remove ${label}`, onclick: () => splice(at, 1) }, 'Remove')), field.element, at > 0 && template(field, label));
  }), h('div', {}, h('button', { type: 'button', onclick: () => splice(fields.length, 0, NEW_SINK) }, 'Add a sink')));
  render();
  return {
    element,
    /** Returns the source, or null if a field is not valid JSON. @returns {Definition | null} */
    read() {
      const values = fields.map((field, at) => {
        const value = objectIn(field, at === 0);
        field.template?.show([], []);
        return value && field.template ? { ...value, transform: { ...value.transform, body: field.template.input.value } } : value;
      });
      focusError();
      return values.includes(null) ? null : { ...values[0], sinks: values.slice(1) };
    },
    /** Shows the errors of a rejected source in their fields. Returns false for any other error. @param {unknown} error */
    showErrors(error) {
      if (!(error instanceof ApiError && ['invalid_source', 'retry_exceeds_claim_expiry'].includes(error.body.error))) return false;
      const all = error.message.split(NEXT_ERROR);
      fields.forEach(({ input, show, template }, at) => {
        const ofField = all.filter((message) => Number(/^sinks\[(\d+)\]/.exec(message)?.[1] ?? -1) === at - 1);
        const ofTemplate = ofField.filter((message) => template && message.startsWith(`sinks[${at - 1}].transform.body`));
        template?.show(ofTemplate, ofTemplate.map((message) => Number(/line (\d+)/.exec(message)?.[1]) - 1));
        const own = ofField.filter((message) => !ofTemplate.includes(message));
        show(own, own.map((message) => lineOf(input.value, at === 0 ? '' : `sinks[${at - 1}]`, message)));
      });
      focusError();
      return true;
    },
  };
}
