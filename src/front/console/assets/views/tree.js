// The supervision tree, with each child's state and restarts.

import { get } from '../api.js';
import { h } from '../dom.js';
import { count, duration } from '../format.js';
import { badge, card, heading, region } from '../widgets.js';

/** @param {Api.TreeChild[]} children @param {string} parent @returns {Child} */
function branch(children, parent) {
  const own = children.filter((child) => child.parent === parent);
  return own.length > 0 && h('ul', {}, own.map(({ id, strategy, state, for_ms, restarts, last_failure }) => h('li', {},
    h('div.child', {},
      h('span.name', {}, h(strategy ? 'strong.mono' : 'span.mono', {}, id), h('span.muted', {}, strategy)),
      h(restarts ? 'span.badge.warn' : 'span.muted', {}, count(restarts, 'restart')),
      badge(state), h('span.muted.age', {}, duration(for_ms))),
    last_failure && h('samp', { title: 'Last failure' }, last_failure),
    branch(children, id))));
}

/** @param {Page} page */
export function tree(page) {
  const view = region(page, async () => card(null, h('div.tree', {}, h('strong.mono', {}, 'node'), branch((await get('v1/tree')).children, 'node'))), 2000);
  return [heading('Supervision tree', 'The actors of this node. A supervisor restarts a child that crashes.'), view.element];
}
