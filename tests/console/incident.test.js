// An incident from its first sign to its end, and the navigation that it needs, in a browser whose zone is not UTC.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { ZONE, open, startNode, startWorker, stopAll, until } from './harness.js';

const HOSTILE = '<img src=x onerror=alert(1)>';

after(stopAll);
const worker = await startWorker();
const sink = (name, more) => worker.sink(`/${name}`, { name, permanent_statuses: [422], ...more });
const start = (sources) => startNode({ history: true, storage: { type: 'local' }, source_store: { type: 'persistent' }, sources });
const rows = (page) => page.locator('tbody a.main').evaluateAll((links) => links.map((link) => link.title || link.textContent));
const lists = (page, ids) => until(async () => String((await rows(page)).sort()) === String(ids.toSorted()));
const deadLetters = async (node) => (await node.api('/v1/dlq')).total;

test('a failing sink leads to its hooks, a corrected template, a resend and an empty attention list', async (t) => {
  const node = await start({ billing: { sinks: [sink('ledger')] } });
  const transform = { body: '{"text": "{{ json.custmer.name }} paid"}', headers: { 'x-key': 'secret-of-the-chat' } };
  const sinks = [sink('audit'), sink('chat', { transform }), sink('refunds', { filter: { 'json.type': 'refund' } })];
  await node.api('/v1/tenants/acme/sources', 'POST', { name: 'shop', sinks });
  const [ids, names] = [[], ['Ada', 'Grace', HOSTILE]];
  for (const name of names) ids.push(await node.send('acme.shop', JSON.stringify({ type: 'payment', customer: { name } })));
  await node.send('billing');
  await until(async () => (await deadLetters(node)) === 3 && ids.every(worker.deliveries));

  // Which sink is hurting?
  const { page, see, go, click, accept, filter, search } = await open(t, node, '');
  await page.getByText('More', { exact: true }).click();
  await see(`Times in ${ZONE}`);
  const attempts = page.getByRole('img', { name: /^Delivery attempts/ });
  await attempts.hover({ position: { x: (await attempts.boundingBox()).width - 2, y: 10 } });
  await page.locator('.outcomes h2', { hasText: /\d\d:\d\d/ }).waitFor();
  await page.getByRole('link', { name: /^Review: The .* failing/ }).click();
  const marked = page.locator('tbody tr:first-child[aria-current]');
  assert.match(await marked.textContent(), /^acme\.shop → chatfailing0%of 3.*3transform: /);
  await marked.getByText('failing').click();
  await lists(page, ids);

  // Today's date is the browser's, and that is not the date in UTC.
  const today = new Date().toLocaleDateString('sv', { timeZone: ZONE });
  await filter({ Since: today, Until: today });
  await search('ONERROR');
  await lists(page, [ids[2]]);
  await see(`Until: ${today}`);
  await click('Filters');
  await page.getByLabel('Tenant').waitFor();

  // What did we send?
  await page.locator('tbody .badge').click();
  const result = (name) => page.locator('.verdicts li', { hasText: name });
  await result('template fails').getByText('transform: body').waitFor();
  assert.match(await result('refunds').textContent(), /not selected.*the value is "payment"/);

  // Will this work?
  await page.getByRole('link', { name: 'Change and preview' }).click();
  const template = page.getByLabel('Template of sinks[1]', { exact: true });
  await page.locator('.trial').getByText('template fails').waitFor();
  assert.equal(await template.inputValue(), transform.body);
  await template.fill('{"text": "{{ json.customer.name | uper }} paid"}');
  await click('Preview sinks[1]');
  await result('template fails').getByText('uper').waitFor();
  await template.fill('{"text": "{{ json.customer.name }} paid"}');
  await click('Preview sinks[1]');
  assert.deepEqual(JSON.parse(await result('chat').locator('pre').textContent()), { text: `${HOSTILE} paid` });
  assert.equal(await page.locator('main img').count(), 0);
  assert.doesNotMatch(await page.content(), /secret-of-the-chat/);
  await click('Save');
  await see('Revision 2 of this runtime source');

  // Send these again: one of them, and then the rest.
  await go('Sinks');
  await page.getByRole('link', { name: 'chat', exact: true }).click();
  await filter({ Outcome: 'dead' });
  await see('Outcome: dead');
  await page.getByLabel(`Select ${ids[0]}`).check();
  for (const [button, hooks, left] of [['Resend selected: hooks', '1 hook', ids.slice(1)], ['Resend all matches: hooks', '2 hooks', []]]) {
    await click(button);
    await see(`Resend ${hooks}?`);
    assert.equal(await page.getByLabel('Send to').inputValue(), '');
    await accept();
    await see(`${hooks} resent`);
    await lists(page, left);
  }
  // The free space of the machine that runs the test is no part of the incident.
  await page.route('**/v1/attention', async (route) => {
    const list = await node.api('/v1/attention');
    await route.fulfill({ json: { ...list, incidents: list.incidents.filter(({ items }) => String(items) !== 'disk_low') } });
  });
  await go('Overview');
  await see('Nothing needs attention');
  await until(() => worker.bodies['/chat']?.length === 3);
  assert.deepEqual(worker.bodies['/chat'].map((body) => JSON.parse(body).text).sort(), names.map((name) => `${name} paid`).sort());
  assert.equal(worker.bodies['/audit'].length, 3);
});

