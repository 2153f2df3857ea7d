import { HOUR_MS, type Series, valueAt } from '../../src/energy/series.ts';
import { fragmentsOf } from '../../src/island/core/layout.ts';
import { nodeRuntime } from '../../src/ml/engine/node-runtime.ts';
import { parametersOf } from '../../src/ml/models/model.ts';
import { initializeParameters, type ParameterArrays } from '../../src/ml/tensor/parameters.ts';
import { Trainer } from '../../src/ml/training/trainer.ts';
import { chooseSettings } from '../../src/outer/strategies.ts';
import { seededRandom } from '../../src/util/random.ts';
import { heldOut, materialOf, sourcesOf } from '../quality/material.ts';
import { base, innerOf } from '../quality/trials.ts';
import { runVirtually, type VirtualOutcome } from '../quality/virtual-run.ts';

/**
 * Trains a small model in virtual time on sites that pause when their grid is carbon-intensive. The baseline is one
 * always-on machine.
 */

export interface Sites {
  /** Marginal emissions of each site's grid, at any resolution. */
  readonly grids: readonly Series[];
  readonly startMs: number;
  /** Total work, summed over sites. */
  readonly siteHours: number;
  /** Steps of the small model that represent one hour of a site's GPUs. */
  readonly stepsPerHour: number;
  /** A site trains while marginal emissions are below this value, in g/kWh. */
  readonly thresholdG: number;
}

export interface Losses {
  /** Held-out loss in nats per token. */
  readonly sites: number;
  readonly central: number;
  readonly merges: number;
  /** Fraction of trained tokens that were merged. */
  readonly merged: number;
}

export async function lossesOf(
  { grids, startMs, siteHours, stepsPerHour, thresholdG }: Sites,
  seed: number,
): Promise<Losses> {
  const steps = siteHours * stepsPerHour;
  // One step takes one virtual second.
  const hourMs = 1_000 * stepsPerHour;
  const outer = chooseSettings({ islands: grids.length, steps, inner: 'muon' });
  const trial = { ...base('small', steps, grids.length, { outer }), seed };
  const central = { ...base('small', steps, 1), seed };
  const { model } = materialOf(trial);
  const initial = initializeParameters(parametersOf(model), seed);
  const newTrainer = (): Promise<Trainer> =>
    Trainer.create(
      {
        runtime: nodeRuntime(),
        model,
        optimizer: {
          ...innerOf('small', steps, 'islands'),
          betas: [0.9, 0.95],
          epsilon: 1e-8,
          weightDecay: 0.1,
        },
        // Constant learning rate: the run's step count depends on site availability, so a decay would differ between
        // the two sides.
        schedule: { shape: 'constant', warmUpSteps: 20, totalSteps: steps, finalShare: 1 },
        batchSize: 8,
        clipNorm: 1,
        threads: 1,
      },
      initial,
    );
  const alone = await newTrainer();
  const [source] = sourcesOf(central);
  for (let step = 0; step < steps; step++) await alone.step(source!(step));
  const lossOf = async (parameters: ParameterArrays): Promise<number> => {
    await alone.write(parameters);
    const { lossSum, tokens } = await alone.evaluate(heldOut(trial, 'test'));
    return lossSum / tokens;
  };
  const centralLoss = await lossOf(await alone.read(alone.specs.map(({ name }) => name)));
  const trainers = await Promise.all(grids.map(newTrainer));
  const outcome: VirtualOutcome = await runVirtually({
    outer,
    steps: 1_000_000,
    tokens: steps * 8 * model.contextLength,
    fragments: fragmentsOf(model, outer),
    initial,
    trainers,
    sources: sourcesOf(trial),
    speeds: [1],
    latencyS: 0,
    lost: 0,
    attack: undefined,
    random: seededRandom(seed, 77),
    rules: {
      everyMs: (hourMs * Math.min(...grids.map(({ stepMs }) => stepMs))) / HOUR_MS,
      trains: (site, atMs) => valueAt(grids[site]!, startMs + (atMs * HOUR_MS) / hourMs) < thresholdG,
    },
  });
  const sites = await lossOf(outcome.parameters);
  for (const trainer of [alone, ...trainers]) await trainer.release();
  const { merges, mergedTokens, trainedTokens } = outcome;
  return { sites, central: centralLoss, merges, merged: mergedTokens / trainedTokens };
}
