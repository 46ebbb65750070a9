// Many tabs share the browser's six connections to the node, and no interruption goes unnoticed.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { open, startNode, startWorker, stopAll, until } from './harness.js';

const TOKEN = 'token-of-the-operator';

after(stopAll);
const worker = await startWorker();
const start = (more) => startNode({ sources: { shop: { sinks: [worker.sink('/shop')] }, mail: { sinks: [worker.sink('/mail')] } }, ...more });
const isLive = ({ page }) => page.getByText('live', { exact: true }).waitFor();
const shows = ({ page }, id) => page.getByTitle(id).first().waitFor();
const gaps = ({ page }) => page.locator('.badge:text-is("gap")').count();
const events = ({ page }) => page.locator('tbody .badge').allTextContents();

test('twenty tabs work, and their tails share one stream', async (t) => {
  const node = await start();
  const first = await open(t, node, 'tail');
  await isLive(first);
  const [tails, ids] = [[], []];
  for (let tab = 0; tab < 7; tab++) tails.push(await first.newTab(`tail?event=accepted&source_id=${tab % 2 ? 'mail' : 'shop'}`));
  for (let tab = 0; tab < 11; tab++) {
    ids.push(await node.send('shop', `{"order": "order-${tab}-"}`));
    await (await first.newTab(`hooks/${ids[tab]}`)).see(`order-${tab}-`);
  }

  await shows(await first.newTab('hooks?q=order-3-'), ids[3]);
  assert.match(await (await fetch(`${node.url}/metrics`)).text(), /^ankusa_tail_readers\S* 1$/m);
  await shows(tails[6], ids[10]);
  await tails[5].see('No new events match the filters');

  // Another tab takes over the stream.
  await first.page.close();
  await until(() => gaps(tails[5]));
  await shows(tails[5], await node.send('mail'));
});

test('a tab takes the stream from one that is suspended', async (t) => {
  const node = await start();
  const reading = await open(t, node, 'tail');
  await isLive(reading);
  const waiting = await reading.newTab('tail');
  await isLive(waiting);

  const debug = await reading.page.context().newCDPSession(reading.page);
  await debug.send('Debugger.enable');
  await debug.send('Debugger.pause');
  await waiting.page.getByText('gap', { exact: true }).waitFor({ timeout: 90_000 });
  await shows(waiting, await node.send('shop'));

  await debug.send('Debugger.disable');
  await shows(reading, await node.send('shop'));
  await until(async () => /^ankusa_tail_readers\S* 1$/m.test(await (await fetch(`${node.url}/metrics`)).text()));
});

test('the tail marks the gap of a restart, and links to the hooks of that time', async (t) => {
  const node = await start();
  const ui = await open(t, node, 'tail?event=accepted');
  await isLive(ui);
  await shows(ui, await node.send('shop'));

  // The hook arrives before the tail has connected again.
  await ui.page.route('**/v1/tail', (route) => route.abort());
  await node.restart();
  const missed = await node.send('shop');
  await ui.see('connecting');

  // A node that is stopping ends each stream immediately.
  let streams = 0;
  await ui.page.unroute('**/v1/tail');
  await ui.page.route('**/v1/tail', (route) => (++streams <= 2 ? route.fulfill({ body: '' }) : route.continue()));
  await until(() => streams > 2);
  await isLive(ui);
  await shows(ui, await node.send('shop'));
  assert.deepEqual(await events(ui), ['accepted', 'gap', 'accepted']);

  await ui.page.getByRole('link', { name: 'Hooks of that time' }).click();
  await shows(ui, missed);

  // Back keeps the events, and marks the time away.
  await ui.page.goBack();
  await until(async () => await gaps(ui) === 2);
  assert.deepEqual(await events(ui), ['gap', 'accepted', 'gap', 'accepted']);
});

test('the refreshes of a search share one request, and a failed one keeps the rows', async (t) => {
  const node = await start();
  const id = await node.send('shop', '{"note": "needle"}');
  const ui = await open(t, node, 'hooks?q=needle');
  await shows(ui, id);

  const [{ promise: released, resolve: release }, scans] = [Promise.withResolvers(), []];
  await ui.page.route('**/v1/history?*text=*', async (route) => {
    scans.push(route);
    await released;
    await route.fulfill({ status: 503, json: { error: 'too_many_scans', message: `scan ${scans.length}` } });
  });
  await ui.click('Refresh');
  await until(() => scans.length > 0);
  for (let click = 0; click < 3; click++) await ui.click('Refresh');
  release();

  await ui.see('scan 2');
  await ui.see('The page still shows the result of');
  await shows(ui, id);
  assert.equal(scans.length, 2);
});

test('signing in applies to a tab that shows the form, and a rejected token does not', async (t) => {
  const node = await start({ admin: { tokens: [{ name: 'operator', token: TOKEN, scopes: ['*'] }] } });
  const first = await open(t, node, 'quarantine');
  const second = await first.newTab('dead-letters');
  await second.page.getByLabel('Token').fill('half of a token');

  await first.signIn('a-wrong-token');
  await first.see('The node rejected this token.');
  assert.equal(await second.page.getByLabel('Token').inputValue(), 'half of a token');

  await first.signIn(TOKEN);
  await second.see('No dead letters');
});
