import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import type { Preparation } from '../../src/data/loading/preparation.ts';
import { prepareData } from '../../src/data/preparation/prepare-data.ts';
import { pack } from '../../src/exchange/outer/fragments/fragments.ts';
import { received } from '../../src/island/core/fragment-clock.ts';
import { NodeTrainerPlatform } from '../../src/island/node/trainer/platform.ts';
import { LocalTrainer } from '../../src/island/trainer/local-trainer.ts';
import { fragmentsOf, modelOf, momentumFragmentsOf, personalOf } from '../../src/ml/layout/layout.ts';
import { loadWeights } from '../../src/ml/models/hugging-face.ts';
import { parametersOf } from '../../src/ml/models/model.ts';
import { initializeParameters } from '../../src/ml/tensor/parameters.ts';

const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-kept-'));
afterAll(() => rmSync(home, { recursive: true }));
function table(name: string, lines: readonly string[]): string {
  const file = path.join(home, name);
  writeFileSync(file, `${lines.join('\n')}\n`);
  return file;
}
const ROWS = table('rows.csv', ['x,y', ...Array.from({ length: 40 }, (_, i) => `${i * i},${i % 3}`)]);

/**
 * Starts successive trainers for one site from given global parameters.
 *
 * @param given the run's preparation; by default, that of the site's own rows
 */
async function site(name: string, more: object, rows = ROWS, given?: Preparation) {
  const run = {
    data: { table: rows, target: 'y', private: true },
    batch: 32,
    islands: 1,
    stop: { steps: 100 },
    ...more,
  };
  const job = resolveJob(parseRunFile(JSON.stringify(run), 'rows.yaml'), 'rows');
  const { preparation } = await prepareData(job, home, given);
  if (preparation.kind === 'text') throw new TypeError('a table');
  const model = modelOf(job, { kind: 'examples', shape: preparation.shape, outputs: preparation.outputs });
  const fragments = [
    ...fragmentsOf(model, job.outer, personalOf(job, model)),
    ...momentumFragmentsOf(model, job.outer, job.inner),
  ];
  const start = async (...global: readonly Float32Array[]): Promise<LocalTrainer> => {
    const trainer = new LocalTrainer(new NodeTrainerPlatform());
    const access = { kind: 'own', paths: [rows] } as const;
    const shard = { index: 0, count: 1 };
    const data = { access, offer: { kind: 'private' }, shard, evaluates: true } as const;
    const place = { run: 'rows', island: name, stateFolder: path.join(home, name), base: null } as const;
    const machine = { threads: 1, device: 'cpu', preparation: JSON.stringify(preparation) } as const;
    await trainer.prepare({ ...place, ...machine, job, fragments, data }, global);
    return trainer;
  };
  return { start, fragments, preparation, initial: pack(fragments[0]!, initializeParameters(parametersOf(model), 1)) };
}

const NOTHING = { kind: 'share', share: 0 } as const;
const EXCHANGE = { residuals: [], memories: [] };
const steps = async (trainer: LocalTrainer, count: number): Promise<void> => {
  for (let i = 0; i < count; i++) await trainer.step();
};
/** Global parameters that other islands have moved. */
const pulled = (own: Float32Array): Float32Array => own.map((x, i) => x + 0.01 * Math.sin(i));

it('a restarted island restores its control variates in mid-round', async () => {
  const { start, initial } = await site('corrected', {
    model: { architecture: 'mlp', hidden: [8] },
    outer: { strategy: 'scaffold', innerSteps: 4 },
  });
  const first = await start(initial);
  await first.skipTo(0);
  await steps(first, 4);
  const global = pulled(await first.snapshot(0));
  await first.take(0, global, NOTHING, 4);
  await steps(first, 2);
  await first.save('000001', [{ ...received(1, 2, 4), steps: 2 }], EXCHANGE);
  await steps(first, 2);
  const expected = await first.snapshot(0);
  await first.release();

  const second = await start(global);
  expect((await second.restore(null, [1]))!.clocks).not.toBeNull();
  expect(await second.skipTo(4)).toBe(6);
  await steps(second, 2);
  expect(await second.snapshot(0)).toEqual(expected);
  await second.release();

  // Without the variates, the result differs.
  const forgetful = await start(global);
  await forgetful.skipTo(4);
  await steps(forgetful, 4);
  const without = await forgetful.snapshot(0);
  expect(Math.max(...without.map((x, i) => Math.abs(x - expected[i]!)))).toBeGreaterThan(1e-4);
  await forgetful.release();
});

it('a personalized head is restored after a restart, even if the run has advanced', async () => {
  const { start, initial } = await site('personal', {
    model: { architecture: 'mlp', hidden: [8], personal: 'head' },
    inner: { optimizer: 'adamw', rate: 0.05 },
    outer: { strategy: 'fedavg', innerSteps: 30 },
  });
  const first = await start(initial);
  const fresh = (await first.evaluate(0, 1)).lossSum;
  await steps(first, 30);
  const global = await first.snapshot(0);
  // One input and 8 hidden units. The head's 9 × 3 parameters are not uploaded.
  expect(global).toHaveLength(2 * 8);
  await first.take(0, global, NOTHING, 30);
  const trained = (await first.evaluate(0, 1)).lossSum;
  expect(trained).toBeLessThan(0.95 * fresh);
  await first.save('000001', [received(1, 2, 30)], EXCHANGE);
  const own = loadWeights((await first.keep())!);
  await first.release();

  const second = await start(global);
  // The checkpoint is of a version other than 5.
  expect((await second.restore(null, [5]))!.clocks).toBeNull();
  await second.skipTo(150);
  expect((await second.evaluate(0, 1)).lossSum).toBeCloseTo(trained, 5);
  const again = loadWeights((await second.keep())!);
  expect(again.parameters).toEqual(own.parameters);
  await second.release();
});

