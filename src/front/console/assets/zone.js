// The browser's time zone, in which the console shows and reads every time.
//
// An address holds Unix milliseconds, so that it selects the same hooks in every zone.

export const ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;
/** The fields that hold a time. */
const BOUNDS = ['since', 'until', 'from', 'to'];
/** A date, a time of day, or both, without a zone. */
const LOCAL = /^(\d{4}-\d\d-\d\d)?(?:(?:^|[ T])(\d\d?):(\d\d)(?::(\d\d))?)?$/;
/** An RFC 3339 time that is not a part of a key, a URL or an option. */
const RFC_3339 = /(?<![\w/=-]|--\w+ )\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:\d\d)(?![\w/])/g;

const day = (/** @type {Date} */ date) => date.toLocaleDateString('sv');
const timeOfDay = (/** @type {Date} */ date) => date.toLocaleTimeString('en-GB');

/** Returns the current offset, such as `UTC+9`. */
export const offset = () => new Intl.DateTimeFormat('en', { timeZoneName: 'shortOffset' }).format().replace(/.*GMT(\+0$)?/, 'UTC');

/** Formats the time of day, with the date unless it is today. @param {Date} date */
export const clock = (date) => (day(date) === day(new Date()) ? timeOfDay(date) : `${day(date)} ${timeOfDay(date)}`);

/** Converts the times within a text. @param {string} text */
export const inZone = (text) => text.replace(RFC_3339, (at) => (Number.isNaN(Date.parse(at)) ? at : clock(new Date(at))));

/** Returns the date of the day before. @param {Date} date */
const dayBefore = (date) => day(new Date(date.getFullYear(), date.getMonth(), date.getDate() - 1));

/** The ranges that a filter offers: a label, `since` and `until`. @returns {[string, string, string?][]} */
export const presets = (now = new Date()) => [
  ['Last hour', '1h'], ['Today', day(now)], ['Yesterday', dayBefore(now), dayBefore(now)], ['Last 24 hours', '24h'], ['Last 7 days', '7d']];

/**
 * Converts the local times of a filter. A time of day means its last occurrence: for `until` before now, and for `since`
 * also before `until`, so that a range can span midnight.
 * @param {Record<string, string>} filter
 */
export function toInstants(filter, now = Date.now()) {
  const until = toInstant('until', filter.until ?? '', now);
  const end = /^\d{13}$/.test(until) ? Math.min(Number(until), now) : now;
  return Object.fromEntries(Object.entries(filter).map(([name, text]) => [name, toInstant(name, text, name === 'since' ? end : now)]));
}

/**
 * Converts a local time in a field to Unix milliseconds. `until` means the end of its day, minute or second. The node
 * reads or rejects any other text.
 * @param {string} name @param {string} text @param {number} latest the latest instant that a time of day can mean
 */
export function toInstant(name, text, latest = Date.now()) {
  const match = text && BOUNDS.includes(name) && LOCAL.exec(text);
  if (!match) return text;
  const last = new Date(latest);
  const isLater = `${match[2]?.padStart(2, '0')}:${match[3]}:${match[4] ?? '00'}` > timeOfDay(last);
  const [isEnd, date] = [name === 'until', match[1] ?? (isLater ? dayBefore(last) : day(last))];
  const parts = (isEnd ? ['23', '59', '59'] : ['0', '0', '0']).map((otherwise, at) => (match[at + 2] ?? otherwise).padStart(2, '0'));
  const parsed = new Date(`${date}T${parts.join(':')}.${isEnd ? '999' : '000'}`);
  // A browser would read 30 February as a day of March.
  return day(parsed) === date ? String(parsed.getTime()) : text;
}

/** The reverse of `toInstant`. @param {string} name @param {unknown} value */
export function toLocal(name, value) {
  const text = typeof value === 'object' && !Array.isArray(value) ? JSON.stringify(value) : String(value ?? '');
  if (!BOUNDS.includes(name) || !/^\d{13}$/.test(text)) return text;
  const date = new Date(Number(text));
  const local = `${day(date)} ${timeOfDay(date)}`;
  // When daylight saving time ends, an hour occurs twice, and a local time means the first.
  if (Math.abs(Number(toInstant(name, local)) - date.getTime()) >= 1000) return date.toISOString();
  return toInstant(name, day(date)) === text ? day(date) : local;
}

/** Formats the fields of a filter. @param {Record<string, unknown>} filter */
export const described = (filter) => Object.entries(filter).map(([name, value]) => `${name.replace(/_id$/, '').replaceAll('_', ' ')} ${toShort(name, value)}`).join(', ');

/** Like `toLocal`, without today's date before a time. @param {string} name @param {unknown} value */
export const toShort = (name, value) => (BOUNDS.includes(name) ? toLocal(name, value).replace(`${day(new Date())} `, '') : toLocal(name, value));
