// The console in Chromium, against real nodes. Each test has its own source.

import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { after, test } from 'node:test';
import { open, serve, startNode, startWorker, stopAll, until } from './harness.js';

const HOSTILE = '<img src=x onerror=alert(1)><script>alert(2)</script>';
const [OPERATOR, READER] = ['token-of-the-operator', 'token-of-the-reader'];
const JSON_TYPE = { 'content-type': 'application/json' };

after(stopAll);
const worker = await startWorker();
const source = (path, more) => ({ sinks: [worker.sink(path, more)] });
const signed = (secret) => ({ verify: { type: 'github', secret }, on_verify_failure: 'quarantine', ...source('/g') });
const sign = (secret) => ({ 'x-hub-signature-256': `sha256=${createHmac('sha256', secret).update('{}').digest('hex')}` });
const config = {
  node: { roles: ['edge', 'dispatch', 'storage'] },
  history: false,
  backup: { enabled: true },
  admin: { tokens: [{ name: 'operator', token: OPERATOR, scopes: ['*'] }, { name: 'reader', token: READER, scopes: ['hooks:read', 'sinks:read'] }] },
  sources: {
    billing: source('/b', { retry: { base_ms: 3_600_000, max_ms: 3_600_000, jitter: false } }),
    github: signed('old-secret'),
    hostile: source('/h', { permanent_statuses: [422] }),
    orders: source('/o', { permanent_statuses: [410, 422] }),
    shop: { event_type: { header: 'x-type' }, dedupe: { header: 'x-id' }, ...source('/s') },
  },
};
const node = await startNode(config);
const deadLetters = async (id) => (await node.api(`/v1/dlq?source_id=${id}`)).entries;

/** Sends hooks that the worker rejects with `failure`, and returns their ids once they are dead letters. */
async function kill(id, failure, ...requests) {
  worker.failures[`/${id[0]}`] = failure;
  const ids = await Promise.all(requests.map((request) => node.send(id, ...request)));
  await until(async () => (await deadLetters(id)).filter((row) => ids.includes(row.id)).length === ids.length);
  delete worker.failures[`/${id[0]}`];
  return ids;
}

test('signing in needs a valid token, and a new node shows its empty states', async (t) => {
  const { see, go, signIn } = await open(t, node, '', 'a-wrong-token');
  await see('The node rejected this token.');
  await signIn(OPERATOR);
  await see('Hooks per second');
  for (const [view, text] of [['Hooks', 'No unfinished deliveries'], ['Dead letters', 'No dead letters'], ['Quarantine', 'No quarantined hooks'], ['Audit trail', 'No changes']]) {
    await go(view);
    await see(text);
  }
});

test('a new tab is signed in without a stored token, and signing out ends the session of every tab', async (t) => {
  const first = await open(t, node, 'quarantine', OPERATOR);
  await first.see('No quarantined hooks');
  const [second, away] = [await first.newTab('dead-letters'), await first.newTab('dead-letters')];
  for (const { see } of [second, away]) await see('No dead letters');
  assert.doesNotMatch(JSON.stringify(await first.page.context().storageState()), new RegExp(OPERATOR));
  await away.page.goto(`${node.url}/health`);

  await second.page.getByText('More', { exact: true }).click();
  await second.click('Sign out');
  for (const { page } of [first, second]) await page.getByLabel('Token').waitFor();
  await away.page.goBack();
  for (const { page } of [away, first, second, await first.newTab('')]) {
    await page.getByLabel('Token').waitFor();
    assert.equal(await page.evaluate(() => sessionStorage.length), 0);
  }
});

