// Did my hook arrive, and was it delivered? The Hooks list, the search box and a hook's page, against real nodes.

import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { after, test } from 'node:test';
import { deflateRawSync, deflateSync, gzipSync } from 'node:zlib';
import { open, startNode, startWorker, stopAll, until } from './harness.js';

const HOSTILE = '<img src=x onerror=alert(1)><script>alert(2)</script>';
const NEVER = { base_ms: 3_600_000, max_ms: 3_600_000, jitter: false };

after(stopAll);
const worker = await startWorker();
const sink = (name, more) => worker.sink(`/${name}`, { name, permanent_statuses: [422], ...more });
const source = (...sinks) => ({ dedupe: { header: 'x-id' }, dedupe_per_endpoint: false, event_type: { header: 'x-type' }, sinks });
const signed = (on_verify_failure) => ({ verify: { type: 'github', secret: 'a-secret' }, on_verify_failure, sinks: [sink('signed')] });
const event = (id, type = 'invoice.paid') => ({ 'x-id': id, 'x-type': type, 'content-type': 'application/json' });
const sources = {
  bodies: { sinks: [sink('bodies')] },
  bulk: source(sink('bulk')),
  declining: source(sink('declining', { accepted_responses: [{ status: 404, contains: 'no listener' }] })),
  flagged: signed('accept_flag'),
  flaky: source(sink('flaky', { retry: { base_ms: 1, max_ms: 1, max_attempts: 12 } })),
  github: signed('quarantine'),
  shop: source(sink('orders'), sink('mail')),
  slack: { dedupe: { header: 'x-id' }, dedupe_per_endpoint: true, event_type: 'slack', sinks: [sink('slack')] },
  stripe: source(sink('billing', { retry: NEVER }), sink('refunds', { filter: { event_type: 'charge.refunded' } })),
};
const node = await startNode({ history: true, node: { roles: ['edge', 'dispatch', 'storage'] }, sources });

const reaches = (own, id, outcome) => until(async () => (await own.api(`/v1/hooks/${id}`)).history?.outcome === outcome);
const rows = (page) => page.locator('tbody a.main').evaluateAll((links) => links.map((link) => link.title));
const lists = (page, ids) => until(async () => String(await rows(page)) === String(ids));
const fact = (page, name) => page.locator(`dt:text-is("${name}") + dd`).textContent();
const delivery = (page, name) => page.locator('.timeline > li', { has: page.locator(`strong:text-is("${name}")`) });

async function search(page, key) {
  await page.getByLabel('Find a hook').fill(key);
  await page.keyboard.press('Enter');
}

test('a hook is found by each of its ids, and shows every attempt until it is delivered', async (t) => {
  const { page, see, go, click, confirm } = await open(t, node, 'hooks');
  await see(/^No hooks$/);
  const other = await node.send('stripe', '{}', event('evt_0'));
  await reaches(node, other, 'delivered');
  worker.failures['/billing'] = [500, 'database is down'];
  const id = await node.send('stripe', '{"amount":1999}', event('evt_1'));
  await reaches(node, id, 'retrying');
  await click('Refresh');
  await lists(page, [id, other]);
  await see('History begins at');
  assert.match(await page.locator('tbody tr').first().textContent(), /^invoice\.paidretryingbilling: HTTP 500[\d: -]+stripeevt_1$/);
  for (const key of [`…${id.slice(-12)}`, 'evt_1', 'default:stripe:evt_1']) {
    await go('Hooks');
    await lists(page, [id, other]);
    await search(page, key);
    await lists(page, [id]);
  }
  await search(page, 'evt_2');
  await see('No hooks with this text');
  await search(page, id);
  for (const text of ['Not delivered yet', 'for its next attempt', 'database is down', '1999']) await see(text);
  await page.getByRole('link', { name: 'stripe', exact: true }).click();
  await see('Try the filters');
  // The backlog leads to the waiting hook, and not to the delivered one.
  await page.locator('.source').getByRole('link', { name: '1', exact: true }).click();
  await lists(page, [id]);
  await page.getByTitle(id).click();
  worker.failures['/billing'] = [200, 'booked'];
  await confirm(`Resend: ${id}`);
  await see('Every sink that selected this hook has received it.');
  await page.reload();
  await see('booked');
  assert.match(await delivery(page, 'billing').textContent(), /^billingdeliveredAttempt 2 succeededHTTP 200.*bookedAttempt 1 failedHTTP 500[^a-z]* m?sdatabase is down$/);
  assert.match(await delivery(page, 'refunds').textContent(), /filtered.*Not sent/);
  assert.equal(await fact(page, 'Idempotency key'), 'default:stripe:evt_1');
  assert.equal(worker.deliveries(id), 1);
});

