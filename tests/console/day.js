// A small shop's day: a node on the file of `ankusa init`, and the hooks of Stripe, GitHub and Shopify over 24 hours.

import { execFileSync } from 'node:child_process';
import { createHmac, randomUUID } from 'node:crypto';
import { mkdtemp, readFile, rename, writeFile } from 'node:fs/promises';
import { resolve } from 'node:path';
import { text } from 'node:stream/consumers';
import { freePorts, serve, startFile, until } from './harness.js';

export const CUSTOMER = { id: 'cus_Qf81xKp2LmN4vA', email: 'ada.lovelace@example.com' };
const ERROR_PAGE = '<!DOCTYPE html>\n<html><head><title>500 Internal Server Error</title><style>body { font-family: sans-serif }</style></head>\n'
  + '<body><h1>500 Internal Server Error</h1><p>KeyError: &#39;tax_rate&#39; in <code>billing/invoices.py</code>, line 88</p></body></html>';
const STRIPE_TYPES = ['payment_intent.succeeded', 'invoice.paid', 'charge.succeeded', 'customer.subscription.updated', 'checkout.session.async_payment_succeeded'];
/** The number of hooks in each hour, oldest first. */
const HOURS = [3, 2, 1, 1, 2, 3, 5, 8, 10, 12, 11, 9, 10, 12, 9, 8, 7, 6, 7, 8, 6, 5, 4, 5];

const hmac = (secret, data, encoding) => createHmac('sha256', secret).update(data).digest(encoding);

/** The headers and the body of each provider's hook. */
const PROVIDERS = {
  stripe(secret, seconds, { type, customer }) {
    const id = `evt_1Qx${randomUUID().replaceAll('-', '').slice(0, 21)}`;
    const object = { id: `in_1Qx${id.slice(-14)}`, customer: customer.id, customer_email: customer.email, amount_due: 4900, currency: 'eur' };
    const body = JSON.stringify({ id, object: 'event', created: seconds, type, livemode: true, data: { object } });
    return [body, { 'stripe-signature': `t=${seconds},v1=${hmac(secret, `${seconds}.${body}`, 'hex')}`, 'user-agent': 'Stripe/1.0 (+https://stripe.com/docs/webhooks)', 'x-forwarded-for': '198.51.100.12' }];
  },
  github(secret, _, { type }) {
    const body = JSON.stringify({ ref: 'refs/heads/main', repository: { full_name: 'example/shop' }, sender: { login: 'grace' } });
    return [body, { 'x-hub-signature-256': `sha256=${hmac(secret, body, 'hex')}`, 'x-github-event': type, 'x-github-delivery': randomUUID(), 'user-agent': 'GitHub-Hookshot/8d3f1c2', 'x-forwarded-for': '192.0.2.41' }];
  },
  shopify(secret, seconds, { type }) {
    const body = JSON.stringify({ id: seconds, total_price: '49.00', currency: 'EUR' });
    const id = randomUUID();
    return [body, { 'x-shopify-hmac-sha256': hmac(secret, body, 'base64'), 'x-shopify-topic': type, 'x-shopify-webhook-id': id, 'x-shopify-event-id': id, 'user-agent': 'Shopify-Captain-Hook', 'x-forwarded-for': '203.0.113.7' }];
  },
};

/** A worker that fails each `invoice.payment_failed` with an HTML page until it is repaired, and counts the hooks that it has handled. */
async function startHandler() {
  const handler = { isRepaired: false, handled: new Map() };
  const { port } = await serve(async (request, response) => {
    const [body, id] = [await text(request), request.headers['x-ankusa-id']];
    if (!handler.isRepaired && body.includes('invoice.payment_failed')) return response.writeHead(500, { 'content-type': 'text/html' }).end(ERROR_PAGE);
    handler.handled.set(id, (handler.handled.get(id) ?? 0) + 1);
    response.end();
  });
  return Object.assign(handler, { url: `http://127.0.0.1:${port}/hooks` });
}

