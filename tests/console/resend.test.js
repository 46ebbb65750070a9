// A worker that is not idempotent gets only the deliveries that the operator meant, and gets all of those.

import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { after, test } from 'node:test';
import { open, startNode, startWorker, stopAll, until } from './harness.js';

const NEVER = { base_ms: 3_600_000, max_ms: 3_600_000, jitter: false };
const SOURCES = ['repeated', 'mixed', 'waiting', 'selected', 'paused'];

after(stopAll);
const worker = await startWorker();
const sink = (path, name, more) => worker.sink(path, { name, permanent_statuses: [422], retry: NEVER, ...more });
const source = (id) => ({ sinks: [sink(`/${id}`, 'worker')] });
const start = (sources) => startNode({ history: true, storage: { type: 'local' }, sources });
const node = await start(Object.fromEntries(SOURCES.map((id) => [id, source(id)])));

const outcomes = async (id) => (await node.api(`/v1/hooks/${id}`)).history.deliveries.map(({ outcome }) => outcome);
const reaches = (id, ...wanted) => until(async () => String(await outcomes(id)) === String(wanted));
const jobsOf = async (own, id) => (await own.api('/v1/replays')).replays.filter(({ filter }) => filter.source_id === id);
const unfinished = async (own, id) => (await own.api(`/v1/deliveries?source_id=${id}`)).deliveries;

/** Sends a hook whose first attempt has this outcome. The worker then works again. */
async function send(sourceId, outcome) {
  worker.failures[`/${sourceId}`] = [{ delivered: 200, dead: 422, retrying: 500 }[outcome], ''];
  const id = await node.send(sourceId);
  await reaches(id, outcome);
  delete worker.failures[`/${sourceId}`];
  return id;
}

test('each state of a hook has the same effect from its page and from a search, also in two tabs at once', async (t) => {
  const { states } = JSON.parse(await readFile(process.env.RESEND_STATES, 'utf8'));
  const cases = states.flatMap((state) => ['page', 'search'].flatMap((way) => [1, 2].map((tabs) => ({ ...state, way, tabs }))))
    .map((own, at) => ({ ...own, id: `case${at}` }));
  const unverified = { verify: { type: 'github', secret: 'a-secret' }, on_verify_failure: 'quarantine' };
  const own = await start(Object.fromEntries(cases.map(({ id, answers, is_quarantined }) =>
    [id, { ...is_quarantined && unverified, sinks: Object.keys(answers).map((name) => sink(`/${id}/${name}`, name)) }])));
  const { newTab } = await open(t, own, 'tree');

  /** Brings a hook into its state, repairs the handlers, and returns the hook's id. */
  async function prepare({ id, answers, is_quarantined }) {
    for (const [name, status] of Object.entries(answers)) worker.failures[`/${id}/${name}`] = [status, ''];
    const hook = await own.send(id);
    if (is_quarantined) return (await own.api(`/v1/quarantine?source_id=${id}`)).entries[0].id;
    await until(async () => (await own.api(`/v1/hooks/${hook}`)).history?.deliveries.every(({ outcome }) => outcome !== 'pending'));
    for (const name of Object.keys(answers)) delete worker.failures[`/${id}/${name}`];
    return hook;
  }

  // A real click would wait for the frames of a background tab, so the two would not coincide.
  const accept = (page) => page.locator('dialog .primary').dispatchEvent('click');

  async function fromPage(tabs, hook, { actions, is_quarantined }) {
    for (const { page, click, see } of tabs) {
      await page.bringToFront();
      if (is_quarantined) {
        await see('Not delivered: quarantined');
        assert.deepEqual(await page.locator('header button').allTextContents(), ['Release', 'Erase']);
        return;
      }
      const [plan] = await Promise.all([page.waitForResponse(/dry_run/), click(`Resend: ${hook}`)]);
      assert.deepEqual(Object.fromEntries((await plan.json()).sinks.map(({ sink, action }) => [sink, action])), actions);
      await see('Resend this hook?');
      assert.equal(await page.locator('dialog .warn').count(), Object.values(actions).filter((action) => action === 'copy').length);
    }
    await Promise.all(tabs.map(({ page, see }) => accept(page).then(() => see(/^(Queued for|Nothing was resent)/))));
  }

  async function fromSearch(tabs, _, { id, actions, is_quarantined }) {
    for (const { page, click, see } of tabs) {
      await page.bringToFront();
      if (is_quarantined) return see('No hooks match the filters');
      await click('Resend all matches: hooks');
      if (Object.values(actions).includes('copy')) await page.getByLabel('All: 1 hook').check();
      await see('Resend 1 hook?');
    }
    // A single tab closes without waiting for the response.
    const event = tabs.length === 1 ? 'waitForRequest' : 'waitForResponse';
    await Promise.all(tabs.map(({ page }) => Promise.all([page[event]((sent) => sent.url().endsWith('/v1/replays') && (sent.request?.() ?? sent).method() === 'POST'), accept(page)]).then(() => page.close())));
    await until(async () => (await jobsOf(own, id)).length > 0 && (await jobsOf(own, id)).every(({ state }) => state === 'done'));
  }

  for (const one of cases) {
    await t.test(`${one.state}, from the ${one.way}, in ${one.tabs === 1 ? 'one tab' : 'two tabs'}`, async () => {
      const hook = await prepare(one);
      const tabs = await Promise.all(Array.from({ length: one.tabs }, () => newTab(one.way === 'page' ? `hooks/${hook}` : `hooks?source_id=${one.id}`)));
      await (one.way === 'page' ? fromPage : fromSearch)(tabs, hook, one);
      for (const { page } of tabs) await page.close();

      await until(async () => (await unfinished(own, one.id)).length === 0);
      assert.deepEqual(Object.fromEntries(Object.keys(one.answers).map((name) => [name, worker.bodies[`/${one.id}/${name}`]?.length ?? 0])), one.runs);
    });
  }
});

