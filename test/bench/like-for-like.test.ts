import { expect, it } from 'vitest';
import { defaultRuleSections } from '../../bench/quality/default-rule.ts';
import { byteFigures } from '../../bench/quality/report.ts';
import { WeightAverage } from '../../bench/quality/weight-average.ts';
import { Aggregation } from '../../src/coordinator/aggregation/aggregation.ts';
import { STRATEGIES } from '../../src/exchange/outer/strategies.ts';

it('the default rule has a target for 4, 8 and 16 islands at 1,600 steps', () => {
  const { rows } = defaultRuleSections.find(({ id }) => id === 'default-1600')!;
  expect(rows.flatMap(({ trial, target }) => (target === undefined ? [] : [[trial.islands, target]]))).toEqual([
    [4, 0.5],
    [8, 1],
    [16, 2],
  ]);
});

it('loss targets against data-parallel compare rows with the same weight averaging', () => {
  const averagingOf = ({ outer }) => (outer.tailAverage > 0 ? [outer.tailAverage, outer.innerSteps] : []);
  const pairs = defaultRuleSections.flatMap(({ rows }) =>
    rows.flatMap(({ trial, target }) => {
      const baseline = rows.find(({ name }) => name === `data-parallel, ${trial.islands}`);
      return target === undefined || baseline === undefined ? [] : [[trial, baseline.trial].map(averagingOf)];
    }),
  );
  expect(pairs).toContainEqual([
    [16, 10],
    [16, 10],
  ]);
  for (const [islands, baseline] of pairs) expect(baseline).toEqual(islands);
});

it("the baseline's weight average equals the coordinator's", () => {
  const fragment = { index: 0, elements: 2, tensors: [{ name: 'w', elements: 2, role: 'other' }] };
  const outer = { ...STRATEGIES.fedavg({ islands: 1, steps: 1, inner: 'muon' }), tailAverage: 4 };
  const coordinator = new Aggregation([fragment], outer, { parameters: new Map([['w', Float32Array.of(1, 2)]]) });
  const average = new WeightAverage(4);
  for (let merge = 1; merge <= 12; merge++) {
    coordinator.follow(0, Float32Array.of(Math.sin(merge), 1));
    average.add(new Map([['w', coordinator.array('parameters', 0).slice()]]));
  }
  coordinator.settle();
  expect([...average.parameters.get('w')]).toEqual(
    [...coordinator.array('parameters', 0)].map((value) => expect.closeTo(value, 4)),
  );
});

it('byte savings count the download of the averaged model, and are also given against bf16', () => {
  const fewer = (tailAverage: number) =>
    byteFigures('a', { who: 'islands', steps: 100, outer: { tailAverage } }, [
      { parameters: 10, bytesPerIsland: 40 },
    ]).map(({ value }) => value);
  // Data-parallel: 100 steps × 10 parameters × 4 bytes, up and down.
  expect(fewer(0)).toEqual([200, 100]);
  expect(fewer(16)).toEqual([100, 50]);
});
