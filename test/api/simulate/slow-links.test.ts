import { expect, it } from 'vitest';
import { simulateOneSlowLink } from '../../../bench/network/one-slow-link.ts';
import { simulated } from './simulated.ts';

it.each([
  ['receives slowly', { downlinkMbitPerS: 20 }, 1.1, 0.9],
  ['receives and sends slowly', { uplinkMbitPerS: 5, downlinkMbitPerS: 20 }, 1.15, 0.2],
  ['sends slowly', { uplinkMbitPerS: 10 }, 1.2, 0.9],
  ['sends slowly, behind a relay', { uplinkMbitPerS: 4, relay: { uplinkMbitPerS: 1_000 } }, 1.2, 0.1],
])('an island that %s barely delays the run, and its work is merged', (_, eighth, maxSlowdown, minMerged) => {
  const { timesWithStart, merged } = simulateOneSlowLink(eighth);
  expect(timesWithStart).toBeLessThan(maxSlowdown);
  expect(merged).toBeGreaterThan(minMerged);
});

const INT4 = { upCodec: 'int4', downCodec: 'int4' };
const FEDAVG = { strategy: 'fedavg', innerSteps: 40 };

it.each([
  ['in a butterfly', { uplinkMbitPerS: 4 }, { topology: 'butterfly' }],
  ['in f32, behind a relay', { uplinkMbitPerS: 4, relay: { uplinkMbitPerS: 1_000 } }, FEDAVG],
  ['in f32, downwards', { downlinkMbitPerS: 20 }, FEDAVG],
])('a slow link barely delays the run %s', (_, eighth, outer) => {
  const { times, merged } = simulateOneSlowLink(eighth, { outer });
  expect(times).toBeLessThan(1.1);
  expect(merged).toBeGreaterThan(0.4);
});

it.each([
  ['in rounds', {}, {}],
  ['decoupled', {}, { strategy: 'decoupled', ...INT4 }],
  ['for the link of its relay', { downlinkMbitPerS: 100, relay: { uplinkMbitPerS: 100, downlinkMbitPerS: 8 } }, {}],
  ['behind a relay', { relay: { uplinkMbitPerS: 1_000 } }, {}],
])('an island that cannot keep up with the merges trains little and delays no others: %s', (_, more, outer) => {
  const { times, trained } = simulateOneSlowLink({ downlinkMbitPerS: 8, ...more }, { outer });
  expect(times).toBeLessThan(1.05);
  expect(trained).toBeLessThan(0.25);
});

it('a relay with a slow uplink compresses its sum', () => {
  // With the run's default codec, it would take four times as long.
  expect(simulateOneSlowLink({ relay: { uplinkMbitPerS: 4, downlinkMbitPerS: 100 } }).times).toBeLessThan(2);
});

it('identical islands contribute equally to a decoupled run when the host has a slow link', () => {
  const { islands } = simulated({
    run: { parameters: 135e6, steps: 400, tokensPerStep: 1_000, outer: { strategy: 'decoupled', ...INT4 } },
    host: { uplinkMbitPerS: 100, downlinkMbitPerS: 100 },
    islands: [{ name: 'lab', count: 8, tokensPerS: 1_000, uplinkMbitPerS: 100 }],
  });
  const tokens = islands.map(({ mergedTokens }) => mergedTokens);
  expect(Math.max(...tokens) / Math.min(...tokens)).toBeLessThan(1.1);
});

it('islands do not train steps that the next merge would overwrite when the host has a slow link', () => {
  const { islands } = simulated({
    run: { parameters: 135e6, steps: 400, tokensPerStep: 8_192, outer: { innerSteps: 40 } },
    host: { uplinkMbitPerS: 100, downlinkMbitPerS: 100 },
    islands: [{ name: 'lab', count: 8, tokensPerS: 12_000, uplinkMbitPerS: 100, roundTripMs: 30 }],
  });
  for (const { steps, mergedTokens } of islands) expect(mergedTokens / 8_192 / steps).toBeGreaterThan(0.95);
});

it.each([
  ['the host’s link', { uplinkMbitPerS: 4 }, {}],
  ['a link that they share', {}, { sharedLink: true, downlinkMbitPerS: 4 }],
  ['a link that loses packets', {}, { packetLoss: 0.04 }],
])('a run waits for islands that all need more than an hour for the model, over %s', (_, host, link) => {
  const run = { parameters: 135e6, steps: 10, tokensPerStep: 1_000 };
  const { status } = simulated({ run, host, islands: [{ name: 'lab', count: 4, tokensPerS: 1_000, ...link }] });
  expect(status).toBe('finished');
});
