import { describe, expect, it } from 'vitest';
import { BANDWIDTH_EFFICIENCY } from '../../../src/api/plan/exchange.ts';
import { simulateWorld } from '../../../src/api/simulate/simulation.ts';
import type { WorldDescription } from '../../../src/api/simulate/world/description.ts';
import type { OuterSettings } from '../../../src/exchange/outer/settings.ts';
import { STRATEGIES } from '../../../src/exchange/outer/strategies.ts';

/**
 * The setup of `npm run bench link`: two islands with 20 Mbit/s, 80 ms and 1 % loss. Updates get a share of that
 * bandwidth.
 */
const slowLinks = (outer: OuterSettings, steps = 240): WorldDescription => ({
  run: { outer, steps, parameters: 1.14e6, tokensPerStep: 1_024, leaseMs: 15_000 },
  host: { upBitsPerS: 1e9, downBitsPerS: 1e9 },
  islands: ['north', 'south'].map((name) => ({
    name,
    stepMs: 107,
    upBitsPerS: BANDWIDTH_EFFICIENCY * 20e6,
    downBitsPerS: BANDWIDTH_EFFICIENCY * 20e6,
    roundTripMs: 80,
  })),
});
const shape = { islands: 2, steps: 240, inner: 'muon' } as const;
const int4 = { innerSteps: 40, upCodec: 'int4', downCodec: 'int4' } as const;
const rounds = { ...STRATEGIES.auto(shape), ...int4 };
const decoupled = { ...STRATEGIES.decoupled(shape), ...int4, overlapSteps: 25, quorum: 2, graceS: 5 };

