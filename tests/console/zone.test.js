// The conversion between the times in an address and those in a field.

import assert from 'node:assert/strict';
import { test } from 'node:test';

test('a time keeps its meaning in the hour that occurs twice', async () => {
  process.env.TZ = 'Europe/Berlin';
  const { toInstant, toLocal } = await import('./assets/zone.js');
  const [first, second] = ['2026-10-25T00:30:00.000Z', '2026-10-25T01:30:00.000Z'];
  assert.equal(toLocal('since', Date.parse(first)), '2026-10-25 02:30:00');
  assert.equal(toInstant('since', toLocal('since', Date.parse(second))), second);
});

test('the times of a sentence are converted, but not those of a key or an option', async () => {
  process.env.TZ = 'Europe/Berlin';
  const { inZone } = await import('./assets/zone.js');
  assert.equal(inZone('From 2020-01-01T23:30:00.123Z to 2020-07-01T12:00:00-04:00.'), 'From 2020-01-02 00:30:00 to 2020-07-01 18:00:00.');
  const kept = 'a/2020-01-01T23:30:00Z --from 2020-01-01T23:30:00Z 2020-13-01T23:30:00Z';
  assert.equal(inZone(kept), kept);
});

test('a time of day never means the future, and a range can span midnight', async () => {
  process.env.TZ = 'Europe/Berlin';
  const { toInstants, toLocal } = await import('./assets/zone.js');
  // The night before has only 23 hours.
  const now = new Date('2026-03-29T09:00:30').getTime();
  for (const [since, until, wanted] of [
    ['23:00', '', '03-28 23:00:00 to '],
    ['9:00', '09:00', '03-29 09:00:00 to 03-29 09:00:59'],
    ['23:00', '01:00', '03-28 23:00:00 to 03-29 01:00:59'],
    ['08:00', '10:00', '03-28 08:00:00 to 03-28 10:00:59'],
    ['23:00', '22:00', '03-27 23:00:00 to 03-28 22:00:59'],
    ['23:00', '2026-03-20 01:00', '03-19 23:00:00 to 03-20 01:00:59'],
    ['23:00', '2026-03-29', '03-28 23:00:00 to 03-29'],
  ]) {
    const range = Object.entries(toInstants({ since, until }, now)).map(([name, at]) => toLocal(name, at).slice('2026-'.length));
    assert.equal(range.join(' to '), wanted);
  }
});
