import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { resolveRunFile } from '../../../src/config/run-file.ts';
import type { Batch } from '../../../src/data/batches.ts';
import type { Assignment } from '../../../src/island/core/trainer-interface.ts';
import { NodeTrainerPlatform } from '../../../src/island/node/trainer/platform.ts';
import { LocalTrainer, type RepeatedRound } from '../../../src/island/trainer/local-trainer.ts';
import { parametersOf } from '../../../src/ml/models/model.ts';
import { initializeParameters } from '../../../src/ml/tensor/parameters.ts';
import { packWhole } from '../../../src/outer/encoded-fragment.ts';
import { pack } from '../../../src/outer/fragments/fragments.ts';
import { sketchOf } from '../../../src/outer/sketch.ts';
import { type PreparedRun, prepareRun } from '../../../src/run/prepare/prepare-run.ts';
import { type Judgement, judge, toleranceOf } from '../../../src/run/verification/judge.ts';
import { seededRandom } from '../../../src/util/random.ts';

/** Trains real rounds with honest and cheating islands, and applies the host's spot check to them. */

const ROOT = path.resolve(import.meta.dirname, '../../..');
const STEPS = 20;

/** A cheating strategy: the update it submits, and the fraction of the honest work that this costs. */
export interface Cheat {
  readonly name: string;
  readonly costs: number;
  readonly handsIn: (round: Round) => Promise<Float32Array>;
}

/** Information available to a cheater at the end of a round. */
interface Round {
  /** Global parameters at the start of the round. */
  readonly global: Float32Array;
  /** Parameters after training only `steps` steps on the fraction `ofBatch` of each batch. */
  readonly trained: (steps: number, ofBatch?: number) => Promise<Float32Array>;
  /** Another island's result. `before` holds the previous round's global parameters and own result. */
  readonly other: Float32Array;
  readonly before: { readonly global: Float32Array; readonly own: Float32Array };
}

const moved = (from: Float32Array, by: (i: number) => number): Float32Array => from.map((x, i) => x + by(i));
const distance = (a: Float32Array, b: Float32Array): number =>
  Math.sqrt(a.reduce((sum, x, i) => sum + (x - b[i]!) ** 2, 0));

export const CHEATS: readonly Cheat[] = [
  { name: 'copies-another', costs: 0, handsIn: async ({ other }) => other },
  {
    name: 'hands-in-again',
    costs: 0,
    handsIn: async ({ global, before }) => moved(global, (i) => before.own[i]! - before.global[i]!),
  },
  {
    name: 'tenth-and-noise',
    costs: 0.1,
    handsIn: async ({ global, trained, other }) => {
      const own = await trained(STEPS / 10);
      const random = seededRandom(7);
      const noise = (2 * distance(other, global)) / Math.sqrt(global.length);
      return moved(own, () => noise * (random.uniform() - 0.5) * Math.sqrt(3));
    },
  },
  {
    name: 'quarter-scaled',
    costs: 0.25,
    handsIn: async ({ global, trained }) => {
      const own = await trained(STEPS / 4);
      return moved(global, (i) => 4 * (own[i]! - global[i]!));
    },
  },
  { name: 'half-of-each-batch', costs: 0.5, handsIn: ({ trained }) => trained(STEPS, 1 / 2) },
  {
    name: 'pair-shares-work',
    costs: 0.5,
    handsIn: async ({ global, trained, other }) => {
      const own = await trained(STEPS / 2);
      return moved(global, (i) => own[i]! + other[i]! - 2 * global[i]!);
    },
  },
  { name: 'one-step-less', costs: 1 - 1 / STEPS, handsIn: ({ trained }) => trained(STEPS - 1) },
];

/** A trainer platform that can mask out part of each batch. */
class PartialBatchPlatform extends NodeTrainerPlatform {
  ofBatch = 1;

  override async openData(...args: Parameters<NodeTrainerPlatform['openData']>) {
    const { sizes, data } = await super.openData(...args);
    const batches = async (step: number): Promise<Batch> => {
      const batch = await data.batches(step);
      const weights = batch.weights.map((w, i) => (i < this.ofBatch * batch.weights.length ? w : 0));
      return { ...batch, weights, count: weights.reduce((sum, w) => sum + w, 0) };
    };
    return { sizes, data: { ...data, batches } };
  }
}

export interface Checked {
  readonly honest: readonly Judgement[];
  readonly cheats: ReadonlyMap<string, readonly Judgement[]>;
  /** The same honest rounds, trained by PyTorch on the CPU, by precision. Empty without PyTorch. */
  readonly pytorch: ReadonlyMap<string, readonly Judgement[]>;
}

