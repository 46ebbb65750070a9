// The list that dead letters and quarantined hooks share: grouped by reason, with a selection and bulk actions.

import { action, keepingTabOpen } from './actions.js';
import { h } from './dom.js';
import { count, number, prose } from './format.js';
import { rowSelection } from './selection.js';
import { eventLink, failure, region, table } from './widgets.js';

/** Rows that are loaded, and rows of a group that are shown before "Show all". */
export const LOADED = 1000;
const PREVIEW = 5;

/** Limits a job to the rows that were shown. @param {number[]} times */
export const rangeOf = (times) => ({ since: Math.min(...times), until: Math.max(...times) });

/**
 * An action on each selected row. `each` returns the outcome, and the report counts the outcomes. Only `success` is one.
 * If every row is selected, `asJob` may start one job instead, which does not need the tab.
 * @template Row
 * @typedef {{label: string, effect: Child, style?: 'primary' | 'danger', success: string, each: (row: Row) => Promise<string>,
 *   asJob?: (rows: Row[]) => Promise<import('./actions.js').Result> | false}} Bulk
 */

/** @param {Map<string, number>} outcomes @param {string} success @returns {import('./actions.js').Result} */
function summary(outcomes, success) {
  const report = [...outcomes].map(([outcome, n]) => `${number(n)} ${outcome}`).join(', ');
  if (!outcomes.has(success)) return ['warn', `Nothing was ${success}`, report];
  return [outcomes.size === 1 ? 'good' : 'warn', report];
}

/**
 * @template {Stuck} Row
 * @param {Page} page
 * @param {object} options
 * @param {string} options.noun
 * @param {() => Promise<{rows: Row[], more: boolean}>} options.load
 * @param {(row: Row) => string} options.key identifies a row that has an id
 * @param {(row: Row) => string} options.reason
 * @param {(row: Row) => string | null} [options.response] the worker's response, which a group shows once if its rows share it
 * @param {[Child, (row: Row) => Child][]} options.columns
 * @param {(Bulk<Row> | ((rows: Row[]) => import('./actions.js').Action))[]} options.bulk a function builds one action for all selected rows
 * @param {(rows: Row[]) => import('./actions.js').Action[]} options.all builds the actions while no row is selected
 * @param {() => Child} options.nothing replaces an empty list
 */
export function triage(page, { noun, load, key, reason, response, columns, bulk, all, nothing }) {
  /** @type {{rows: Row[], more: boolean}} */
  let loaded = { rows: [], more: false };
  const expanded = (page.kept.expanded ??= new Set());
  /** @type {{done: number, total: number, isStopped: boolean} | null} */
  let progress = null;
  const view = region(page, async () => {
    loaded = await load();
    return content();
  });
  const draw = () => view.redraw(content());
  // An unreadable row has no id, and a request without one would select every row.
  const selected = rowSelection(page, (/** @type {Row} */ row) => (row.id ? key(row) : null), draw);
  const { checkbox } = selected;

  /** Stops at the first error, which leaves the remaining rows selected. @param {Row[]} rows @param {Bulk<Row>} bulk @returns {Promise<import('./actions.js').Result>} */
  async function run(rows, { each, success, style }) {
    /** @type {Map<string, number>} */
    const outcomes = new Map();
    const own = (progress = { done: 0, total: rows.length, isStopped: false });
    try {
      for (const row of rows) {
        // Only this view has the button Stop, and a dangerous action must not run without it.
        if (own.isStopped || (style === 'danger' && page.signal.aborted)) break;
        draw();
        const outcome = await each(row);
        outcomes.set(outcome, (outcomes.get(outcome) ?? 0) + 1);
        selected.remove(row);
        own.done++;
      }
    } finally {
      progress = null;
    }
    if (own.done < own.total) outcomes.set('not started', own.total - own.done);
    return summary(outcomes, success);
  }

  function toolbar() {
    const rows = loaded.rows.filter(selected.has).reverse();
    const own = progress;
    if (own) {
      return h('div.toolbar', {}, h('progress', { max: own.total, value: own.done, 'aria-label': 'Progress' }),
        `${number(own.done)} of ${number(own.total)}. Keep this tab open.`, h('div.actions', {}, h('button', { onclick: () => (own.isStopped = true) }, 'Stop')));
    }
    const isEveryRow = rows.length === loaded.rows.length && !loaded.more;
    const total = `${loaded.more ? 'the newest ' : ''}${count(loaded.rows.length, noun)}`;
    return h('div.toolbar', {}, h('label', {}, checkbox(loaded.rows, 'Select all'), rows.length > 0 ? `${number(rows.length)} of ${total} selected` : total),
      h('div.actions', {}, rows.length === 0 ? all(loaded.rows).map(action) : bulk.map((own) => action(typeof own === 'function' ? own(rows) : {
        label: own.label, style: own.style, target: 'selected', question: [`${own.label} ${count(rows.length, noun)}?`, own.effect],
        run: () => (isEveryRow && own.asJob?.(rows)) || keepingTabOpen(() => run(rows, own)), after: view.refresh,
      }))));
  }

  /** @param {[string, Row[]]} group */
  function section([title, rows]) {
    const isOpen = expanded.has(title);
    const onclick = () => {
      expanded[isOpen ? 'delete' : 'add'](title);
      draw();
    };
    // Newer rows must not hide a row that the user has picked.
    const isPartlySelected = !rows.every(selected.has);
    const preview = rows.filter((row, at) => at < PREVIEW || (isPartlySelected && selected.has(row)));
    const responses = new Set(rows.map((row) => response?.(row) ?? null));
    /** @type {typeof columns} */
    const differing = responses.size > 1 ? [['Response', (row) => failure(null, response?.(row) ?? null)]] : [];
    return h('section.card.group.events', {},
      h('h2', {}, checkbox(rows, `Select all: ${title}`), h('span.wrap', {}, prose(title)), h('span.badge.plain', {}, number(rows.length))),
      responses.size === 1 && failure(null, [...responses][0]),
      table(isOpen ? rows : preview, [['Event', (row) => h('span.pick', {}, h('label', {}, checkbox([row], `Select ${row.id}`)), eventLink(row))], ...columns, ...differing]),
      rows.length > PREVIEW && h('button.more', { onclick, 'aria-expanded': String(isOpen) }, isOpen ? 'Show fewer' : `Show all ${number(rows.length)}`));
  }

  /** @returns {Child} */
  function content() {
    if (loaded.rows.length === 0) return nothing();
    return [toolbar(), [...Map.groupBy(loaded.rows, reason)].sort(([, a], [, b]) => b.length - a.length).map(section)];
  }
  return view;
}
