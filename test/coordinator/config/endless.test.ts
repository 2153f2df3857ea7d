import { expect, it } from 'vitest';
import { resolveRunFile, writeRunFile } from '../../../src/coordinator/config/run-file.ts';
import { contractLines } from '../../../src/coordinator/report/contract-text.ts';
import { innerStepsAt, roundsIn } from '../../../src/exchange/outer/settings.ts';
import { ENDLESS_STEPS, stepText } from '../../../src/exchange/protocol/run-file/endless.ts';

const jobOf = (text: string) => resolveRunFile(`data: a\n${text}`, 'run.yaml', '.');

it('a run without stop.steps gets the endless schedule', () => {
  for (const text of ['stop: { minutes: 30 }', 'stop: { tokens: 1000000 }', 'stop: { steps: endless }']) {
    const { stop, inner, outer } = jobOf(text);
    expect(stop.steps).toBe(ENDLESS_STEPS);
    expect(inner).toMatchObject({ schedule: 'inverse-time', rate: 0.03, warmUpSteps: 10 });
    expect(outer).toMatchObject({ innerSteps: 5, innerStepsGrowth: 0.25, tailAverage: 10 });
  }
});

it('a run with stop.steps, or with no stop rule, gets a schedule that ends there', () => {
  for (const [text, steps] of [
    ['', 400],
    ['stop: { steps: 900, minutes: 30 }', 900],
  ] as const) {
    const { stop, inner, outer } = jobOf(text);
    expect([stop.steps, inner.schedule, outer.innerStepsGrowth, outer.tailAverage]).toEqual([steps, 'cosine', 0, 0]);
  }
});

it('an endless job round-trips through a readable run file', () => {
  const job = jobOf('stop: { minutes: 30 }');
  const written = writeRunFile(job);
  expect(written).toContain('steps: endless');
  expect(resolveRunFile(written, 'run.yaml', '.')).toEqual({ ...job, draft: undefined });
});

it('differential privacy requires a finite number of steps', () => {
  const noisy = 'inner: { differentialPrivacy: { epsilon: 3 } }\nstop: { minutes: 30 }';
  expect(() => jobOf(noisy)).toThrow(/stop\.steps.*must be a number with differentialPrivacy/);
});

it('progress shows the total steps only if they are known', () => {
  expect([stepText(1_200, 4_000), stepText(1_200, ENDLESS_STEPS)]).toEqual(['step 1,200 of 4,000', 'step 1,200']);
});

it("a site's review of an endless run shows the stop rule instead of a step count", () => {
  const contractOf = (stop: string): string =>
    contractLines({
      run: 'a',
      hostKey: 'k',
      parameters: 99,
      columns: null,
      preparation: '',
      job: jobOf(`stop: ${stop}`),
    }).join('\n');
  expect(contractOf('{ minutes: 30, patience: 5 }')).toMatch(
    /sends +until the run ends, updates of at most 400 B.*ends +after 30 min 00 s of training, or when the validation loss stops falling/s,
  );
  expect(contractOf('{ steps: endless }')).toMatch(/ends +when its host stops it/);
});

it('runs started by an earlier version keep their round length', () => {
  expect([
    innerStepsAt({ innerSteps: 20 }, 90_000),
    innerStepsAt({ innerSteps: 20, innerStepsGrowth: 0.5 }, 90_000),
  ]).toEqual([20, 100]);
});

it('counts a billion rounds quickly, and agrees with counting one by one', () => {
  const slow = { innerSteps: 1, innerStepsGrowth: 1e-6, startSteps: 0 };
  expect(roundsIn(ENDLESS_STEPS, slow)).toBe(ENDLESS_STEPS);
  for (const innerStepsGrowth of [0.01, 0.5, 3]) {
    const outer = { innerSteps: 3, innerStepsGrowth, startSteps: 2 };
    let rounds = 2;
    for (let at = 2; at < 50_000; rounds++) at += innerStepsAt(outer, at);
    expect(roundsIn(50_000, outer)).toBe(rounds);
  }
});