test("a hook's body, headers and worker response are shown only as text", async (t) => {
  const json = `{"html":"${HOSTILE}","id":12345678901234567890,"id":"\u202egnp.exe"}`;
  const bytes = Buffer.from([0xff, 0, 0x3c, 0x62, 0x3e]);
  const [inJson, inHtml, inForm, inBytes] = await kill('hostile', [422, HOSTILE], [json, { ...JSON_TYPE, 'x-note': HOSTILE }], [HOSTILE, { 'content-type': 'text/html' }],
    [new URLSearchParams({ [HOSTILE]: 'a b' })], [bytes]);
  const { page, see, go, click } = await open(t, node, `hooks/${inJson}`, OPERATOR);
  const isInert = async () => assert.equal(await page.locator('main :is(img, script)').count(), 0);
  assert.equal(await page.locator('pre').textContent(), `{\n  "html": "${HOSTILE}",\n  "id": 12345678901234567890,\n  "id": "\\u202egnp.exe"\n}`);
  assert.equal(await page.locator('dt:text-is("x-note") + dd').textContent(), HOSTILE);
  assert.equal(await page.locator('.timeline samp').textContent(), HOSTILE);
  await isInert();
  for (const [id, selector, text] of [[HOSTILE, '.toolbar', '2 hooks with this text'], [inHtml, 'pre', HOSTILE], [inForm, 'dt', HOSTILE], [inBytes, 'pre', 'ff 00 3c 62 3e']]) {
    await page.keyboard.press('/');
    await page.keyboard.insertText(id);
    await page.keyboard.press('Enter');
    await page.locator(selector, { hasText: text }).waitFor();
    await isInert();
  }
  const [download] = await Promise.all([page.waitForEvent('download'), click('Download')]);
  assert.deepEqual(await readFile(await download.path()), bytes);
  for (const view of ['Dead letters', 'Sources', 'Sinks']) {
    await go(view);
    await see(HOSTILE);
    await isInert();
  }
});

test('the policy blocks markup, inline script and other origins', async (t) => {
  let requests = 0;
  const { port } = await serve((_, response) => response.end(String(++requests)));
  const { page, faults, see } = await open(t, node, '');
  await see('Sign in');
  const attempts = await page.evaluate(async (url) => (await Promise.allSettled([
    async () => (document.body.innerHTML = '<b>x</b>'),
    async () => (document.createElement('script').text = '1'),
    async () => window.trustedTypes.createPolicy('default', {}),
    () => fetch(url, { mode: 'no-cors' }),
  ].map((attempt) => attempt()))).map(({ status }) => status), `http://127.0.0.1:${port}/`);
  assert.deepEqual([attempts, requests], [Array(4).fill('rejected'), 0]);
  await until(() => faults.includes('connect-src'));
  assert.deepEqual(new Set(faults.splice(0)), new Set(['require-trusted-types-for', 'trusted-types', 'connect-src']));
});

test('another site can neither act nor frame the console, with or without tokens', async (t) => {
  const tokenless = await startNode({ sources: { shop: source('/s') } });
  const { port } = await serve((_, response) => response.writeHead(200, { 'content-type': 'text/html' }).end('<body>'));
  for (const [target, token] of [[tokenless, undefined], [node, OPERATOR]]) {
    const { page, faults, confirm, click, see } = await open(t, target, 'sources?source_id=shop', token);
    await confirm('Pause: shop → http:0');
    await click('Resume: shop → http:0');
    await see('Resumed shop');
    // The same tab, so the token is still in its session storage.
    await page.goto(`http://127.0.0.1:${port}/`);
    const refusal = page.waitForEvent('console', (message) => message.text().includes('frame-ancestors'));
    await page.evaluate((src) => document.body.append(Object.assign(document.createElement('iframe'), { src })), `${target.url}/ui`);
    await refusal;
    const action = `${target.url}/v1/sinks/pause?source_id=shop`;
    const [response] = await Promise.all([page.waitForResponse(action),
      page.evaluate((action) => document.body.appendChild(Object.assign(document.createElement('form'), { action, method: 'post' })).submit(), action)]);
    assert.equal(response.status(), 403);
    assert.notEqual((await target.api('/v1/sinks?source_id=shop')).sinks[0].state, 'paused');
    faults.length = 0;
  }
});

