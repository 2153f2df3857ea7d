import type { IncomingMessage } from 'node:http';
import { expect, it } from 'vitest';
import { isLocalRequest } from '../../../src/exchange/net/request-address.ts';

it.each([
  ['127.0.0.1', '127.0.0.1:7420', true],
  ['::ffff:127.0.0.1', 'localhost:7420', true],
  ['::1', '[::1]:7420', true],
  ['192.168.1.2', 'attic.local:7420', true],
  ['127.0.0.1', '127.0.0.1:7421', false],
  ['127.0.0.1', 'tunnel.example.org:7420', false],
  ['::ffff:127.0.0.1', '203.0.113.10:7420', false],
])('a request from and to %s for %s is local: %s', (address, host, expected) => {
  const socket = { remoteAddress: address, localAddress: address, localPort: 7420 };
  expect(isLocalRequest({ socket, headers: { host } } as IncomingMessage)).toBe(expected);
});
