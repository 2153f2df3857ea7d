import { exampleEvaluationBatches, rowsOfSet } from '../../data/examples.ts';
import { outputLabelsOf } from '../../data-loading/output-labels.ts';
import { type ExamplePreparation, openRunExamples } from '../../data-loading/run-data.ts';
import { nodeRuntime } from '../../ml/engine/node-runtime.ts';
import { predictBatches } from '../../ml/inference/predict-batches.ts';
import type { ExampleConfig } from '../../ml/models/model.ts';
import type { ParameterArrays } from '../../ml/tensor/parameters.ts';
import { type ModelMetrics, metricsOf } from '../../model-metrics/metrics.ts';
import { isMeasurable } from '../../model-metrics/totals.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';

export interface MetricsRequest {
  readonly job: Job;
  readonly preparation: ExamplePreparation;
  readonly files: readonly string[];
  readonly model: ExampleConfig;
  /** As trained: a regression predicts standardized targets. */
  readonly parameters: ParameterArrays;
}

/** A model's metrics on the examples of the run's validation. Undefined without any, or if outputs are not finite. */
export async function heldOutMetrics(request: MetricsRequest): Promise<ModelMetrics | undefined> {
  const { job, preparation, files, model, parameters } = request;
  const { set, rows } = (await openRunExamples(job, preparation, files)).heldOut();
  if (rows.length === 0) return undefined;
  const batch = job.batch / job.inner.microBatches;
  const batches = exampleEvaluationBatches(rowsOfSet(set), rows, batch, job.evaluation.tokens);
  const outputs = await predictBatches(model, parameters, batches, nodeRuntime(), 1);
  return isMeasurable(outputs) ? metricsOf(outputs, outputLabelsOf(preparation)) : undefined;
}
