// A source's page and the overview's charts, in Chromium against real nodes.

import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { after, test } from 'node:test';
import { open, startNode, startWorker, stopAll, until } from './harness.js';

const HOSTILE = '<img src=x onerror=alert(1)></textarea><script>alert(2)</script>';
const [OPERATOR, READER] = ['token-of-the-operator', 'token-of-the-reader'];
const SECRET = 'the-secret-of-the-provider';

after(stopAll);
const worker = await startWorker();
const node = await startNode({
  node: { roles: ['edge', 'dispatch', 'storage'] },
  source_store: { type: 'persistent' },
  admin: { tokens: [{ name: 'operator', token: OPERATOR, scopes: ['*'] }, { name: 'reader', token: READER, scopes: ['sources:read', 'sinks:read'] }] },
  sources: {
    github: {
      tenant: 'acme', event_type: 'github', verify: { type: 'github', secret: SECRET },
      sinks: [worker.sink('/ci', { name: 'ci', filter: { event_type: 'push' } }), worker.sink('/cd', { name: 'cd', filter: { 'json.ref': 'main' } })],
    },
  },
});

function sendSigned(source, body, event = 'push') {
  const signature = `sha256=${createHmac('sha256', SECRET).update(body).digest('hex')}`;
  return node.send(source, body, { 'content-type': 'application/json', 'x-github-event': event, 'x-hub-signature-256': signature });
}

/** Calls the sources API of the tenant `acme`, and returns the response's text. */
async function call(method, path, body) {
  const response = await fetch(`${node.url}/v1/tenants/acme/sources${path}`, { method, body, headers: { authorization: `Bearer ${OPERATOR}` } });
  assert.ok(response.ok);
  return response.text();
}

const definition = (name, sink) => JSON.stringify({ name, event_type: 'github', verify: { type: 'github', secret: SECRET }, sinks: [worker.sink('/private-path', sink)] });
const field = (page, name) => page.getByRole('textbox', { name, exact: true });
const replace = async (input, from, to) => input.fill((await input.inputValue()).replace(from, to));
const verdicts = (page) => page.locator('.verdicts .badge').allTextContents();

test('a configured source shows its settings without secrets, and its filters are tried on a hook', async (t) => {
  const id = await sendSigned('github', JSON.stringify({ ref: HOSTILE }));
  const { page, see, click } = await open(t, node, 'sources', OPERATOR);
  await page.getByRole('link', { name: 'github', exact: true }).click();
  assert.deepEqual(JSON.parse(await page.locator('pre').textContent()).verify, { type: 'github', secret: '[REDACTED]' });
  assert.equal(await page.getByRole('button', { name: 'Edit' }).count(), 0);
  assert.equal(await page.getByRole('link', { name: 'Hooks of this source' }).getAttribute('href'), '#/hooks?source_id=github');
  await field(page, 'Hook id').fill(id);
  await click('Try');
  await see(`the value is "${HOSTILE}"`);
  assert.deepEqual(await verdicts(page), ['selected', 'not selected']);
  assert.equal(await page.locator('dt:text-is("Event type") + dd').textContent(), 'push');
  assert.equal(await page.locator('main :is(img, script)').count(), 0);
  await field(page, 'Hook id').fill('not-an-id');
  await click('Try');
  await see('Not a hook id');
});

test('a source is created, and each error appears at its key', async (t) => {
  await call('POST', '', definition('taken'));
  const { page, see, click } = await open(t, node, 'sources', OPERATOR);
  await click('New source');
  await page.getByRole('link', { name: 'Create a runtime source' }).click();
  await field(page, 'Tenant').fill('acme');
  await field(page, 'Name').fill('taken');
  await field(page, 'Source').fill('{"verify": }');
  await click('Create');
  await see('JSON');
  assert.equal(await field(page, 'Source').getAttribute('aria-invalid'), 'true');

  await field(page, 'Source').fill(`{\n"verify": {"type": "github", "secret": "${SECRET}"},\n"dedup": "github"\n}`);
  await field(page, 'sinks[0]').fill('{"type": "log"}');
  await click('Add a sink');
  await field(page, 'sinks[1]').fill(JSON.stringify(worker.sink('/new', { retry: { max_attempts: 'a/lot' } }), null, 1));
  await click('Create');
  await see('dedup: unknown key');
  assert.deepEqual(await page.locator('.marked').allTextContents(), ['"dedup": "github"', '  "max_attempts": "a/lot"']);
  assert.deepEqual((await page.locator('.json + .errors').allTextContents()).map((text) => text.split(/[: ]/)[0]), ['dedup', '', 'sinks[1].retry.max_attempts']);

  await replace(field(page, 'Source'), 'dedup', 'dedupe');
  await replace(field(page, 'sinks[1]'), '"a/lot"', '3');
  await click('Remove sinks[0]');
  await click('Create');
  await see('already has a source with this name');
  // A slash is text here, and not the shortcut of the search box.
  await field(page, 'sinks[0]').press('/');
  await page.keyboard.press('Backspace');
  await field(page, 'Name').fill('created');
  await click('Create');
  await see('Revision 1 of this runtime source');
  const id = await sendSigned('acme.created', '{}');
  await until(() => worker.deliveries(id));
});