test('a missing scope is named, and the rest of the view works', async (t) => {
  const [{ id }] = await deadLetters('hostile');
  const { see, go, confirm } = await open(t, node, `hooks/${id}`, READER);
  await see('Missing scope payloads:read');
  await see('Attempt 1 failed');
  await confirm(`Resend: ${id}`);
  await see('Missing scope replays:write');
  for (const [view, text] of [['Overview', 'Missing scope metrics:read'], ['Dead letters', 'Missing scope dlq:read'], ['Supervision tree', 'Missing scope node:read'], ['Backups', 'Missing scope backup:read']]) {
    await go(view);
    await see(text);
  }
  assert.equal(worker.deliveries(id), 0);
});

test('dead letters are filtered, grouped, selected and resent', async (t) => {
  const gone = await kill('orders', [410, 'order was deleted'], [], []);
  const invalid = await kill('orders', [422, 'unknown currency'], [], [], []);
  const { page, see, filter, click, accept, confirm } = await open(t, node, 'dead-letters', OPERATOR);
  await filter({ Source: 'orders' });
  await see('5 dead letters');
  assert.deepEqual(await page.locator('.group h2 .badge').allTextContents(), ['3', '2']);
  await page.getByLabel(/^Select all: .*410/).press('Space');
  // The dialog opens on Cancel, so a second Enter changes nothing.
  await page.getByLabel('Resend: selected').press('Enter');
  await see('Resend 2 hooks?');
  await page.keyboard.press('Enter');
  await page.getByRole('dialog').waitFor({ state: 'detached' });
  assert.equal((await deadLetters('orders')).length, 5);
  await confirm('Resend: selected');
  await see(/^3 dead letters$/);
  await until(() => gone.every(worker.deliveries));
  assert.deepEqual(invalid.map(worker.deliveries), [0, 0, 0]);
  await click('Resend all: matching dead letters');
  await accept();
  await see('3 hooks resent · 3 delivered');
  await see('No dead letters match');
  assert.equal((await deadLetters('hostile')).length, 4);
  await filter({ Since: 'yesterday-ish' });
  await see('Invalid value for since');
});

test('quarantined hooks are released, forced or deleted', async (t) => {
  for (const secret of ['new-secret', 'new-secret', 'forged', 'forged', 'forged']) await node.send('github', '{}', sign(secret));
  await node.reload({ ...config, sources: { ...config.sources, github: signed('new-secret') } });
  const [, deleted, forced, second, first] = (await node.api('/v1/quarantine')).entries.map(({ id }) => id);
  const { page, see, confirm } = await open(t, node, 'quarantine?source_id=github', OPERATOR);
  for (const [ids, verb, report, left] of [[[first, forced], 'Release', '1 released, 1 not released (verification failed)', 4], [[forced], 'Force release', /^1 released$/, 3], [[deleted], 'Delete', '1 deleted', 2]]) {
    for (const id of ids) await page.getByLabel(`Select ${id}`).check();
    await confirm(`${verb}: selected`);
    await see(report);
    await see(new RegExp(`^${left} quarantined hooks$`));
  }
  await confirm('Release all: matching hooks');
  await see('1 still failing verification');
  await see(/^1 quarantined hook$/);
  await until(() => [first, second, forced].every(worker.deliveries));
  assert.equal(worker.deliveries(deleted), 0);
});

test("a quarantined hook's page releases only that hook, once it verifies", async (t) => {
  const own = await startNode({ history: true, sources: { github: signed('old-secret') } });
  for (let sent = 0; sent < 2; sent++) await own.send('github', '{}', sign('new-secret'));
  const ids = (await own.api('/v1/quarantine')).entries.map(({ id }) => id);
  const { page, see, confirm } = await open(t, own, `hooks/${ids[0]}`);
  await confirm(`Release: ${ids[0]}`);
  await see('1 still failing verification');

  await own.reload({ history: true, sources: { github: signed('new-secret') } });
  await confirm(`Release: ${ids[0]}`);
  await see('Every sink that selected this hook has received it.');
  assert.doesNotMatch(await page.locator('main').textContent(), /Verification failed/);
  assert.deepEqual(ids.map(worker.deliveries), [1, 0]);
});

