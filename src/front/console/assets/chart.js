// Charts over time, with stacked bars or with lines. The SVG stretches to its card; the labels are HTML, so they keep their size.
//
// The pointer or the arrow keys choose a point, whose figures then replace the chart's summary.

import { h, patch } from './dom.js';
import { clock } from './zone.js';

/** In percent. One refusal among a million hooks stays visible, and so does a period that has just begun. */
const [MIN_HEIGHT, MIN_WIDTH] = [2, 0.4];
/** The part of its period that a bar leaves free on each side. */
const BAR_MARGIN = 0.1;
/** The distance from a point within which the pointer chooses it, in pixels. */
const REACH = 12;
const MINUTE_MS = 60_000;

/** The chart with a chosen point, and a time within that point. It outlives a refresh. @type {{title: string, at: number} | null} */
let choice = null;
/** A finger cannot hover, so its first tap on a point only shows the figures. */
let isFirstTap = false;

/** @param {number[]} values */
export const sum = (values) => values.reduce((a, b) => a + b, 0);

/** Rounds up to 1, 2 or 5 times a power of ten. @param {number} value */
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 5].find((step) => step * power >= value) ?? 10);
}

/** @param {number} at */
const minute = (at) => clock(new Date(at)).slice(0, -3);

/** Names a period in the browser's time zone. A complete day has only its date. @param {Period} period */
function periodName({ from, to }) {
  const [start, end] = [new Date(from), new Date(to)];
  if (to - from < MINUTE_MS) return clock(end);
  const isMidnight = (/** @type {Date} */ date) => date.getHours() + date.getMinutes() === 0;
  return isMidnight(start) && isMidnight(end) ? start.toLocaleDateString('sv') : `${minute(from)} to ${minute(to).slice(-5)}`;
}

/** Returns the left edge and the width of a period, in percent of the range. @param {Period} range @param {Period} period */
function extent(range, { from, to }) {
  const [left, right] = [from, to].map((at) => Math.min(100, Math.max(0, (100 * (at - range.from)) / (range.to - range.from))));
  return { left, width: right - left };
}

/** @param {number} left @param {number} bottom @param {number} width @param {number} height */
const rectangle = (left, bottom, width, height) => `M${left.toFixed(2)},${(100 - bottom).toFixed(2)}v${-height.toFixed(2)}h${width.toFixed(2)}v${height.toFixed(2)}Z`;

/** Fills the columns of some periods. @param {Period} range @param {Period[]} periods */
const columns = (range, periods) => periods.map((period) => extent(range, period)).map(({ left, width }) => rectangle(left, 0, width, 100)).join('');

/** @template {Period} Point @param {Chart<Point>} chart @param {number} top the value at the upper edge */
function bars({ range, points, series }, top) {
  const paths = series.map(() => '');
  for (const point of points) {
    const { left, width } = extent(range, point);
    let bottom = 0;
    series.forEach(([valueOf], index) => {
      const value = valueOf(point);
      if (!value) return;
      const height = Math.max(MIN_HEIGHT, (100 * value) / top);
      paths[index] += rectangle(left + BAR_MARGIN * width, bottom, Math.max(Math.min(MIN_WIDTH, 100 / points.length), (1 - 2 * BAR_MARGIN) * width), height);
      bottom += height;
    });
  }
  return paths.map((d, index) => h(`path.bar.series-${index}`, { d }));
}

/** A value holds for its period, and a line ends where no value follows. @template {Period} Point @param {Chart<Point>} chart @param {number} top */
const lines = ({ range, points, series }, top) => series.map(([valueOf], index) => {
  let [line, area, reachedAt] = ['', '', NaN];
  for (const point of points) {
    const value = valueOf(point);
    if (value === null) continue;
    const { left, width } = extent(range, point);
    const height = (100 * value) / top;
    line += `${point.from === reachedAt ? 'L' : 'M'}${left.toFixed(2)},${(100 - height).toFixed(2)}H${(left + width).toFixed(2)}`;
    area += rectangle(left, 0, width, height);
    reachedAt = point.to;
  }
  return [index === 0 && h('path.area', { d: area }), h(`path.line.series-${index}`, { d: line })];
});

