import { availableParallelism } from 'node:os';
import { exampleEvaluationBatches, rowsOfSet } from '../../../data/examples.ts';
import { outputLabelsOf } from '../../../data/loading/output-labels.ts';
import { type ExamplePreparation, type ExampleSubset, openRunExamples } from '../../../data/loading/run-data.ts';
import { validationHash } from '../../../data/preparation/validation-files.ts';
import { hasReferenceSet } from '../../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { predictLabeled } from '../../../ml/engine-choice/open-predictor.ts';
import { type ModelMetrics, metricsOf } from '../../../ml/metrics/metrics.ts';
import { isMeasurable, type Outputs } from '../../../ml/metrics/totals.ts';
import type { ExampleConfig } from '../../../ml/models/model.ts';
import type { ParameterArrays } from '../../../ml/tensor/parameters.ts';
import { joinArrays } from '../../../ml/tensor/tensor-source.ts';
import { openBase } from '../../config/model-chain.ts';

export interface MetricsRequest {
  readonly job: Job;
  readonly preparation: ExamplePreparation;
  readonly files: readonly string[];
  readonly validationFiles?: readonly string[];
  readonly model: ExampleConfig;
  /** The base of the job's relative paths. With it, `parameters` need not have those of `model.base`. */
  readonly dataFolder?: string;
  /** As trained: a regression predicts standardized targets. */
  readonly parameters: ParameterArrays;
}

/** A model's metrics on the examples of the run's validation. Undefined without any, or if outputs are not finite. */
export async function heldOutMetrics(request: MetricsRequest): Promise<ModelMetrics | undefined> {
  const outputs = await heldOutOutputs(request);
  return outputs && metricsOf(outputs, outputLabelsOf(request.preparation));
}

export interface HeldOutLoss {
  readonly loss: number;
  readonly accuracy?: number | undefined;
}

/** The validation loss of the same examples. */
export async function heldOutLoss(request: MetricsRequest): Promise<HeldOutLoss | undefined> {
  const outputs = await heldOutOutputs(request);
  return outputs && lossOf(outputs);
}

/** Cross-entropy, or the mean squared error. As on an island, the first of tied classes is the prediction. */
export function lossOf({ task, width, predicted, actual }: Outputs): HeldOutLoss {
  const meanOf = (term: (target: number, i: number) => number): number =>
    actual.reduce((sum, target, i) => sum + term(target, i), 0) / actual.length;
  if (task === 'regression') return { loss: meanOf((target, i) => (predicted[i]! - target) ** 2) };
  if (task === 'multi-label')
    return { loss: meanOf((has, i) => -Math.log(Math.max(Number.MIN_VALUE, has ? predicted[i]! : 1 - predicted[i]!))) };
  const rowOf = (i: number): Float64Array => predicted.subarray(i * width, (i + 1) * width);
  return {
    loss: meanOf((label, i) => -Math.log(Math.max(Number.MIN_VALUE, rowOf(i)[label]!))),
    accuracy: meanOf((label, i) => Number(rowOf(i).indexOf(Math.max(...rowOf(i))) === label)),
  };
}

async function heldOutOutputs({
  job,
  preparation,
  files,
  validationFiles,
  model,
  parameters,
  dataFolder,
}: MetricsRequest): Promise<Outputs | undefined> {
  const heldOut: ExampleSubset & { readonly imageFiles?: readonly string[] | undefined } = (
    await openRunExamples(job, preparation, files, true, validationFiles)
  ).heldOut();
  const { set, rows, imageFiles } = heldOut;
  // The host compares its results on a reference set throughout the run.
  if (hasReferenceSet(job))
    await validationHash(
      job,
      imageFiles ?? validationFiles!,
      preparation.validationSha256,
      imageFiles && set.targets.join(),
    );
  if (rows.length === 0) return undefined;
  const batch = job.batch / job.inner.microBatches;
  const batches = exampleEvaluationBatches(rowsOfSet(set), rows, batch, job.evaluation.tokens);
  const base = job.model.base === undefined || dataFolder === undefined ? undefined : openBase(job, dataFolder);
  try {
    const [all, threads] = base ? [joinArrays(base.parameters, parameters), availableParallelism()] : [parameters, 1];
    const [outputs] = await predictLabeled(model, all, [batches], threads);
    return isMeasurable(outputs!) ? outputs : undefined;
  } finally {
    base?.close();
  }
}
