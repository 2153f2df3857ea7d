import { describe, expect, it } from 'vitest';
import { checkOuter } from '../../../src/coordinator/config/checks/outer-checks.ts';
import type { Facts } from '../../../src/coordinator/config/defaults/facts.ts';
import type { Mapping } from '../../../src/coordinator/config/defaults/table-defaults.ts';
import { resolve, valueAt, withValue } from '../../../src/coordinator/config/resolve.ts';
import { totalStepsOf } from '../../../src/exchange/protocol/run-file/job.ts';
import type { Job } from '../../../src/exchange/protocol/run-file/run-file.ts';

const TEXT = { name: 'run', data: { paths: 'a.jsonl' } };
const LORA = { ...TEXT, model: { base: 'base', lora: {} } };
const TABLE = { name: 'run', data: { table: 'a.csv', target: 'y' } };
const RECORD_TOKENS = 500;

/** Records of {@link RECORD_TOKENS} tokens, in batches of eight. */
const textFacts = (tokens = 2e6, width = 4_096): Facts => ({
  width,
  data: { training: tokens, validation: 32_768, targets: { perStep: 8 * RECORD_TOKENS, perEpoch: tokens } },
});
const exampleFacts = (rows = 5_000): Facts => ({
  data: { training: rows, validation: rows / 4, task: 'regression', targets: { perStep: 8, perEpoch: rows } },
});

const KINDS: Readonly<Record<string, readonly [Mapping, Facts]>> = {
  '8 B LoRA': [LORA, textFacts()],
  'LoRA on one island and few records': [{ ...LORA, islands: 1 }, textFacts(36_000, 576)],
  'LoRA with its own rounds': [{ ...LORA, outer: { innerSteps: 50 } }, textFacts(2e6, 576)],
  'LoRA with its own momentum': [{ ...LORA, outer: { momentum: 0.5 }, stop: { epochs: 2 } }, textFacts(2e6, 576)],
  'LoRA without adaptive rates': [{ ...LORA, outer: { adaptiveRates: false } }, textFacts()],
  "LoRA at a tutorial's rate": [{ ...LORA, inner: { rate: 2e-4 } }, textFacts(2e6, 576)],
  'full fine-tune': [{ ...TEXT, model: { base: 'base' }, stop: { totalSteps: 999 } }, textFacts()],
  DPO: [{ ...LORA, dpo: {} }, textFacts(1e5, 576)],
  RL: [{ ...LORA, rl: { reward: 'exact' } }, textFacts()],
  'small pretraining': [TEXT, textFacts()],
  'large pretraining': [{ ...TEXT, model: { layers: 12, width: 768 }, stop: { steps: 25_000 } }, textFacts()],
  'endless pretraining': [{ ...TEXT, stop: { minutes: 5 } }, textFacts()],
  'open run': [{ ...TEXT, islands: 1, stop: { totalSteps: 400 }, publish: { page: {} } }, textFacts()],
  'Streaming DiLoCo': [{ ...TEXT, outer: { strategy: 'streaming' } }, textFacts()],
  table: [TABLE, exampleFacts()],
  images: [{ name: 'run', data: { images: 'pets' } }, exampleFacts()],
  federation: [{ ...TABLE, data: { ...TABLE.data, private: true }, outer: { secureAggregation: {} } }, exampleFacts()],
  'DP-SGD': [{ ...TABLE, inner: { differentialPrivacy: { epsilon: 3 } } }, exampleFacts()],
  'external model': [{ name: 'run', model: { architecture: 'external' } }, {}],
};