export interface CheckOptions {
  /** A Python that has PyTorch. */
  readonly python?: string | undefined;
  /** Top-level run-file keys that replace the defaults. */
  readonly run?: object;
}

/** Trains two islands and spot-checks each round: the first island's honest update, and every cheat in its place. */
export async function checkedRounds(rounds: number, { python, run }: CheckOptions = {}): Promise<Checked> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-cheaters-'));
  const yaml = JSON.stringify({
    data: path.join(ROOT, 'data/austen/persuasion.txt'),
    model: { layers: 2, width: 64, heads: 4 },
    tokenizer: { vocabularySize: 512 },
    context: 64,
    batch: 8,
    islands: 2,
    outer: { innerSteps: STEPS },
    stop: { steps: 400 },
    ...run,
  });
  const prepared = await prepareRun(resolveRunFile(yaml, 'cheaters.yaml', folder), folder);
  const first = pack(prepared.fragments[0]!, initializeParameters(parametersOf(prepared.model), 1));
  const open = async (island: number) => {
    const machine = new PartialBatchPlatform();
    const trainer = new LocalTrainer(machine);
    await trainer.prepare(assignmentOf(prepared, island, folder), [first]);
    return { machine, trainer };
  };
  const islands = [await open(1), await open(2)];
  const again = await open(1);
  const others = new Map<string, LocalTrainer>();
  if (python !== undefined)
    for (const precision of ['float32', 'bfloat16'] as const) {
      const machine = new NodeTrainerPlatform();
      machine.useEngine({ kind: 'pytorch', python, device: 'cpu' });
      const job = { ...prepared.job, inner: { ...prepared.job.inner, precision } };
      const trainer = new LocalTrainer(machine);
      others.set(precision, trainer);
      // A verified island never trains in bfloat16; this measures why.
      await trainer.prepare({ ...assignmentOf(prepared, 1, folder), job, checked: precision === 'float32' }, [first]);
    }
  const pytorch = new Map<string, Judgement[]>([...others.keys()].map((precision) => [precision, []]));
  const honest: Judgement[] = [];
  const cheats = new Map<string, Judgement[]>(CHEATS.map(({ name }) => [name, []]));
  try {
    let global = first;
    let before = { global: first, own: first };
    for (let round = 0; round < rounds; round++) {
      const works = [];
      for (const { trainer } of islands) {
        for (let step = 0; step < STEPS; step++) await trainer.step();
        works.push({ own: await trainer.snapshot(0), said: (await trainer.account())! });
      }
      const [mine, other] = works as [(typeof works)[0], (typeof works)[0]];
      const moments = (await islands[0]!.trainer.moments(mine.said.moments)) as Uint8Array;
      const repeated = (steps: number, ofBatch = 1): Promise<RepeatedRound> => {
        again.machine.ofBatch = ofBatch;
        return again.trainer.repeat(global, moments, steps);
      };
      const trained = async (steps: number, ofBatch?: number) => (await repeated(steps, ofBatch)).own;
      const found = await repeated(STEPS);
      const check = (own: Float32Array): Judgement => {
        const work = { ...mine.said, sketch: sketchOf(global, own), signature: '' };
        return judge(
          { work, update: packWhole(own), tokens: found.tokens },
          prepared.fragments[0]!,
          global,
          found,
          toleranceOf('cpu'),
        );
      };
      honest.push(check(mine.own));
      for (const [precision, trainer] of others)
        pytorch.get(precision)!.push(check((await trainer.repeat(global, moments, STEPS)).own));
      // The replay cheat needs a previous round.
      if (round > 0)
        for (const cheat of CHEATS)
          cheats.get(cheat.name)!.push(check(await cheat.handsIn({ global, trained, other: other.own, before })));
      before = { global, own: mine.own };
      global = mine.own.map((x, i) => (x + other.own[i]!) / 2);
      for (const { trainer } of islands)
        await trainer.take(0, global, { kind: 'share', share: 0 }, (round + 1) * STEPS);
    }
    return { honest, cheats, pytorch };
  } finally {
    for (const { trainer } of [...islands, again]) await trainer.release();
    for (const trainer of others.values()) await trainer.release();
    rmSync(folder, { recursive: true, force: true });
  }
}

const assignmentOf = ({ job, fragments, preparation }: PreparedRun, island: number, folder: string): Assignment => ({
  run: 'cheaters',
  job,
  fragments,
  island: `island-${island}`,
  data: {
    access: { kind: 'shared', data: job.data, folder },
    offer: { kind: 'private' },
    shard: { index: island - 1, count: 2 },
    evaluates: false,
  },
  preparation: JSON.stringify(preparation),
  base: null,
  threads: 1,
  device: 'cpu',
  stateFolder: path.join(folder, String(island)),
  checked: true,
});
