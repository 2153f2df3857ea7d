import { expect, it } from 'vitest';
import { lossyBitsPerS } from '../../../src/api/simulate/network/stream.ts';
import { simulated } from './simulated.ts';

const run = { parameters: 1e6, steps: 100, tokensPerStep: 30 };
const lab = { name: 'lab', count: 4, tokensPerS: 1 };
const home = {
  location: { latitudeDeg: 48, longitudeDeg: 8 },
  solar: { arrays: [{ peakW: 600, tiltDeg: 35, azimuthDeg: 180 }] },
  cloudiness: 0.7,
  household: { averageW: 200 },
  grid: { intensity: { kind: 'constant', gPerKWh: 200 } },
  machine: { idleW: 20, trainW: 600 },
  policy: { mode: 'always' },
};

it.each([
  ['failures', { run, islands: [{ ...lab, failsEveryH: 0.5, backAfterMin: 1 }] }],
  ['clouds', { from: '2026-06-20T11:00Z', run, islands: [{ ...lab, home }] }],
  ['picks', { run: { ...run, outer: { strategy: 'fedavg', innerSteps: 5, sampling: { sites: 2 } } }, islands: [lab] }],
])('the seed determines the %s', (_, world) => {
  const [first, second, again] = [1, 2, 1].map((seed) => JSON.stringify(simulated({ ...world, seed })));
  expect(second).not.toBe(first);
  expect(again).toBe(first);
});

// RFC 8312, table 3: packets of 1,500 bytes, 100 ms.
it.each([
  [2e-2, 1],
  [2.9e-4, 10],
  [1.4e-5, 100],
  [6.3e-7, 1_000],
])('a connection with packet loss %d reaches %d Mbit/s', (loss, mbitPerS) => {
  expect(((1_500 / 1_448) * lossyBitsPerS(100, loss)) / 1e6 / mbitPerS).toBeCloseTo(1, 1);
});

it.each([
  ['an island', { roundTripMs: 100, packetLoss: 0.02 }],
  ['a relay', { relay: { uplinkMbitPerS: 1_000, roundTripMs: 100, packetLoss: 0.02 } }],
])('32 Mbit take half a minute over the fast link of %s with 2 percent loss', (_, link) => {
  const { islands } = simulated({ run, islands: [{ ...lab, ...link }] });
  expect(islands[0]!.readyMs! / 1_000).toBeCloseTo(33, 0);
});