test('a resend of many hooks does not roll back a sink that wants the latest', async (t) => {
  const latest = (id) => ({ sinks: [sink(`/${id}`, id, { ordered: { by: { json: 'ref' }, latest: true } })] });
  const own = await start(Object.fromEntries(['dead', 'ticked', 'matched', 'left', 'right'].map((id) => [id, latest(id)])));
  /** Sends a hook for each outcome, and then the newest, which is delivered. Returns the ids of the older ones. */
  const push = async (id, ...outcomes) => {
    const ids = [];
    for (const [at, outcome] of [...outcomes, 'delivered'].entries()) {
      worker.failures[`/${id}`] = [outcome === 'dead' ? 422 : 200, ''];
      ids.push(await own.send(id, JSON.stringify({ ref: 'main', isNewest: at === outcomes.length }), { 'content-type': 'application/json' }));
      await until(async () => (await own.api(`/v1/hooks/${ids[at]}`)).history?.outcome === outcome);
    }
    worker.bodies[`/${id}`] = [];
    return ids.slice(0, -1);
  };
  const check = async (t, sources, view, selected, button) => {
    const { page, click, accept } = await open(t, own, view);
    for (const id of selected) await page.getByLabel(`Select ${id}`).check();
    await click(button);
    // Only the newest hook could be repeated.
    if (selected.length === 0) await page.getByLabel(/^All: /).check();
    await accept();
    await until(async () => (await page.locator('.job .close').count()) === sources.length);
    for (const id of sources) {
      await until(async () => (await unfinished(own, id)).length === 0);
      assert.ok(worker.bodies[`/${id}`].every((body) => JSON.parse(body).isNewest), id);
    }
  };

  await t.test('selected dead letters', async (t) => check(t, ['dead'], 'dead-letters', await push('dead', 'dead', 'dead'), 'Resend: selected'));
  await t.test('selected hooks', async (t) => check(t, ['ticked'], 'hooks?source_id=ticked', await push('ticked', 'delivered', 'dead'), 'Resend selected: hooks'));
  await t.test('all matches', async (t) => {
    await push('matched', 'delivered', 'dead');
    await check(t, ['matched'], 'hooks?source_id=matched', [], 'Resend all matches: hooks');
  });
  await t.test('one dead letter at each of two sinks', async (t) =>
    check(t, ['left', 'right'], 'dead-letters', [...await push('left', 'dead'), ...await push('right', 'dead')], 'Resend: selected'));
});

