import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import * as fc from 'fast-check';
import { describe, expect, it, onTestFinished } from 'vitest';
import { checkOuter } from '../../../src/coordinator/config/checks/outer-checks.ts';
import { parseRunFile, readRunFile, resolveJob, writeRunFile } from '../../../src/coordinator/config/run-file.ts';
import { openRun } from '../../../src/coordinator/run/lifecycle/open-run.ts';
import { outerRatesOf } from '../../../src/exchange/outer/strategies.ts';

const read = (source: string) => resolveJob(parseRunFile(source, 'f'), 'f');
const jobOf = (file: object) => read(JSON.stringify({ data: 'a', ...file }));

describe('a run file without outer settings', () => {
  it('gets 2-bit updates, short rounds and the inner settings tuned for them', () => {
    expect(jobOf({})).toMatchObject({
      outer: { upCodec: 'int2', downCodec: 'int2', errorFeedback: false, innerSteps: 5, rate: 1.27, momentum: 0.6 },
      inner: { rate: 0.03, adamRate: 0.025, muonMomentum: 0.7, weightDecay: { matrix: 0.05, embedding: 0 } },
    });
  });

  it('validates and checkpoints at the same step intervals as with 4 bits', () => {
    const stepsOf = ({ outer, evaluation, checkpoints }: ReturnType<typeof jobOf>) =>
      [evaluation, checkpoints].map(({ everyMerges }) => everyMerges * outer.innerSteps);
    expect(stepsOf(jobOf({}))).toEqual(stepsOf(jobOf({ outer: { upCodec: 'int4' } })));
    expect(jobOf({ stop: { steps: 1e6 } }).evaluation.everyMerges).toBe(2);
    expect(jobOf({ evaluation: { everyMerges: 3 } }).evaluation.everyMerges).toBe(3);
  });

  it('keeps the embedding learning rate in a long run, and lowers it with inner.rate', () => {
    expect(jobOf({ stop: { steps: 6400 } }).inner).toMatchObject({ rate: 0.0075, adamRate: 0.025, muonMomentum: 0.8 });
    expect(jobOf({ inner: { optimizer: 'muon', rate: 0.003 } }).inner.adamRate).toBe(0.0025);
    expect(jobOf({ model: { width: 1024 } }).inner).toMatchObject({ rate: 0.03, adamRate: 0.024 });
  });

  it('raises the learning rate of a narrow model, with any number of islands', () => {
    const rateOf = (islands: number, width: number, steps: unknown = 400) =>
      jobOf({ islands, model: { layers: 2, width }, stop: { steps } }).inner.rate;
    expect([64, 128, 256].map((width) => rateOf(4, width))).toEqual([0.042, 0.03, 0.03]);
    expect([64, 128, 256].map((width) => rateOf(2, width))).toEqual([0.042, 0.03, 0.03]);
    expect([rateOf(1, 128), rateOf(2, 128, 'endless')]).toEqual([0.03, 0.03]);
  });

  it("raises Muon's learning rate with the batch size, within the measured range", () => {
    const rateOf = (batch: number, outer = {}) => jobOf({ batch, outer }).inner.rate;
    expect([1, 8, 16, 32, 4096].map((batch) => rateOf(batch))).toEqual([0.03, 0.03, 0.038, 0.048, 0.048]);
    expect(jobOf({ batch: 32, inner: { rate: 0.03 } }).inner.adamRate).toBe(0.025);
    expect(rateOf(32, { upCodec: 'int4' })).toBe(0.03);
    expect(jobOf({ batch: 32, stop: { steps: 'endless' } }).inner.rate).toBe(0.03);
  });

  it.each<[object, number]>([
    [{ stop: { steps: 1600 } }, 16],
    [{ stop: { steps: 1e6 }, islands: 1 }, 16],
    [{ stop: { steps: 1599 } }, 0],
    [{ stop: { steps: 1600 }, outer: { innerSteps: 50 } }, 0],
    [{ stop: { steps: 6400 }, outer: { upCodec: 'int4' } }, 0],
    [{ stop: { steps: 6400 }, outer: { tailAverage: 0 } }, 0],
  ])('ends with a weight average if it is long and has many merges: %j', (file, tailAverage) => {
    expect(jobOf(file).outer.tailAverage).toBe(tailAverage);
  });

  it.each<[object, number]>([
    [{ islands: 1 }, 0.95],
    [{ islands: 4 }, 0.987],
    [{ islands: 8 }, 0.994],
    [{ islands: 1000 }, 0.995],
    [{ islands: 4, outer: { upCodec: 'int4' } }, 0.95],
    [{ islands: 4, inner: { betas: [0.9, 0.95] } }, 0.95],
  ])("raises AdamW's β₂ with the number of islands: %j", (file, beta2) => {
    expect(jobOf(file).inner.betas).toEqual([0.9, beta2]);
  });

  it('holds the learning rate longer in an endless run, unless holdSteps is set', () => {
    const innerOf = (file: object) => jobOf({ stop: { minutes: 5 }, ...file }).inner;
    expect(innerOf({})).toMatchObject({ holdSteps: 300, weightDecay: { matrix: 0.025 } });
    expect(innerOf({ inner: { holdSteps: 40, weightDecay: 0.2 } })).toMatchObject({ holdSteps: 40, weightDecay: 0.2 });
    expect(innerOf({ outer: { upCodec: 'int4' } })).toMatchObject({ holdSteps: 150, weightDecay: 0.1 });
  });

  it.each<[string, object]>([
    ['a codec', { outer: { upCodec: 'int4' } }],
    ['η', { outer: { rate: 1 } }],
    ['error feedback', { outer: { errorFeedback: true } }],
    ['a robust averaging rule', { outer: { averaging: 'median' } }],
    ['fragments', { outer: { fragments: 8 } }],
    ['an overlap', { outer: { overlapSteps: 7 } }],
    ['sampling', { outer: { sampling: { sites: 2 } } }],
    ['masks', { outer: { secureAggregation: {} } }],
    ['adapters', { model: { base: 'b', lora: {} }, inner: { weightDecay: 0.1 } }],
    ['a model for tables', { model: { architecture: 'mlp' } }],
    ['noise', { inner: { differentialPrivacy: { epsilon: 3 } } }],
  ])('keeps 4-bit updates and their round length with %s', (_, file) => {
    const { outer, inner } = jobOf(file);
    expect(outer).toMatchObject({ downCodec: 'int4', innerSteps: 10 });
    expect(outer.errorFeedback).not.toBe(false);
    expect(inner).toMatchObject({ muonMomentum: 0.8, weightDecay: 0.1, warmUpSteps: 20 });
  });

  it.each<[string, object]>([
    ['an untied embedding', { tied: false }],
    ['a wider model than was measured', { layers: 1, width: 320 }],
    ['a deeper model than was measured', { layers: 9 }],
    ['a larger model than was measured, at the default depth', { width: 256 }],
  ])('keeps 4-bit updates with %s, and allows for outer momentum in weight decay and β₂', (_, model) => {
    const { outer, inner } = jobOf({ model });
    expect(outer).toMatchObject({ upCodec: 'int4', downCodec: 'int4', innerSteps: 10 });
    expect(outer.errorFeedback).not.toBe(false);
    expect(inner).toMatchObject({ muonMomentum: 0.8, warmUpSteps: 20, betas: [0.9, 0.987] });
    expect(inner.weightDecay).toMatchObject({ matrix: 0.025, embedding: 0 });
    expect(jobOf({ model, islands: 1 }).inner.weightDecay).toMatchObject({ matrix: 0.05, embedding: 0 });
  });

  it("halves AdamW's learning rate for untied embeddings, and raises it with the cube root of the islands", () => {
    const rateOf = (tied: boolean, islands: number) =>
      jobOf({ model: { width: 512, tied }, inner: { rate: 0.01 }, islands }).inner.adamRate;
    expect([rateOf(true, 1), rateOf(true, 8), rateOf(false, 1), rateOf(false, 8)]).toEqual([
      0.008, 0.008, 0.004, 0.008,
    ]);
  });

  it.each([{ layers: 2, width: 256 }, { layers: 8 }])('uses 2-bit updates up to the measured size: %o', (model) => {
    expect(jobOf({ model }).outer).toMatchObject({ upCodec: 'int2', errorFeedback: false });
  });

  it.each([
    { errorFeedback: false },
    { averaging: 'mean' },
    { overlapSteps: 0 },
    { topology: 'star' },
    { rate: 1.27, momentum: 0.6 },
    { gainExponent: 0.5, targetRounds: 256 },
  ])('keeps its values when a default is spelled out: %o', (outer) => expect(jobOf({ outer })).toEqual(jobOf({})));

  it("does not shorten the file's own rounds", () => {
    expect(jobOf({ outer: { schedule: 'measured', innerSteps: 50 } }).outer.targetRounds).toBeUndefined();
  });

  it('keeps the rule of 0.6.0 in a file that spells out its outer step', () => {
    const outer = { rate: 1.07, momentum: 0.7 };
    expect(jobOf({ outer }).outer).toEqual({ ...jobOf({}).outer, ...outer, gainExponent: undefined });
  });

  it('follows measured times, unless the file sets its own rounds or the run is a federation', () => {
    const timed = ({ outer, evaluation, checkpoints }: ReturnType<typeof jobOf>) => [
      outer.schedule,
      evaluation.maxTimeShare,
      checkpoints.maxTimeShare,
    ];
    expect(timed(jobOf({}))).toEqual(['measured', 0.03, 0.01]);
    expect(timed(read(writeRunFile(jobOf({}))))).toEqual(['measured', 0.03, 0.01]);
    expect(timed(jobOf({ evaluation: { everyMerges: 3 } }))).toEqual(['measured', undefined, 0.01]);
    const { schedule: _, ...earlier } = jobOf({}).outer;
    for (const file of [
      { outer: { innerSteps: 7 } },
      { outer: { strategy: 'diloco' } },
      { outer: earlier, inner: jobOf({}).inner },
      { data: { paths: ['a.txt'], private: true } },
    ])
      expect(timed(jobOf(file))).toEqual([undefined, undefined, undefined]);
    const fixed = jobOf({ outer: { schedule: 'fixed' } });
    expect(fixed.outer).toEqual({
      ...jobOf({}).outer,
      schedule: 'fixed',
      adaptiveOverlap: false,
      elastic: undefined,
      targetRounds: undefined,
    });
    expect(fixed.inner).toEqual(jobOf({}).inner);
  });

  it('adapts to its islands and their links, but a run that an earlier version started does not', () => {
    const { adaptiveRates, adaptiveOverlap, elastic, ...earlier } = jobOf({}).outer;
    expect([adaptiveRates, adaptiveOverlap, elastic]).toEqual([true, true, true]);
    expect(read(writeRunFile({ ...jobOf({}), outer: earlier })).outer).toEqual(earlier);
    expect(jobOf({ outer: { adaptiveOverlap: false } }).outer).toEqual({ ...jobOf({}).outer, adaptiveOverlap: false });
    for (const file of [{ outer: { rate: 1 } }, { outer: { strategy: 'diloco' } }, { model: { base: 'b', lora: {} } }])
      expect(Object.keys(jobOf(file).outer).filter((key) => /^adaptive[RO]/.test(key))).toEqual([]);
  });

  it('is valid at any size, and unchanged on resume', async () => {
    const files = fc.record(
      {
        islands: fc.integer({ min: 1, max: 10_000 }),
        stop: fc.record({ steps: fc.oneof(fc.integer({ min: 1, max: 1e6 }), fc.constant('endless')) }),
        model: fc.record({ width: fc.integer({ min: 1, max: 16_384 }) }),
        outer: fc.record({ innerSteps: fc.integer({ min: 1, max: 500 }) }),
        inner: fc.record({ rate: fc.double({ min: 1e-6, max: 1, noNaN: true }) }),
      },
      { requiredKeys: [] },
    );
    await fc.assert(
      fc.property(files, (file) => {
        const job = jobOf(file);
        checkOuter(job);
        expect(read(writeRunFile(job))).toEqual(job);
      }),
      { numRuns: 50 },
    );
  });
});