test('an event id in the form of a hook id finds its hook', async (t) => {
  const key = '01890a5d-ac96-774b-bcce-b302099a8057';
  const id = await node.send('stripe', '{}', event(key));
  const { page } = await open(t, node, '');
  await search(page, key);
  await lists(page, [id]);
});

test("an event id is shown, copied and found without its endpoint's suffix", async (t) => {
  const key = '01890a5d-ac96-774b-bcce-b302099a8059';
  const id = await node.send('slack?app=1', '{}', event(key));
  assert.match((await node.api(`/v1/hooks/${id}`)).dedupe_key, /@[\da-f]{16}$/);
  const { page, see, click } = await open(t, node, '');
  await search(page, key);
  await lists(page, [id]);
  assert.equal(await page.locator('[data-label=Id]').textContent(), key);
  await page.getByTitle(id).click();
  assert.equal(await fact(page, 'Event id'), key);
  await click(`Copy ${key}`);
  await see('Copied');
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), key);
});

test('a Slack command has its name as the title', async (t) => {
  const id = await node.send('slack', new URLSearchParams({ command: '/deploy', text: 'production' }));
  const { page } = await open(t, node, `hooks/${id}`);
  await page.getByRole('heading', { name: '/deploy', exact: true }).waitFor();
  assert.equal(await page.title(), '/deploy · Ankusa');
});

test('a body is found by text that it escapes, or that has the form of a hook id', async (t) => {
  const customer = '01890a5d-ac96-774b-bcce-b302099a8058';
  const id = await node.send('stripe', `{"customer":"${customer}","name":"M\\u00fcller"}`, event('evt_customer'));
  for (const text of [customer, 'müller']) {
    const { page } = await open(t, node, '');
    await search(page, text);
    await lists(page, [id]);
  }
});

test('the main action of a dead hook resends only the dead delivery', async (t) => {
  worker.failures['/orders'] = [422, HOSTILE];
  const [id, other] = [await node.send('shop', '{}', event(HOSTILE, HOSTILE)), await node.send('shop', '{}', event('other'))];
  await Promise.all([reaches(node, id, 'dead'), reaches(node, other, 'dead'), until(() => worker.deliveries(id))]);
  delete worker.failures['/orders'];
  const { page, see, confirm } = await open(t, node, 'hooks?outcome=dead');
  const isInert = async () => assert.equal(await page.locator('main :is(img, script)').count(), 0);
  await see(HOSTILE);
  await isInert();
  await page.getByTitle(id).click();
  await see('Not delivered: dead letter');
  assert.deepEqual([await page.locator('h1').textContent(), await delivery(page, 'orders').locator('samp').textContent()], [HOSTILE, HOSTILE]);
  await isInert();
  assert.deepEqual(await page.locator('main .primary').allTextContents(), ['Resend']);
  await confirm(`Resend: ${id}`);
  await see('Every sink that selected this hook has received it.');
  assert.match(await delivery(page, 'orders').textContent(), /HTTP 200.*Resent.*HTTP 422/);
  assert.equal(worker.deliveries(id), 2);
  assert.deepEqual((await node.api('/v1/dlq')).entries.map((row) => row.id), [other]);
  await node.canRepeat(id);
  await confirm(`Resend: ${id}`);
  await until(async () => (await page.locator('.timeline .badge:text-is("delivered")').count()) === 4);
  assert.equal(worker.deliveries(id), 4);
});

