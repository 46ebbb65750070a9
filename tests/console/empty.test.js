// A list without rows reports whether there are none, the filters hide them, or they could not be read.

import assert from 'node:assert/strict';
import { mkdtemp, rename, writeFile } from 'node:fs/promises';
import { resolve } from 'node:path';
import { after, test } from 'node:test';
import { open, startNode, startWorker, stopAll, until } from './harness.js';

const [OPERATOR, SUPPORT] = ['token-of-the-operator', 'token-of-the-support'];

after(stopAll);
const worker = await startWorker();
const source = (name) => ({ dedupe: { header: 'x-id' }, sinks: [worker.sink(`/${name}`, { name })] });
const node = await startNode({
  admin: { tokens: [{ name: 'operator', token: OPERATOR, scopes: ['*'] }, { name: 'support', token: SUPPORT, scopes: ['hooks:read', 'sources:read'] }] },
  sources: { shop: source('orders'), mail: source('mail'), archived: { tenant: 'acme', sinks: [] } },
});
const id = await node.send('shop', '{}', { 'x-id': 'evt_shop' });
const title = ({ page }) => page.locator('.empty strong').textContent();

/** The address of each list with a filter that matches nothing, and its noun. */
const LISTS = [
  ['hooks?source_id=mail', 'hooks'], ['hooks/unfinished?source_id=mail', 'unfinished deliveries'], ['traffic?source_id=mail', 'hooks in this range'],
  ['dead-letters?source_id=mail', 'dead letters'], ['quarantine?source_id=mail', 'quarantined hooks'], ['sources?search=none', 'sources'],
  ['sources?destination_name=none', 'sources'], ['sinks?tenant_id=acme', 'sinks'], ['tail?source_id=mail', 'new events'], ['audit?actor=none', 'changes'],
];

test('every list names the filters that leave it empty, and can clear them', async (t) => {
  const ui = await open(t, node, '', OPERATOR);
  await ui.see('Nothing needs attention');
  for (const [view, noun] of LISTS) {
    await ui.page.goto(`${node.url}/ui#/${view}`);
    await ui.see(`No ${noun} match the filters`);
    assert.match(await ui.page.locator('.empty p').textContent(), new RegExp(`The filters are \\w+: ${view.split('=')[1]}\\.`));
    await ui.page.getByRole('link', { name: 'Clear the filters' }).click();
    assert.equal(new URL(ui.page.url()).hash, `#/${view.split('?')[0]}`);
  }
});

test('no list claims to be empty if its request is rejected or fails', async (t) => {
  const { page, see } = await open(t, node, '', OPERATOR);
  await see('Nothing needs attention');
  for (const [status, json, text] of [[403, { error: 'forbidden', scope: 'any:read' }, 'Missing scope any:read'], [503, { error: 'store_unavailable' }, 'Store unavailable']]) {
    await page.route('**/v1/**', (route) => route.fulfill({ status, json }));
    for (const view of [...LISTS.map(([own]) => own), 'hooks?q=evt_shop', 'backups']) {
      await page.goto(`${node.url}/ui#/${view}`);
      await page.reload();
      await see(text);
      assert.equal(await page.getByText(/^No /).count(), 0, view);
    }
  }
});

test('a search without history:read names that scope', async (t) => {
  const ui = await open(t, node, 'hooks?q=evt_shop', SUPPORT);
  assert.equal(await title(ui), 'Missing scope history:read');
});

test('the sources are listed for a token that may not read their health', async (t) => {
  const { page, see } = await open(t, node, 'sources?tenant_id=default', SUPPORT);
  await see('Missing scope sinks:read');
  assert.deepEqual(await page.locator('a.main').allTextContents(), ['mail', 'shop']);
});

test('an id that the filters hide is found', async (t) => {
  const { page, see, search } = await open(t, node, 'hooks?source_id=mail', OPERATOR);
  await see('No hooks match the filters');
  await search('evt_shop');
  await see('The filters hide this id');
  await page.getByTitle(id).waitFor();
});

test('a broken backup store is an error on the page and in the audit trail', async (t) => {
  const store = await mkdtemp(resolve('store-'));
  const own = await startNode({ storage: { type: 'local', local: { root: store } }, backup: { enabled: true }, sources: { shop: source('orders') } });
  await own.ctl('backup', 'now');
  await own.ctl('backup', 'verify');
  const ui = await open(t, own, 'backups');
  await ui.page.getByText('Passed', { exact: true }).waitFor();

  await rename(store, `${store}.moved`);
  await writeFile(store, '');
  await own.ctl('backup', 'now');
  await ui.see(/The last (\d+ )?backups? failed/);
  await ui.see('Cannot list the primary store');
  await ui.see('Out of date');
  assert.equal(await title(ui), 'No backups found, but the result is incomplete');

  await ui.go('Audit trail');
  await until(async () => /backup.*failed/.test(await ui.page.locator('tbody tr').first().textContent()));
});