describe('η and μ', () => {
  const [ISLANDS, ROUNDS] = [
    [1, 2, 3, 4, 8, 16, 10_000],
    [1e9, 40, 20, 8],
  ];
  const rises = (values: readonly number[]) => expect(values).toEqual(values.toSorted((a, b) => a - b));

  it('both rise with the number of islands', () => {
    for (const rounds of [...ROUNDS, 2, 0.5])
      for (const key of ['rate', 'momentum'] as const)
        rises(ISLANDS.map((islands) => outerRatesOf(islands, rounds)[key]));
  });

  it('η rises with H, and μ falls', () => {
    for (const islands of ISLANDS) {
      rises(ROUNDS.map((rounds) => outerRatesOf(islands, rounds).rate));
      rises(ROUNDS.map((rounds) => -outerRatesOf(islands, rounds).momentum));
    }
    expect(jobOf({ outer: { innerSteps: 50, upCodec: 'int4' } }).outer).toMatchObject({ rate: 1, momentum: 0.5 });
  });

  it('follow --islands rather than the run file', async () => {
    const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-rule-'));
    onTestFinished(() => rmSync(folder, { recursive: true }));
    const file = path.join(folder, 'run.yaml');
    writeFileSync(file, 'model: { architecture: external }\ninner: { optimizer: muon }\nislands: 16');
    const opened = await openRun({ kind: 'file', file, runs: path.join(folder, 'runs') }, 1);
    opened.unlock();
    expect(readRunFile(path.join(opened.folder, 'run.yaml')).job.outer).toMatchObject({ rate: 0.6, momentum: 0.5 });
  });
});