test('equal attempts are one entry, which counts those that history omits', async (t) => {
  worker.failures['/flaky'] = [500, 'no'];
  const id = await node.send('flaky', '{}', event('1'));
  await reaches(node, id, 'dead');
  const { page, see } = await open(t, node, `hooks/${id}`);
  await see('Attempts 1–12 failed');
  assert.match(await delivery(page, 'flaky').textContent(), /· 2 not recordedno$/);
});

test('a purged hook does not read like a delivered one, even if only history has it', async (t) => {
  const own = await startNode({ archive: false, sources: { shop: source(sink('purged')) } });
  const delivered = await own.send('shop', '{}', event('1'));
  await reaches(own, delivered, 'delivered');
  await own.api('/v1/sinks/pause?source_id=shop', 'POST');
  const purged = await own.send('shop', '{}', event('2'));
  await own.api('/v1/tenants/default/purge?state=pending', 'POST');
  await until(async () => (await own.api(`/v1/hooks/${purged}`)).location === 'history');
  const { page, see } = await open(t, own, 'hooks');
  await lists(page, [purged, delivered]);
  assert.deepEqual(await page.locator('tbody .badge').allTextContents(), ['purged', 'delivered']);
  await page.getByTitle(purged).click();
  for (const text of ['Not delivered: purged', 'The body and the headers are no longer stored']) await see(text);
  assert.deepEqual(await page.locator('main button:not(.copy), .badge.good:is(main *)').allTextContents(), ['Erase']);
  assert.doesNotMatch(await page.locator('main').textContent(), /null|undefined/);
});

test('filters offer the existing values, and they and the page live in the address', async (t) => {
  const ids = [];
  for (let n = 0; n < 53; n++) ids.unshift(await node.send('bulk', JSON.stringify({ n }), event(`b${n}`, n ? 'tick' : 'start')));
  // Ids of the same millisecond can sort in any order.
  const [seventh, start] = [ids.at(-8), ids.at(-1)];
  ids.sort().reverse();
  const { page, see, click, filter } = await open(t, node, 'hooks');
  await click('Filters');
  const offers = (label) => page.getByLabel(label, { exact: true }).evaluate((input) => [...input.list.options].map(({ value }) => value));
  assert((await offers('Source')).includes('bulk') && (await offers('Event type')).includes('tick'));
  await page.getByLabel('Source', { exact: true }).fill('bulk');
  await click('Yesterday');
  await see('Until: ');
  await click('Filters');
  await click('Last hour');
  await lists(page, ids.slice(0, 50));
  await page.getByRole('link', { name: 'Older' }).click();
  await page.reload();
  await lists(page, ids.slice(50));
  await page.getByRole('link', { name: 'Newest' }).click();
  await lists(page, ids.slice(0, 50));
  await filter({ 'Event type': 'start' });
  await lists(page, [start]);
  assert.equal(new URL(page.url()).hash, '#/hooks?since=1h&source_id=bulk&event_type=start');
  await page.getByRole('link', { name: 'Event type: start' }).click();
  await lists(page, ids.slice(0, 50));
  await filter({ 'Payload filter': '{json.n: 7}' });
  await lists(page, [seventh]);
  await see('of stored and archived hooks');
  await filter({ 'Payload filter': '{nonsense: 7}' });
  await see('Invalid value for filter');
});

