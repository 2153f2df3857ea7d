/**
 * Shows a federation site what it gained: trains the run's model on the site's training examples alone, and scores
 * both models on the site's held-out examples. It uses no network and writes no file.
 */
import { existsSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import path from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { storedJobOf } from '../../../coordinator/config/run-file.ts';
import { openTrainedModel, requireRunnableModel } from '../../../coordinator/run/checkpoints/trained-model.ts';
import { exampleEvaluationBatches, rowsOfSet } from '../../../data/examples.ts';
import { ownFiles } from '../../../data/loading/data-files.ts';
import { outputLabelsOf } from '../../../data/loading/output-labels.ts';
import { type ExamplePreparation, type ExampleSubset, openRunExamples } from '../../../data/loading/run-data.ts';
import { holdsOutOwn } from '../../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { flopPerStep } from '../../../island/core/step-flop.ts';
import { exampleBatches } from '../../../island/node/data/island-data.ts';
import { HelioError } from '../../../util/errors.ts';
import { count } from '../../../util/format.ts';
import { nodeRuntime } from '../../engine/node-runtime.ts';
import { predictBatches } from '../../inference/predict-batches.ts';
import { trainingOf } from '../../layout/layout.ts';
import { compareOutputs, type SiteComparison } from '../../metrics/comparison.ts';
import { isMeasurable, type Outputs } from '../../metrics/totals.ts';
import { type ExampleConfig, isLanguage, parametersOf } from '../../models/model.ts';
import { initializeParameters, type ParameterArrays } from '../../tensor/parameters.ts';
import { Trainer } from '../../training/trainer.ts';
import { readPreparation } from './saved-preparation.ts';

/** Limits on the local model's training. They count work and not time, so that the result is the same on any machine. */
const MAX_STEPS = 10_000;
const MAX_FLOP = 1e12;

export interface CompareOptions {
  readonly notify: (sentence: string) => void;
  readonly threads?: number;
  readonly signal?: AbortSignal;
}

/** Whether the folder has a table or image model from a federation. */
export const isComparable = (folder: string): boolean =>
  ['run.yaml', 'preparation.json'].every((name) => existsSync(path.join(folder, name))) &&
  holdsOutOwn(storedJobOf(folder)) &&
  storedJobOf(folder).model.classifier === undefined;

/**
 * @param folder of the federation's result, or of the site's personalized model
 * @param data the files that the site joined with
 * @throws HelioError HELIO-1006 for another kind of model, HELIO-1003 for unusable data, HELIO-2002 if a model diverged
 */
export async function compareWithLocal(
  folder: string,
  data: readonly string[],
  options: CompareOptions,
): Promise<SiteComparison> {
  requireRunnableModel(folder);
  const { model, parameters, close } = openTrainedModel(folder);
  try {
    if (isLanguage(model) || !isComparable(folder))
      throw new HelioError(
        'HELIO-1006',
        `${folder} is not an mlp or cnn from a federation (data.private).`,
        'Remove --compare.',
      );
    return await compare(storedJobOf(folder), readPreparation(folder), model, parameters, data, options);
  } finally {
    close();
  }
}

async function compare(
  job: Job,
  preparation: ExamplePreparation,
  model: ExampleConfig,
  sharedParameters: ParameterArrays,
  data: readonly string[],
  options: CompareOptions,
): Promise<SiteComparison> {
  const { threads = availableParallelism() } = options;
  // The site's own split, so that neither model has trained on the held-out examples.
  const examples = await openRunExamples(job, preparation, ownFiles(job, { kind: 'own', paths: data }));
  const [training, heldOut] = [examples.training({ index: 0, count: 1 }), examples.heldOut()];
  if (heldOut.rows.length === 0)
    throw new HelioError(
      'HELIO-1003',
      `None of this site's ${count(training.rows.length, 'example')} is held out, so the models cannot be compared.`,
      'Evaluate the shared model on new data: `heliotrope eval MODEL --data FILE`.',
    );
  const affordable = Math.floor(MAX_FLOP / flopPerStep(trainingOf(job, model)));
  const steps = Math.max(1, Math.min(job.stop.steps, MAX_STEPS, affordable));
  options.notify(
    `training a local model for comparison, for ${count(steps, 'step')}; nothing of it leaves this machine`,
  );
  const localParameters = await trainLocal(job, model, training, steps, { ...options, threads });
  const batch = job.batch / job.inner.microBatches;
  const batches = exampleEvaluationBatches(rowsOfSet(heldOut.set), heldOut.rows, batch, job.evaluation.tokens);
  const predict = (parameters: ParameterArrays) => predictBatches(model, parameters, batches, nodeRuntime(), threads);
  const outputs = {
    shared: standardized(await predict(sharedParameters), preparation),
    local: await predict(localParameters),
  };
  for (const [name, each] of Object.entries(outputs))
    if (!isMeasurable(each))
      throw new HelioError(
        'HELIO-2002',
        `The outputs of the ${name} model are not finite, so the models cannot be compared.`,
        'Check the data for extreme values.',
      );
  return {
    ...compareOutputs(outputs.shared, outputs.local, outputLabelsOf(preparation)),
    trainingExamples: training.rows.length,
    steps,
    isShortened: steps < job.stop.steps,
    isNoisy: job.inner.differentialPrivacy !== undefined || job.outer.differentialPrivacy !== undefined,
  };
}

/** A saved regression predicts in the targets' units, while the examples and the local model use standardized ones. */
function standardized(outputs: Outputs, preparation: ExamplePreparation): Outputs {
  const scaling = preparation.kind === 'table' ? preparation.targetScaling : undefined;
  if (scaling === undefined) return outputs;
  const { predicted, width } = outputs;
  return {
    ...outputs,
    predicted: predicted.map((x, i) => (x - scaling.mean[i % width]!) / scaling.deviation[i % width]!),
  };
}

/** Trains from the run's seed with its optimizer, batch size and schedule. A site that trains alone needs no noise. */
async function trainLocal(
  job: Job,
  model: ExampleConfig,
  training: ExampleSubset,
  steps: number,
  { threads, signal }: CompareOptions & { readonly threads: number },
): Promise<ParameterArrays> {
  // FedProx and SCAFFOLD pull toward a global model, and here is none.
  const alone: Job = { ...job, outer: { ...job.outer, strategy: 'fedavg', proximal: 0 } };
  const settings = trainingOf(alone, model);
  const { warmUpSteps } = settings.schedule;
  const schedule =
    steps === job.stop.steps
      ? settings.schedule
      : { ...settings.schedule, totalSteps: steps, warmUpSteps: Math.min(warmUpSteps, Math.floor(steps / 10)) };
  const trainer = await Trainer.create(
    { ...settings, schedule, precision: 'float32', runtime: nodeRuntime(), threads },
    initializeParameters(parametersOf(model), job.seed),
  );
  try {
    const { batches } = exampleBatches(job, training, job.seed);
    const { microBatches } = job.inner;
    for (let step = 0; step < steps; step++) {
      // Lets the process handle a signal.
      await setImmediate(undefined, { signal });
      await trainer.step(...Array.from({ length: microBatches }, (_, i) => batches(step * microBatches + i)));
    }
    return new Map([...(await trainer.measured())].map(([name, values]) => [name, values.slice()]));
  } finally {
    await trainer.release();
  }
}
