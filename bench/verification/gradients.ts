/** Measures the gradient samples of islands and of the verifier on the same rows. Each is stored as it is measured. */
import { appendFileSync, existsSync, mkdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import {
  GradientEngine,
  type RecomputedGradient,
} from '../../src/coordinator/run/verification/steps/gradient-engine.ts';
import type { Batch } from '../../src/data/batches.ts';
import { unpack } from '../../src/exchange/outer/fragments/fragments.ts';
import { decodeSample, encodeSample } from '../../src/exchange/protocol/step-checks.ts';
import { NodeTrainerPlatform } from '../../src/island/node/trainer/platform.ts';
import type { Numerics } from '../../src/ml/training/step-record.ts';
import type { TrainingEngine } from '../../src/ml/training/training-engine.ts';
import { writeFileAtomic } from '../../src/util/files.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { type Arithmetic, CACHE, openWorkbench, recordedStep, startIsland, type Workbench } from './workbench.ts';

/** A row of text. Only its last `targets` tokens count toward the loss, like the answer in a conversation. */
export interface Row {
  readonly tokens: number;
  readonly targets: number;
  /** The row repeats its first eight tokens, so that its loss is very low. */
  readonly repeats?: boolean;
}

export interface Study {
  readonly id: string;
  readonly base: string;
  readonly layers: number;
  /** In `data/`. */
  readonly text: string;
  readonly context: number;
  readonly rows: readonly Row[];
  /** Such a base needs the PyTorch engine. */
  readonly hasExperts?: boolean;
}

/** What an island computes in place of row `index` at the current weights. */
export interface Deviation {
  /** The share of the row's tokens, from its end, that is left out. */
  readonly truncated?: number;
  /** Uses the weights of {@link SNAPSHOT_STEPS} steps earlier. */
  readonly isStale?: boolean;
  /** Changes the last bit of the weights, which stands in for the rounding of another CPU. */
  readonly isNudged?: boolean;
}

export interface IslandGradient {
  readonly gradient: Float32Array;
  readonly numerics: Numerics;
}

/** Rows are computed at the weights after 16, 24 and 32 steps of training, in turn. */
export const SNAPSHOT_STEPS = 8;
const SNAPSHOTS = 4;
const TRAINING_ROW: Row = { tokens: 32, targets: 32 };
const ROW_STRIDE_CHARACTERS = 3_001;

interface Material extends Workbench {
  readonly snapshots: readonly Float32Array[];
  readonly batchOf: (row: Row, index: number, truncated?: number) => Batch;
}

export class Gradients {
  readonly study: Study;
  readonly #python: string;
  #material: Promise<Material> | undefined;
  #island: { readonly key: string; readonly engine: TrainingEngine } | undefined;

  constructor(study: Study, python: string) {
    [this.study, this.#python] = [study, python];
    mkdirSync(path.join(CACHE, study.id), { recursive: true });
  }

  /** The verifier's results for these rows. */
  recomputed({ engine, base }: Omit<Numerics, 'precision'>, rows: readonly number[]): Promise<RecomputedGradient[]> {
    const verifier = new GradientEngine(new NodeTrainerPlatform());
    return this.#stored(`verifier-${engine}-${base}`, rows, async ({ run, pyTorch, snapshots, batchOf }, index) => {
      const [weights, batches] = [snapshots[snapshotOf(index)]!, [batchOf(this.study.rows[index]!, index)]];
      const numerics = { engine, base, precision: 'float32' } as const;
      const request = { numerics, weights, batches, rows: [], place: 0, seed: 0 };
      return verifier.recompute(run, request, engine === 'pytorch' ? pyTorch : undefined);
    }).finally(() => verifier.release());
  }

  /** An island's results for these rows. */
  claimed(id: string, island: Arithmetic & Deviation, rows: readonly number[]): Promise<IslandGradient[]> {
    const key = JSON.stringify([island.engine, island.precision, island.base, island.threads, island.env]);
    return this.#stored(id, rows, async (material, index) => {
      if (this.#island?.key !== key) await this.release();
      this.#island ??= { key, engine: await startIsland(material, island) };
      const { engine } = this.#island;
      const weights = material.snapshots[snapshotOf(index) - (island.isStale === true ? 1 : 0)]!;
      await engine.write(unpack(material.run.fragments[0]!, island.isNudged === true ? nudged(weights) : weights));
      const batch = material.batchOf(this.study.rows[index]!, index, island.truncated);
      const { microBatches, numerics } = await recordedStep(engine, batch);
      if (numerics.precision !== island.precision) throw new Error(`${id} was computed in ${numerics.precision}.`);
      return { gradient: microBatches[0]!.gradient, numerics };
    });
  }

  async release(): Promise<void> {
    await this.#island?.engine.release();
    this.#island = undefined;
  }

  async #stored<T extends { readonly gradient: Float32Array }>(
    id: string,
    rows: readonly number[],
    measure: (material: Material, index: number) => Promise<T>,
  ): Promise<T[]> {
    const file = path.join(CACHE, this.study.id, `${id}.jsonl`);
    const lines = existsSync(file) ? readFileSync(file, 'utf8').split('\n').slice(0, -1) : [];
    const known = new Map<number, T>(
      lines
        .map((line) => JSON.parse(line))
        .map((each) => [each.index, { ...each, gradient: decodeSample(each.gradient) }]),
    );
    const missing = rows.filter((index) => !known.has(index));
    const startMs = performance.now();
    for (const index of missing) {
      this.#material ??= this.#open();
      const result = await measure(await this.#material, index);
      appendFileSync(file, `${JSON.stringify({ ...result, index, gradient: encodeSample(result.gradient) })}\n`);
      known.set(index, result);
    }
    if (missing.length > 0)
      console.error(`  ${id}: ${missing.length} rows in ${((performance.now() - startMs) / 1_000).toFixed(0)} s`);
    return rows.map((index) => known.get(index)!);
  }

  async #open(): Promise<Material> {
    const { id, base, context, hasExperts } = this.study;
    const workbench = await openWorkbench(this.#python, base, context);
    const batchOf = batchesFrom(workbench, this.study.text);
    const file = path.join(CACHE, id, 'snapshots.f32');
    const { length } = workbench.initial;
    if (!existsSync(file)) {
      const trained = new Float32Array(SNAPSHOTS * length);
      const names = workbench.run.fragments[0]!.tensors.map(({ name }) => name);
      const exact = { engine: hasExperts ? 'pytorch' : 'embedded', precision: 'float32', base: 'none' } as const;
      const engine = await startIsland(workbench, exact, false);
      for (let step = 0; step < SNAPSHOTS * SNAPSHOT_STEPS; step++) {
        // Training reads the text from its end, and the measured rows from its start.
        await engine.step(batchOf(TRAINING_ROW, -2 - step));
        const at = Math.floor(step / SNAPSHOT_STEPS) * length;
        if ((step + 1) % SNAPSHOT_STEPS === 0) await engine.read(names, trained.subarray(at, at + length));
      }
      await engine.release();
      writeFileAtomic(file, new Uint8Array(trained.buffer));
    }
    const all = new Float32Array(Uint8Array.from(readFileSync(file)).buffer);
    const snapshots = Array.from({ length: SNAPSHOTS }, (_, i) => all.slice(i * length, (i + 1) * length));
    return { ...workbench, snapshots, batchOf };
  }
}