test('an id is copied, and Back returns to the same rows at the same position', async (t) => {
  const node = await start({ bulk: { sinks: [sink('bulk')] } });
  for (let n = 0; n < 45; n++) await node.send('bulk');
  const { page, see, click } = await open(t, node, 'hooks');
  await see('45 hooks');
  const before = await rows(page);
  await click(`Copy ${before[40]}`);
  await see('Copied');
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), before[40]);
  await page.locator('tbody time').nth(40).scrollIntoViewIfNeeded();
  const top = await page.evaluate(() => scrollY);
  await page.locator('tbody time').nth(40).click();
  await see(before[40]);
  await see('Headers');
  await node.send('bulk');
  await page.goBack();
  await see('45 hooks');
  await until(async () => top > 0 && (await page.evaluate(() => scrollY)) === top);
  await click('Refresh');
  await see('46 hooks');
});

test("a source's page lists its rejected requests, and an event id finds a quarantined hook", async (t) => {
  const node = await start({ github: { verify: { type: 'github', secret: 'a-secret' }, dedupe: 'github', on_verify_failure: 'quarantine', sinks: [sink('ci')] } });
  for (const id of ['first', HOSTILE]) await node.send('github', '{}', { 'x-github-delivery': id });
  const { page, see } = await open(t, node, 'sources/github');
  assert.match(await page.locator('.rejections tbody tr').first().textContent(), /202the request has no signature or credential127\.0\.0\.1quarantined$/);
  await page.getByLabel('Find a hook').fill(HOSTILE);
  await page.keyboard.press('Enter');
  await see('1 quarantined hook');
  assert.equal(await page.locator('tbody .clipped').textContent(), HOSTILE);
});

test('another sink gets a copy of a dead letter, and the sink that failed keeps it', async (t) => {
  const node = await start({ shop: { event_type: 'github', sinks: [sink('old'), sink('new')] } });
  worker.failures['/old'] = [422, 'moved'];
  await node.send('shop', '{"n":1}', { 'x-github-event': 'push' });
  await until(async () => await deadLetters(node) && worker.bodies['/new']);
  const { page, click, accept } = await open(t, node, 'dead-letters?source_id=shop');
  assert.equal(await page.locator('a.event').textContent(), 'push');
  await page.getByLabel('Select all', { exact: true }).check();
  await click('Resend: selected');
  await page.getByLabel('Send to').selectOption('new');
  await page.getByLabel('All: 1 hook').check();
  await accept();
  await until(() => worker.bodies['/new'].length === 2);
  assert.deepEqual((await node.api('/v1/dlq')).entries.map((entry) => entry.sink), ['old']);
});

test("one button resends an incident's waiting hooks and its dead letters", async (t) => {
  const node = await start({ shop: { sinks: [sink('both', { retry: { base_ms: 3_600_000, max_ms: 3_600_000, jitter: false } })] } });
  const ids = [];
  for (const [status, outcome] of [[422, 'dead'], [500, 'retrying']]) {
    worker.failures['/both'] = [status, ''];
    ids.push(await node.send('shop'));
    await until(async () => (await node.api(`/v1/hooks/${ids.at(-1)}`)).history?.outcome === outcome);
  }
  delete worker.failures['/both'];

  const { page, see, accept } = await open(t, node, '');
  await page.getByRole('button', { name: /^Resend: (?=.*waiting hooks)(?=.*dead letters)/ }).click();
  await see('Resend 2 hooks?');
  assert.doesNotMatch(await page.locator('main').textContent(), /ctl resend/);
  await accept();
  await until(() => ids.every(worker.deliveries));
});

