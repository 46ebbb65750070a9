// The two ends of tests/manual/develop.sh.
//
//   laptop.js serve PORT SECRET               runs the handlers, and lists the events that they have handled at /handled
//   laptop.js post PORT SECRET PROVIDER ID    sends a provider's hook to a node
import assert from 'node:assert/strict';
import { secrets, senders } from './providers.js';

const [verb, port, secret, provider, id] = process.argv.slice(2);

if (verb === 'serve') {
  // The application reads the secrets when it is imported.
  Object.assign(secrets, { stripe: secret, github: secret, slack: secret });
  const { app, handled } = await import('./app.js');
  app.get('/handled', (_, response) => {
    response.send([...handled].join(' '));
    handled.clear();
  });
  app.listen(port, '127.0.0.1');
} else {
  const { sign } = senders.find((sender) => sender.provider === provider);
  const { body, headers } = sign({ id, secret, time: Math.floor(Date.now() / 1000) });
  const request = { method: 'POST', body, headers: { 'content-type': 'application/json', ...headers } };
  const response = await fetch(`http://127.0.0.1:${port}/webhooks/${provider}`, request);
  assert.ok(response.ok, await response.text());
}