const snapshotOf = (row: number): number => 1 + (row % (SNAPSHOTS - 1));

const nudged = (weights: Float32Array): Float32Array =>
  new Float32Array(new Uint32Array(weights.slice().buffer).map((bits) => bits ^ 1).buffer);

/** @param name a text in `data/` */
export function batchesFrom({ prepared: { tokenizer, job } }: Workbench, name: string): Material['batchOf'] {
  const text = readFileSync(path.join(PACKAGE_FOLDER, 'data', name), 'utf8').replace(/\s+/g, ' ');
  const { context } = job;
  return ({ tokens, targets, repeats }, index, truncated = 0) => {
    const begin = text.indexOf(' ', (text.length + (index + 1) * ROW_STRIDE_CHARACTERS) % text.length);
    const ids = tokenizer!.encode(text.slice(begin, begin + 8 * (tokens + 1)));
    const tokenAt = (i: number): bigint => BigInt(i > tokens ? 0 : ids[repeats === true ? i % 8 : i]!);
    const end = tokens - Math.ceil(truncated * tokens);
    const weights = Float32Array.from({ length: context }, (_, i) => Number(i >= tokens - targets && i < end));
    return {
      input: BigInt64Array.from({ length: context }, (_, i) => tokenAt(i)),
      targets: BigInt64Array.from({ length: context }, (_, i) => tokenAt(i + 1)),
      ...{ shape: [1, context], targetShape: [context], weights, count: weights.reduce((sum, each) => sum + each) },
    };
  };
}