test('a request that the browser repeats queues one copy', async (t) => {
  const id = await send('repeated', 'delivered');
  const { page, see, confirm } = await open(t, node, `hooks/${id}`);
  await page.route(/\/resend\?searched_at/, async (route) => {
    await fetch(route.request().url(), { method: 'POST' });
    await reaches(id, 'delivered', 'delivered');
    await route.continue();
  });
  await confirm(`Resend: ${id}`);
  await see('Nothing was resent');
  assert.equal((await outcomes(id)).length, 2);
});

test('by default, a resend leaves out delivered hooks, and its banner stays with its search until it is closed', async (t) => {
  const ids = [await send('mixed', 'delivered'), await send('mixed', 'dead')];
  const { page, see, click, accept, filter } = await open(t, node, 'hooks?source_id=mixed');
  await click('Resend all matches: hooks');
  await see('Resend 1 hook?');
  assert.equal(await page.locator('dialog :is(select, .warn)').count(), 0);
  await page.getByLabel('All: 2 hooks').check();
  await see('A sink already has, or may have, 1 of them');
  await page.getByLabel('Only those not delivered').check();
  await accept();
  await see('1 hook resent · 1 delivered');
  assert.deepEqual(ids.map(worker.deliveries), [1, 1]);

  // The second poll follows the drawing of the first.
  const banners = async () => {
    for (let polls = 0; polls < 2; polls++) await page.waitForRequest(/v1\/replays$/);
    return page.locator('.job').count();
  };
  await filter({ Since: '1h' });
  assert.equal(await banners(), 0);
  await page.goBack();
  await page.getByRole('button', { name: /^Close: job/ }).click();
  await page.reload();
  assert.equal(await banners(), 0);
});

test('a job that only retries claims no delivery, and the same clicks then send no duplicate', async (t) => {
  const ids = [await send('waiting', 'retrying'), await send('waiting', 'retrying')];
  const { page, see, click, accept } = await open(t, node, 'hooks?source_id=waiting');
  await click('Resend all matches: hooks');
  await see('2 waiting hooks are retried now');
  await accept();
  assert.doesNotMatch(await page.locator('.job.plain', { hasText: '2 waiting deliveries resent' }).locator('p').first().textContent(), /delivered/);
  for (const id of ids) await reaches(id, 'delivered');

  await click('Resend all matches: hooks');
  await see('Resend 0 hooks?');
  assert.ok(await page.locator('dialog .primary').isDisabled());
});

test('selected dead letters become a job for each sink, which leaves out the others', async (t) => {
  const own = await start({ shop: { sinks: [sink('/first', 'first'), sink('/second', 'second')] } });
  Object.assign(worker.failures, { '/first': [422, ''], '/second': [422, ''] });
  const [selected, other] = [await own.send('shop'), await own.send('shop')];
  await until(async () => (await own.api('/v1/dlq')).total === 4);
  for (const path of ['/first', '/second']) delete worker.failures[path];

  const { page, see, confirm } = await open(t, own, 'dead-letters');
  await see('4 dead letters');
  for (const checkbox of await page.getByLabel(`Select ${selected}`).all()) await checkbox.check();
  await confirm('Resend: selected');
  await until(async () => (await page.locator('.job.good').count()) === 2);
  assert.deepEqual([selected, other].map(worker.deliveries), [2, 0]);
});

