import { expect, it } from 'vitest';
import { simulated } from './simulated.ts';

const HOME = {
  location: { latitudeDeg: 48, longitudeDeg: 7.85, altitudeM: 278, timeZone: 'Europe/Berlin' },
  solar: { arrays: [{ peakW: 8_000, tiltDeg: 35, azimuthDeg: 180 }] },
  household: { averageW: 400 },
  grid: { zone: 'DE-LU', intensity: { kind: 'synthetic', zone: 'DE-LU' } },
  machine: { idleW: 60, trainW: 450 },
};

it('counts the energy of steps that a failure interrupts', () => {
  const world = (more: object) => ({
    run: { parameters: 1e6, steps: 15, tokensPerStep: 3_600_000, outer: { innerSteps: 1, graceS: 60 } },
    islands: [{ name: 'home', tokensPerS: 1_000, home: { ...HOME, policy: { mode: 'always' } }, ...more }],
  });
  const whole = simulated(world({}));
  const failing = simulated(world({ failsEveryH: 1.5 }));
  expect(failing.status).toBe('finished');
  const wattHours = ({ islands }: typeof whole): number => {
    const { pv, battery, grid } = islands[0]!.energy!.computeWh;
    return pv + battery + grid;
  };
  expect(wattHours(whole)).toBeGreaterThan(15 * 380);
  expect(wattHours(failing)).toBeGreaterThan(1.2 * wattHours(whole));
});

it('draws full power until the end of a step when the home pauses during it', () => {
  const { islands } = simulated({
    run: { parameters: 1e6, steps: 10, tokensPerStep: 7_200_000, outer: { innerSteps: 1, graceS: 60 } },
    islands: [{ name: 'home', tokensPerS: 1_000, home: { ...HOME, policy: { mode: 'sun' } } }],
  });
  const { energy, computedMs } = islands[0]!;
  const { pv, battery, grid } = energy!.computeWh;
  const drewW = (pv + battery + grid) / (computedMs / 3_600_000);
  // At least the training power above idle.
  expect(drewW).toBeGreaterThan(380);
});

it('sends the previous version to an island that rejoins during a merge', () => {
  const { status } = simulated({
    run: {
      parameters: 5e8,
      steps: 200,
      tokensPerStep: 1e5,
      outer: { strategy: 'fedavg', innerSteps: 2, downCodec: 'int8' },
    },
    host: { uplinkMbitPerS: 1_000, downlinkMbitPerS: 100 },
    islands: [
      { name: 'thin', tokensPerS: 8_000, uplinkMbitPerS: 5 },
      { name: 'good', count: 2, tokensPerS: 8_000, failsEveryH: 0.12, backAfterMin: 0 },
    ],
  });
  expect(status).toBe('finished');
});

it('simulates secure aggregation without masks', () => {
  const { status, mergedTokens } = simulated({
    run: { parameters: 1e6, steps: 100, tokensPerStep: 1_000, outer: { strategy: 'fedavg', secureAggregation: {} } },
    islands: [{ name: 'a', tokensPerS: 1_000, count: 5 }],
  });
  expect([status, mergedTokens]).toEqual(['finished', 500_000]);
});
