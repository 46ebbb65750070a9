// The numbers, times and steps of the console agree with what has happened.

import assert from 'node:assert/strict';
import { text } from 'node:stream/consumers';
import { after, test } from 'node:test';
import { open, serve, startNode, startWorker, stopAll, until } from './harness.js';

const NEVER = { base_ms: 3_600_000, max_ms: 3_600_000, jitter: false };

after(stopAll);
const worker = await startWorker();
const sink = (name, more) => worker.sink(`/${name}`, { name, permanent_statuses: [422], retry: NEVER, ...more });
const sendSome = (node, hooks) => Array.fromAsync({ length: hooks }, () => node.send('shop'));
const rowCount = (page) => page.locator('tbody tr').count();
const countOf = async (node, state) => (await node.api(`/v1/deliveries?state=${state}`)).deliveries.length;

test("a sink's dead letters and waiting deliveries open as exactly those, and only they are resent", async (t) => {
  const node = await startNode({ sources: { shop: { sinks: [sink('orders'), sink('mail')] } } });
  worker.failures['/orders'] = worker.failures['/mail'] = [422, ''];
  const ids = await sendSome(node, 3);
  await until(async () => await countOf(node, 'dead') === 6);
  worker.failures['/orders'] = worker.failures['/mail'] = [500, ''];
  await sendSome(node, 2);
  await until(async () => await countOf(node, 'scheduled') === 4);
  for (const path of ['/orders', '/mail']) delete worker.failures[path];

  const { page, see, click, accept } = await open(t, node, 'sinks');
  const row = page.locator('tr', { hasText: 'orders' });
  await row.getByRole('link', { name: '2', exact: true }).click();
  await see('State: waiting');
  await until(async () => await rowCount(page) === 2);

  await page.goBack();
  await row.getByRole('link', { name: '3 dead letters' }).click();
  await see('Sink: orders');
  await until(async () => await rowCount(page) === 3);
  await click('Resend all: matching dead letters');
  await accept();
  await see('No dead letters match the filters');
  await until(() => ids.every((id) => worker.deliveries(id) === 1));
  assert.deepEqual((await node.api('/v1/dlq')).entries.map((own) => own.sink), ['mail', 'mail', 'mail']);
});

test('a hook behind a rate limit shows when its turn comes', async (t) => {
  const node = await startNode({ sources: { shop: { sinks: [sink('limited', { rate_limit: { rate: 1 / 3600, burst: 3 } })] } } });
  const id = (await sendSome(node, 4)).at(-1);
  const { see } = await open(t, node, `hooks/${id}`);
  await see(/Waits at least \d\d minutes more for the sink's rate_limit/);
});

test('a resend to a paused sink counts in one unit, and names the pause', async (t) => {
  const node = await startNode({ sources: { shop: { sinks: [sink('billing'), sink('chat')] } } });
  worker.failures['/billing'] = worker.failures['/chat'] = [422, ''];
  await sendSome(node, 3);
  await until(async () => await countOf(node, 'dead') === 6);
  for (const path of ['/billing', '/chat']) delete worker.failures[path];
  await node.api('/v1/sinks/pause?source_id=shop&sink=chat', 'POST');

  const { page, click, accept } = await open(t, node, 'dead-letters');
  await click('Resend all: matching dead letters');
  await accept();
  await until(async () => /^6 deliveries resent · 3 delivered · 3 \w+ for a paused sink/.test(await page.locator('.job').textContent()));
});

test('a request whose connection the handler drops is an attempt', async (t) => {
  let requests = 0;
  const { port } = await serve(async (request, response) => {
    await text(request);
    // The first hook opens the connection.
    if (++requests === 2) request.socket.destroy();
    else response.end();
  });
  const retry = { base_ms: 10, max_ms: 10 };
  const node = await startNode({ sources: { shop: { sinks: [{ type: 'http', url: `http://127.0.0.1:${port}/`, allow_unsigned: true, retry }] } } });
  const first = await node.send('shop');
  await until(async () => (await node.api(`/v1/hooks/${first}`)).history?.outcome === 'delivered');

  const { see } = await open(t, node, `hooks/${await node.send('shop')}`);
  await see('Attempt 2 succeeded');
  await see('Attempt 1 failed');
  assert.equal(requests, 3);
});

test('an incident of two sinks has one time zone, and each step once', async (t) => {
  const retry = { base_ms: 10, max_ms: 10 };
  const node = await startNode({ sources: { shop: { sinks: [sink('broken', { retry }), sink('strict')] } } });
  Object.assign(worker.failures, { '/broken': [500, 'boom'], '/strict': [422, 'no'] });
  await sendSome(node, 6);
  const { page, see } = await open(t, node, '', undefined, 'America/Los_Angeles');
  await see('500');
  await see('422');

  for (const incident of await page.locator('.incident').all()) {
    const words = await incident.evaluate((own) => [...own.querySelectorAll('p')].map((line) => [...line.childNodes].filter((part) => part.nodeName !== 'CODE').map((part) => part.textContent).join('')).join(' '));
    assert.doesNotMatch(words, /UTC|\d\dZ/);
    assert.ok(words.split('Repair the worker').length <= 2, words);
  }
});

test('the step for the wrong secret of a runtime source opens its editor', async (t) => {
  const node = await startNode({ source_store: { type: 'persistent' }, sources: {} });
  await node.api('/v1/tenants/acme/sources', 'POST', { name: 'git', verify: { type: 'github', secret: 'the-old-secret' }, on_verify_failure: 'quarantine', sinks: [sink('git')] });
  for (let hook = 0; hook < 10; hook++) await node.send('acme.git', `{"n": ${hook}}`, { 'x-hub-signature-256': `sha256=${'0'.repeat(64)}` });

  const { page } = await open(t, node, '');
  const link = page.getByRole('link', { name: 'Edit acme.git' });
  await link.waitFor();
  assert.equal(await page.getByRole('button', { name: 'Reload configuration' }).count(), 0);
  await link.click();
  assert.match(await page.getByRole('textbox', { name: 'Source', exact: true }).inputValue(), /"secret"/);
});
