// The page Traffic, in Chromium against real nodes.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { ZONE, open, startNode, startWorker, stopAll, until } from './harness.js';

const HOSTILE = '<img src=x onerror=alert(1)>&a=b';

after(stopAll);
const worker = await startWorker();
worker.failures['/broken'] = [422, 'no'];

const source = (path) => ({ event_type: { json: 'type' }, sinks: [worker.sink(path, { name: 'worker', permanent_statuses: [422] })] });
const start = () => startNode({ history: true, sources: { shop: source('/shop'), billing: source('/broken') } });
const settled = (node, hooks) => until(async () => {
  const { total } = await node.api('/v1/history/traffic');
  return total.count === hooks && total.waiting === 0;
});

const node = await start();
const sent = { shop: ['invoice.paid', 'invoice.paid', 'invoice.paid', HOSTILE, undefined], billing: ['invoice.paid', 'refund', 'refund'] };
for (const [name, types] of Object.entries(sent)) for (const type of types) await node.send(name, JSON.stringify({ type }));
await settled(node, 8);

const cells = (page) => page.locator('.groups tbody tr').evaluateAll((rows) => rows.map((row) => [...row.cells].map((cell) => cell.textContent)));
const addressOf = (page) => Object.fromEntries(new URLSearchParams(page.url().split('?')[1]));
/** Checks that the search is open, and lists this many hooks. */
async function listsHooks(page, hooks) {
  await page.locator('.recent tbody tr').first().waitFor();
  assert.equal(await page.locator('.recent tbody tr').count(), hooks);
}

test('the charts and the table have the numbers of the API, and markup in a type stays text', async (t) => {
  const { page, see, click, go, inspect } = await open(t, node, '');
  await go('Traffic');
  await see('The range begins before the history');
  assert.equal(await page.locator('.totals').first().textContent(), '5first try0retried0waiting3undelivered0other');

  const { rows } = await node.api('/v1/history/traffic?by=type');
  const shown = await cells(page);
  const counts = (row) => [row.event_type ?? 'No type', row.count, row.first_try, row.retried, row.waiting, row.undelivered, row.other].map(String);
  assert.deepEqual(shown.map((row) => row.slice(0, 7)), rows.map(counts));
  assert.ok(shown.some(([type]) => type === HOSTILE));
  await inspect('traffic');

  await page.getByLabel('Order of the rows').selectOption('Most undelivered');
  assert.deepEqual((await cells(page)).slice(0, 2).map(([type]) => type), ['refund', 'invoice.paid']);
  await click('Source');
  await until(async () => String((await cells(page)).map((row) => row.slice(0, 2))) === 'shop,5,billing,3');
});

test('the latencies are those of the API, and each day has a bar at its own time', async (t) => {
  const real = await node.api('/v1/history/traffic?since=7d');
  const DAY_MS = 86_400_000;
  const figures = { ...real.total, handler_p50_ms: 41, handler_p95_ms: 380, delay_p95_ms: 2100 };
  const day = (nth) => ({ ...figures, since: real.since + nth * DAY_MS, until: real.since + (nth + 1) * DAY_MS - 1, event_type: `day ${nth}` });
  const { page, see, click } = await open(t, node, 'traffic?since=24h');
  await see('by hour');
  await page.route('**/v1/history/traffic?*', (route) => route.fulfill({ json: { ...real, total: figures, rows: [day(0), day(3)] } }));
  await click('Week');
  await see('by day');

  assert.equal(await page.locator('.totals').last().textContent(), '41 msp50380 msp95');
  assert.deepEqual((await cells(page))[0].slice(7), ['41 ms', '380 ms', '2.1 s']);
  const lefts = [...(await page.locator('.bar.series-0').getAttribute('d')).matchAll(/M([\d.]+)/g)].map(([, left]) => Math.floor((7 * left) / 100));
  assert.deepEqual(lefts, [0, 3]);
});

test('a click on a row or on a bar opens the hooks that it has counted', async (t) => {
  const { page, filter } = await open(t, node, 'traffic');
  await page.getByRole('link', { name: HOSTILE }).click();
  await listsHooks(page, 1);
  assert.equal(addressOf(page).event_type, HOSTILE);

  await page.goBack();
  await filter({ Outcome: 'dead' });
  await page.locator('.groups tr', { hasText: 'refund' }).locator('td').nth(1).click();
  await listsHooks(page, 2);

  await page.goBack();
  const day = (await node.api(`/v1/history/traffic?outcome=dead&by=day&time_zone=${encodeURIComponent(ZONE)}`)).rows.at(-1);
  const plot = page.locator('.plot').first();
  await plot.click({ position: { x: (await plot.boundingBox()).width - 1, y: 100 } });
  await listsHooks(page, day.count);
  assert.deepEqual([addressOf(page).since, addressOf(page).outcome], [String(day.since), 'dead']);
});

test('the keyboard chooses a bar and opens it', async (t) => {
  const { page, see } = await open(t, node, 'traffic?since=24h');
  await see('by hour');
  await page.getByRole('button', { name: 'Month' }).focus();
  for (const key of ['Tab', 'ArrowLeft']) await page.keyboard.press(key);
  assert.match(await page.locator('.progress h2').textContent(), /\d\d:00 to \d\d:\d\d/);

  await page.keyboard.press('Enter');
  const hour = (await node.api('/v1/history/traffic?by=hour')).rows.at(-1);
  await listsHooks(page, hour.count);
  assert.equal(addressOf(page).since, String(hour.since));
});

test('a finger first chooses a bar, and opens it with a second tap', async (t) => {
  const { page, see } = await open(t, node, 'traffic?since=24h');
  await see('by hour');
  const plot = page.locator('.progress .plot');
  const { x, width } = await plot.boundingBox();
  const tap = async () => {
    await plot.dispatchEvent('pointerdown', { pointerType: 'touch', clientX: x + width - 1 });
    await plot.dispatchEvent('click');
  };

  await tap();
  assert.match(await page.locator('.progress h2').textContent(), /\d\d:00 to \d\d:\d\d/);
  assert.match(page.url(), /#\/traffic/);
  await tap();
  await listsHooks(page, (await node.api('/v1/history/traffic?by=hour')).rows.at(-1).count);
});

test('no hooks, an empty range and more than 1,000 types are each explained', async (t) => {
  const own = await start();
  const { page, see, click, filter, inspect } = await open(t, own, 'traffic');
  await see(/^No hooks$/);
  await inspect('traffic-empty');
  await filter({ Since: '2999-01-01' });
  await see('the range is empty');

  const types = Array.from({ length: 1002 }, (_, nth) => `${'customer.subscription.'.repeat(1 + (nth % 4))}${nth}`);
  while (types.length > 0) await Promise.all(types.splice(0, 50).map((type) => own.send('shop', JSON.stringify({ type }))));
  await settled(own, 1002);
  await click('Week');
  await see('All other types');
  await inspect('traffic-many');
  await click('Show all 1,001 rows');
  assert.equal(await page.locator('.groups tbody tr').count(), 1001);
});
