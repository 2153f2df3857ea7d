import { describe, expect, it } from 'vitest';
import { PROXY_HEADER, readProxyClaims, signProxyClaims } from '../../../src/host/failover/proxied-request.ts';

const KEY = 'of all hosts';
const asked = { method: 'GET', url: '/v1/runs/flower' };
const word = {
  address: '192.0.2.7',
  visitor: { role: 'operator', run: null, island: null, name: 'a browser' },
} as const;
const said = signProxyClaims(KEY, asked, word);

describe('the signed header of a proxied request', () => {
  it('is accepted with the shared key', () => {
    expect(readProxyClaims(KEY, { ...asked, headers: { [PROXY_HEADER]: said } })).toEqual(word);
  });

  it.each([
    ['from another request', { ...asked, url: '/v1/runs/other' }, said],
    ['from another kind of request', { ...asked, method: 'POST' }, said],
    ['signed with another key', asked, signProxyClaims('of a stranger', asked, word)],
    ['modified in transit', asked, said.replace(/^./, 'A')],
    ['without a signature', asked, said.split('.')[0]!],
    ['empty', asked, ''],
  ])('is ignored when it is %s', (_, request, given) => {
    expect(readProxyClaims(KEY, { ...request, headers: { [PROXY_HEADER]: given } })).toBeUndefined();
  });
});
