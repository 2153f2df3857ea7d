import { expect, it } from 'vitest';
import { listenAddress, tlsChoice } from '../../src/api/host-options.ts';

it('non-loopback addresses use self-signed TLS, unless TLS is disabled or a certificate is given', () => {
  expect(tlsChoice({ host: '0.0.0.0' })).toBe('self-signed');
  expect(tlsChoice({ host: '192.168.1.2' })).toBe('self-signed');
  expect(tlsChoice({ host: '127.0.0.1' })).toBeUndefined();
  expect(tlsChoice({ host: '::1' })).toBeUndefined();
  expect(tlsChoice({ host: '127.0.0.1', tls: 'self-signed' })).toBe('self-signed');
  expect(tlsChoice({ host: '0.0.0.0', tls: 'none' })).toBeUndefined();
  expect(tlsChoice({ host: '0.0.0.0', tlsCert: 'cert.pem' })).toBeUndefined();
});

it('a resumed run listens at its previous address, where its islands reconnect', () => {
  const served = (secure: boolean) => ({ listens: { host: '0.0.0.0', port: 9_001 }, secure });
  expect(listenAddress({}, undefined)).toMatchObject({ host: '127.0.0.1', port: 7_420 });
  expect(listenAddress({}, served(true))).toMatchObject({ host: '0.0.0.0', port: 9_001, tls: 'self-signed' });
  expect(listenAddress({ port: 7 }, served(true))).toMatchObject({ host: '0.0.0.0', port: 7, tls: 'self-signed' });
  expect(listenAddress({ tlsCert: 'a.pem' }, served(true))).toMatchObject({ tls: undefined, tlsCert: 'a.pem' });
  expect(listenAddress({}, served(false))).toMatchObject({ host: '0.0.0.0', port: 9_001, tls: 'none' });
  expect(listenAddress({ host: '::' }, served(false))).toMatchObject({ host: '::', port: 9_001, tls: undefined });
});
