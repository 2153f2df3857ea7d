import { expect, it } from 'vitest';
import { invalidatedLinksNotice, isLoopbackOnly, type Served } from '../../../src/host/listener/addresses.ts';

const served = (secure: boolean, fingerprint: string | null = null): Served => ({
  run: 'r-0',
  addresses: ['192.168.1.2:7420'],
  fingerprint,
  secure,
  listens: { host: '0.0.0.0', port: 7_420 },
});

it.each<[string, Served, Served, RegExp]>([
  ['switched to TLS', served(false), served(true, 'aa'), /now uses TLS/],
  ['switched to plaintext', served(true, 'aa'), served(false), /no longer uses TLS/],
  ['using another certificate', served(true, 'aa'), served(true, 'bb'), /certificate has changed/],
  ['switched from a self-signed to a CA certificate', served(true, 'aa'), served(true), /certificate has changed/],
  ['switched from a CA to a self-signed certificate', served(true), served(true, 'aa'), /certificate has changed/],
])('warns that existing invitations no longer work when the coordinator is %s', (_, before, now, what) => {
  expect(invalidatedLinksNotice(before, now, 'novels')).toMatch(what);
  expect(invalidatedLinksNotice(before, now, 'novels')).toMatch(
    /existing invitations no longer work.*heliotrope invite novels/,
  );
});

it.each<[string, Served | undefined, Served]>([
  ['begins', undefined, served(true, 'aa')],
  ['keeps its certificate', served(true, 'aa'), served(true, 'aa')],
  ['keeps a CA certificate, renewed or not', served(true), served(true)],
  ['was never encrypted', served(false), { ...served(false), listens: { host: '127.0.0.1', port: 1 } }],
])('does not warn about invitations when the coordinator %s', (_, before, now) => {
  expect(invalidatedLinksNotice(before, now, 'novels')).toBeUndefined();
});

it.each<[readonly string[], boolean]>([
  [['127.0.0.1:7420'], true],
  [['[::1]:7420'], true],
  [['127.0.0.1:7420', 'runs.example:443'], false],
  [['192.168.1.2:7420'], false],
])('a link to %j is loopback-only: %s', (addresses, isSo) => {
  expect(isLoopbackOnly({ addresses })).toBe(isSo);
});
