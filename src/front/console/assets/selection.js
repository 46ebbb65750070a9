// The rows of a list that the user has selected. They stay selected through a refresh, and when the user returns with Back.

import { h } from './dom.js';

/**
 * @template Row @param {Page} page
 * @param {(row: Row) => string | null} keyOf identifies a row, or returns null if it cannot be selected
 * @param {() => void} draw called after the user has changed the selection
 */
export function rowSelection({ kept }, keyOf, draw) {
  /** Each row as it was when the user selected it. @type {Map<string | null, Row>} */
  const selected = (kept.selected ??= new Map());
  const has = (/** @type {Row} */ row) => selected.has(keyOf(row));
  return {
    has,
    rows: () => [...selected.values()],
    remove: (/** @type {Row} */ row) => selected.delete(keyOf(row)),
    clear: () => selected.clear(),

    /** Returns a checkbox that selects all of these rows. @param {Row[]} rows @param {string} label */
    checkbox(rows, label) {
      const selectable = rows.filter((row) => keyOf(row) !== null);
      const checked = selectable.length > 0 && selectable.every(has);
      const onchange = () => {
        for (const row of selectable) {
          if (checked) selected.delete(keyOf(row));
          else selected.set(keyOf(row), row);
        }
        draw();
      };
      return h('input', { type: 'checkbox', checked, onchange, disabled: selectable.length === 0, 'aria-label': label });
    },
  };
}
