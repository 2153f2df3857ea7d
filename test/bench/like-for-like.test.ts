import { expect, it } from 'vitest';
import { savingsOf } from '../../bench/energy/fleet.ts';
import type { FleetOutcome } from '../../bench/energy/simulation/run-fleet.ts';
import { defaultRuleSections } from '../../bench/quality/default-rule.ts';
import { byteFigures } from '../../bench/quality/report.ts';

it('carbon savings are relative to the same homes training continuously', () => {
  const outcome = (
    days: number,
    [counterfactualG, attributionalG, counterfactualMarginalG, lostExportMarginalG]: number[],
  ) =>
    ({
      days,
      books: { counterfactualG, attributionalG, counterfactualMarginalG, lostExportMarginalG },
    }) as FleetOutcome;
  expect(savingsOf(outcome(20, [25, 100, 50, 250]), outcome(10, [100, 200, 300, 100]))).toEqual({
    counterfactual: 75,
    attributional: 50,
    withLostExport: 25,
    time: 2,
  });
});

it('loss targets against data-parallel use only rows without tail averaging', () => {
  const judged = defaultRuleSections
    .filter(({ id }) => id.startsWith('default-'))
    .flatMap(({ rows }) => rows.filter(({ target }) => target !== undefined));
  expect(judged.map(({ name }) => name)).toContain('4 islands, last merge alone');
  expect(judged.filter(({ trial }) => trial.outer.tailAverage !== 0)).toEqual([]);
});

it('byte savings count the download of the averaged model, and are also given against bf16', () => {
  const fewer = (tailAverage: number) =>
    byteFigures('a', { steps: 100, outer: { tailAverage } }, [{ parameters: 10, bytesPerIsland: 40 }]).map(
      ({ value }) => value,
    );
  // Data-parallel: 100 steps × 10 parameters × 4 bytes, up and down.
  expect(fewer(0)).toEqual([200, 100]);
  expect(fewer(16)).toEqual([100, 50]);
});
