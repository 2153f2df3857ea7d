import { describe, expect, it } from 'vitest';
import { simulateClientRound } from '../../bench/energy/fedzero/rounds.ts';
import { type Client, MINUTES, type World } from '../../bench/energy/fedzero/world.ts';

/** Two clients in a domain: one epoch takes ten minutes and 10 Wh on an idle machine, so 60 W. */
const client = (name: string, spare = 1): Client => ({
  name,
  domain: 0,
  epochsPerMinute: 0.1,
  whPerEpoch: 10,
  spare: new Float64Array(MINUTES / 60).fill(spare),
});
const worldOf = (watts: number, clients: readonly Client[]): World => ({
  clients,
  powerW: [new Float64Array(MINUTES).fill(watts)],
  seed: 1,
  startMs: 0,
});
const all = { quorum: 2, mostEpochs: 5, keepsParts: false };

describe("a round of FedZero's scenario", () => {
  it('takes as long as the compute needs when solar power is plentiful', () => {
    const { minutes, usedWh } = simulateClientRound(worldOf(10_000, [client('a'), client('b')]), 0, [0, 1], all);
    expect(minutes).toBe(10);
    expect(usedWh).toBeCloseTo(20, 6);
  });

  it('uses no more energy than solar power supplies', () => {
    const { minutes, usedWh } = simulateClientRound(worldOf(60, [client('a'), client('b')]), 0, [0, 1], all);
    expect(minutes).toBe(20);
    expect(usedWh).toBeCloseTo(20, 6);
  });

  it('discards work below the minimum unless partial work is merged, and counts its energy either way', () => {
    const world = worldOf(10_000, [client('a'), client('b', 0.1)]);
    const thrown = simulateClientRound(world, 0, [0, 1], all);
    const kept = simulateClientRound(world, 0, [0, 1], { ...all, keepsParts: true });
    expect(thrown.minutes).toBe(60);
    expect(thrown.work.map((work) => work.client)).toEqual([0]);
    expect(kept.work.map((work) => work.epochs)).toEqual([expect.closeTo(5, 6), expect.closeTo(0.6, 6)]);
    expect(thrown.usedWh).toBeCloseTo(56, 6);
  });
});