test('leaving the quarantine stops a deletion', async (t) => {
  const own = await startNode({ sources: { github: signed('secret') } });
  for (const secret of ['first', 'second', 'third']) await own.send('github', '{}', sign(secret));
  const { page, see, go, confirm } = await open(t, own, 'quarantine');
  await page.getByLabel('Select all', { exact: true }).check();
  await page.route(/v1\/quarantine\?id=/, async (route) => {
    await go('Dead letters');
    await see('No dead letters');
    await route.continue();
  });

  await confirm('Delete: selected');
  await see('1 deleted, 2 not started');
  assert.equal((await own.api('/v1/quarantine')).entries.length, 2);
});

test('a view does not look healthy if the incidents cannot be read', async (t) => {
  const { page, see, go } = await open(t, node, 'quarantine', OPERATOR);
  await page.route(/v1\/attention/, (route) => route.fulfill({ status: 503, json: { error: 'store_unavailable' } }));
  await go('Dead letters');
  await see('health unknown');
});

test('a failing sink is retried, and the audit trail names the token', async (t) => {
  worker.failures['/b'] = [500, 'database is down'];
  const id = await node.send('billing');
  const { page, see, go, filter, accept } = await open(t, node, '', OPERATOR);
  await page.locator('.incident', { hasText: 'billing' }).getByRole('link', { name: /^Review: .* failing/ }).click();
  await page.locator('tr[aria-current]', { hasText: 'database is down' }).getByRole('link', { name: 'billing' }).click();
  await see(`${node.ingest}/webhooks/billing`);
  // A refresh keeps the focus.
  const retry = page.getByLabel('Resend: waiting hooks of billing → http:0');
  await retry.focus();
  await node.send('billing');
  await page.locator('.source', { hasText: 'billing' }).getByRole('link', { name: '2', exact: true }).waitFor();
  await until(async () => (await node.api('/v1/deliveries?source_id=billing&state=scheduled')).deliveries.length === 2);
  delete worker.failures['/b'];
  await page.keyboard.press('Enter');
  await accept();
  await see('2 waiting deliveries resent');
  await until(() => worker.deliveries(id));
  await go('Audit trail');
  await filter({ Action: 'sinks.pause' });
  await until(async () => (await page.locator('tbody tr').count()) === 1);
  assert.match(await page.locator('tbody tr').textContent(), /operator127\.0\.0\.1sinks\.pause.*shop/);
});

test('the live tail links to a hook, whose copy joins its timeline', async (t) => {
  const { page, see, confirm } = await open(t, node, 'tail?source_id=shop&event=delivered', OPERATOR);
  await page.getByText('live', { exact: true }).waitFor();
  const id = await node.send('shop', '{}', { 'x-type': HOSTILE, 'x-id': 'evt_live' });
  const row = page.locator('tbody tr', { hasText: 'evt_live' });
  await row.getByText(HOSTILE).waitFor();
  assert.match(await row.textContent(), /20\d in [\d.]+ m?s/);
  await page.getByTitle(id).click();
  await see('No unfinished deliveries');
  await confirm(`Resend: ${id}`);
  await page.locator('.timeline .badge', { hasText: 'delivered' }).waitFor();
  assert.equal(worker.deliveries(id), 2);
});

test('the tree counts a restart, backups are listed, and the charts show traffic', async (t) => {
  await Promise.all([node.ctl('crash', 'scrubber'), node.ctl('backup', 'now')]);
  const { page, see, go } = await open(t, node, 'tree', OPERATOR);
  await page.locator('.child', { hasText: 'scrubber' }).getByText('1 restart').waitFor();
  await go('Backups');
  await see((await node.api('/v1/backup')).last.id);
  await go('Overview');
  await see('scrubber restarted');
  const shows = (values) => until(async () => {
    await node.send('shop');
    return values.test((await page.locator('.totals').allTextContents())[0]);
  });
  await shows(/[1-9].*accepted$/);
  await page.locator('.card', { hasText: /^Failed4 dead letters/ }).waitFor();
  assert.doesNotMatch(await page.locator('main').textContent(), /Ack latency|Archive lag/);
  await go('Performance');
  await see('Archive lag');
  await shows(/^[\d.]+ m?sp50[\d.]+ m?sp99$/);
});

