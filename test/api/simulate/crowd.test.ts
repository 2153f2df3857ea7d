import { describe, expect, it } from 'vitest';
import { surroundingsOf } from '../../../src/api/launch/simulated/world-surroundings.ts';
import { simulateWorld } from '../../../src/api/simulate/simulation.ts';
import type { WorldOutcome } from '../../../src/api/simulate/world/description.ts';
import { parseWorld } from '../../../src/api/simulate/world-file.ts';
import { STRATEGIES } from '../../../src/exchange/outer/strategies.ts';

const POWER_W = 450;
const TOKENS_PER_S = 1_000;

/** Homes in Andalusia; four train in each round of about two hours. */
function simulated(count: number, group: string, mode = 'sun-and-battery', steps = 80): WorldOutcome {
  const sampling = { sites: 4, spare: 0, by: 'chance', deadlineS: 14_400 } as const;
  const source = `
from: 2026-06-01T08:00Z
run: { parameters: 1e8, steps: ${steps}, tokensPerStep: 900000, outer: { sampling: { sites: 4 } } }
islands:
  - name: home
    count: ${count}
    tokensPerS: ${TOKENS_PER_S}
    uplinkMbitPerS: 50
    ${group}
    home:
      location: { latitudeDeg: 37.4, longitudeDeg: -6, timeZone: Europe/Madrid }
      solar: { arrays: [{ peakW: 6000, tiltDeg: 30, azimuthDeg: 180 }] }
      battery: { capacityWh: 8000, chargeW: 4000, dischargeW: 4000 }
      household: { averageW: 300 }
      grid: { zone: ES, intensity: { kind: constant, gPerKWh: 150 } }
      machine: { idleW: 60, trainW: ${POWER_W} }
      policy: { mode: ${mode} }
      cloudiness: 0.1`;
  const { islands, ...around } = surroundingsOf(parseWorld(source, 'crowd.yaml'));
  const outer = { ...STRATEGIES.fedavg({ islands: count, steps, inner: 'adamw' }), innerSteps: 8, sampling };
  const run = { outer, steps, parameters: 1e8, tokensPerStep: 900_000, leaseMs: 60_000 };
  return simulateWorld({ ...around, run, islands: islands(900_000) });
}

const sum = ({ islands }: WorldOutcome, of: (island: WorldOutcome['islands'][number]) => number): number =>
  islands.reduce((total, island) => total + of(island), 0);
const wattHours = (outcome: WorldOutcome, source: 'pv' | 'battery' | 'grid'): number =>
  sum(outcome, ({ energy }) => energy?.computeWh[source] ?? 0);

describe('a crowd of homes with sampling', () => {
  it('gives about the same result as simulating each home individually', () => {
    const [together, alone] = [simulated(40, 'skies: 40'), simulated(40, '')];
    expect(together.status).toBe('finished');
    expect(together.merges).toBe(alone.merges);
    expect(Math.abs(together.endedMs / alone.endedMs - 1)).toBeLessThan(0.15);
    expect(Math.abs(together.mergedTokens / alone.mergedTokens - 1)).toBeLessThan(0.15);
    expect(wattHours(together, 'grid')).toBeLessThan(0.02 * wattHours(together, 'pv'));
  });

  it('accounts for all training energy, from any source', () => {
    for (const mode of ['sun', 'sun-and-battery', 'always']) {
      const outcome = simulated(2_000, 'skies: 3', mode);
      const used = wattHours(outcome, 'pv') + wattHours(outcome, 'battery') + wattHours(outcome, 'grid');
      const needed = (POWER_W * sum(outcome, ({ computedMs }) => computedMs)) / 3_600_000;
      expect(Math.abs(used / needed - 1), mode).toBeLessThan(0.06);
    }
  });

  it('spreads the work over the homes', () => {
    const { islands } = simulated(2_000, 'skies: 3', 'always', 1_600);
    const trained = islands.filter(({ steps }) => steps > 0);
    // 200 rounds of four sample about 670 distinct homes out of 2,000.
    expect(trained.length).toBeGreaterThan(550);
    expect(Math.max(...islands.map(({ steps }) => steps))).toBeLessThanOrEqual(6 * 8);
  });
});
