// Line charts of the last hour, and bar charts of a day or a week. The SVG stretches to its card; the labels are HTML, so they keep their size.

import { h, patch } from './dom.js';
import { duration, number } from './format.js';
import { clock } from './zone.js';

/** A node that started recently has less than an hour to show. */
const [MIN_SPAN_MS, MAX_SPAN_MS] = [60_000, 3_600_000];

/** In percent. One refusal among a million hooks stays visible. */
const MIN_HEIGHT = 2;

/** The horizontal position of the pointer, from 0 to 1, by the title of the chart under it. It outlives a refresh. @type {Map<string, number>} */
const pointers = new Map();

/** Rounds up to 1, 2 or 5 times a power of ten. @param {number} value */
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 5].find((step) => step * power >= value) ?? 10);
}

/**
 * @param {string} title @param {Api.TrafficInterval[]} intervals @param {(value: number | null | undefined) => string} format
 * @param {[(interval: Api.TrafficInterval) => number | null, string][]} series the value and the label of each line
 * @param {string} style the card's class
 */
export function chart(title, intervals, format, series, style = 'plain') {
  const last = intervals.at(-1);
  const now = last?.to ?? 0;
  const span = Math.min(MAX_SPAN_MS, Math.max(1, Math.ceil((now - (intervals[0]?.from ?? now)) / MIN_SPAN_MS)) * MIN_SPAN_MS);
  const top = ceiling(Math.max(1, ...intervals.flatMap((interval) => series.map(([valueOf]) => valueOf(interval) ?? 0))));
  const lines = () => series.map(([valueOf], index) => {
    /** Runs of consecutive intervals that have a value. @type {string[][]} */
    const runs = [];
    intervals.forEach((interval, position) => {
      const value = valueOf(interval);
      if (value === null) return;
      const point = (/** @type {number} */ at) => `${Math.max(0, 100 - (100 * (now - at)) / span).toFixed(2)},${(100 - (100 * value) / top).toFixed(2)}`;
      if (position === 0 || valueOf(intervals[position - 1]) === null) runs.push([point(interval.from)]);
      runs[runs.length - 1].push(point(interval.to));
    });
    const area = runs.map((run) => `M${run[0].split(',')[0]},100L${run.join('L')}V100Z`);
    return [index === 0 && h('path.area', { d: area.join('') }),
      h(`path.line.series-${index}`, { d: runs.map((run) => `M${run.join('L')}`).join('') })];
  });
  /** The values and the marker of the interval under the pointer, or else the values of the last one. */
  const content = () => {
    const x = pointers.get(title);
    const pointed = x === undefined ? undefined : intervals.find(({ to }) => to >= now - span * (1 - x));
    const shown = pointed ?? last;
    return [h('h2', {}, title, pointed && h('time.muted', {}, clock(new Date(pointed.to)))),
      h('p.figure.values', {}, series.map(([valueOf, label], index) => h('span', {}, format(shown && valueOf(shown)), h(`small.series-${index}`, {}, label)))),
      h('div.axis', {}, format(top)),
      h('svg.chart', { viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', 'aria-label': `${title} over the last ${duration(span)}`, onpointermove: point, onpointerleave: point },
        h('path.grid', { d: 'M0,0H100M0,50H100M0,100H100' }), lines(), h('path.marker', { d: pointed ? `M${Math.max(0, 100 - (100 * (now - pointed.to)) / span)},0V100` : '' })),
      h('div.axis', {}, h('span', {}, `${duration(span)} ago`), h('span', {}, 'now'))];
  };
  const point = follow(title, content);
  return h(`section.card.${style}`, {}, content());
}

/**
 * Stacks the counts of each hour. The figures are those of the hour under the pointer, or else the totals.
 * @param {string} title @param {Api.TrafficHour[]} hours @param {[Counted, string][]} series the field and the label of each part of a bar
 * @param {string} style the card's class
 */
export function bars(title, hours, series, style = 'plain') {
  const sum = (/** @type {number[]} */ values) => values.reduce((a, b) => a + b, 0);
  const top = ceiling(Math.max(1, ...hours.map((hour) => sum(series.map(([name]) => hour[name])))));
  const heights = hours.map((hour) => series.map(([name]) => hour[name] && Math.max(MIN_HEIGHT, (100 * hour[name]) / top)));
  const parts = series.map((_, index) => heights.map((own, at) => (own[index] ? `M${at + 0.1},${100 - sum(own.slice(0, index))}v${-own[index]}h0.8v${own[index]}Z` : '')).join(''));
  const columns = (/** @type {(hour: Api.TrafficHour) => boolean} */ isShaded) => hours.map((hour, at) => (isShaded(hour) ? `M${at},0h1V100h-1Z` : '')).join('');
  const minute = (/** @type {number} */ at) => clock(new Date(at)).slice(0, -3);
  const period = hours.length > 24 ? `last ${hours.length / 24} days` : `last ${hours.length} hours`;
  const content = () => {
    const pointed = hours[Math.floor((pointers.get(title) ?? NaN) * hours.length)];
    const shown = pointed ? [pointed] : hours;
    return [h('h2', {}, title, pointed ? h('time.muted', {}, `${minute(pointed.from)} to ${minute(pointed.to).slice(-5)}`) : h('span.muted', {}, `${period}, by hour`),
      shown.some((hour) => hour.partial) && h('span.badge.plain', {}, 'partial')),
    h('p.figure.totals', {}, series.map(([name, label], index) => h('span', {}, number(sum(shown.map((hour) => hour[name]))), h(`small.series-${index}`, {}, label)))),
    h('div.axis', {}, number(top)),
    h('svg.chart', { viewBox: `0 0 ${hours.length} 100`, preserveAspectRatio: 'none', role: 'img', 'aria-label': `${title} per hour over the ${period}`, onpointermove: point, onpointerleave: point },
      h('path.shade', { d: columns((hour) => hour.partial) }), h('path.area', { d: columns((hour) => hour === pointed) }),
      h('path.grid', { d: [0, 50, 100].map((y) => `M0,${y}H${hours.length}`).join('') }), parts.map((d, index) => h(`path.bar.series-${index}`, { d }))),
    h('div.axis.thirds', {}, [0, hours.length / 2].map((at) => h('span', {}, minute(hours[at].from))), h('span', {}, 'now'))];
  };
  const point = follow(title, content);
  return h(`section.card.${style}`, {}, content());
}

/**
 * Returns the handler that redraws a chart as the pointer moves.
 * @param {string} title @param {() => Child} content @returns {(event: PointerEvent & {currentTarget: Element}) => void}
 */
function follow(title, content) {
  return ({ type, clientX, currentTarget }) => {
    const { left, width } = currentTarget.getBoundingClientRect();
    pointers.clear();
    if (type === 'pointermove') pointers.set(title, (clientX - left) / width);
    patch(/** @type {Element} */ (currentTarget.parentElement), content());
  };
}

// A chart that leaves the page gets no `pointerleave`.
addEventListener('hashchange', () => pointers.clear());
