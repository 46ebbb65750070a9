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
