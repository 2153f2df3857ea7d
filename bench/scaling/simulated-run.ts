/** Trains a run file with the production coordinator, islands, trainer and codecs, in virtual time. */
import path from 'node:path';
import { openLearning } from '../../src/api/launch/simulated/open-learning.ts';
import { Learning } from '../../src/api/simulate/learning/learning.ts';
import { trainWorld } from '../../src/api/simulate/simulation.ts';
import type { SimulatedIsland } from '../../src/api/simulate/world/description.ts';
import { fetchModel } from '../../src/coordinator/config/model-chain.ts';
import { resolveRunFile } from '../../src/coordinator/config/run-file.ts';
import { savePreparation, saveTrained } from '../../src/coordinator/run/checkpoints/save-model.ts';
import { settingsOf } from '../../src/coordinator/run/prepare/coordinator-settings.ts';
import { initialParameters, withTrained } from '../../src/coordinator/run/prepare/parameters.ts';
import { seedOf } from '../../src/island/trainer/local-trainer.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';

/** Its link is fast, unless it names another. */
export interface Machine extends Pick<SimulatedIsland, 'stepMs' | 'failures'>, Partial<typeof LINK> {
  /** Slows the link, so that the model's transfers take as long as those of a model with this many parameters. */
  readonly linkParameters?: number;
}

export interface Outcome {
  /** Of the final model, on held-out text. */
  readonly loss: number;
  /** The share of the islands' steps that was merged. Crashes lose the others. */
  readonly mergedShare: number;
  /** The number of islands in each merge. */
  readonly merges: readonly number[];
  readonly tokens: number;
  /** Uploads and downloads of all islands. */
  readonly bytes: number;
  readonly crashes: number;
  /** In simulated time. */
  readonly durationS: number;
  /** The resolved settings, and the product's notices about them. */
  readonly inner: { readonly optimizer: string; readonly rate: number };
  readonly notices: readonly string[];
}

const LINK = { upBitsPerS: 1e11, downBitsPerS: 1e11, roundTripMs: 0 };
const HEARTBEAT_TIMEOUT_S = 15;

/** @param machines may be more than the run file's `islands` @param out folder for the trained model */
export async function trainSimulated(runFile: object, machines: readonly Machine[], out?: string): Promise<Outcome> {
  const resolve = () =>
    resolveRunFile(JSON.stringify(runFile), path.join(PACKAGE_FOLDER, 'scaling.yaml'), PACKAGE_FOLDER);
  const { base } = resolve().model;
  if (base !== undefined) await fetchModel(base, PACKAGE_FOLDER);
  const job = resolve();
  const names = machines.map((_, i) => `island-${i + 1}`);
  const opened = await openLearning(
    job,
    PACKAGE_FOLDER,
    names.slice(0, job.islands),
    undefined,
    1_000 * HEARTBEAT_TIMEOUT_S,
  );
  try {
    const { run, prepared } = opened;
    const islands = machines.map(({ linkParameters, ...machine }, i) => {
      const island = { name: names[i]!, ...LINK, ...machine };
      const scale = linkParameters === undefined ? 1 : prepared.parameterCount / linkParameters;
      return { ...island, upBitsPerS: scale * island.upBitsPerS, downBitsPerS: scale * island.downBitsPerS };
    });
    const seeds = new Map(
      await Promise.all(names.map(async (name) => [name, await seedOf(prepared.job, name)] as const)),
    );
    const learning = new CountingLearning({ ...opened.learning.lessons, seeds }, initialParameters(prepared));
    const { expectedIslands, handsOver, measured } = settingsOf(prepared, { gatherS: 0, leaseS: HEARTBEAT_TIMEOUT_S });
    const more = { ...run.more, expectedIslands, handsOver, measured };
    const outcome = await trainWorld({ run: { ...run, more }, host: LINK, islands, seed: job.seed }, learning);
    const tokens = run.more!.work!.totalSteps! * run.tokensPerStep;
    if (outcome.status !== 'finished' || outcome.mergedTokens !== tokens)
      throw new Error(`the run merged ${outcome.mergedTokens} of ${tokens} tokens: ${outcome.reason}`);
    if (out !== undefined) {
      savePreparation(out, prepared);
      saveTrained(out, prepared, withTrained(prepared, learning.parameters()));
    }
    const total = (key: 'steps' | 'upBytes' | 'downBytes' | 'failures'): number =>
      outcome.islands.reduce((sum, island) => sum + island[key], 0);
    const { optimizer, rate } = prepared.job.inner;
    return {
      ...{ loss: outcome.curve!.at(-1)!.loss, mergedShare: tokens / (total('steps') * run.tokensPerStep) },
      ...{ merges: learning.merges, tokens, bytes: total('upBytes') + total('downBytes'), crashes: total('failures') },
      ...{ inner: { optimizer, rate }, notices: prepared.notices, durationS: outcome.endedMs / 1_000 },
    };
  } finally {
    await opened.close();
  }
}

class CountingLearning extends Learning {
  readonly merges: number[] = [];

  override merge(effect: Parameters<Learning['merge']>[0]): void {
    this.merges.push(effect.weights.length);
    super.merge(effect);
  }
}
