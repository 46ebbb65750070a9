// Starts nodes, a worker and a browser. Everything listens on loopback.

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { resolve } from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { chromium } from 'playwright-core';

const PATIENCE_MS = 30_000;
/** Its date differs from that of UTC. */
export const ZONE = new Date().getUTCHours() < 11 ? 'Etc/GMT+12' : 'Pacific/Kiritimati';
const { ANKUSA, CHROMIUM, FREE_PORTS, ANKUSA_CONSOLE_SOURCES, ANKUSA_CONSOLE_SHOTS } = process.env;
const SCREENS = { desktop: { width: 1280, height: 800 }, phone: { width: 390, height: 844 } };
const cleanups = [];

export async function stopAll() {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
}

/** Polls until `check` returns a truthy value, and returns it. */
export async function until(check) {
  for (const deadline = Date.now() + PATIENCE_MS; Date.now() < deadline; await sleep(50)) {
    const value = await check();
    if (value) return value;
  }
  assert.fail(`never true: ${check}`);
}

export async function serve(handler) {
  const server = createServer(handler).listen(0, '127.0.0.1');
  await once(server, 'listening');
  cleanups.push(() => server.close().closeAllConnections());
  return { port: server.address().port };
}

/** A worker that responds with `failures[path]`, a status and a body, or else records the hook's id and body. */
export async function startWorker() {
  const [failures, delivered, bodies] = [{}, [], {}];
  const { port } = await serve(async (request, response) => {
    const received = await text(request);
    const [status, body] = failures[request.url] ?? [200, ''];
    if (status === 200) delivered.push(request.headers['x-ankusa-id']);
    if (status === 200) (bodies[request.url] ??= []).push(received);
    response.writeHead(status).end(body);
  });
  return {
    failures, bodies,
    sink: (path, more) => ({ type: 'http', url: `http://127.0.0.1:${port}${path}`, allow_unsigned: true, ...more }),
    deliveries: (id) => delivered.filter((own) => own === id).length,
  };
}

export const freePorts = () => String(execFileSync(FREE_PORTS, ['2', String(process.pid)])).split(' ').map(Number);

/** Starts a node. Its helpers use the first token of the configuration. */
export async function startNode(config) {
  const directory = await mkdtemp(resolve('node-'));
  const [ingest, admin] = freePorts();
  const file = `${directory}/ankusa.yml`;
  const configure = (own) => writeFile(file, JSON.stringify({
    log: { level: 'error' },
    egress: { allow_http: true, allow: ['127.0.0.1'] },
    control: { allow_crash: true },
    ...own,
    node: { ...own.node, data_dir: `${directory}/data` },
    http: { ...own.http, ip: '127.0.0.1', port: ingest },
    admin: { ...own.admin, ip: '127.0.0.1', port: admin, gauge_interval_ms: 500 },
  }));
  await configure(config);
  const node = await startFile(file, { ingest, admin, token: config.admin?.tokens[0].token });
  return { ...node, configure, reload: (own) => configure(own).then(() => node.api('/v1/config/reload', 'POST')) };
}

/** Starts the node of a file that has these ports and this token. */
export async function startFile(file, { ingest, admin, token, env = {} }) {
  const child = spawn(ANKUSA, ['start', '--config', file], { env, stdio: ['ignore', 'ignore', 'pipe'] });
  const [log, exit] = [text(child.stderr), once(child, 'exit')];
  const stop = async () => {
    child.kill('SIGKILL');
    await exit;
    // libfaketime leaves these files behind.
    for (const name of ['faketime_shm', 'sem.faketime_sem']) await rm(`/dev/shm/${name}_${child.pid}`, { force: true });
  };
  cleanups.push(stop);
  const url = `http://127.0.0.1:${admin}`;
  await until(async () => {
    if (child.exitCode !== null) assert.fail(await log);
    return fetch(`${url}/ready`).then(({ ok }) => ok, () => false);
  });
  const headers = { authorization: `Bearer ${token}` };
  const api = async (path, method, body) => (await fetch(url + path, { method, headers, body: JSON.stringify(body) })).json();
  return {
    url, api, stop, file,
    restart: () => stop().then(() => startFile(file, { ingest, admin, token, env })),
    ingest: `http://127.0.0.1:${ingest}`,
    ctl: (...verb) => once(spawn(ANKUSA, ['ctl', '--config', file, ...verb], { env: {}, stdio: 'ignore' }), 'exit'),
    /** Waits until a resend would repeat a hook. Shortly after a resend has succeeded, the node takes another for the same one. */
    canRepeat: (id) => until(async () => (await api(`/v1/hooks/${id}/resend?dry_run=true`, 'POST')).sinks.some(({ repeats }) => repeats)),
    /** Returns the hook's id. */
    async send(source, body = '{}', headers = {}) {
      return (await (await fetch(`${this.ingest}/webhooks/${source}`, { method: 'POST', body, headers })).json()).id;
    },
  };
}

