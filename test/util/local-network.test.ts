import { expect, it, onTestFinished } from 'vitest';
import { unreachable } from '../../src/energy/meters/core/fault.ts';
import { routeErrorOf } from '../../src/island/node/transport/route-errors.ts';

const failure = (code: string): Error => Object.assign(new Error(`connect ${code} 192.168.1.20:502`), { code });

it.each([
  ['darwin', 'EHOSTUNREACH', failure('EHOSTUNREACH'), true],
  ['darwin', 'one of two addresses', new AggregateError([failure('ENETUNREACH'), failure('EHOSTUNREACH')]), true],
  ['darwin', 'a wrapped error', new Error('failed', { cause: failure('EHOSTUNREACH') }), true],
  ['darwin', 'ECONNREFUSED', failure('ECONNREFUSED'), false],
  ['linux', 'EHOSTUNREACH', failure('EHOSTUNREACH'), false],
])('on %s, whether %s points to Local Network privacy', (platform, _, error, expected) => {
  const real = Object.getOwnPropertyDescriptor(process, 'platform')!;
  onTestFinished(() => void Object.defineProperty(process, 'platform', real));
  Object.defineProperty(process, 'platform', { value: platform });
  const remedies = [unreachable('The meter', '192.168.1.20', error), routeErrorOf(error, { url: 'wss://host' })];
  expect(remedies.map(({ remedy = '' }) => remedy.includes('Local Network'))).toEqual([expected, expected]);
});