it('a personalized head is not restored into a run that would upload it', async () => {
  const model = { architecture: 'mlp', hidden: [8] };
  const before = await site('promised', { model: { ...model, personal: 'head' } });
  const first = await before.start(before.initial);
  await first.save('000001', [received(0, 1, 30)], EXCHANGE);
  await first.release();
  const now = await site('promised', { model });
  const second = await now.start(now.initial);
  expect(await second.restore(null, [0])).toBeNull();
  expect(await second.snapshot(0)).toEqual(now.initial);
  await second.release();
});

it('two sites with opposite labels both learn when each has a personalized head', async () => {
  const opposite = (swapped: boolean): string => {
    const row = (_: unknown, i: number): string => {
      const [x, y] = [((i * 37) % 100) / 50 - 1, ((i * 61) % 100) / 50 - 1];
      return `${x},${y},${x * y > 0 === swapped ? 'this' : 'that'}`;
    };
    return table(`${swapped}.csv`, ['x,y,name', ...Array.from({ length: 200 }, row)]);
  };
  const accuracy = async (personal: object): Promise<number> => {
    const run = (rows: string) => ({
      data: { table: rows, target: 'name', private: true },
      model: { architecture: 'mlp', hidden: [16], ...personal },
      inner: { optimizer: 'adamw', rate: 0.02 },
      stop: { steps: 300 },
    });
    const files = [opposite(false), opposite(true)];
    // A row's hash includes its label, so only the split by position makes both sites validate on the same points.
    const { split: _, ...shared } = (await site('host', run(files[0]!), files[0])).preparation;
    const sites = await Promise.all(files.map((rows, i) => site(`site-${i}`, run(rows), rows, shared)));
    let global = sites[0]!.initial;
    const trainers = await Promise.all(sites.map(({ start }) => start(global)));
    for (let step = 20; step <= 300; step += 20) {
      for (const trainer of trainers) await steps(trainer, 20);
      const [one, other] = await Promise.all(trainers.map((trainer) => trainer.snapshot(0)));
      global = one!.map((x, i) => (x + other![i]!) / 2);
      for (const trainer of trainers) await trainer.take(0, global, NOTHING, step);
    }
    const found = await Promise.all(trainers.map((trainer) => trainer.evaluate(0, 1)));
    for (const trainer of trainers) await trainer.release();
    const sum = (of: (each: (typeof found)[number]) => number): number =>
      found.reduce((all, each) => all + of(each), 0);
    return sum(({ correct = 0 }) => correct) / sum(({ tokens }) => tokens);
  };
  // A shared head is right for one site exactly when it is wrong for the other.
  expect(await accuracy({})).toBe(0.5);
  expect(await accuracy({ personal: 'head' })).toBeGreaterThan(0.9);
});

it('a new or returning island starts from the shared momentum', async () => {
  const { start, fragments, initial } = await site('warm', {
    model: { architecture: 'mlp', hidden: [8, 8] },
    inner: { optimizer: 'muon' },
    outer: { shareMomentumEvery: 3 },
  });
  const theirs = pulled(new Float32Array(fragments[1]!.elements));
  const first = await start(initial, theirs);
  expect(await first.snapshot(1)).toEqual(theirs);
  await steps(first, 2);
  const own = await first.snapshot(1);
  expect(own).not.toEqual(theirs);
  await first.save('000001', [received(0, 1, 10), received(0, 1, 30)], EXCHANGE);
  await first.release();

  for (const [versions, expected] of [
    [[0, 0], own],
    [[3, 1], theirs],
  ] as const) {
    const again = await start(initial, theirs);
    await again.restore(null, versions);
    expect(await again.snapshot(1)).toEqual(expected);
    await again.release();
  }
});

it('a site computes metrics for the host only in a run without differential privacy', async () => {
  const rows = table('many.csv', ['x,y', ...Array.from({ length: 300 }, (_, i) => `${i * i},${i % 3}`)]);
  const metricsWith = async (name: string, more: object) => {
    const { start, initial } = await site(name, { model: { architecture: 'mlp', hidden: [8] }, ...more }, rows);
    const trainer = await start(initial);
    return trainer.siteMetrics().finally(() => trainer.release());
  };
  expect(await metricsWith('open', {})).not.toBeNull();
  const outer = { strategy: 'fedavg', secureAggregation: {}, differentialPrivacy: { epsilon: 8 } };
  expect(await metricsWith('noisy', { islands: 3, outer })).toBeNull();
});

it.each([
  [0.25, 1],
  [3, 1],
  [1, 1.41],
])("a lease's stride of %f and factor of %f scale the rate of a linear warm-up", async (scheduleStride, rateFactor) => {
  const { start, initial } = await site('stride', {
    model: { architecture: 'mlp', hidden: [8] },
    inner: { optimizer: 'sgd', sgdMomentum: 0, rate: 1, warmUpSteps: 10 },
  });
  const movedBy = async (terms: object): Promise<number> => {
    const trainer = await start(initial);
    await trainer.step(0, false, { ranges: [[0, 5]], steps: 0, scheduleStride: 1, ...terms });
    const own = await trainer.snapshot(0);
    await trainer.release();
    return Math.hypot(...own.map((x, i) => x - initial[i]!));
  };
  expect((await movedBy({ scheduleStride, rateFactor })) / (await movedBy({}))).toBeCloseTo(
    scheduleStride * rateFactor,
    3,
  );
});