let browser;

/**
 * Opens a view in a new browser context, whose time zone is far from UTC by default. When the test ends, it fails if a tab threw an error, violated its
 * Content-Security-Policy, opened a native dialog or requested another origin.
 */
export async function open(t, node, view, token, timezoneId = ZONE) {
  if (!browser) {
    browser = await chromium.launch({ executablePath: CHROMIUM, args: ['--disable-gpu', '--disable-quic', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1'] });
    cleanups.push(() => browser.close());
  }
  const context = await browser.newContext({ viewport: SCREENS.desktop, timezoneId, permissions: ['clipboard-read', 'clipboard-write'] });
  context.setDefaultTimeout(PATIENCE_MS);
  const faults = [];
  await context.exposeFunction('reportViolation', (directive) => faults.push(directive));
  await context.addInitScript(() => addEventListener('securitypolicyviolation', (event) => window.reportViolation(event.effectiveDirective)));
  context.on('weberror', (fault) => faults.push(fault.error().stack));
  context.on('dialog', (dialog) => faults.push(dialog.message()) && dialog.dismiss());
  context.on('request', (request) => new URL(request.url()).origin === node.url || faults.push(request.url()));
  t.after(async () => {
    await context.close();
    assert.deepEqual(faults, []);
  });
  if (ANKUSA_CONSOLE_SOURCES) {
    await context.route(/\/ui(\/[\w/.-]+)?$/, async (route) => {
      const path = `assets${new URL(route.request().url()).pathname.slice('/ui'.length) || '/index.html'}`;
      const { headers } = await fetch(`${node.url}/ui`);
      await route.fulfill({ path, headers: { 'content-security-policy': headers.get('content-security-policy') } });
    });
  }
  const ui = await openTab(context, node, view, faults);
  if (token) await ui.signIn(token);
  return ui;
}

async function openTab(context, node, view, faults) {
  const page = await context.newPage();
  await page.goto(`${node.url}/ui#/${view}`);
  const ui = {
    page, faults,
    newTab: (other) => openTab(context, node, other, faults),
    see: (words) => page.getByText(words).first().waitFor(),
    click: (name) => page.getByRole('button', { name, exact: true }).click(),
    async go(name) {
      const link = page.locator('nav a', { hasText: name });
      await link.waitFor({ state: 'attached' });
      if (await link.isHidden()) await page.getByText('More', { exact: true }).click();
      await link.click();
    },
    async search(words) {
      await page.getByLabel('Find a hook').fill(words);
      await page.keyboard.press('Enter');
    },
    /** Unfolds the filters, enters a value for each label, and applies them. */
    async filter(values) {
      if (await page.getByRole('button', { name: 'Filters' }).getAttribute('aria-expanded') === 'false') await ui.click('Filters');
      for (const [label, value] of Object.entries(values)) {
        const field = page.locator('form.filters label', { hasText: new RegExp(`^${label}`) }).locator('input, select');
        await (await field.evaluate((own) => own.tagName) === 'SELECT' ? field.selectOption(value) : field.fill(value));
      }
      await ui.click('Apply');
      await page.locator('form.filters').waitFor({ state: 'hidden' });
    },
    /** Checks that the view fits each screen. With ANKUSA_CONSOLE_SHOTS, it saves a picture of each, in both themes. */
    async inspect(name) {
      for (const screen of ['phone', 'desktop']) {
        await page.setViewportSize(SCREENS[screen]);
        // The layout can lag behind a resize.
        const fits = () => page.locator('html, .table').evaluateAll((all) => all.every((own) => own.scrollWidth <= own.clientWidth));
        await until(fits).catch(() => assert.fail(`${name} does not fit a ${screen}`));
        for (const colorScheme of ANKUSA_CONSOLE_SHOTS ? ['dark', 'light'] : []) {
          await page.emulateMedia({ colorScheme });
          await page.screenshot({ path: `${ANKUSA_CONSOLE_SHOTS}/${name}-${screen}-${colorScheme}.png` });
        }
      }
    },
    /** Clicks a button, and then the button with its verb in the dialog. */
    async confirm(name) {
      await ui.click(name);
      await page.getByRole('dialog').getByRole('button', { name: name.split(':')[0] }).click();
    },
    /** Confirms the dialog of a resend. */
    accept: () => page.getByRole('dialog').getByRole('button', { name: 'Resend' }).click(),
    async signIn(secret) {
      await page.getByLabel('Token').fill(secret);
      await page.keyboard.press('Enter');
    },
  };
  return ui;
}
