// Starts nodes, a worker and a browser. Everything listens on loopback.

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { resolve } from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { chromium } from 'playwright-core';

const PATIENCE_MS = 30_000;
/** Its date differs from that of UTC. */
export const ZONE = new Date().getUTCHours() < 11 ? 'Etc/GMT+12' : 'Pacific/Kiritimati';
const { ANKUSA, CHROMIUM, FREE_PORTS, ANKUSA_CONSOLE_SOURCES } = process.env;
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

/** Starts a node. Its helpers use the first token of the configuration. */
export async function startNode(config) {
  const directory = await mkdtemp(resolve('node-'));
  const [ingest, admin] = String(execFileSync(FREE_PORTS, ['2', String(process.pid)])).split(' ').map(Number);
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
  const child = spawn(ANKUSA, ['start', '--config', file], { env: {}, stdio: ['ignore', 'ignore', 'pipe'] });
  const [log, exit] = [text(child.stderr), once(child, 'exit')];
  const stop = () => (child.kill('SIGKILL'), exit);
  cleanups.push(stop);
  const url = `http://127.0.0.1:${admin}`;
  await until(async () => {
    if (child.exitCode !== null) assert.fail(await log);
    return fetch(`${url}/ready`).then(({ ok }) => ok, () => false);
  });
  const headers = { authorization: `Bearer ${config.admin?.tokens[0].token}` };
  const api = async (path, method, body) => (await fetch(url + path, { method, headers, body: JSON.stringify(body) })).json();
  return {
    url, api, stop,
    ingest: `http://127.0.0.1:${ingest}`,
    reload: (own) => configure(own).then(() => api('/v1/config/reload', 'POST')),
    ctl: (...verb) => once(spawn(ANKUSA, ['ctl', '--config', file, ...verb], { env: {}, stdio: 'ignore' }), 'exit'),
    /** Returns the hook's id. */
    async send(source, body = '{}', headers = {}) {
      return (await (await fetch(`${this.ingest}/webhooks/${source}`, { method: 'POST', body, headers })).json()).id;
    },
  };
}

let browser;

/**
 * Opens a view in a new browser context, whose time zone is far from UTC. When the test ends, it fails if the page threw an error, violated its
 * Content-Security-Policy, opened a native dialog or requested another origin.
 */
export async function open(t, node, view, token) {
  if (!browser) {
    browser = await chromium.launch({ executablePath: CHROMIUM, args: ['--disable-gpu', '--disable-quic', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1'] });
    cleanups.push(() => browser.close());
  }
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, timezoneId: ZONE, permissions: ['clipboard-read', 'clipboard-write'] });
  page.setDefaultTimeout(PATIENCE_MS);
  const faults = [];
  await page.exposeFunction('reportViolation', (directive) => faults.push(directive));
  await page.addInitScript(() => addEventListener('securitypolicyviolation', (event) => window.reportViolation(event.effectiveDirective)));
  page.on('pageerror', (error) => faults.push(error.stack));
  page.on('dialog', (dialog) => faults.push(dialog.message()) && dialog.dismiss());
  page.on('request', (request) => new URL(request.url()).origin === node.url || faults.push(request.url()));
  t.after(async () => {
    await page.close();
    assert.deepEqual(faults, []);
  });
  if (ANKUSA_CONSOLE_SOURCES) {
    await page.route(/\/ui(\/[\w/.-]+)?$/, async (route) => {
      const path = `assets${new URL(route.request().url()).pathname.slice('/ui'.length) || '/index.html'}`;
      const { headers } = await fetch(`${node.url}/ui`);
      await route.fulfill({ path, headers: { 'content-security-policy': headers.get('content-security-policy') } });
    });
  }
  await page.goto(`${node.url}/ui#/${view}`);
  const ui = {
    page, faults,
    see: (words) => page.getByText(words).first().waitFor(),
    click: (name) => page.getByRole('button', { name, exact: true }).click(),
    go: (name) => page.getByRole('navigation').getByRole('link', { name }).click(),
    /** Clicks a button, and then the button with its verb in the dialog. */
    async confirm(name) {
      await ui.click(name);
      await page.getByRole('dialog').getByRole('button', { name: name.split(':')[0] }).click();
    },
    async signIn(secret) {
      await page.getByLabel('Token').fill(secret);
      await page.keyboard.press('Enter');
    },
  };
  if (token) await ui.signIn(token);
  return ui;
}
