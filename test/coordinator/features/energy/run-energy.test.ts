import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { islandShare, type RunUsage, runEnergy } from '../../../../src/coordinator/features/energy/run-energy.ts';
import { NO_TOTALS } from '../../../../src/energy/accounting/index.ts';
import type { EnergyTotals } from '../../../../src/exchange/protocol/energy.ts';
import { NO_PROGRESS, type Progress } from '../../../../src/exchange/protocol/messages.ts';

const FACTORS = { wattsPerCore: 10, intensityGPerKWh: 500 };
type Worker = RunUsage['islands'] extends Iterable<infer W> ? W : never;

const books = (wh: number, drawingS: number, change: Partial<EnergyTotals> = {}): NonNullable<Worker['energy']> => ({
  accounts: [
    {
      account: 'aaaaaaaa',
      totals: {
        ...NO_TOTALS,
        coveredS: drawingS * 2,
        drawingS,
        computeWh: { pv: wh / 2, battery: 0, grid: wh / 2, unallocated: 0 },
        qualityWh: { measured: wh, modelled: 0, assumed: 0 },
        attributionalG: wh / 5,
        counterfactual: { ...NO_TOTALS.counterfactual, extraImportWh: wh, averageG: wh / 2, storedDebtWh: 7 },
        ...change,
      },
    },
  ],
});
const progress = (cpuS: number, computeS = cpuS): Progress => ({ ...NO_PROGRESS, tokens: 10, cpuS, computeS });
const worker = (change: Partial<Worker>): Worker => ({ past: null, progress: null, ...change });
const sum = (parts: Readonly<Record<string, number>>): number => Object.values(parts).reduce((a, b) => a + b, 0);

it("follows a home's running total between its reports, and marks the unreported part", () => {
  // A minute at 450 W is 7.5 Wh, of which CPU seconds would explain 0.17.
  const shareAfter = (reportedWh: number) =>
    islandShare(
      worker({ progress: { ...progress(60), loggedWh: 7.5 }, energy: books(reportedWh, 8 * reportedWh) }),
      FACTORS,
    );
  expect(shareAfter(0)).toMatchObject({ totalWh: 7.5, unreportedWh: 7.5, attributionalG: 3.75 });
  expect(shareAfter(5)).toMatchObject({ totalWh: 7.5, unreportedWh: 2.5, qualityWh: { measured: 5, assumed: 2.5 } });
  expect([shareAfter(8).totalWh, shareAfter(8).unreportedWh]).toEqual([8, undefined]);
});

it('counts energy logs, CPU time without a log, the coordinator and the network', () => {
  const used: RunUsage = {
    islands: [
      worker({ progress: progress(7200), energy: books(400, 7200, { embodiedG: 30 }) }),
      worker({ progress: progress(3600) }),
      worker({}),
    ],
    coordinatorCpuS: 360,
    networkBytes: 2e9,
  };
  const energy = runEnergy(used, FACTORS);
  // 3600 s × 10 W; 360 s × 10 W; 2 GB × 59 Wh/GB.
  expect(energy).toMatchObject({
    totalWh: 400 + 10 + 1 + 118,
    estimatedWh: 10 + 1 + 118,
    parts: { islandsWh: 410, coordinatorWh: 1, networkWh: 118 },
    computeWh: { pv: 200, battery: 0, grid: 200, unallocated: 129 },
    qualityWh: { measured: 400, modelled: 0, assumed: 129 },
    attributionalG: 80 + 5 + 0.5 + 59,
    // The network has no counterfactual share.
    counterfactualG: 200 + 5 + 0.5,
    embodiedG: 30,
    storedDebtWh: 7,
    islands: 2,
    withBooks: 1,
    withEmbodied: 1,
  });
});

it('estimates work that no energy log covers, so that silence does not look green', () => {
  const home = worker({ progress: progress(3600), energy: books(100, 1800) });
  expect(islandShare(home, FACTORS)).toMatchObject({ totalWh: 105, estimatedWh: 5, qualityWh: { assumed: 5 } });
  const silent = worker({ progress: progress(3600), energy: { accounts: [] } });
  expect(islandShare(silent, FACTORS)).toMatchObject({ totalWh: 10, estimatedWh: 10 });
  // A log may also cover idle time.
  const whole = worker({ progress: progress(1800), energy: books(100, 3600) });
  expect(islandShare(whole, FACTORS)).toMatchObject({ totalWh: 100, estimatedWh: 0 });
});

it('shows a rejected report, and estimates the work that it would have covered', () => {
  const refused = { rule: 'power', reason: 'too much' } as const;
  const liar = worker({ progress: progress(3600), energy: { accounts: books(1, 0).accounts.slice(1), refused } });
  expect(islandShare(liar, FACTORS)).toMatchObject({ totalWh: 10, refused: 'too much' });
});

it('sums battery debt over islands, using each island’s latest log', () => {
  const [account] = books(100, 3600).accounts;
  const twice = { accounts: [account!, { ...account!, account: 'bbbbbbbb' }] };
  const used = { coordinatorCpuS: 0, networkBytes: 0 };
  expect(runEnergy({ islands: [worker({ energy: twice })], ...used }, FACTORS)).toMatchObject({
    totalWh: 200,
    storedDebtWh: 7,
  });
  const two = [worker({ energy: twice }), worker({ energy: books(1, 1) })];
  expect(runEnergy({ islands: two, ...used }, FACTORS).storedDebtWh).toBe(14);
});

it('the breakdowns by source and by quality always add up to the total', async () => {
  const amount = fc.double({ min: 0, max: 1e6, noNaN: true });
  const island = fc
    .record({ wh: amount, drawingS: amount, cpuS: amount, computeS: amount, keeps: fc.boolean() })
    .map(({ wh, drawingS, cpuS, computeS, keeps }) =>
      worker({ progress: progress(cpuS, computeS), ...(keeps ? { energy: books(wh, drawingS) } : {}) }),
    );
  await fc.assert(
    fc.property(fc.array(island, { maxLength: 8 }), amount, amount, (islands, coordinatorCpuS, networkBytes) => {
      const energy = runEnergy({ islands, coordinatorCpuS, networkBytes }, FACTORS);
      for (const parts of [energy.computeWh, energy.qualityWh, energy.parts])
        expect(Math.abs(sum(parts) - energy.totalWh)).toBeLessThan(1e-9 * Math.max(1, energy.totalWh));
      const shares = islands.map((each) => islandShare(each, FACTORS).totalWh).reduce((a, b) => a + b, 0);
      expect(Math.abs(shares - energy.parts.islandsWh)).toBeLessThan(1e-9 * Math.max(1, shares));
    }),
  );
});