test('an unfinished or incomplete search is not reported as no match', async (t) => {
  const { page, see, click } = await open(t, node, '');
  const json = { hooks: [], next_cursor: 'more', unreadable: [], oldest_at: 1 };
  await page.route('**/v1/history?*', (route) => route.fulfill({ json }));
  await search(page, 'evt_9');
  await see('but the result is incomplete');
  await see('The ids of older hooks were not searched');
  await page.getByRole('link', { name: 'Search older hooks' }).waitFor();
  Object.assign(json, { undecided: 3, next_cursor: null });
  await search(page, 'evt_8');
  await see('Hooks left out that may match: 3');
  Object.assign(json, { unreadable: [{ from: Date.UTC(2026, 0, 15), to: Date.UTC(2026, 1, 15), reason: HOSTILE }] });
  await click('Refresh');
  await see('Some hooks could not be read or tested');
  assert.match(await page.locator('.notice.bad').textContent(), /2026-01-1.* to 2026-02-1.*: <img/);
});

test('a hook shows why it failed verification', async (t) => {
  const flagged = await node.send('flagged');
  await node.send('github', '{}', { 'x-hub-signature-256': `sha256=${'0'.repeat(64)}` });
  const [{ id }] = (await node.api('/v1/quarantine')).entries;
  const { page, see } = await open(t, node, `hooks/${flagged}`);
  await see('Verification failed: missing signature');
  await search(page, id.slice(-12));
  for (const text of ['Not delivered: quarantined', 'Verification failed: no match']) await see(text);
});

test('the search box appears with the first view, which would erase its text', async (t) => {
  const { page } = await open(t, node, '');
  const box = page.getByLabel('Find a hook');
  await box.waitFor();

  let release;
  const released = new Promise((resolve) => { release = resolve; });
  await page.route('**/health', (route) => released.then(() => route.continue()));
  await page.reload();
  assert(await box.isHidden());

  release();
  await box.waitFor();
});

test('compressed bodies are shown as text, up to a limit', async (t) => {
  const { page, see, click } = await open(t, node, '');
  const show = async (body, encoding) => search(page, await node.send('bodies', body, encoding && { 'content-encoding': encoding }));
  for (const [n, [compress, encoding]] of [[gzipSync, 'gzip'], [gzipSync], [deflateSync, 'deflate'], [deflateRawSync, 'Deflate']].entries()) {
    await show(compress(`{"case":${n}}`), encoding);
    await page.locator('pre', { hasText: `"case": ${n}` }).waitFor();
  }
  await show(gzipSync('truncated').subarray(0, -4), 'gzip');
  await see('cannot decompress this body as gzip');
  // The corrupt end is never reached.
  const large = gzipSync(Buffer.alloc(64 << 20, 'a')).subarray(0, -4);
  await show(large, 'gzip');
  await see('Only the first 1 MiB can be shown');
  const [download] = await Promise.all([page.waitForEvent('download'), click('Download')]);
  assert.deepEqual(await readFile(await download.path()), large);
});

test('a deep, wide or huge body is shown in bounded portions', async (t) => {
  const { page, see, click } = await open(t, node, '');
  const size = () => page.locator('.body').evaluate((body) => [body.querySelectorAll('*').length, body.textContent.split('\n').length, body.textContent.length]);
  const form = { 'content-type': 'application/x-www-form-urlencoded' };
  for (const [body, headers] of [['['.repeat(1e5) + ']'.repeat(1e5)], [`[${'1,'.repeat(2e5)}1]`], [`"${'\\"'.repeat(4e5)}"`], ['\n'.repeat(5e5)], ['a=1&'.repeat(2e5), form], ['é'.repeat(1e6)]]) {
    const id = await node.send('bodies', body, headers);
    await search(page, id);
    await see(id);
    await see('Show more');
    const [elements, lines, characters] = await size();
    assert(elements < 6000 && lines < 6000 && characters < 110_000, `${body.slice(0, 9)}: ${[elements, lines, characters]}`);
  }
  const numbers = Array.from({ length: 3000 }, (_, n) => n);
  const id = await node.send('bodies', JSON.stringify(numbers));
  await search(page, id);
  await see(id);
  assert.match((await page.locator('pre').textContent()).slice(-9), /,\n$/);
  await click('Show more');
  assert.equal(await page.locator('pre').textContent(), JSON.stringify(numbers, null, 2));
  assert(await page.getByText('Show more').isHidden());
  await click('Raw');
  assert.equal(await page.locator('pre').textContent(), JSON.stringify(numbers));
});

