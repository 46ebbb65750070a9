// Every page works with the keyboard alone.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { open, startNode, startWorker, stopAll, until } from './harness.js';

const CONTROLS = 'main :is(a[href], button, input, select, textarea, summary):not(:disabled)';

after(stopAll);
const worker = await startWorker();
const sinks = [worker.sink('/shop', { name: 'worker', permanent_statuses: [422] })];
const node = await startNode({
  storage: { type: 'local' }, backup: { enabled: true }, source_store: { type: 'persistent' },
  sources: { github: { verify: { type: 'github', secret: 'a-secret' }, on_verify_failure: 'quarantine', sinks } },
});
await node.api('/v1/tenants/acme/sources', 'POST', { name: 'shop', sinks });
await node.send('github');
worker.failures['/shop'] = [422, ''];
const id = await node.send('acme.shop');
await until(async () => (await node.api('/v1/dlq')).total === 1);
delete worker.failures['/shop'];

const focusedName = (page) => page.evaluate(() => document.activeElement.ariaLabel ?? document.activeElement.textContent);

/** Presses Tab until the control with this name has the focus, and then a key. */
async function use(page, name, key = 'Enter') {
  await until(() => page.keyboard.press('Tab').then(async () => await focusedName(page) === name));
  await page.keyboard.press(key);
}

test('Tab reaches every control of every page, and each has a name', async (t) => {
  const { page } = await open(t, node, '');
  const views = ['', 'hooks', `hooks/${id}`, 'hooks/unfinished', 'traffic', 'dead-letters', 'quarantine', 'sources', 'sources/acme.shop?edit=true', 'sources?new=true',
    'sources?new=runtime', 'sinks', 'tail', 'performance', 'backups', 'audit'];
  for (const view of views) {
    await page.goto(`${node.url}/ui#/${view}`);
    await page.locator('h1').waitFor();
    await until(async () => await page.getByText('Loading…').count() === 0);
    assert.doesNotMatch(await page.locator('main').ariaSnapshot(), /- (button|link|textbox|checkbox|combobox)(:|$)/m, view);

    const reached = await page.evaluateHandle(() => {
      const controls = new Set();
      addEventListener('focusin', ({ target }) => controls.add(target));
      return controls;
    });
    const missed = () => page.locator(CONTROLS).evaluateAll((all, seen) => all.filter((own) => own.checkVisibility() && !seen.has(own)), reached);
    await until(() => page.keyboard.press('Tab').then(async () => (await missed()).length === 0));
  }
});

test('a dead letter is selected and resent, and Escape returns the focus from the question', async (t) => {
  const { page, see } = await open(t, node, '');
  await use(page, 'Dead letters');
  await use(page, `Select ${id}`, 'Space');
  await use(page, 'Resend: selected');
  await page.getByRole('dialog').waitFor();
  assert.equal(await focusedName(page), 'Cancel');
  await page.keyboard.press('Escape');
  assert.equal(await focusedName(page), 'Resend: selected');

  await until(async () => await page.locator('[aria-busy]').count() === 0);
  await page.keyboard.press('Enter');
  await page.getByRole('dialog').waitFor();
  await use(page, 'Resend');
  await see('No dead letters');
  await until(() => worker.deliveries(id) === 1);
});
