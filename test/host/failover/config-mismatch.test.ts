import { expect, it } from 'vitest';
import { configMismatches } from '../../../src/host/failover/config-mismatch.ts';

const host = (name: string, address: string, fingerprint: string | null = null) => ({
  host: name,
  name: `process 1 on ${name}`,
  version: '0',
  addresses: address === '' ? [] : [address],
  fingerprint,
  runs: 0,
  mostRuns: 1,
});

it.each([
  [
    'uses TLS and this host does not',
    host('a', 'a:1'),
    host('b', 'b:1', 'ff'),
    /not encrypted, but those to .* b are,/,
  ],
  [
    'does not use TLS and this host does',
    host('a', 'a:1', 'ff'),
    host('b', 'b:1'),
    /encrypted, but those to .* b are not,/,
  ],
  ['announces the same address', host('a', 'a:1'), host('b', 'a:1'), /both advertise a:1.*--peer-address/],
  [
    'uses another blob store',
    { ...host('a', 'a:1'), blobs: 's3://one' },
    { ...host('b', 'b:1'), blobs: 's3://two' },
    /in s3:\/\/one, but .* b stores them in s3:\/\/two, so neither can take over/,
  ],
])('warns when a peer %s', (_, own, peer, what) => {
  expect(configMismatches(own, [host('c', 'c:1', own.fingerprint), peer])).toEqual([expect.stringMatching(what)]);
});

it('does not warn about matching peers or a standby without an address', () => {
  expect(configMismatches(host('a', 'a:1', 'ff'), [host('b', 'b:1', '00'), host('c', '')])).toEqual([]);
});
