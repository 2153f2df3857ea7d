import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { pack, unpack } from '../../../src/exchange/outer/fragments/fragments.ts';
import type { ScoredGroup } from '../../../src/exchange/protocol/rl.ts';
import { rlSchema } from '../../../src/exchange/protocol/run-file/rl.ts';
import type { Assignment } from '../../../src/island/core/trainer-interface.ts';
import { NodeTrainerPlatform } from '../../../src/island/node/trainer/platform.ts';
import { LearnerTrainer } from '../../../src/island/trainer/learner-trainer.ts';
import { fragmentsOf } from '../../../src/ml/layout/layout.ts';
import { parametersOf } from '../../../src/ml/models/model.ts';
import type { EngineChoice } from '../../../src/ml/pytorch/engine-choice.ts';
import { layOutSafetensors } from '../../../src/ml/tensor/safetensors-layout.ts';
import { inMemory } from '../../../src/ml/tensor/tensor-source.ts';
import { writePiecesAtomic } from '../../../src/util/files.ts';
import { jobOf } from '../../island/training-reference.ts';
import { folderOf, openBase, withAdapters } from '../models/bases.ts';
import { FIXTURES } from '../models/reference.ts';
import { maxDifference } from './decoder-contract.ts';

/** What a learner must do on every engine. The expected values are TRL's: test/fixtures/make_grpo_reference.py. */

interface Case {
  readonly base: string;
  readonly lora: boolean;
  readonly staleScale?: number;
  readonly samplerError?: number;
  readonly klWeight?: number;
  readonly temperature?: number;
  readonly clip?: number;
  readonly logProbs: readonly number[][];
  readonly loss: number;
  readonly gradients: Readonly<Record<string, readonly number[]>>;
}

export const REFERENCE = JSON.parse(readFileSync(path.join(FIXTURES, 'grpo-reference.json'), 'utf8')) as {
  readonly groups: readonly { prompt: number[]; completions: { tokens: number[]; reward: number }[] }[];
  readonly cases: Readonly<Record<string, Case>>;
};

/** Plain SGD with a learning rate of 1, so that a step subtracts the gradient. */
const SGD = {
  optimizer: 'sgd',
  rate: 1,
  sgdMomentum: 0,
  weightDecay: 0,
  clipNorm: 100,
  schedule: 'constant',
  warmUpSteps: 0,
};

/** A learner at policy version 1 that has seen version 0, and the case's groups as they were sampled. */
export async function learnerFor(engine: EngineChoice, recorded: Case, inner: object = {}) {
  const { base, lora, staleScale = 1, samplerError = 0, klWeight, temperature, clip } = recorded;
  const opened = openBase(base);
  const { model, parameters } = lora ? withAdapters(opened.model, opened.parameters) : opened;
  const config = JSON.parse(readFileSync(path.join(folderOf(base), 'config.json'), 'utf8')) as object;
  const run = { architecture: 'base', base: './base', config, ...(lora ? { lora: { rank: 2, alpha: 3 } } : {}) };
  const job = {
    ...jobOf({ model: run, context: model.contextLength, batch: 20, inner: { ...SGD, ...inner } }),
    rl: rlSchema.parse({ groupSize: 4, maxTokens: 5, maxStaleness: 1, klWeight, temperature, clip }),
  };
  const stateFolder = mkdtempSync(path.join(tmpdir(), 'heliotrope-learner-'));
  const file = path.join(stateFolder, 'base.safetensors');
  const frozen = parametersOf(model).filter((spec) => spec.frozen === true);
  const tensors = new Map(frozen.map(({ name, shape }) => [name, inMemory(shape, parameters.get(name)!)]));
  writePiecesAtomic(file, layOutSafetensors(tensors).pieces());

  const platform = new NodeTrainerPlatform();
  platform.useEngine(engine);
  const learner = new LearnerTrainer(platform);
  onTestFinished(async () => {
    await learner.release();
    rmSync(stateFolder, { recursive: true });
  });
  const fragments = fragmentsOf(model, { ...job.outer, fragments: 1 });
  const current = pack(fragments[0]!, parameters);
  const assignment = {
    ...{ run: 'run', island: 'island', job, fragments, stateFolder, preparation: '', threads: 1, device: 'cpu' },
    data: { access: { kind: 'delivered' } } as Assignment['data'],
    base: lora ? { file } : null,
  } as const;
  await learner.prepare(assignment, [current.map((x) => x * staleScale)]);
  await learner.learn({ kind: 'rl-batch', purpose: 'check', groups: [] }, 0);
  const reset = (): Promise<void> => learner.take(0, current, { kind: 'share', share: 0 }, 0);
  await reset();

  const logProbs = [...recorded.logProbs];
  const groups = REFERENCE.groups.map(({ prompt, completions }, id) => ({
    ...{ id, prompt, version: staleScale === 1 ? 1 : 0, quantized: samplerError > 0 },
    completions: completions.map((completion) => ({ ...completion, logProbs: logProbs.shift()! })),
  }));
  /** Learns from version 1. `error` is the largest difference of the parameters' change from TRL's gradient. */
  async function learn(batch: readonly ScoredGroup[], purpose: 'train' | 'check' = 'train', version = 1) {
    await reset();
    const learned = await learner.learn({ kind: 'rl-batch', purpose, groups: [...batch] }, version);
    const change = (await learner.snapshot(0)).map((x, i) => current[i]! - x);
    const errors = [...unpack(fragments[0]!, change)].map(([name, ours]) =>
      maxDifference([...ours], recorded.gradients[name]!),
    );
    return { ...learned, change, error: Math.max(...errors) };
  }
  return { learn, groups, model, parameters };
}

export function itMatchesTrl(engine: EngineChoice, names = Object.keys(REFERENCE.cases)): void {
  it.each(names)("has the loss and gradients of TRL's GRPOTrainer: %s", async (name) => {
    const recorded = REFERENCE.cases[name]!;
    const { learn, groups } = await learnerFor(engine, recorded);
    const { verdicts, step, error, statistics } = await learn(groups);
    expect(verdicts).toEqual(groups.map(({ id }) => ({ id, accepted: true })));
    expect(Math.abs(step!.loss - recorded.loss)).toBeLessThan(1e-5);
    expect(error).toBeLessThan(1e-5);
    expect(step!.gradNorm).toBeCloseTo(Math.hypot(...Object.values(recorded.gradients).flat()), 4);
    expect(step!.gradNorm).toBeGreaterThan(0.05);
    expect(step!.tokens).toBe(recorded.logProbs.flat().length);
    expect(statistics!.clippedShare > 0).toBe(recorded.staleScale !== undefined);

    // Groups with equal rewards have no gradient of their own, and no gradient of the last batch may remain.
    if (recorded.klWeight !== undefined) return;
    const idle = await learn([groups[2]!]);
    expect(idle.step).toMatchObject({ loss: 0, gradNorm: 0, skipped: false });
    expect(idle.change.every((x) => x === 0)).toBe(true);
  });
}
