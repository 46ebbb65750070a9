// A line chart of the samples. The SVG stretches to its card; the labels are HTML, so they keep their size.

import { h } from './dom.js';
import { duration } from './format.js';
import { SAMPLE_MS, samples } from './samples.js';
import { card } from './widgets.js';

const MIN_SPAN_MS = 30_000;

/** Rounds up to 1, 2 or 5 times a power of ten. @param {number} value */
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 5].find((step) => step * power >= value) ?? 10);
}

/**
 * @param {string} title @param {(value: number | null | undefined) => string} format
 * @param {['rate' | 'p50' | 'p99' | 'backlog', string][]} series the key and the label of each line
 */
export function chart(title, format, series) {
  // The first sample has no rate, and those before the sign-in have no values.
  const points = samples.points.slice(Math.max(0, samples.points.findIndex(({ rate }) => rate !== null)));
  const last = points.at(-1);
  const now = last?.at ?? 0;
  const span = Math.max(MIN_SPAN_MS, now - (points[0]?.at ?? now));
  const top = ceiling(Math.max(1, ...points.flatMap((point) => series.map(([key]) => point[key] ?? 0))));
  const lines = series.map(([key], index) => {
    /** Runs of consecutive points. @type {string[][]} */
    const runs = [];
    points.forEach(({ at, [key]: value }, position) => {
      const before = points[position - 1];
      if (value === null) return;
      if (!before || before[key] === null || at - before.at > 5 * SAMPLE_MS) runs.push([]);
      runs[runs.length - 1].push(`${(100 - (100 * (now - at)) / span).toFixed(2)},${(100 - (100 * value) / top).toFixed(2)}`);
    });
    const area = runs.map((run) => `M${run[0].split(',')[0]},100L${run.join('L')}V100Z`);
    return [index === 0 && h('path.area', { d: area.join('') }),
      h(`path.line.series-${index}`, { d: runs.map((run) => `M${run.join('L')}h0`).join('') })];
  });
  const values = series.map(([key, label], index) => h('span', {}, format(last?.[key]), h(`small.series-${index}`, {}, label)));
  return card(title, h('p.figure.values', {}, values),
    h('div.axis', {}, format(top)),
    h('svg.chart', { viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', 'aria-label': `${title} over the last ${duration(span)}` },
      h('path.grid', { d: 'M0,0H100M0,50H100M0,100H100' }), lines),
    h('div.axis', {}, h('span', {}, `${duration(Math.round(span / 1000) * 1000)} ago`), h('span', {}, 'now')));
}