test('dead letters are resent by their reason or their time, and a later one is left out', async (t) => {
  for (const query of ['reason=sink', 'since=1h', 'tenant_id=default']) {
    const id = await send('selected', 'dead');
    const { see, click, accept } = await open(t, node, `dead-letters?source_id=selected&${query}`);
    await click('Resend all: matching dead letters');
    await see(/^Resend .*\?$/);
    const later = query.startsWith('tenant') && await send('selected', 'dead');
    await accept();
    await see(query.startsWith('tenant') ? '1 hook resent' : '1 delivery resent');
    await reaches(id, 'delivered');
    if (later) assert.deepEqual(await outcomes(later), ['dead']);
  }
});

test('a resend reports that the source of its hooks was removed', async (t) => {
  const own = await startNode({ history: true, sources: { kept: source('kept'), removed: source('removed') } });
  const id = await own.send('removed');
  await until(async () => (await own.api(`/v1/hooks/${id}`)).history?.outcome === 'delivered');
  await own.reload({ history: true, sources: { kept: source('kept') } });

  for (const view of ['hooks?source_id=removed', 'hooks?outcome=delivered']) {
    const { see, click } = await open(t, own, view);
    await click('Resend all matches: hooks');
    await see('No source of these hooks has a sink any more');
  }
  assert.deepEqual((await own.api('/v1/replays')).replays, []);
});

test('the second click of a double click starts no action', async (t) => {
  const { page } = await open(t, node, 'sinks');
  for (const [detail, dialogs] of [[2, 0], [1, 1]]) {
    await page.getByLabel('Pause: paused → worker').dispatchEvent('click', { detail });
    assert.equal(await page.getByRole('dialog').count(), dialogs);
  }
});

test('a token without replays:write resends dead letters and waiting hooks, and sends no copy', async (t) => {
  const token = 'token-of-the-support';
  const scopes = ['hooks:read', 'history:read', 'sinks:read', 'dlq:read', 'deliveries:read', 'dlq:write', 'deliveries:write'];
  const tokens = [{ name: 'operator', token: 'token-of-the-operator', scopes: ['*'] }, { name: 'support', token, scopes }];
  const own = await startNode({ history: true, storage: { type: 'local' }, admin: { tokens }, sources: { scoped: source('scoped') } });
  const outcomeOf = async (id) => (await own.api(`/v1/hooks/${id}`)).history?.deliveries.at(-1).outcome;
  const ids = [];
  for (const status of [422, 500, 422, 500, 422]) {
    worker.failures['/scoped'] = [status, ''];
    ids.push(await own.send('scoped'));
    await until(async () => await outcomeOf(ids.at(-1)) === (status === 422 ? 'dead' : 'retrying'));
  }
  delete worker.failures['/scoped'];
  const [dead, waiting] = ids;
  const { newTab } = await open(t, own, 'tree', token);

  const steps = [
    [`hooks/${dead}`, `Resend: ${dead}`, '1 delivery', [1, 0, 0, 0, 0]],
    [`hooks/${waiting}`, `Resend: ${waiting}`, '1 delivery', [1, 1, 0, 0, 0]],
    ['sources?source_id=scoped', 'Resend: waiting hooks of scoped → worker', '1 delivery', [1, 1, 0, 1, 0]],
    ['dead-letters', 'Resend all: matching dead letters', '2 deliveries', [1, 1, 1, 1, 1]],
  ];
  const runs = () => ids.map((id) => worker.deliveries(id));
  for (const [view, button, amount, expectedRuns] of steps) {
    const { click, accept, see } = await newTab(view);
    await click(button);
    await accept();
    await see(`${amount} resent`);
    await until(() => String(runs()) === String(expectedRuns));
  }

  const { click, see } = await newTab(`hooks/${dead}`);
  await click(`Resend: ${dead}`);
  await see('Missing scope replays:write');
  assert.deepEqual(runs(), [1, 1, 1, 1, 1]);
});
