// The console asks before a change that harms deliveries, and keeps the user's unfinished work.

import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { after, test } from 'node:test';
import { open, startNode, startWorker, stopAll, until } from './harness.js';

after(stopAll);
const worker = await startWorker();
const sink = (name, more) => worker.sink(`/${name}`, { name, permanent_statuses: [422], ...more });
const config = { storage: { type: 'local' }, source_store: { type: 'persistent' }, sources: { shop: { sinks: [sink('shop'), sink('mail')] }, bulk: { sinks: [sink('bulk')] } } };
const node = await startNode(config);

const field = (page, name) => page.getByRole('textbox', { name, exact: true });
const replace = async (input, from, to) => input.fill((await input.inputValue()).replace(from, to));
const question = (page) => page.getByRole('dialog').textContent();
const answer = (page, name) => page.getByRole('dialog').getByRole('button', { name }).click();
const stored = (name) => node.api(`/v1/tenants/acme/sources/${name}`);
const dead = async (source_id) => (await node.api(`/v1/dlq?source_id=${source_id}`)).entries;

/** Creates a runtime source whose sinks are paused, and sends it some hooks. */
async function createSource(name, hooks, sinks = [sink('first'), sink('second')]) {
  await node.api('/v1/tenants/acme/sources', 'POST', { name, sinks });
  await node.api(`/v1/sinks/pause?source_id=acme.${name}`, 'POST');
  for (let hook = 0; hook < hooks; hook++) await node.send(`acme.${name}`);
}

/** Sends hooks that become dead letters, and returns their ids. */
async function kill(hooks) {
  const before = (await dead('bulk')).length;
  worker.failures['/bulk'] = [422, ''];
  const ids = await Array.fromAsync({ length: hooks }, () => node.send('bulk'));
  await until(async () => (await dead('bulk')).length === before + hooks);
  delete worker.failures['/bulk'];
  return ids;
}

test('disabling or removing a sink with waiting deliveries is saved only after a question with their number', async (t) => {
  await createSource('busy', 3);
  const { page, see, click } = await open(t, node, 'sources/acme.busy');
  await click('Edit');
  await replace(field(page, 'sinks[0]'), '{', '{"enabled": false,');
  await click('Save');
  assert.match(await question(page), /\b3\b/);
  await answer(page, 'Cancel');
  assert.equal((await stored('busy')).revision, 1);

  await click('Remove sinks[0]');
  await click('Save');
  assert.match(await question(page), /\b3\b/);
  assert.deepEqual(await dead('acme.busy'), []);
  await answer(page, 'Save');
  await see('Revision 2 of this runtime source');
  assert.equal(await page.locator('#toasts .warn').count(), 0);
});

test('a reload that removes a sink with waiting deliveries asks first', async (t) => {
  const own = await startNode(config);
  await own.api('/v1/sinks/pause?source_id=shop', 'POST');
  await own.send('shop');
  await own.configure({ ...config, sources: { shop: { sinks: [sink('shop')] } } });
  const { page, click } = await open(t, own, 'sources?new=true');
  await page.getByLabel('Provider').selectOption('stripe');
  await page.getByLabel("Your worker's URL").fill(sink('stripe').url);
  await click('Reload: the configuration');
  assert.match(await question(page), /sources\.shop\.sinks: .*mail/);
  await answer(page, 'Cancel');
  assert.equal((await own.api('/v1/sinks?source_id=shop')).sinks.length, 2);
});

test('the edits of a source survive a visit to another view, and closing the tab asks', async (t) => {
  await createSource('draft', 0);
  const { page, see, click, go, faults } = await open(t, node, 'sources/acme.draft');
  await click('Edit');
  await replace(field(page, 'sinks[0]'), '"first"', '"edited"');
  await go('Sources');
  await page.getByRole('link', { name: 'acme.draft', exact: true }).click();
  await page.getByText('unsaved', { exact: true }).waitFor();
  assert.match(await field(page, 'sinks[0]').inputValue(), /edited/);

  await page.close({ runBeforeUnload: true });
  await until(() => faults.splice(0).length);

  await click('Cancel');
  await see('Revision 1 of this runtime source');
  await page.reload();
});

