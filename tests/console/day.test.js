// The seven daily jobs, one after the other, on a day of realistic hooks.

import assert from 'node:assert/strict';
import { execSync } from 'node:child_process';
import { readFile } from 'node:fs/promises';
import { after, test } from 'node:test';
import { CUSTOMER, startDay } from './day.js';
import { open as openInZone, stopAll, until } from './harness.js';

after(stopAll);
const { node, token, file, handler, sent, send, correctSecret } = await startDay();
const failed = sent.find(({ type, customer }) => type === 'invoice.payment_failed' && customer === CUSTOMER);
// A time of another day is wider, so the browser's day is always at noon.
const NOON = `Etc/GMT${new Intl.NumberFormat('en', { signDisplay: 'always' }).format(new Date().getUTCHours() - 12)}`;
const open = (...args) => openInZone(...args, NOON);
const rows = (page) => page.locator('tbody a.main').evaluateAll((links) => links.map((link) => link.title));
const clipboard = (page) => page.evaluate(() => navigator.clipboard.readText());

test('the overview states each cause once, and offers its next step', async (t) => {
  const { page, see, go, inspect } = await open(t, node, 'sinks', token);
  // The free space of the machine that runs the test is no part of the day.
  await page.route('**/v1/attention', async (route) => {
    const list = await node.api('/v1/attention');
    await route.fulfill({ json: { ...list, incidents: list.incidents.filter(({ items }) => String(items) !== 'disk_low') } });
  });
  await go('Overview');
  await page.getByRole('button', { name: 'Resend: dead letters of stripe → worker' }).waitFor();
  await page.getByRole('button', { name: 'Release: hooks of github' }).waitFor();
  await see('KeyError');
  await inspect('0-overview');
  const text = await page.locator('body').innerText();
  assert.equal(text.match(/worker answered 500/g).length, 1);
  assert.doesNotMatch(text, /<html|ankusa ctl (resend|quarantine|attention)|\bready\b|Supervision tree|tenant/i);
  await page.getByText('More', { exact: true }).click();
  await see('Supervision tree');
  await inspect('0-more');
});

test("find a customer's events", async (t) => {
  const { page, see, search, click, inspect } = await open(t, node, 'hooks', token);
  await see('50+ hooks');
  await inspect('1-hooks');
  await click('Filters');
  assert.equal(await page.getByLabel('Tenant').count(), 0);
  await inspect('1-filters');

  const own = sent.filter(({ customer }) => customer === CUSTOMER).map(({ id }) => id).reverse();
  assert.equal(own.length, 7);
  for (const words of [CUSTOMER.email, CUSTOMER.id]) {
    await search(words);
    await until(async () => page.url().includes(encodeURIComponent(words)) && String(await rows(page)) === String(own));
  }
  await inspect('1-search');

  // A phone shows several hooks without scrolling, and each event type in full.
  await page.setViewportSize({ width: 390, height: 844 });
  await until(async () => (await page.locator('tbody tr').first().boundingBox())?.y < 300);
  assert.ok(await page.locator('a.event').evaluateAll((all) => all.every((link) => link.scrollWidth <= link.clientWidth)));
  await search('pull_request');
  await see('Found by event type');
});

test('see why an event failed', async (t) => {
  const { page, see, go, click, inspect } = await open(t, node, `hooks/${failed.id}`, token);
  await see(CUSTOMER.email);
  assert.equal(await page.locator('h1').textContent(), 'invoice.payment_failed');
  await see('Attempts 1–4 failed');
  assert.deepEqual(await page.locator('.timeline samp').allTextContents(), ["500 Internal Server Error · KeyError: 'tax_rate' in billing/invoices.py, line 88"]);
  await inspect('2-why');
  await page.setViewportSize({ width: 390, height: 844 });
  await until(async () => (await page.locator('.body').boundingBox())?.y < 700);
  await click('Copy the body');
  await see('Copied');
  assert.equal(JSON.parse(await clipboard(page)).data.object.customer, CUSTOMER.id);
  await page.reload();
  await go('Dead letters');
  await see('3 dead letters');
  await inspect('2-dead-letters');
});

test('resend the event', async (t) => {
  handler.isRepaired = true;
  const { page, see, click, accept, inspect } = await open(t, node, `hooks/${failed.id}`, token);
  await click(`Resend: ${failed.id}`);
  await see('Resend this hook?');
  await inspect('3-resend');
  await accept();
  await see('Attempt 1 succeeded');
  assert.match(await page.locator('.attempts').textContent(), /^Attempt 1 succeeded.*ResentAttempts 1–4 failed/);
  assert.equal(handler.handled.get(failed.id), 1);
  await inspect('3-resent');
});

