// Destinations and the search of sources, in Chromium against a real node.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { open, startNode, startWorker, stopAll, until } from './harness.js';

after(stopAll);
const worker = await startWorker();
const node = await startNode({
  source_store: { type: 'persistent' },
  destinations: { app: worker.sink('/app') },
  sources: { own: { sinks: [worker.sink('/own')] } },
});
for (const tenant of ['acme', 'globex']) {
  const body = JSON.stringify({ name: 'orders', sinks: [{ destination: 'app' }] });
  assert.ok((await fetch(`${node.url}/v1/tenants/${tenant}/sources`, { method: 'POST', body })).ok);
}

const listed = (page) => page.locator('section.source h2 a').allTextContents();

test('a destination shows its backlog, and is paused and resumed as a whole', async (t) => {
  const { page, see, inspect } = await open(t, node, 'sinks');
  const row = page.locator('.destinations tbody tr');
  await row.getByRole('button', { name: /^Pause/ }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Pause' }).click();
  await row.getByText('paused').waitFor();

  for (const tenant of ['acme', 'globex']) await node.send(`${tenant}.orders`, '{}');
  await row.locator('[data-label=Waiting]', { hasText: '2' }).waitFor();
  await inspect('destinations');
  await page.locator('.sinks').getByRole('button', { name: /^Resume/ }).first().click();
  await see('stays paused until you resume the destination app');

  await row.getByRole('button', { name: /^Resume/ }).click();
  await row.locator('[data-label=Waiting]', { hasText: '0' }).waitFor();
});

test('the sources are searched by a part of their id, and filtered by their destination', async (t) => {
  const { page, see, inspect } = await open(t, node, 'sinks');
  await page.locator('.destinations').getByRole('link', { name: 'app' }).click();
  await until(async () => String(await listed(page)) === 'acme.orders,globex.orders');

  const search = page.getByRole('searchbox', { name: 'Search sources' });
  await search.fill('GLOB');
  await search.press('Enter');
  await until(async () => String(await listed(page)) === 'globex.orders');
  await inspect('source-search');

  await search.fill('own');
  await search.press('Enter');
  await see('No sources match');
});