test('without history, the queue is listed and searched, and no outcome is claimed', async (t) => {
  const own = await startNode({ history: false, archive: false, sources: { shop: source(sink('plain')) } });
  await own.api('/v1/sinks/pause?source_id=shop', 'POST');
  const id = await own.send('shop', '{"n":1}', event('1'));
  const { page, see, filter } = await open(t, own, 'hooks');
  await see('History is off');
  await lists(page, [id]);
  await filter({ 'Payload filter': '{json.n: 1}' });
  await see('of stored and archived hooks');
  await lists(page, [id]);
  await page.getByRole('link', { name: 'Payload filter' }).click();
  await see('History is off');
  await search(page, id.slice(-12));
  await see('Waits because the sink is paused');
  await own.api('/v1/tenants/default/purge?state=pending', 'POST');
  await see('it may have been delivered, filtered or purged');
});

test('the list and a hook fit a narrow screen', async (t) => {
  const [{ id }] = (await node.api('/v1/history?source_id=shop')).hooks.slice(-1);
  for (const [view, text] of [['hooks?source_id=shop', HOSTILE], [`hooks/${id}`, 'Download']]) {
    const { page, see } = await open(t, node, view);
    await see(text);
    for (const width of [375, 900]) {
      await page.setViewportSize({ width, height: 740 });
      assert.deepEqual(await page.locator('html, .table').evaluateAll((all) => all.filter((own) => own.scrollWidth > own.clientWidth).map((own) => own.tagName)), [], view);
    }
  }
});

test('a hook that the handler has declined is shown as such, until a resend succeeds', async (t) => {
  worker.failures['/declining'] = [404, 'no listener'];
  const id = await node.send('declining', '{}', event('evt_declined'));
  await reaches(node, id, 'delivered');
  const { page, see } = await open(t, node, `hooks/${id}`);
  await see('Declined by the handler');
  await see('Attempt 1 was declined');

  delete worker.failures['/declining'];
  await node.api(`/v1/hooks/${id}/redeliver`, 'POST');
  await until(async () => (await node.api(`/v1/hooks/${id}`)).history.deliveries.at(1)?.outcome === 'delivered');
  await page.reload();
  await see('Every sink that selected this hook has received it');
});

test('a waiting delivery says why, and a sink is not troubled by its own delay', async (t) => {
  const limited = sink('limited', { rate_limit: { rate: 0.000278 } });
  const own = await startNode({ health: { late_after_ms: 1000 }, sources: { shop: source(limited, sink('delayed', { delay_ms: 3_600_000 })) } });
  await own.send('shop', '{}', event('1'));
  const id = await own.send('shop', '{}', event('2'));
  const { page, see, go, inspect } = await open(t, own, `hooks/${id}`);
  await see("for the sink's rate_limit of 1 per hour.");
  await see('ends the delay');
  assert.deepEqual(await delivery(page, 'delayed').locator('code').allTextContents(), ['delay_ms', `ankusa ctl retry --id ${id} --sink delayed`]);
  assert.doesNotMatch(await delivery(page, 'limited').textContent(), /in progress|inflight/);
  await inspect('waiting-hook');

  await go('Sinks');
  const state = (name) => page.locator('tbody tr', { hasText: name }).locator('.badge').textContent();
  await until(async () => await state('limited') === 'late');
  assert.equal(await state('delayed'), 'idle');
});