describe.each(Object.entries(KINDS))('%s', (_, [written, facts]) => {
  const { job, defaults } = resolve(written, facts);
  const values = [{ key: 'model.architecture', value: job.model.architecture }, ...defaults].filter(
    ({ value }) => value !== null,
  );
  const writing = (some: typeof values): Mapping =>
    some.reduce<unknown>((file, { key, value }) => withValue(file, key.split('.'), value), written) as Mapping;
  // `auto` stands for the task that the table's reader finds.
  const settingsOf = ({ model: { task: _task, ...model }, ...rest }: Job) => ({ ...rest, model });

  it('keeps all settings if any of them is written down, or a whole section, or all', () => {
    checkOuter(job);
    const sections = ['inner', 'outer', ''].map((name) => values.filter(({ key }) => key.startsWith(name)));
    // Alone, `outer.weighting` replaces the weights by examples (test/exchange/outer/example-weights.test.ts).
    const alone = values.filter(({ key }) => key !== 'outer.weighting' || !job.outer.weightByExamples);
    for (const some of [...alone.map((one) => [one]), ...sections])
      expect(settingsOf(resolve(writing(some), facts).job), some[0]!.key).toEqual(settingsOf(job));
  });

  it('explains each setting that the file omits', () => {
    const omitted = Object.keys(job.inner).filter((key) => valueAt(written, `inner.${key}`) === undefined);
    expect(defaults.map(({ key }) => key)).toEqual(expect.arrayContaining(omitted.map((key) => `inner.${key}`)));
    for (const { key, value } of defaults) expect(value).toEqual(valueAt(job, key) ?? null);
  });
});

/** The only settings that may jump between neighboring inputs. */
const STEPS: readonly { why: string; keys: RegExp; at: (before: Job, after: Job) => boolean }[] = [
  {
    why: 'Muon was measured up to a width of 2,048, and no optimizer lies between it and AdamW',
    keys: /^(inner|outer|evaluation)\./,
    at: (a, b) => a.model.base !== undefined && a.inner.optimizer !== b.inner.optimizer,
  },
  {
    why: '2-bit updates were confirmed only for small models, and have their own tuned settings',
    keys: /^(inner|outer|evaluation|checkpoints)\./,
    at: (a, b) => a.outer.upCodec === 'int2' && b.outer.upCodec === 'int4',
  },
  {
    why: 'one island needs no outer step and no compression, and can hand over',
    keys: /^(inner\.weightDecay|outer\.)/,
    at: (a, b) => a.islands === 1 && b.islands === 2,
  },
  {
    why: "a new model's momentum comes from a table, with which stored merges are computed again",
    keys: /^outer\.momentum$/,
    at: (a) => a.model.base === undefined,
  },
  {
    why: 'a weight average is on or off, and repays its traffic from 1,600 steps',
    keys: /^outer\.tailAverage$/,
    at: (a, b) => a.stop.steps < 1_600 && b.stop.steps >= 1_600,
  },
];

function leavesOf(value: unknown, key = ''): readonly (readonly [string, unknown])[] {
  if (typeof value !== 'object' || value === null) return [[key, value]];
  return Object.entries(value).flatMap(([name, each]) => leavesOf(each, key === '' ? name : `${key}.${name}`));
}

/** Rounds divide the run evenly, which may change them by a fifth in either direction. Counts may also move by one. */
function areNeighbors(key: string, a: unknown, b: unknown, inputRatio: number): boolean {
  if (typeof a !== 'number' || typeof b !== 'number') return a === b;
  const slack = /innerSteps|everyMerges/.test(key) ? 1.5 : 1.25;
  const isCount = Number.isInteger(a) && Number.isInteger(b);
  return (isCount && Math.abs(a - b) <= 1) || Math.max(a / b, b / a) <= slack * inputRatio;
}

const range = (from: number, to: number, factor: number): readonly number[] =>
  from > to ? [] : [from, ...range(Math.ceil(from * factor), to, factor)];
const WIDTHS = range(64, 8_192, 1.04);
const ISLANDS = range(1, 64, 1.04);