test('an edit is tried before it is saved, and keeps secrets and long numbers', async (t) => {
  const filter = { all: [{ event_type: 'ping' }, { 'json.id': 0 }, { not: { 'json.note': HOSTILE } }] };
  await call('POST', '', definition('edited', { filter }).replace('"json.id":0', '"json.id":9007199254740993'));
  const body = '{"id":9007199254740993}';
  const missed = await sendSigned('acme.edited', body);
  const { page, see, click } = await open(t, node, 'sources/acme.edited', OPERATOR);
  await click('Edit');
  await field(page, 'Hook id').fill(missed);
  await click('Try');
  await see('No durable sink selects this hook');
  await replace(field(page, 'sinks[0]'), '"ping"', '{"startswith": "pu"}');
  assert.deepEqual(await verdicts(page), []);
  await click('Try');
  await see('Correct the errors');
  assert.match(await page.locator('.marked').textContent(), /startswith/);
  await replace(field(page, 'sinks[0]'), 'startswith', 'prefix');
  await click('Try');
  await page.locator('.verdicts').getByText('selected', { exact: true }).waitFor();
  assert.match(await call('GET', '/edited'), /"revision":1\b/);

  // The node does not move a secret to a section of another type, and does not store its redaction.
  await replace(field(page, 'Source'), '"type": "github"', '"type": "shopify"');
  await click('Save');
  await see('verify.secret: a new type needs the secret to be entered again');
  await replace(field(page, 'Source'), 'shopify', 'github');
  await click('Save');
  await see('Revision 2 of this runtime source');
  assert.match(await call('GET', '/edited'), /"json.id":9007199254740993/);
  assert.equal(await page.locator('main :is(img, script)').count(), 0);
  worker.failures['/private-path'] = [500, 'reached the private path'];
  t.after(() => delete worker.failures['/private-path']);
  await sendSigned('acme.edited', body);
  await see('reached the private path');
});

test("a handler's path is readable, and the audit trail names the changed fields without their values", async (t) => {
  await call('POST', '', definition('audited'));
  const { page, see, click, go } = await open(t, node, 'sources/acme.audited', OPERATOR);
  assert.match(await page.locator('pre').textContent(), /\/private-path"/);
  await click('Edit');
  await replace(field(page, 'Source'), '[REDACTED]', 'the-new-secret');
  await click('Save');
  await see('Revision 2 of this runtime source');
  await go('Audit trail');
  await see('Changed verify.secret');
  assert.doesNotMatch(await page.locator('main').textContent(), /the-new-secret/);
});

test('a concurrent change is not overwritten', async (t) => {
  await call('POST', '', '{"name": "shared", "sinks": [{"type": "log"}]}');
  const { page, see, click } = await open(t, node, 'sources/acme.shared', OPERATOR);
  await click('Edit');
  await field(page, 'sinks[0]').fill('{"type": "log", "name": "mine"}');
  await call('PUT', '/shared', '{"sinks": [{"type": "log", "name": "theirs"}]}');
  await click('Save');
  await see('The source changed while you were editing');
  assert.match(await field(page, 'sinks[0]').inputValue(), /mine/);
  await click('Cancel');
  assert.match(await page.locator('pre').textContent(), /theirs/);
});

test('missing scopes and a static source store are named', async (t) => {
  await call('POST', '', definition('guarded'));
  const id = await sendSigned('acme.guarded', '{}');
  const { page, see, click } = await open(t, node, 'sources/acme.guarded', READER);
  await field(page, 'Hook id').fill(id);
  await click('Try');
  await see('Missing scope payloads:read');
  await click('Edit');
  await click('Save');
  await see('Missing scope sources:write');
  await page.setViewportSize({ width: 375, height: 740 });
  assert.ok(await page.locator('html').evaluate((own) => own.scrollWidth <= own.clientWidth));
  const fixed = await open(t, await startNode({ sources: { shop: { sinks: [{ type: 'log' }] } } }), 'sources');
  await fixed.click('New source');
  await fixed.see('source_store: {type: persistent}');
});

test("history offers the source's recent hooks", async (t) => {
  const sinks = [worker.sink('/h', { filter: { event_type: 'push' } })];
  const own = await startNode({ history: {}, storage: { type: 'local' }, sources: { github: { event_type: 'github', sinks }, other: { sinks: [{ type: 'log' }] } } });
  const older = await own.send('github', '{}', { 'x-github-event': 'push' });
  const newer = await own.send('github', '{}', { 'x-github-event': 'ping' });
  await own.send('other');
  const { page, see, click } = await open(t, own, 'sources/github');
  const recent = page.getByLabel('Recent hooks');
  await recent.waitFor();
  assert.deepEqual(await recent.locator('option').evaluateAll((all) => all.map(({ value }) => value)), [newer, older]);
  await click('Try');
  await see('not selected');
  await recent.selectOption(older);
  await click('Try');
  await page.locator('.verdicts').getByText('selected', { exact: true }).waitFor();
});

test('the charts show the traffic from before the page opened', async (t) => {
  const own = await startNode({ history: false, sources: { shop: { sinks: [{ type: 'log' }] } } });
  for (let sent = 0; sent < 20; sent++) await own.send('shop');
  const { page, see } = await open(t, own, '');
  await see('Hooks per second');
  const line = await page.getByRole('img', { name: /^Hooks per second/ }).locator('.line').getAttribute('d');
  assert.ok([...line.matchAll(/,([\d.]+)/g)].some(([, y]) => Number(y) < 100), line);
});

test('a source without sinks has a card with its URL', async (t) => {
  const own = await startNode({ storage: { type: 'local' }, sources: { kept: { sinks: [] } } });
  const { page, see } = await open(t, own, 'sources');
  await see('/webhooks/kept');
  await page.getByRole('link', { name: 'kept', exact: true }).click();
  await see('Source kept');
  await see('This source has no sinks, so its hooks are only archived.');
});