test('resend everything since a time, and close the tab', async (t) => {
  await node.canRepeat(failed.id);
  const before = new Map(handler.handled);
  const isWanted = ({ age }) => age < 20 * 3600;
  const wanted = sent.filter(isWanted);
  const { page, see, click, filter, accept, inspect, newTab } = await open(t, node, 'hooks', token);
  await filter({ Since: '20h' });
  await click('Resend all matches: hooks');
  await see('Resend 2 hooks?');
  await inspect('4-resend-since');
  await page.getByLabel(/^All: /).check();
  await see(`Resend ${wanted.length} hooks?`);
  await accept();
  await page.locator('.job').waitFor();
  await page.close();

  const later = await newTab('hooks?since=20h');
  await later.signIn(token);
  await later.see(`${wanted.length} hooks resent · ${wanted.length} delivered`);
  assert.deepEqual(sent.map(({ id }) => handler.handled.get(id) - (before.get(id) ?? 0)), sent.map((hook) => Number(isWanted(hook))));
  assert.equal((await node.api('/v1/dlq')).total, 0);
  // The list can be older than the end of the job.
  await later.click('Refresh');
  await until(async () => (await later.page.locator('tbody .badge:not(.good)').count()) === 0);
  await later.inspect('4-resent-since');
});

test('release the quarantine', async (t) => {
  const { page, see, go, confirm, inspect } = await open(t, node, 'quarantine', token);
  await see('3 quarantined hooks');
  assert.match(await page.locator('tbody tr').first().textContent(), /^workflow_run.*192\.0\.2\.41 GitHub-Hookshot/);
  await inspect('5-quarantine');
  await confirm('Release all: matching hooks');
  await page.locator('.job.warn', { hasText: 'Nothing was released' }).waitFor();
  assert.equal(await page.locator('.notice.good, #toasts .notice').count(), 0);
  await inspect('5-nothing-released');

  const ids = await rows(page);
  await correctSecret();
  await go('Overview');
  await confirm('Release: hooks of github');
  await until(() => ids.every((id) => handler.handled.has(id)));
});

test('pause a sink, and resume it from the overview', async (t) => {
  const { page, go, confirm, click, inspect } = await open(t, node, 'sinks', token);
  await confirm('Pause: shopify → worker');
  await page.getByLabel('Resume: shopify → worker').waitFor();
  const id = await send('shopify', { type: 'orders/create' });
  await page.locator('[data-label=Waiting] a').waitFor();
  await inspect('6-paused');
  assert.ok(!handler.handled.has(id));
  await go('Overview');
  await click('Resume: shopify → worker');
  await until(() => handler.handled.has(id));
});

test('add a provider', async (t) => {
  const { page, see, click, inspect } = await open(t, node, 'sources', token);
  await see('/webhooks/stripe');
  await inspect('7-sources');
  await click('New source');
  await page.getByLabel(/^Provider/).selectOption('stripe');
  await see('already has a source with this name');
  await page.getByLabel(/^Provider/).selectOption('paddle');
  await see("Enter your worker's URL");
  await page.getByLabel("Your worker's URL").fill('ftp://127.0.0.1');
  await see('The URL must start with https://');
  await page.getByLabel("Your worker's URL").fill('https://10.1.2.3/hooks');
  await page.locator('.steps li:first-child', { hasText: 'egress: {allow: ["10.1.2.3"]}' }).waitFor();
  await page.getByLabel("Your worker's URL").fill(handler.url);
  await page.locator('.source-text', { hasText: handler.url }).waitFor();
  await inspect('7-new-source');
  assert.match(await page.locator('.steps').textContent(), /^Run this.*Replace the secret.*Reload the configuration.*Give the provider/);
  await click('Reload: the configuration');
  await see('The file has no source paddle');

  // The command adds the text that the page shows.
  await click('Copy the command');
  await see('Copied');
  execSync((await clipboard(page)).replace('ankusa', process.env.ANKUSA), { env: {}, stdio: 'pipe' });
  assert.ok((await readFile(file, 'utf8')).includes(await page.locator('.source-text').textContent()));
  await click('Reload: the configuration');
  await see('The source paddle is loaded');
});