/** Returns the point under the pointer, or else the nearest one within its reach. @template {Period} Point @param {Chart<Point>} chart @param {PointerEvent} event */
function pointAt({ range, points }, { clientX, currentTarget }) {
  const { left, width } = /** @type {Element} */ (currentTarget).getBoundingClientRect();
  const msPerPixel = (range.to - range.from) / width;
  const at = range.from + (clientX - left) * msPerPixel;
  const distance = (/** @type {Point} */ { from, to }) => Math.max(0, from - at, at - to + 1);
  return points.filter((point) => distance(point) <= REACH * msPerPixel).sort((a, b) => distance(a) - distance(b)).at(0);
}

/** Returns the position to which a key moves the choice, or undefined for another key. @param {string} key @param {number} at -1 without a choice @param {number} last */
const positionAfter = (key, at, last) => ({
  ArrowLeft: at < 0 ? last : Math.max(0, at - 1), ArrowRight: Math.min(last, at + 1), Home: 0, End: last,
})[key];

/** @template {Period} Point @param {Chart<Point>} spec */
export function chart(spec) {
  const { title, marks, range, points, series, format, summary, caption, shaded = [], link, style = 'plain' } = spec;
  const valuesOf = (/** @type {Point} */ point) => series.map(([valueOf]) => valueOf(point) ?? 0);
  const top = ceiling(Math.max(1, ...points.flatMap((point) => (marks === 'bars' ? sum(valuesOf(point)) : valuesOf(point)))));
  const chosenPoint = () => points.find(({ from, to }) => choice?.title === title && from <= choice.at && choice.at < to);

  /** @param {Point | undefined} point @param {Event} event */
  const choose = (point, { currentTarget }) => {
    if (point === chosenPoint()) return;
    choice = point ? { title, at: point.from } : null;
    patch(/** @type {Element} */ (/** @type {Element} */ (currentTarget).parentElement), content());
  };
  const follow = (/** @type {PointerEvent} */ event) => choose(pointAt(spec, event), event);
  const handlers = {
    onpointermove: follow,
    onpointerdown: (/** @type {PointerEvent} */ event) => {
      isFirstTap = event.pointerType === 'touch' && pointAt(spec, event) !== chosenPoint();
      follow(event);
    },
    onclick: (/** @type {MouseEvent} */ event) => {
      if (isFirstTap) event.preventDefault();
      isFirstTap = false;
    },
    // A finger leaves before its click.
    onpointerleave: (/** @type {PointerEvent} */ event) => (event.pointerType === 'mouse' ? choose(undefined, event) : undefined),
    onblur: (/** @type {FocusEvent} */ event) => choose(undefined, event),
    onkeydown: (/** @type {KeyboardEvent} */ event) => {
      const chosen = chosenPoint();
      const position = positionAfter(event.key, chosen ? points.indexOf(chosen) : -1, points.length - 1);
      if (position === undefined || event.altKey || event.metaKey) return;
      event.preventDefault();
      choose(points[position], event);
    },
  };

  /** @returns {Child} */
  function content() {
    const chosen = chosenPoint();
    const shown = chosen ?? summary;
    const isPartial = shaded.some(({ from, to }) => from < (chosen ?? range).to && (chosen ?? range).from < to);
    return [
      h('div', { 'aria-live': chosen ? 'polite' : 'off' },
        h('h2', {}, title, h('span.muted', {}, chosen ? periodName(chosen) : caption), isPartial && h('span.badge.plain', {}, 'partial')),
        h('p.figure.totals', {}, series.map(([valueOf, label], index) => h('span', {}, format(shown && valueOf(shown)), h(`small.series-${index}`, {}, label))))),
      h('div.axis', {}, format(top)),
      h('a.plot', { href: link && shown && link(shown), tabindex: 0, ...handlers },
        h('svg.chart', { viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', 'aria-label': `${title}. The arrow keys choose a time.` },
          h('path.shade', { d: columns(range, shaded) }), h('path.chosen', { d: columns(range, chosen ? [chosen] : []) }),
          h('path.grid', { d: 'M0,0H100M0,50H100M0,100H100' }), (marks === 'bars' ? bars : lines)(spec, top))),
      h('div.axis.thirds', {}, [range.from, (range.from + range.to) / 2, range.to].map((at) => h('span', {}, minute(at)))),
    ];
  }
  return h(`section.card.figure-over-time.${style}`, {}, content());
}

// A chart that leaves the page gets no `pointerleave`.
addEventListener('hashchange', () => {
  choice = null;
});
