/**
 * Trains every accepted pair of run-file features. Each run has as many features as fit together, so a few dozen runs
 * cover all pairs (a covering array). Runs are simulated in virtual time, over slow links, if the simulator has all
 * their features. The others have a real host and real islands in one process, and are part of the soak.
 */
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { RUN_FEATURES } from '../../src/combinations/features.ts';
import { readRunFile } from '../../src/config/run-file.ts';
import { trainInWorld } from '../../src/launch/simulated/train-in-world.ts';
import { readSafetensors } from '../../src/ml/tensor/safetensors.ts';
import type { Summary } from '../../src/report/summary.ts';
import { saveTrained } from '../../src/run/checkpoints/save-model.ts';
import { initialParameters } from '../../src/run/prepare/parameters.ts';
import { prepareRun } from '../../src/run/prepare/prepare-run.ts';
import { type LearningWorld, parseWorld } from '../../src/simulate/world-file.ts';
import { scratch, trainInOneProcess } from '../e2e/command.ts';
import { IS_SOAK } from '../soak.ts';
import { EXAMPLE_IDS, type ExampleId, isAccepted, pairsOf, rowsAmong, runFileWith, withNeeds } from './examples.ts';

/** The pairs with these features are validated, but not trained here, because they need PyTorch. */
const NEED_PYTORCH: readonly ExampleId[] = ['external', 'transformers', 'nf4', 'dpo'];
const TRAINABLE = EXAMPLE_IDS.filter((id) => !NEED_PYTORCH.includes(id));

/** A simulation accepts these, but shares out private data and saves its last model. */
const ALTERED_IN_SIMULATION: readonly ExampleId[] = ['private-data', 'keep-best'];
const SIMULATED = TRAINABLE.filter(
  (id) =>
    !ALTERED_IN_SIMULATION.includes(id) &&
    rowsAmong([id, 'simulation']).every(({ feature, others }) => ![feature, ...others].includes('simulation')),
);

const keysOf = (ids: readonly ExampleId[]): readonly string[] => pairsOf(withNeeds(ids).toSorted()).map(String);

/** Greedily adds runs of `candidates` until each of their accepted pairs is in `covered`. */
function coveringRuns(candidates: readonly ExampleId[], covered: Set<string>): readonly (readonly ExampleId[])[] {
  const runs: (readonly ExampleId[])[] = [];
  const gainOf = (ids: readonly ExampleId[]): number => keysOf(ids).filter((key) => !covered.has(key)).length;
  for (const pair of pairsOf(candidates)) {
    if (gainOf(pair) === 0 || !isAccepted(pair)) continue;
    let run = withNeeds(pair);
    for (;;) {
      const larger = candidates.map((id) => withNeeds([...run, id])).filter(isAccepted);
      const gains = larger.map(gainOf);
      const best = Math.max(...gains);
      if (best === gainOf(run)) break;
      run = larger[gains.indexOf(best)]!;
    }
    for (const key of keysOf(run)) covered.add(key);
    runs.push(run);
  }
  return runs;
}

const covered = new Set<string>();
const RUNS = [
  ...coveringRuns(SIMULATED, covered).map((ids) => ({ place: 'simulated' as const, ids })),
  ...coveringRuns(TRAINABLE, covered).map((ids) => ({ place: 'hosted' as const, ids })),
].map((run, index) => ({ ...run, name: `run-${index}` }));

const folder = scratch();
afterAll(() => rmSync(folder, { recursive: true, force: true }));

function write(name: string, content: string): string {
  writeFileSync(path.join(folder, name), content);
  return path.join(folder, name);
}
const lines = (count: number, line: (index: number) => string): string =>
  Array.from({ length: count }, (_, index) => `${line(index)}\n`).join('');

interface Trained {
  readonly status: string;
  readonly merges: number;
  readonly loss: number | null | undefined;
}

async function simulated(name: string, file: string, islands: number): Promise<Trained> {
  const group = { name: 'home', count: islands, tokensPerS: 200, uplinkMbitPerS: 0.5, reachable: true };
  const world = parseWorld(JSON.stringify({ train: file, islands: [group] }), 'world.yaml') as LearningWorld;
  const hooks = { notify: () => {}, onEvaluation: undefined };
  const { status, merges, curve } = await trainInWorld(world, file, path.join(folder, 'runs', name), hooks);
  return { status, merges, loss: curve?.at(-1)?.loss };
}

async function hosted(file: string): Promise<Trained> {
  const { status, stdout, stderr } = await trainInOneProcess(file, folder);
  expect(status, stderr).toBe(0);
  const summary = JSON.parse(stdout) as Summary;
  return { ...summary, loss: summary.validationLoss.after };
}

/** All values of the saved model, or of its adapter. */
function weightsIn(model: string): readonly number[] {
  const file = ['adapter_model.safetensors', 'model.safetensors']
    .map((name) => path.join(model, name))
    .find(existsSync);
  const saved = readSafetensors(readFileSync(file!), file!);
  return [...saved.tensors.keys()].sort().flatMap((name) => [...saved.read(name)]);
}

beforeAll(async () => {
  for (const name of ['a', 'b'])
    write(
      `${name}.jsonl`,
      lines(400, (i) => JSON.stringify({ prompt: `${name} ${i}`, completion: ' is it', answer: 'it' })),
    );
  write(
    'table.csv',
    `x,y,label\n${lines(400, (i) => `${(i % 20) / 10},${(i % 7) / 3},${i % 20 < 10 ? 'low' : 'high'}`)}`,
  );
  await simulated('base', write('base.yaml', JSON.stringify(runFileWith([]))), 3);
});

it('the runs cover every accepted pair', () => {
  const isTrained = (pair: readonly ExampleId[]): boolean =>
    RUNS.some(({ ids }) => pair.every((id) => ids.includes(id)));
  expect(pairsOf(TRAINABLE).filter((pair) => isAccepted(pair) && !isTrained(pair))).toEqual([]);
});

const SELECTED = RUNS.filter(({ place }) => IS_SOAK || place === 'simulated');

it.each(SELECTED.map((run) => [run.place, run.ids.join(', '), run] as const))(
  'a %s run trains with %s',
  async (_place, _features, { place, ids, name }) => {
    const file = write(`${name}.yaml`, JSON.stringify(runFileWith(ids)));
    const prepared = await prepareRun(readRunFile(file).job, folder);
    expect(ids.filter((id) => RUN_FEATURES[id].valueIn(prepared.job) === false)).toEqual([]);
    const untrained = path.join(folder, `${name}-untrained`);
    mkdirSync(untrained);
    saveTrained(untrained, prepared, initialParameters(prepared));

    const { status, merges, loss } = await (place === 'hosted'
      ? hosted(file)
      : simulated(name, file, prepared.job.islands));
    expect(status).toBe('finished');
    expect(merges).toBeGreaterThan(1);
    // Reinforcement learning validates by reward.
    if (!ids.includes('rl')) expect(loss).toSatisfy(Number.isFinite);
    const [before, after] = [weightsIn(untrained), weightsIn(path.join(folder, 'runs', name))];
    expect(after).toHaveLength(before.length);
    expect(after.every(Number.isFinite)).toBe(true);
    expect(after.some((value, index) => value !== before[index])).toBe(true);
  },
);
