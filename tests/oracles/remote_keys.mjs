// Prints the vectors of tests/golden/remote_keys.json. Run it through remote_keys.sh.
import assert from 'node:assert/strict';
import { generateKeyPairSync, sign } from 'node:crypto';
import { EventEmitter } from 'node:events';
import { readFileSync } from 'node:fs';
import https from 'node:https';
import { Readable } from 'node:stream';
import { promisify } from 'node:util';
import { crc32 } from 'node:zlib';
import { SignJWT, exportJWK } from 'jose';
import Validator from 'sns-validator';

const NOW = 1_700_000_000;
const TIME = new Date(NOW * 1000).toISOString();
const certificate = readFileSync('certificate.pem', 'utf8');
const signed = (hash, text) => sign(hash, Buffer.from(text), readFileSync('key.pem')).toString('base64');

const pairs = {
  rsa: generateKeyPairSync('rsa', { modulusLength: 2048 }),
  p256: generateKeyPairSync('ec', { namedCurve: 'P-256' }),
  p384: generateKeyPairSync('ec', { namedCurve: 'P-384' }),
  p521: generateKeyPairSync('ec', { namedCurve: 'P-521' }),
  ed: generateKeyPairSync('ed25519'),
};
const keys = await Promise.all(Object.entries(pairs).map(async ([kid, pair]) => ({ kid, ...(await exportJWK(pair.publicKey)) })));
const claims = {
  iss: 'https://issuer.test',
  aud: ['other', 'hooks'],
  email: 'push@shop.test',
  email_verified: true,
  nbf: NOW,
  // The year 2100, so that a node with the real clock accepts the tokens.
  exp: 4_102_444_800,
};
const token = (header, key) => new SignJWT(claims).setProtectedHeader(header).sign(pairs[key].privateKey);
const algorithms = { rsa: 'RS256 RS384 RS512 PS256 PS384 PS512', p256: 'ES256', p384: 'ES384', p521: 'ES512', ed: 'EdDSA Ed25519' };
const tokens = { without_kid: await token({ alg: 'ES256' }, 'p256') };
for (const [kid, names] of Object.entries(algorithms)) {
  for (const alg of names.split(' ')) tokens[alg] = await token({ alg, kid }, kid);
}

// The validator gets the certificate from here instead of from AWS.
https.get = (_url, respond) => {
  const response = Object.assign(Readable.from([Buffer.from(certificate)]), { statusCode: 200 });
  respond(response);
  return Object.assign(new EventEmitter(), { setTimeout() {} });
};
const validator = new Validator();
const validate = promisify(validator.validate.bind(validator));
const ORIGIN = 'https://sns.us-east-1.amazonaws.com';
const TopicArn = 'arn:aws:sns:us-east-1:123456789012:orders';

function message(version, more) {
  const members = { Type: 'Notification', MessageId: `id-${version}`, TopicArn, Message: '{"a": "ü\\n"}\n', Timestamp: TIME, ...more };
  const names = Object.keys(members).filter((name) => members[name] !== null);
  const text = names.sort().map((name) => `${name}\n${members[name]}\n`).join('');
  return JSON.stringify({
    ...members,
    SignatureVersion: version,
    Signature: signed(version === '1' ? 'sha1' : 'sha256', text),
    SigningCertURL: `${ORIGIN}/SimpleNotificationService-0123abcd.pem`,
  });
}

const subscription = { Token: 'abc', SubscribeURL: `${ORIGIN}/?Action=ConfirmSubscription&TopicArn=${TopicArn}&Token=abc` };
const sns = {
  version_1: message('1', { Subject: 'New order' }),
  version_2: message('2', {}),
  null_subject: message('2', { Subject: null }),
  after_expiry: message('2', { Timestamp: '2100-01-01T00:00:00.000Z' }),
  subscription: message('1', { Type: 'SubscriptionConfirmation', ...subscription }),
};
for (const body of Object.values(sns)) {
  await validate(body);
  await assert.rejects(validate(body.replace('ü', 'u')));
}
// AWS documents that this type also signs its token, which sns-validator leaves out.
sns.unsubscription = message('1', { Type: 'UnsubscribeConfirmation', ...subscription });

// Its CRC-32 is above 2^31, so a signed conversion would give another text.
const body = '{"id":"WH-9UG"}';
assert(crc32(body) >= 2 ** 31);
const paypal = {
  body,
  headers: {
    'paypal-auth-algo': 'SHA256withRSA',
    'paypal-cert-url': 'https://api.sandbox.paypal.com/v1/notifications/certs/CERT-360caa42-fca2a594',
    'paypal-transmission-id': 'transmission-1',
    'paypal-transmission-time': TIME,
    'paypal-transmission-sig': signed('sha256', `transmission-1|${TIME}|9XL90610J3647323C|${crc32(body)}`),
  },
};

console.log(JSON.stringify({ certificate, jwks: { keys }, tokens, sns, paypal }, null, 1));