it.each<[string, readonly number[], (x: number) => readonly [Mapping, Facts]]>([
  ['width of a LoRA base', WIDTHS, (x) => [LORA, textFacts(2e6, x)]],
  ['width, with AdamW', WIDTHS, (x) => [{ ...LORA, inner: { optimizer: 'adamw' } }, textFacts(2e6, x)]],
  ['width, with Muon in a short run', WIDTHS, (x) => [{ ...LORA, inner: { optimizer: 'muon' } }, textFacts(2e4, x)]],
  ['width of a full fine-tune', WIDTHS, (x) => [{ ...TEXT, model: { base: 'base' } }, textFacts(2e6, x)]],
  ['width of a new model', WIDTHS, (x) => [{ ...TEXT, model: { width: x } }, textFacts()]],
  ['tokens of a fine-tune', range(1e5, 3e8, 1.06), (x) => [LORA, textFacts(x)]],
  ['steps of a new model', range(50, 50_000, 1.06), (x) => [{ ...TEXT, stop: { steps: x } }, textFacts()]],
  ['rows of a table', range(50, 50_000, 1.04), (x) => [TABLE, exampleFacts(x)]],
  ['islands of a fine-tune', ISLANDS, (x) => [{ ...LORA, islands: x }, textFacts()]],
  ['islands of a new model', ISLANDS, (x) => [{ ...TEXT, islands: x }, textFacts()]],
])('gives neighboring settings for neighboring %s', (_, inputs, runAt) => {
  const jobs = inputs.map((x) => resolve(...runAt(x)).job);
  const jumps = jobs.slice(1).flatMap((after, i) => {
    const before = jobs[i]!;
    const [a, b] = [new Map(leavesOf(before)), new Map(leavesOf(after))];
    // Shorter rounds need more merges for the same steps between two validations.
    const [was, is] = [before, after].map(({ outer, evaluation }) => outer.innerSteps * evaluation.everyMerges);
    if (areNeighbors('', was, is, 1)) b.set('evaluation.everyMerges', a.get('evaluation.everyMerges'));
    return [...new Set([...a.keys(), ...b.keys()])]
      .filter(
        (key) => a.get(key) !== b.get(key) && !areNeighbors(key, a.get(key), b.get(key), inputs[i + 1]! / inputs[i]!),
      )
      .filter((key) => !STEPS.some(({ keys, at }) => keys.test(key) && at(before, after)))
      .map((key) => `${key}: ${a.get(key)} at ${inputs[i]}, ${b.get(key)} at ${inputs[i + 1]}`);
  });
  expect(jumps).toEqual([]);
});

it('never trains less on more data', () => {
  const steps = [10e6, 29.9e6, 30.1e6, 60e6, 90e6, 200e6].map((x) => totalStepsOf(resolve(LORA, textFacts(x)).job));
  // 4,000 tokens per step: three epochs, then 90 million tokens, then one epoch.
  expect(steps).toEqual([7_500, 22_425, 22_500, 22_500, 22_500, 50_000]);
});

describe('a key that differs from its default', () => {
  const ALL = { schedule: 'measured', elastic: true, dataAssignment: 'ranges' };
  const run = (outer: object, more: object = {}) => resolve({ ...LORA, outer, ...more }, textFacts());

  it.each([{ quorum: 2 }, { graceS: 5 }, { normBound: 3 }, { upCodec: 'int8' }, { averaging: 'median' }])(
    'turns nothing off without a conflict: %j',
    (outer) => {
      const { job, notices } = run(outer);
      expect([job.outer, notices]).toEqual([{ ...run({}).job.outer, ...ALL, ...outer }, []]);
    },
  );

  it.each<[object, object, readonly string[], string]>([
    [{ momentum: 0.5 }, {}, ['elastic'], 'outer.momentum 0.5 turns off elastic merging, because'],
    [{ innerSteps: 2 }, {}, ['schedule'], 'outer.innerSteps 2 turns off the measured schedule, because'],
    [{ innerSteps: 50 }, {}, ['schedule', 'elastic'], 'the measured schedule and elastic merging,'],
    [{ innerSteps: 2 }, { stop: { steps: 90 } }, Object.keys(ALL), 'elastic merging and assigned data ranges,'],
    [{ fragments: 2 }, {}, Object.keys(ALL), 'outer.fragments 2 turns off'],
    [{ upCodec: 'sign' }, {}, ['elastic'], 'outer.upCodec sign turns off elastic merging,'],
  ])('turns off what conflicts with %j %j, and says so', (outer, more, off, notice) => {
    const { job, notices } = run(outer, more);
    expect(Object.keys(ALL).filter((key) => !Object.hasOwn(job.outer, key))).toEqual(off);
    expect(notices).toEqual([expect.stringContaining(notice)]);
  });
});

