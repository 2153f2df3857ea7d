import { mkdtempSync, readFileSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { parse, stringify } from 'yaml';
import { loadRunConfig, temporaryRunFile } from '../../../../src/api/run-config.ts';
import { runOriginOf, SERVE_DEFAULTS } from '../../../../src/api/serve.ts';
import { usesIslandPerDevice } from '../../../../src/coordinator/config/draft.ts';
import { withValue } from '../../../../src/coordinator/config/resolve.ts';
import {
  parseRunFile,
  readRunFile,
  resolveJob,
  resolveRunFile,
  writeRunFile,
} from '../../../../src/coordinator/config/run-file.ts';
import { submittedJob } from '../../../../src/coordinator/config/submitted-run.ts';
import { initialState } from '../../../../src/coordinator/core/lifecycle/phases.ts';
import { type RunSettings, type RunState, runStepOf } from '../../../../src/coordinator/core/state.ts';
import { newWork } from '../../../../src/coordinator/core/work/work-ledger.ts';
import { saveTrained } from '../../../../src/coordinator/run/checkpoints/save-model.ts';
import { type OpenedRun, openRun, type RunOrigin } from '../../../../src/coordinator/run/lifecycle/open-run.ts';
import { settingsOf } from '../../../../src/coordinator/run/prepare/coordinator-settings.ts';
import { initialParameters } from '../../../../src/coordinator/run/prepare/parameters.ts';
import { prepareRun } from '../../../../src/coordinator/run/prepare/prepare-run.ts';
import { sharedJob } from '../../../../src/coordinator/run/prepare/shared-job.ts';
import { requireSameDataOrder } from '../../../../src/coordinator/run/prepare/work-defaults.ts';
import { mergedIn, workOf } from '../../../../src/coordinator/run/views/work.ts';
import { transition } from '../../../../src/coordinator/state-machine.ts';
import type { Job } from '../../../../src/exchange/protocol/run-file/run-file.ts';
import { learningRateSum } from '../../../../src/ml/layout/layout.ts';
import { folderWith, grayPng, pattern } from '../../../fixtures/images/files.ts';
import { writeTinyBase } from '../../../host/new-run/fixtures.ts';

const lines = (line: (i: number) => string): string => Array.from({ length: 80 }, (_, i) => `${line(i)}\n`).join('');
const answer = (i: number): string => ' the sun'.repeat(i === 41 ? 150 : 2);
/** Each data set has 80 records, of which 72 are trained on: nine batches of eight. */
const folder = folderWith(mkdtempSync(path.join(tmpdir(), 'heliotrope-defaults-')), {
  'a.jsonl': lines((i) => JSON.stringify({ prompt: `Day ${i}:`, completion: answer(i) })),
  'texts.jsonl': lines((i) => JSON.stringify({ text: `Day ${i}:${' the sun'.repeat(20)}` })),
  'pairs.jsonl': lines((i) => JSON.stringify({ prompt: `Day ${i}:`, chosen: ' sun', rejected: ' rain' })),
  'a.csv': `x,y\n${lines((i) => `${(7 * i) % 13},${'ab'[i % 2]}`)}`,
  ...Object.fromEntries(Array.from({ length: 80 }, (_, i) => [`pets/${i % 2}/${i}.png`, grayPng(pattern(i, 8))])),
});
afterAll(() => rmSync(folder, { recursive: true, force: true }));
const base = writeTinyBase(path.join(folder, 'base'));
const config = path.join(base, 'config.json');
writeFileSync(config, JSON.stringify({ ...JSON.parse(readFileSync(config, 'utf8')), max_position_embeddings: 4096 }));

const MINIMAL = { model: base, data: path.join(folder, 'a.jsonl') };
const read = (more: object = {}): Job => resolveRunFile(stringify({ ...MINIMAL, ...more }), 'run.yaml', folder);
const prepare = (more: object = {}) => prepareRun(read({ islands: 1, ...more }), folder);
const jobOf = async (more?: object): Promise<Job> => (await prepare(more)).job;
function saved(name: string, more: object = {}): string {
  writeFileSync(path.join(folder, name), stringify({ ...MINIMAL, ...more }));
  return path.join(folder, name);
}

describe('a run file with only model and data', () => {
  it('trains LoRA for three epochs on whole records, and validates after each', async () => {
    const { job, notices, chosen, tokenizer } = await prepare();
    const longest = tokenizer!.encode(`Day 41:${answer(41)}`).length;
    expect(longest).toBeGreaterThan(256);
    expect(job.context).toBeGreaterThanOrEqual(longest);
    expect(job.context).toBeLessThan(longest + 32);
    expect(job).toMatchObject({ model: { lora: { rank: 8 } }, data: { packing: false }, stop: { steps: 27 } });
    expect([job.inner.warmUpSteps, job.outer.innerSteps * job.evaluation.everyMerges]).toEqual([3, 9]);
    expect([chosen, notices]).toEqual([expect.stringContaining('27 steps (3 epochs)'), []]);
    expect(JSON.stringify(sharedJob(job))).not.toMatch(/draft|epochs|keepBest/);
  });

  it('gets the same settings as an API object, a loaded file, a submission and a rewritten file', async () => {
    const job = await jobOf();
    const file = { ...MINIMAL, islands: 1 };
    for (const other of [
      readRunFile(await temporaryRunFile(MINIMAL, 1)).job,
      read(await loadRunConfig(saved('run.yaml', file))),
      await submittedJob({ file: stringify(file), name: 'run' }, [folder]),
      read(parse(writeRunFile(read(file)))),
      { ...read(), islands: 1 },
    ])
      expect((await prepareRun(other, folder)).job).toEqual(job);
  });

  it.each([
    [{}, 'muon', 1, 0],
    [{ outer: { handOver: true } }, 'muon', 1, 0],
    [{ islands: 4 }, 'muon', 1, 0],
    [{ islands: 4, inner: { optimizer: 'adamw' } }, 'adamw', 1, 0],
  ])('follows the islands in each merge with %j', async (more, elasticFineTune, rate, momentum) => {
    const run = await prepare(more);
    const outer = { elastic: true, rate, momentum };
    expect(settingsOf(run, { gatherS: 1, leaseS: 1 })).toMatchObject({ elasticFineTune, takesPlainMean: true, outer });
    expect(sharedJob(run.job).outer).not.toHaveProperty('elastic');
  });

  it('is not elastic with its own outer step or exact rounds, or if an earlier version started it', async () => {
    const {
      inner,
      outer: { elastic: _, ...stored },
    } = await jobOf();
    const exact = { outer: { innerSteps: 3 }, stop: { steps: 20 } };
    const own = [{ momentum: 0.5 }, { schedule: 'fixed' }, { elastic: false }].map((outer) => ({ outer }));
    for (const more of [{ inner, outer: stored }, exact, ...own])
      expect((await jobOf(more)).outer.elastic).not.toBe(true);
  });

  it.each(['a.jsonl', 'texts.jsonl'])(
    'keeps its settings if one that %s has decided is written down',
    async (paths) => {
      const file = { ...MINIMAL, data: { paths }, islands: 2 };
      const { job, defaults } = await prepare(file);
      const decided = defaults!.filter(({ key }) => /^(data|context|stop|evaluation)|innerSteps$/.test(key));
      expect(decided.map(({ key }) => key)).toEqual(expect.arrayContaining(['context', 'data.packing', 'stop.steps']));
      for (const { key, value } of decided)
        expect(await jobOf(withValue(file, key.split('.'), value) as object), key).toEqual(job);
    },
  );

  it('trains preference pairs with DPO at its customary rate', async () => {
    const job = await jobOf({ data: 'pairs.jsonl' });
    expect(job).toMatchObject({ dpo: { beta: 0.1 }, inner: { optimizer: 'adamw', rate: 5e-6 }, stop: { steps: 27 } });
  });

  it('leaves the islands to the devices, unless the file needs several', () => {
    const others = [{ islands: 4 }, { model: {} }, { outer: { quorum: 3 } }, { outer: { secureAggregation: {} } }];
    expect([{}, ...others].map((more) => usesIslandPerDevice(read(more)))).toEqual([true, false, false, false, false]);
  });
});

describe('stop.epochs', () => {
  it.each([
    ['records', {}],
    ['a new language model', { model: {}, data: { paths: 'texts.jsonl', packing: false } }],
    ['a table', { model: {}, data: { table: 'a.csv', target: 'y', heldOut: 0.1 } }],
    ['images', { model: {}, data: { images: 'pets' } }],
    ['DP noise', { outer: { secureAggregation: {}, differentialPrivacy: { epsilon: 8, clip: 1 } } }],
  ])('gives the job of as many steps, for %s', async (_, more) => {
    const run = { ...more, islands: 3, batch: 4 };
    expect(await jobOf({ ...run, stop: { epochs: 2.5 } })).toEqual(
      await jobOf({ ...run, stop: { steps: 15, totalSteps: 45 } }),
    );
  });

  it('ends the run with stop.steps, whichever comes first', async () => {
    expect((await jobOf({ stop: { epochs: 1, steps: 400 } })).stop).toEqual({ steps: 9, totalSteps: 9 });
    const { job, notices } = await prepare({ stop: { epochs: 100, steps: 400 } });
    expect([job.stop.steps, notices.at(-1)]).toEqual([400, expect.stringContaining('before stop.epochs 100')]);
  });

  it('validates after each epoch with early stopping too', async () => {
    const { outer, evaluation } = await jobOf({ stop: { epochs: 3, patience: 2 } });
    expect(outer.innerSteps * evaluation.everyMerges).toBe(9);
  });

  it('scales the learning rate with the islands, except in a stored run without that setting', async () => {
    const stop = { epochs: 100 };
    const job = await jobOf({ islands: 2, stop, inner: { optimizer: 'adamw' } });
    expect(job).toMatchObject({ inner: { warmUpSteps: 10 }, outer: { maxInnerRateFactor: 4 } });
    expect(sharedJob(job).outer).not.toHaveProperty('maxInnerRateFactor');
    const chosenWith = async (schedule: string) =>
      (await prepare({ islands: 2, outer: { schedule, maxInnerRateFactor: 8 }, stop: { steps: 50 } })).chosen;
    expect(await chosenWith('measured')).toContain('multiplied by 2 ');
    expect(await chosenWith('fixed')).not.toContain('multiplied');
    const { maxInnerRateFactor: _, ...outer } = job.outer;
    expect((await jobOf({ islands: 2, stop: job.stop, inner: job.inner, outer })).outer).toEqual(outer);
  });

  it('does not validate a round before the end of an epoch, where a measured schedule validates anyway', async () => {
    const mergesWith = async (schedule: string) =>
      (await jobOf({ stop: { epochs: 3 }, outer: { innerSteps: 2, schedule } })).evaluation.everyMerges;
    expect([await mergesWith('measured'), await mergesWith('fixed')]).toEqual([5, 4]);
  });

  it('reaches the learning rate in a single step, and warns of a warm-up that outlasts the run', async () => {
    const job = await jobOf({ stop: { epochs: 0.1 } });
    expect(learningRateSum(job, 0, job.stop.steps)).toBe(job.inner.rate);
    expect((await prepare({ inner: { warmUpSteps: 100 } })).notices.join()).toContain("exceeds the run's 27 steps");
  });

  it.each([
    [{ steps: 5 }, 6, "exceeds the run's 5 steps"],
    [{ steps: 5 }, 5, undefined],
    // A step has two windows of 16 tokens.
    [{ steps: 50, tokens: 100 }, 6, "exceeds the run's 4 steps"],
    [{ minutes: 1 }, 1_000, undefined],
  ])('warns a new model too if %j ends it before a warm-up of %i steps', async (stop, warmUpSteps, expected) => {
    const model = { layers: 1, width: 16, heads: 2 };
    const data = path.join(folder, 'texts.jsonl');
    const { notices } = await prepare({ model, data, batch: 2, context: 16, stop, inner: { warmUpSteps } });
    expect(/exceeds the run's \d+ steps/.exec(notices.join())?.[0]).toBe(expected);
  });

  it('is refused for private data, which keep a fixed default length', async () => {
    const data = { paths: 'a.jsonl', private: true };
    expect(() => read({ data, stop: { epochs: 1 } })).toThrow(/stop.epochs.*only the islands have/);
    const { job, notices } = await prepare({ data });
    expect([job.stop.steps, job.checkpoints.keepBest]).toEqual([400, undefined]);
    expect(notices.join()).toContain('set stop.steps');
  });
});

describe('explicit settings', () => {
  it('stay, also where they equal a former default, and many passes get a warning', async () => {
    const explicit = {
      context: 256,
      stop: { steps: 400 },
      inner: { warmUpSteps: 7 },
      outer: { upCodec: 'int4', momentum: 0.5, innerSteps: 10 },
      evaluation: { everyMerges: 2, tokens: 32_768 },
      checkpoints: { keepBest: false },
    };
    const { job, notices } = await prepare(explicit);
    expect(job).toMatchObject(explicit);
    expect(notices.join()).toContain('44.4 passes');
    expect((await jobOf({ context: 16, data: { paths: 'a.jsonl', packing: true } })).data).toHaveProperty(
      'packing',
      true,
    );
    expect((await jobOf({ model: { base } })).model.lora).toBeUndefined();
    expect(writeRunFile(await jobOf({ stop: { minutes: 5 } }))).toContain('steps: endless');
  });

  it('read texts that exceed the context in windows', async () => {
    expect((await jobOf({ data: 'texts.jsonl', context: 16 })).data).toHaveProperty('packing', true);
  });
});

it.each([
  [{ lora: {} }, {}, { optimizer: 'adamw', rate: 2e-4 }],
  [{ lora: {} }, { rate: 0.003 }, { optimizer: 'muon', rate: 0.003 }],
  [{ lora: { modulesToSave: ['lm_head'] } }, { optimizer: 'muon' }, { adamRate: 2e-4 }],
  [{}, {}, { optimizer: 'adamw', rate: 2e-5 }],
])('an 8 B base with %j and %j gets the rates of Unsloth and TRL', (model, inner, expected) => {
  const file = parseRunFile(stringify({ ...MINIMAL, model: { base, ...model }, inner }), 'run.yaml');
  expect(resolveJob(file, 'run', { baseWidth: 4096 }).inner).toMatchObject(expected);
});

it('an adapter names its base after that earlier run of the same name is renamed', async () => {
  const runs = path.join(folder, 'runs');
  const train = async (model: string) => {
    const opened = (await openRun({ kind: 'file', file: saved('again.yaml', { model }), runs }, 1)) as OpenedRun;
    saveTrained(opened.folder, opened.prepared, initialParameters(opened.prepared));
    opened.unlock();
    return JSON.parse(readFileSync(path.join(opened.folder, 'adapter/adapter_config.json'), 'utf8'));
  };
  await train(base);
  expect((await train('./runs/again')).base_model_name_or_path).toBe(path.join(runs, 'again-1'));
  const notices = async () => (await prepare({ model: './runs/again/adapter' })).notices.join();
  expect(await notices()).not.toContain('saved after the adapter');
  writeFileSync(path.join(runs, 'again-1/summary.json'), '{}');
  const weights = path.join(runs, 'again/adapter/adapter_model.safetensors');
  utimesSync(weights, 1, 1);
  expect(await notices()).not.toContain('saved after the adapter');
  // Without the checksum of its base, as from an earlier release, only the times can tell.
  writeFileSync(weights, readFileSync(weights, 'latin1').replace('base_sha256', 'unknown_key'), 'latin1');
  utimesSync(weights, 1, 1);
  expect(await notices()).toContain('again-1 was saved after the adapter');
  await train('./runs/again/adapter');
  expect(readRunFile(path.join(runs, 'again/run.yaml')).job.model.base).toBe('../again-2/adapter');
});

it('refuses a TSV file whose rows a stray quote has joined', async () => {
  const prompts = new Map([
    [3, '"Open'],
    [6, 'Size 5"'],
  ]);
  writeFileSync(path.join(folder, 'a.tsv'), `prompt\tcompletion\n${lines((i) => `${prompts.get(i) ?? i}\t sun`)}`);
  await expect(prepare({ data: 'a.tsv' })).rejects.toThrow('begins in line 5 contains 3 more lines');
});

it('a run that has begun keeps its settings', async () => {
  const runs = path.join(folder, 'runs');
  const stored = path.join(runs, 'begun/run.yaml');
  const open = async (origin: RunOrigin = { kind: 'resume', folder: path.dirname(stored) }) => {
    const { prepared, unlock } = (await openRun(origin, 1)) as OpenedRun;
    unlock();
    const { model: _, data: __, ...settings } = prepared.job;
    return settings;
  };
  const begun = await open({ kind: 'file', file: saved('begun.yaml'), runs });
  expect(await open()).toEqual(begun);

  const notices: string[] = [];
  const context = { runs, environment: {}, notify: (notice: string) => notices.push(notice) };
  for (const more of [{}, { inner: { rate: 1 } }])
    runOriginOf(saved('begun.yaml', more), { ...SERVE_DEFAULTS, continue: true }, context);
  expect(notices).toEqual([expect.stringContaining('in inner;')]);

  // A run of an earlier release has no checkpoints.keepBest.
  writeFileSync(
    stored,
    readFileSync(stored, 'utf8').replace('keepBest: true', '').replace(' steps: 27', ' steps: 27\n  epochs: 5'),
  );
  expect(await open()).toEqual({
    ...begun,
    stop: { steps: 45, totalSteps: 45 },
    checkpoints: { ...begun.checkpoints, keepBest: undefined },
  });
  expect(readRunFile(stored).job.stop).toEqual({ steps: 45, totalSteps: 45 });
});

it('a run with a public page does not wait for all planned islands', async () => {
  const waitsBriefly = async (more: object) => settingsOf(await prepare(more), { gatherS: 1, leaseS: 1 }).rentsIslands;
  expect([await waitsBriefly({ islands: 4, publish: { page: {} } }), await waitsBriefly({ islands: 4 })]).toEqual([
    true,
    undefined,
  ]);
});

it("the divergence of a run's only island is the island's fault in a public run, but not in a rented one", async () => {
  const blamesIt = async (more: object) =>
    settingsOf(await prepare(more), { gatherS: 1, leaseS: 1, isOpen: true, rentsIslands: true }).open!.expectsOthers;
  expect([await blamesIt({ publish: { page: {} } }), await blamesIt({})]).toEqual([true, false]);
});

describe('the work of a new run', () => {
  const workOf = async (more: object) => settingsOf(await prepare(more), { gatherS: 1, leaseS: 1 }).work;

  it.each([1, 2, 4, 7])('is the 27 batches of three epochs, with %i planned islands', async (islands) => {
    expect(await workOf({ islands })).toEqual({ totalSteps: 27 });
  });

  it.each([
    [{ stop: { epochs: 1 }, outer: { strategy: 'diloco', innerSteps: 2 } }, { totalSteps: 9 }],
    [{ stop: { totalSteps: 11 } }, { totalSteps: 11 }],
    [{ stop: { totalSteps: 5, epochs: 1 } }, { totalSteps: 5 }],
    [{ stop: { totalSteps: 5, steps: 100 } }, { totalSteps: 5 }],
    [{ stop: { totalSteps: 50, epochs: 1 } }, { totalSteps: 9 }],
    [{ stop: { steps: 11 } }, {}],
    [{ stop: { steps: 2, epochs: 3 } }, {}],
    [{ stop: { steps: 'endless', totalSteps: 11 } }, {}],
    [{ outer: { schedule: 'fixed', dataAssignment: 'ranges' } }, { totalSteps: 27 }],
    [{ stop: { steps: 11 }, outer: { innerSteps: 2 } }, undefined],
    [{ outer: { schedule: 'fixed' } }, undefined],
    [{ outer: { dataAssignment: 'shards' } }, undefined],
    [{ outer: { strategy: 'async', innerSteps: 2 } }, undefined],
  ])('with %j is %j', async (more, work) => {
    expect(await workOf({ islands: 2, ...more })).toEqual(work);
  });

  it('says so if stop.totalSteps does not apply', async () => {
    const noticesOf = async (more: object) => (await prepare({ islands: 2, ...more })).notices.join(' ');
    expect(await noticesOf({ stop: { totalSteps: 11, steps: 4 } })).toContain('has 8 steps in all');
    expect(await noticesOf({ stop: { totalSteps: 11 }, outer: { schedule: 'fixed' } })).toContain('takes 6 steps');
  });
});

it('stores the validation interval that the coordinator uses', async () => {
  const run = await prepare({ model: {}, data: 'texts.jsonl', context: 8, batch: 1, stop: { steps: 600 } });
  // Four merges is the shortest interval of a run with 2-bit updates.
  expect(run.job.evaluation.everyMerges).toBeGreaterThan(4);
  expect(settingsOf(run, { gatherS: 1, leaseS: 1 }).evaluation.everyMerges).toBe(run.job.evaluation.everyMerges);
});

it('continuing from an unchanged run file does not warn about the data assignment that the run chose', async () => {
  const file = saved('unchanged.yaml', { model: {}, data: 'texts.jsonl', context: 8, islands: 2 });
  const runs = path.join(folder, 'runs');
  const { prepared, unlock } = (await openRun({ kind: 'file', file, runs })) as OpenedRun;
  unlock();
  const notices: string[] = [];
  runOriginOf(
    file,
    { ...SERVE_DEFAULTS, continue: true },
    { runs, environment: {}, notify: (each) => notices.push(each) },
  );
  expect([prepared.job.outer.dataAssignment, notices]).toEqual(['ranges', []]);
});

it('refuses a stop.totalSteps that no run can have', () => {
  expect(() => read({ stop: { totalSteps: 9e15 } })).toThrow(/totalSteps.*must be below/s);
});

describe('resuming with another data order', () => {
  const settingsFor = async (more: object) =>
    settingsOf(await prepare({ islands: 2, ...more }), { gatherS: 1, leaseS: 1 });
  const resumed = (state: RunState, settings: RunSettings): RunState =>
    transition(settings, { ...state, merges: 1 }, { kind: 'recovered', trainedMs: 0 }, 0).state;

  it.each([{ islands: 1 }, { batch: 4 }, { seed: 2 }, { outer: { dataAssignment: 'shards' } }])(
    '%j is refused in a run of epochs, and leaves a run of steps without a count of epochs',
    async (change) => {
      const [before, now] = [await settingsFor({}), await settingsFor(change)];
      expect(() => requireSameDataOrder(before, now)).toThrow(/but this run was started with/);
      const stop = { steps: 20 };
      const [first, second] = [await settingsFor({ stop }), await settingsFor({ stop, ...change })];
      const warnings: string[] = [];
      for (const next of [first, second]) requireSameDataOrder(first, next, (each) => warnings.push(each));
      expect(warnings).toEqual([expect.stringMatching(/has changed from .* may skip some records/)]);
      const wider = await settingsFor({ stop, batch: 5, seed: 7 });
      requireSameDataOrder(first, wider, (each) => warnings.push(each));
      expect(warnings[1]!.match(/\w+(?= has changed)/g)).toEqual(expect.arrayContaining(['batchSize', 'seed']));
      const run = await prepare({ islands: 2, stop });
      const epochsWith = (settings: RunSettings) =>
        workOf(run, mergedIn(resumed(initialState(first), settings)))!.epochs;
      expect([epochsWith(first), epochsWith(second)]).toEqual([0, null]);
    },
  );

  it('a run that has merged more than its new total is at its end', async () => {
    const settings = await settingsFor({ stop: { totalSteps: 11 } });
    expect(runStepOf(resumed({ ...initialState(settings), work: newWork(11) }, settings))).toBe(6);
  });
});

describe('a table', () => {
  const table = (file: string) => ({ model: { architecture: 'mlp' }, data: { table: file, target: 'y' } });

  it('takes one DP-SGD step per epoch if the batch exceeds a shard', async () => {
    const inner = { differentialPrivacy: { epsilon: 4 } };
    const { job, chosen } = await prepare({
      ...table('a.csv'),
      islands: 2,
      batchSize: 128,
      stop: { epochs: 10 },
      inner,
    });
    expect([job.stop.steps, chosen]).toEqual([10, expect.stringContaining('(10 epochs)')]);
  });

  it('that is cut off inside its last label gets a warning', async () => {
    const text = `x,y\n${lines((i) => `${(7 * i) % 13},${i % 2 ? 'well' : 'ill'}`)}`;
    const warningsFor = async (content: string) => {
      writeFileSync(path.join(folder, 'cut.csv'), content);
      return (await prepare(table('cut.csv'))).notices.filter((notice) => notice.includes('only one row'));
    };
    expect(await warningsFor(text)).toEqual([]);
    expect(await warningsFor(text.slice(0, -3))).toEqual([expect.stringContaining('of y with only one row: we.')]);
  });
});