/** Returns the variables that make a process read its clock's offset from a file, and a function that sets the offset. */
function fakeClock(file) {
  const library = String(execFileSync('faketime', ['-m', 'now', 'printenv', 'LD_PRELOAD'])).trim();
  const env = { LD_PRELOAD: library, FAKETIME_TIMESTAMP_FILE: file, FAKETIME_NO_CACHE: '1', FAKETIME_DONT_FAKE_MONOTONIC: '1' };
  return { env, setAge: (seconds) => writeFile(`${file}.new`, `-${seconds}\n`).then(() => rename(`${file}.new`, file)) };
}

export async function startDay() {
  const [handler, directory, [ingest, admin]] = [await startHandler(), await mkdtemp(resolve('day-')), freePorts()];
  const file = `${directory}/ankusa.yml`;
  const printed = String(execFileSync(process.env.ANKUSA, ['init', '--provider', Object.keys(PROVIDERS).join(), '--worker', handler.url, '--config', file], { env: {}, stdio: 'pipe' }));
  const secretFile = (source) => printed.match(new RegExp(`^Source ${source}:.*?^ +Secret +(.*?)$`, 'ms'))[1];
  const read = async (path) => (await readFile(path, 'utf8')).trim();
  const token = await read(`${directory}/ankusa.secrets/admin-token`);

  // Three days of retries would outlast the test.
  const settings = (await read(file)).replace('port: 4000', `port: ${ingest}`).replace('port: 4002', `port: ${admin}\n  gauge_interval_ms: 500`);
  await writeFile(file, `${settings}\ndispatch: {retry: {base_ms: 1, max_ms: 1, max_attempts: 4, slow_repeats: false}}\n`);
  const clock = fakeClock(`${directory}/clock`);
  await clock.setAge(HOURS.length * 3600);
  const node = await startFile(file, { ingest, admin, token, env: clock.env });

  const sent = [];
  /** Sends a hook `age` seconds ago. */
  const send = async (source, event, age = 0, secret = undefined) => {
    await clock.setAge(age);
    const [body, headers] = PROVIDERS[source](secret ?? await read(secretFile(source)), Math.floor(Date.now() / 1000) - age, event);
    const id = await node.send(source, body, { 'content-type': 'application/json', ...headers });
    if (!secret) sent.push({ id, source, age, ...event });
    return id;
  };
  const isSettled = () => until(async () => (await node.api('/v1/deliveries')).deliveries.every(({ state }) => state === 'dead'));

  for (const [hour, hooks] of HOURS.entries()) {
    for (let at = 0; at < hooks; at++) {
      const [n, age] = [sent.length, Math.round((HOURS.length - hour - (at + 0.5) / hooks) * 3600)];
      const customer = n % 24 === 0 ? CUSTOMER : { id: `cus_R${n}t7Hc0WqZe5`, email: `customer${n}@example.org` };
      if (n % 6 === 1) await send('github', { type: n % 4 === 1 ? 'push' : 'pull_request' }, age);
      else if (n % 6 === 4) await send('shopify', { type: n % 4 === 0 ? 'orders/create' : 'orders/fulfilled' }, age);
      else await send('stripe', { type: [144, 149, 152].includes(n) ? 'invoice.payment_failed' : STRIPE_TYPES[n % 5], customer }, age);
      if (sent.at(-1).type === 'invoice.payment_failed') await isSettled();
    }
    await isSettled();
  }

  // Someone has changed the secret at GitHub, but not in the node's file.
  const rotated = 'the-new-secret-at-github';
  for (const [type, age] of [['push', 240], ['pull_request', 150], ['workflow_run', 60]]) await send('github', { type }, age, rotated);
  await clock.setAge(0);
  // The archive's timer has not run for a day.
  await node.ctl('archive', 'flush');
  return { node, token, file, handler, sent, send, correctSecret: () => writeFile(secretFile('github'), rotated).then(() => node.ctl('reload')) };
}