test('every view fits a narrow screen, and follows the colour scheme', async (t) => {
  const [{ id }] = (await deadLetters('hostile')).sort((a, b) => b.size - a.size);
  const { page, click } = await open(t, node, '', OPERATOR);
  await page.setViewportSize({ width: 375, height: 740 });
  for (const view of ['hooks', `hooks/${id}`, 'dead-letters', 'quarantine', 'sinks', 'sources', 'sources/github', 'tail', 'performance', 'tree', 'backups', 'audit', '']) {
    await page.evaluate((hash) => new Promise((resolve) => {
      addEventListener('hashchange', () => resolve(), { once: true });
      location.hash = hash;
    }), `#/${view}`);
    await until(async () => !(await page.getByText('Loading…').count()));
    assert.deepEqual(await page.locator('html, .table').evaluateAll((all) => all.filter((own) => own.scrollWidth > own.clientWidth).map((own) => own.tagName)), [], view);
  }
  const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const light = await background();
  await page.emulateMedia({ colorScheme: 'dark' });
  assert.notEqual(await background(), light);
  await page.getByText('More', { exact: true }).click();
  await click('Theme: system');
  assert.equal(await background(), light);
});

test('a source that rejects its hooks needs attention, and filters show their counts', async (t) => {
  const own = await startNode({ sources: {
    github: { ...signed('a-secret'), on_verify_failure: 'reject' },
    shop: { unmatched: 'discard', ...source('/s', { filter: { 'json.type': HOSTILE } }) },
  } });
  for (const type of [HOSTILE, 'other', 'other']) {
    await own.send('github', '{}', sign('wrong'));
    await own.send('shop', JSON.stringify({ type }), JSON_TYPE);
  }
  await own.reload({ sources: { shop: {} } });
  const { page, see, go } = await open(t, own, '');
  await see('The last reload failed');
  await page.getByRole('link', { name: 'Review: Source github is accepting no hooks' }).click();
  await see('the signature does not match the secret');
  assert.equal(await page.locator('dt:text-is("Rejected") + dd').textContent(), '3');
  await go('Sources');
  for (const text of ['1 hook selected', '0 archived, 2 discarded', HOSTILE]) await see(text);
  assert.equal(await page.locator('main :is(img, script)').count(), 0);
  await go('Overview');
  const dismiss = page.getByRole('button', { name: 'Dismiss: Source github is accepting no hooks' });
  await dismiss.click();
  await page.getByRole('dialog').getByRole('button', { name: 'Dismiss' }).click();
  await dismiss.waitFor({ state: 'detached' });
});

test('a node that is not ready is shown even without its attention list', async (t) => {
  const { page, see } = await open(t, await startNode({ sources: { shop: source('/s') } }), '');
  await see('Delivery attempts');
  await page.route('**/v1/attention', (route) => route.fulfill({ status: 503, json: { error: 'store_unavailable' } }));
  const ready = { status: 'unavailable', reasons: { store: 'not_running' }, startup: { phase: 'restoring' } };
  await page.route('**/ready', (route) => route.fulfill({ status: 503, json: ready }));
  await see('The node is not accepting hooks');
  await see('unavailable; restoring; store: not running');
});

test('direct mode and a stopped node are explained', async (t) => {
  const direct = await startNode({ wal: { type: 'none' }, sources: { shop: source('/s') } });
  const { page, see, go } = await open(t, direct, '');
  await see('In flight');
  await go('Dead letters');
  await see('This node has no queue');
  await go('Backups');
  await see('Backups are off');
  await go('Sources');
  await see('/webhooks/shop');
  await direct.send('shop');
  await page.locator('dt:text-is("Accepted") + dd:text-is("1")').waitFor();
  assert.equal(await page.getByLabel(/^Pause/).count(), 0);
  await direct.stop();
  await see('The node is not responding');
});