test('refused hooks are in the charts of a day and a week, and their source lists the client and the event ids', async (t) => {
  const github = { verify: { type: 'github', secret: 'a-secret' }, dedupe: 'github', on_verify_failure: 'reject', sinks: [sink('ci')] };
  const node = await startNode({ history: true, http: { trusted_proxies: ['127.0.0.1'] }, sources: { github, shop: { sinks: [sink('shop')] } } });
  const headers = { 'x-hub-signature-256': `sha256=${'0'.repeat(64)}`, 'x-forwarded-for': '203.0.113.7' };
  for (const id of ['evt-1', 'evt-2', 'evt-3']) await node.send('github', '{}', { ...headers, 'x-github-delivery': id });
  await node.send('shop');
  const { page, see, click } = await open(t, node, '');
  await see('last 24 hours');
  assert.equal(await page.locator('.totals').first().textContent(), '1accepted0quarantined3refused0to no source');
  assert.match(await page.locator('.bar.series-2').getAttribute('d'), /^M9[26]\./);
  const { hours } = await node.api('/v1/traffic/hours');
  await page.route('**/v1/traffic/hours', (route) => route.fulfill({ json: { hours: hours.with(0, { ...hours[0], acks: 40, partial: true }) } }));
  await click('Week');
  for (const text of ['last 7 days', '41accepted', 'The shaded hours may lack hooks']) await see(text);
  await click('Hour');
  await see('Hooks per second');
  await page.getByRole('link', { name: /^Review: .*github/ }).click();
  await see('203.0.113.7 via 127.0.0.1');
  await click('Copy all event ids');
  await see('Copied');
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), 'evt-1\nevt-2\nevt-3');
});

test("an incident shows local times, keeps its command's, and dismisses all of its items", async (t) => {
  const { page, see, confirm } = await open(t, await start({ shop: { sinks: [sink('shop')] } }), '');
  const [at, dismissed] = ['2020-03-04T11:30:00Z', []];
  const response = `Response: "a "b". \`c\` ${at}".`;
  const effects = [`Refused since ${at}.`, `1 dead letter. ${response} Event type: push.`, HOSTILE];
  const incident = { severity: 'critical', title: 'The disk is full', effects, next: `Run \`echo ${at}\`. Then run \`ankusa ctl attention dismiss a\`.`, view: null, items: ['a', 'b', 'c'], dismiss: ['a', 'b'] };
  await page.route('**/v1/attention', (route) => route.fulfill({ json: { items: [], incidents: [incident] } }));
  page.on('request', (request) => request.method() === 'POST' && dismissed.push(new URL(request.url()).searchParams.get('id')));
  await see(`Refused since ${new Date(at).toLocaleString('sv', { timeZone: ZONE })}.`);
  await see(HOSTILE);
  assert.deepEqual((await page.locator('.incident p').allTextContents()).slice(2), [...effects.slice(1), `Next: Run echo ${at}. Then dismiss this entry.`]);
  await confirm('Dismiss: The disk is full');
  await see('Dismissed: The disk is full');
  assert.deepEqual(dismissed, ['a', 'b']);
});

test('the overview shows the incidents and the first nodes of a fleet as text, and that its view is partial', async (t) => {
  const { page, see, click } = await open(t, await start({ shop: { sinks: [sink('shop')] } }), '');
  const incident = { severity: 'critical', title: `n1: ${HOSTILE}`, effects: [], next: 'Run `ankusa ctl resend --outcome dead`.', view: null, items: [], dismiss: [] };
  const nodes = Array.from({ length: 50 }, (_, at) => ({ node: `${HOSTILE}${at}`, state: at ? 'ready' : 'unknown', backlog: null, incidents: [] }));
  const fleet = { nodes, incidents: [incident], unchecked: ['n2 has no current status of n0'] };
  await page.route('**/v1/attention', (route) => route.fulfill({ json: { items: [], incidents: [], fleet } }));
  for (const text of [incident.title, fleet.unchecked[0], 'Nodes: 1 unknown, 49 ready']) await see(text);
  assert.equal(await page.locator('[data-label=Node]').count(), 10);
  assert.equal(await page.locator('.incident button').count(), 0);
  await click('Show all 50');
  await see(`${HOSTILE}49`);
});