it.each<[Mapping, number, number, string, boolean]>([
  [LORA, 576, 2e-4, 'adamw', true],
  [LORA, 576, 0.003, 'muon', false],
  [LORA, 4_096, 2e-4, 'adamw', false],
  [LORA, 4_096, 0.003, 'muon', true],
  [TEXT, 128, 3e-4, 'adamw', true],
  [TEXT, 128, 3e-3, 'adamw', true],
  [TEXT, 128, 0.02, 'muon', false],
])('selects the optimizer by the learning rate: %#', (written, width, rate, optimizer, isAnnounced) => {
  const { job, notices } = resolve({ ...written, inner: { rate } }, textFacts(2e6, width));
  expect([job.inner.optimizer, job.inner.rate, notices.join().includes('so the run uses')]).toEqual([
    optimizer,
    rate,
    isAnnounced,
  ]);
  expect(job).toEqual(resolve({ ...written, inner: { rate, optimizer } }, textFacts(2e6, width)).job);
});

it.each<[Mapping, string]>([
  [{ ...LORA, inner: { optimizer: 'muon', rate: 2e-4 } }, 'suits AdamW, but the run uses Muon'],
  [{ ...TEXT, outer: { strategy: 'muloco' }, inner: { rate: 3e-4 } }, 'suits AdamW, but the run uses Muon'],
  [{ ...TEXT, model: { base: 'base' }, inner: { rate: 0.005 } }, 'is 250 times the default'],
  [{ ...LORA, dpo: {}, inner: { rate: 2e-4 } }, 'is 40 times the default'],
])('warns of a learning rate that is far from the default: %#', (written, notice) => {
  expect(resolve(written, textFacts()).notices).toContainEqual(expect.stringContaining(notice));
});

it.each<[Mapping, number]>([
  [{ inner: { rate: 2e-4 } }, 8],
  [{ inner: { rate: 2e-4 }, islands: 1, outer: { handOver: true } }, 8],
  [{ inner: { optimizer: 'adamw' } }, 4],
  [{ inner: { optimizer: 'adamw', rate: 0.004 } }, 2],
  [{ inner: { optimizer: 'adamw', rate: 0.02 } }, 1],
  [{ dpo: {} }, 8],
  [{ outer: { maxInnerRateFactor: 1 } }, 1],
])('scales any learning rate of a fine-tune, up to a ceiling: %j', (more, factor) => {
  const { job } = resolve({ ...LORA, islands: 4, ...more }, textFacts(2e6, 576));
  expect(job.outer).toMatchObject({ maxInnerRateFactor: factor, rate: 1, momentum: 0 });
});

it("does not scale Muon's raised default on a narrow base", () => {
  expect(resolve({ ...LORA, islands: 4 }, textFacts(2e6, 64)).job.outer.maxInnerRateFactor).toBe(1);
});

it('leaves the rule of a new model as it is when the factor of the learning rate is written', () => {
  const [usual, written] = [{}, { maxInnerRateFactor: 1 }].map((outer) =>
    resolve({ ...TEXT, islands: 2, outer }, textFacts()),
  );
  expect(written!.job.outer).toEqual({ ...usual!.job.outer, maxInnerRateFactor: 1 });
  expect(written!.notices).toEqual(usual!.notices);
});
