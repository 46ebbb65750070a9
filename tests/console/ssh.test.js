// The command that a hook's page offers for a local handler, run as the page describes: through `ssh`, to a server on loopback.

import assert from 'node:assert/strict';
import { execFile, execFileSync, spawn } from 'node:child_process';
import { createHmac } from 'node:crypto';
import { mkdir, mkdtemp, readFile, symlink, writeFile } from 'node:fs/promises';
import { resolve } from 'node:path';
import { text } from 'node:stream/consumers';
import { after, test } from 'node:test';
import { promisify } from 'node:util';
import { freePorts, open, serve, startNode, stopAll, until } from './harness.js';

const run = promisify(execFile);
const signature = (secret, body) => `sha256=${createHmac('sha256', secret).update(body).digest('hex')}`;

after(stopAll);

/** Starts Dropbear, whose sessions find the node's configuration. Returns a PATH whose `ssh` reaches it, and which has `ankusa`. */
async function startSshServer(t, configuration) {
  const [home, [port]] = [await mkdtemp(resolve('ssh-')), freePorts()];
  for (const directory of ['.ssh', 'bin']) await mkdir(`${home}/${directory}`, { mode: 0o700 });
  await symlink(process.env.ANKUSA, `${home}/bin/ankusa`);
  const PATH = `${home}/bin:${process.env.PATH}:/usr/sbin`;

  await run('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', `${home}/key`]);
  await run('dropbearkey', ['-t', 'ed25519', '-f', `${home}/host-key`]);
  await writeFile(`${home}/.ssh/authorized_keys`, await readFile(`${home}/key.pub`), { mode: 0o600 });

  // nss_wrapper gives the user a home in the scratch directory.
  await writeFile(`${home}/passwd`, `root:*:${process.getuid()}:${process.getgid()}::${home}:/bin/sh\n`);
  await writeFile(`${home}/group`, `root:*:${process.getgid()}:\n`);
  const env = { PATH, LD_PRELOAD: 'libnss_wrapper.so', NSS_WRAPPER_PASSWD: `${home}/passwd`, NSS_WRAPPER_GROUP: `${home}/group` };
  const session = `PATH=${home}/bin:/usr/bin:/bin ANKUSA_CONFIG=${configuration} sh -c "$SSH_ORIGINAL_COMMAND"`;
  const server = spawn('dropbear', ['-F', '-E', '-s', '-r', `${home}/host-key`, '-P', `${home}/pid`, '-p', `127.0.0.1:${port}`, '-c', session], { env, stdio: 'ignore' });
  t.after(() => server.kill());

  const options = ['HostName 127.0.0.1', `Port ${port}`, 'User root', `IdentityFile ${home}/key`, 'IdentityAgent none', 'BatchMode yes', 'LogLevel error',
    'StrictHostKeyChecking accept-new', `UserKnownHostsFile ${home}/known-hosts`];
  await writeFile(`${home}/config`, options.join('\n'));
  await writeFile(`${home}/bin/ssh`, `#!/bin/sh\nexec ${String(execFileSync('which', ['ssh'])).trim()} -F ${home}/config "$@"\n`, { mode: 0o700 });
  await until(() => run(`${home}/bin/ssh`, ['hooks', 'true']).catch(() => null));
  return PATH;
}

test("the command sends the page's hook to a local handler, signed with its secret, at the URL as it was typed", async (t) => {
  const node = await startNode({ storage: { type: 'local' }, sources: { github: { verify: { type: 'github', secret: 'production' }, sinks: [{ type: 'log' }] } } });
  const send = (body) => node.send('github', body, { 'x-hub-signature-256': signature('production', body) });
  const id = await send('{"wanted": true}');
  await send('{"wanted": false}');

  const received = [];
  const handler = await serve(async (request, response) => {
    received.push([decodeURIComponent(request.url), await text(request), request.headers['x-hub-signature-256']]);
    response.end();
  });
  const path = "/hooks?a='b'&c=$HOME";
  const { page, click } = await open(t, node, `hooks/${id}`);
  await page.getByText('Send to a local handler').click();
  await page.getByLabel("Your handler's URL").fill(`http://127.0.0.1:${handler.port}${path}`);
  await click('Copy the command');
  const command = await page.evaluate(() => navigator.clipboard.readText());

  await run('sh', ['-c', `ssh hooks ${command}`], { env: { PATH: await startSshServer(t, node.file), ANKUSA_PROVIDER_SECRET: 'development' } });
  assert.deepEqual(received, [[path, '{"wanted": true}', signature('development', '{"wanted": true}')]]);
});