test('a key that is written twice is an error, because saving would drop one value', async (t) => {
  await createSource('twice', 0);
  const { page, see, click } = await open(t, node, 'sources/acme.twice?edit=true');
  await replace(field(page, 'sinks[1]'), '{', '{"name": "other",');
  await click('Save');
  await see('name: is written twice');
});

test('a new URL with a masked secret gets an error that requests the secret', async (t) => {
  await createSource('signed', 0, [{ name: 'worker', url: sink('signed').url, secret: 'whsec_dGhlLXNlY3JldC1vZi10aGUtd29ya2VyLTEyMzQ1' }]);
  const { page, see, click } = await open(t, node, 'sources/acme.signed');
  await click('Edit');
  await replace(field(page, 'sinks[0]'), /127\.0\.0\.1:\d+/, '127.0.0.1:9');
  await click('Save');
  await see(/sinks\[0\]\.secret: .*URL/);
});

test('selected rows stay in view when newer ones arrive, and after Back', async (t) => {
  const [picked] = await kill(2);
  const lists = [await open(t, node, 'dead-letters?source_id=bulk'), await open(t, node, 'hooks?source_id=bulk')];
  for (const { page } of lists) await page.getByLabel(`Select ${picked}`).check();

  const newest = (await kill(55)).at(-1);
  for (const { page, see, click, go } of lists) {
    await click('Refresh');
    await page.getByTitle(newest).first().waitFor();
    await go('Quarantine');
    await page.goBack();
    await see(/^1 (of .*)?selected/);
    assert.ok(await page.getByLabel(`Select ${picked}`).isChecked());
  }

  await lists[1].click('Resend selected: hooks');
  await lists[1].accept();
  await until(() => worker.deliveries(picked));
});

test('a double click in a dialog confirms it once, and leaves the list behind it alone', async (t) => {
  const ids = await kill(30);
  const { page, see, click } = await open(t, node, 'hooks?source_id=bulk');
  await click('Resend all matches: hooks');
  await answer(page, 'Resend');
  // The layout decides what lies behind the button, so the second click is aimed at a hook.
  await page.locator('a.main').first().dispatchEvent('click', { detail: 2 });
  await see(/\d+ \w+ resent/);
  assert.equal(new URL(page.url()).hash, '#/hooks?source_id=bulk');
  await until(() => ids.every((id) => worker.deliveries(id) === 1));
});

test('dead letters are purged after a question with their number, and a later one stays', async (t) => {
  await until(async () => (await dead('bulk')).length === 0);
  const [picked] = await kill(4);
  await node.ctl('archive', 'flush');
  const { page, see, click } = await open(t, node, 'dead-letters?source_id=bulk');
  await page.getByLabel(`Select ${picked}`).check();
  await click('Purge: selected');
  assert.match(await question(page), /Purge 1 dead letter\?/);
  await answer(page, 'Purge');
  await see('Purged 1 dead letter');

  await click('Purge all: matching dead letters');
  assert.match(await question(page), /Purge 3 dead letters\?/);
  const later = await kill(1);
  await node.ctl('archive', 'flush');
  await answer(page, 'Purge');
  await see('Purged 3 dead letters');
  assert.deepEqual((await dead('bulk')).map((own) => own.id), later);
});

test('a runtime source is deleted after a question with its deliveries, also if one arrives meanwhile', async (t) => {
  await createSource('doomed', 0);
  await node.api('/v1/tenants/acme/sources/doomed', 'PATCH', { verify: { type: 'github', secret: 'a-secret' }, on_verify_failure: 'quarantine' });
  await node.send('acme.doomed');
  const { page, see, click } = await open(t, node, 'sources/acme.doomed');
  await click('Delete: acme.doomed');
  assert.match(await question(page), /no waiting deliveries.*1 quarantined hook/);
  await node.send('acme.doomed', '{}', { 'x-hub-signature-256': `sha256=${createHmac('sha256', 'a-secret').update('{}').digest('hex')}` });
  await answer(page, 'Delete');
  await see('It has 2 waiting deliveries');
  assert.equal((await stored('doomed')).revision, 2);

  await answer(page, 'Delete');
  await see('Deleted the source acme.doomed');
  assert.equal((await stored('doomed')).error, 'source_not_found');
  await until(async () => (await dead('acme.doomed')).length === 2);
});