describe('a simulated world', () => {
  // Real islands share two cores with the coordinator for encoding and merging, which take no time here.
  it.each([
    ['rounds', rounds, 240, 0.815, 0.05],
    ['decoupled', decoupled, 240, 0.994, 0.01],
    ['data-parallel', { ...STRATEGIES.fedavg(shape), innerSteps: 1 }, 24, 0.019, 0.003],
  ] as const)(
    'matches the measured utilization of real islands within 5 points: %s',
    (_, outer, steps, measured, more) => {
      const { status, islands } = simulateWorld(slowLinks(outer, steps));
      expect(status).toBe('finished');
      for (const { computingShare } of islands) expect(Math.abs(computingShare - measured)).toBeLessThan(more);
    },
  );

  it('reports progress', () => {
    const shares: number[] = [];
    simulateWorld(slowLinks(rounds, 2_400), { onWay: ({ share }) => shares.push(share) });
    expect(shares.length).toBeGreaterThan(1);
    expect(shares).toEqual(shares.toSorted((a, b) => a - b));
    expect(shares.at(-1)).toBeGreaterThan(0.5);
    expect(shares.at(-1)).toBeLessThanOrEqual(1);
  });

  it('reproduces the 83 % utilization of INTELLECT-1 on three continents at 0.5 Gbit/s', () => {
    const [steps, stepMs, bitsPerS] = [300, 23_908, BANDWIDTH_EFFICIENCY * 0.5e9];
    const int8 = { innerSteps: 100, upCodec: 'int8', downCodec: 'int8' } as const;
    const outer = { ...STRATEGIES.diloco({ islands: 14, steps, inner: 'adamw' }), ...int8 };
    const { islands, endedMs } = simulateWorld({
      run: { outer, steps, parameters: 10.2e9, tokensPerStep: 128 * 8_192, leaseMs: 600_000 },
      host: { upBitsPerS: 100e9, downBitsPerS: 100e9 },
      islands: Array.from({ length: 14 }, (_, i) => ({
        name: `node-${i + 1}`,
        stepMs,
        upBitsPerS: bitsPerS,
        downBitsPerS: bitsPerS,
        roundTripMs: 100,
      })),
    });
    expect((steps * stepMs) / (endedMs - islands[0]!.beganMs)).toBeCloseTo(0.836, 2);
  });

  it.each(['star', 'butterfly'] as const)('does not wait for an island with a slow downlink: %s', (topology) => {
    const { run, host, islands } = slowLinks({ ...rounds, topology }, 1_200);
    const third = { ...islands[0]!, name: 'cellar' };
    const slow = { ...third, downBitsPerS: third.downBitsPerS / 50 };
    const [usual, mixed] = [third, slow].map((last) => simulateWorld({ run, host, islands: [...islands, last] }));
    // The run does wait for its first download of the model.
    const trainedMs = ({ endedMs, islands: [first] }: typeof usual & {}): number => endedMs - first!.beganMs;
    expect(trainedMs(mixed!) / trainedMs(usual!)).toBeLessThan(1.15);
    expect(mixed!.islands[2]!.mergedTokens).toBeGreaterThan(0);
  });

  it('uploads an update once, even if that outlasts the coordinator’s timeout', () => {
    const int4 = { upCodec: 'int4', downCodec: 'int4' } as const;
    const outer = { ...STRATEGIES.decoupled({ ...shape, steps: 400 }), innerSteps: 20, fragments: 4, ...int4 };
    const world = slowLinks(outer, 400);
    // A quarter of the model takes 26 s.
    const { status, merges, islands } = simulateWorld({ ...world, run: { ...world.run, parameters: 400e6 } });
    expect(status).toBe('finished');
    for (const { upBytes } of islands) expect(upBytes / (merges * 50e6)).toBeLessThan(1.1);
  });

  it('sends each merge once per relay, and loses no tokens', () => {
    const { run, host } = slowLinks(rounds);
    const link = { upBitsPerS: 100e6, downBitsPerS: 100e6 };
    const world = (relay: string | undefined): WorldDescription => ({
      run,
      host,
      relays: relay === undefined ? [] : [{ name: relay, ...link, roundTripMs: 80 }],
      islands: Array.from({ length: 10 }, (_, i) => ({ name: `i-${i}`, stepMs: 107, ...link, roundTripMs: 80, relay })),
    });
    const [direct, through] = [simulateWorld(world(undefined)), simulateWorld(world('lisbon'))];
    expect([through.merges, through.mergedTokens]).toEqual([direct.merges, direct.mergedTokens]);
    const all = ({ hostBytes }: typeof direct): number => hostBytes.received + hostBytes.sent;
    expect(all(direct) / all(through)).toBeGreaterThan(8);
    // Simulations share no state.
    expect(simulateWorld(world('lisbon'))).toEqual(through);
  });

  it('does not deliver messages for a failed process to its successor behind a relay', () => {
    const { run, host } = slowLinks(rounds, 2_400);
    const link = { upBitsPerS: 5e6, downBitsPerS: 5e6 };
    const failures = { everyMs: 60_000, backMs: 0 };
    const relay = 'lisbon';
    const { status, islands } = simulateWorld({
      run: { ...run, parameters: 1e4 },
      host,
      relays: [{ name: relay, ...link, roundTripMs: 10_000 }],
      islands: Array.from({ length: 10 }, (_, i) => ({
        ...link,
        name: `i-${i}`,
        stepMs: 107,
        roundTripMs: 1,
        relay,
        failures,
      })),
    });
    expect(status).toBe('finished');
    expect(islands.reduce((sum, island) => sum + island.failures, 0)).toBeGreaterThan(20);
  });

  it('finishes when each exchange outlasts a round and merges arrive one round late', () => {
    const int8 = { upCodec: 'int8', downCodec: 'int8' } as const;
    const outer = { ...STRATEGIES.dilocox(shape), innerSteps: 20, overlapSteps: 20, graceS: 0, ...int8 };
    const world = slowLinks(outer, 400);
    const { status, merges } = simulateWorld({ ...world, run: { ...world.run, parameters: 6e6, leaseMs: 60_000 } });
    expect(status).toBe('finished');
    expect(merges).toBeGreaterThan(10);
  });

  it('merges each token once', () => {
    const { mergedTokens, merges } = simulateWorld(slowLinks(rounds));
    expect(merges).toBe(6);
    expect(mergedTokens).toBe(2 * 240 * 1_024);
  });

  it('waits for an update that takes longer than the lease to arrive, and has it sent once', () => {
    const slow = slowLinks({ ...rounds, innerSteps: 120 });
    const upBytes = (leaseMs: number): number =>
      simulateWorld({ ...slow, run: { ...slow.run, parameters: 1e8, leaseMs } }).islands[0]!.upBytes;
    expect(upBytes(15_000) / upBytes(120_000)).toBeCloseTo(1, 2);
  });

  it('loses only work that was not uploaded when islands fail and rejoin', () => {
    const world = slowLinks({ ...rounds, innerSteps: 20 }, 2_000);
    const failures = { everyMs: 60_000, backMs: 5_000 };
    const fragile = { ...world, islands: world.islands.map((island) => ({ ...island, failures })) };
    const { status, islands, mergedTokens } = simulateWorld(fragile);
    expect(status).toBe('finished');
    const sum = (of: (island: (typeof islands)[number]) => number): number => islands.reduce((a, b) => a + of(b), 0);
    expect(sum(({ failures }) => failures)).toBeGreaterThan(4);
    // A failure loses half a round on average, and at most one round plus the update in flight.
    const lost = sum(({ steps }) => steps) * 1_024 - mergedTokens;
    expect(lost).toBeGreaterThan(0);
    expect(lost).toBeLessThanOrEqual(sum(({ failures }) => failures) * 2 * 20 * 1_024);
    expect(simulateWorld(fragile)).toEqual(simulateWorld(fragile));
  });

  it('is slower when islands share a link', () => {
    const alone = slowLinks(rounds);
    const shared = { ...alone, islands: alone.islands.map((island) => ({ ...island, sharedLink: 'street' })) };
    expect(simulateWorld(shared).endedMs).toBeGreaterThan(1.1 * simulateWorld(alone).endedMs);
  });

  it('is deterministic', () => {
    expect(simulateWorld(slowLinks(decoupled))).toEqual(simulateWorld(slowLinks(decoupled)));
  });
});
