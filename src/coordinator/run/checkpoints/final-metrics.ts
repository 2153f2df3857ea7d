import { statSync } from 'node:fs';
import { trustedFiles, validationFiles } from '../../../data/loading/data-files.ts';
import { outputLabelsOf } from '../../../data/loading/output-labels.ts';
import { hasReferenceSet, holdsOutOwn, sendsMetrics } from '../../../exchange/protocol/run-file/job.ts';
import { MIN_REPORTED_EXAMPLES } from '../../../exchange/protocol/site-metrics.ts';
import { onnxRuntimeError } from '../../../ml/engine/native-library.ts';
import { metricsOfTotals } from '../../../ml/metrics/metrics.ts';
import { isClassifier, isLanguage, isRegression, parametersOf } from '../../../ml/models/model.ts';
import { trainable } from '../../../ml/tensor/parameters.ts';
import { ThreadClient } from '../../../util/threads.ts';
import type { RunState } from '../../core/state.ts';
import type { Summary } from '../../report/summary.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import type { KeptModel } from './best-model.ts';
import { type HeldOutLoss, heldOutLoss, heldOutMetrics, type MetricsRequest } from './held-out-metrics.ts';

/**
 * Larger data are read in a thread, so that the host's other runs continue. Smaller ones take less than its start,
 * unless they are compressed, as a user's may be.
 */
const MAX_INLINE_BYTES = 2 ** 18;

/**
 * The metrics of the saved table or image model, or why a federation has none. The host measures them on its own
 * held-out data. Without any, a federation has the totals that the sites reported in the final validation.
 */
export async function finalMetrics(
  prepared: PreparedRun,
  { siteTotals, merges }: RunState,
  { parameters, validated }: KeptModel,
): Promise<Pick<Summary, 'metrics' | 'metricsNotice'>> {
  const request = requestOf(prepared, parameters);
  if (request === undefined) return {};
  const { job, model, preparation } = request;
  const labels = outputLabelsOf(preparation);
  if (holdsOutOwn(job) && !hasReferenceSet(job)) {
    const isCurrent = siteTotals?.merges === merges && validated === undefined;
    if (isCurrent && siteTotals.sites.reported > 0)
      return {
        metrics: { ...metricsOfTotals(siteTotals.totals, siteTotals.examples, labels), sites: siteTotals.sites },
      };
    const why = !sendsMetrics(job)
      ? 'Under differential privacy, sites do not send them.'
      : validated !== undefined
        ? 'Sites report them only for the last model, and the saved model is an earlier one.'
        : `A site reports them only if it has ${MIN_REPORTED_EXAMPLES} held-out examples, and is not a Python island.`;
    const missing = isRegression(model)
      ? 'RMSE, MAE and R² are not known here.'
      : 'Accuracy alone can hide a missed class, and recall, AUC and the majority baseline are not known here.';
    const where = isClassifier(model)
      ? 'with `heliotrope eval MODEL --data FILE`'
      : 'at the end of `heliotrope join`, and with `heliotrope eval MODEL --data FILE --compare`';
    return {
      metricsNotice: `${missing} ${why} Each site sees its own ${where}.`,
    };
  }
  // A host without ONNX Runtime, such as an Intel Mac, still finishes the run that other machines trained.
  if (onnxRuntimeError() !== undefined) return {};
  const metrics = await measure('heldOutMetrics', request, prepared);
  return metrics === undefined ? {} : { metrics };
}

/**
 * The host's own validation of a table or image model; undefined if its outputs are not finite.
 * @throws Error if the host cannot run the model
 */
export async function hostLoss(
  prepared: PreparedRun,
  parameters: KeptModel['parameters'],
): Promise<HeldOutLoss | undefined> {
  const request = requestOf(prepared, parameters);
  if (onnxRuntimeError() !== undefined) throw new Error('this host cannot run the model');
  return request && measure('heldOutLoss', request, prepared);
}

type ModelRequest = Omit<MetricsRequest, 'files'>;

/** Undefined unless the run trains a table or image model. */
function requestOf({ job, model, preparation }: PreparedRun, all: KeptModel['parameters']): ModelRequest | undefined {
  if (model === null || isLanguage(model) || preparation.kind === 'text' || preparation.kind === 'external')
    return undefined;
  return { job, preparation, model, parameters: all };
}

const MEASURES = { heldOutLoss, heldOutMetrics };

async function measure<Name extends keyof typeof MEASURES>(
  name: Name,
  { parameters: all, ...rest }: ModelRequest,
  { job, dataFolder, isSubmitted }: PreparedRun,
): Promise<Awaited<ReturnType<(typeof MEASURES)[Name]>>> {
  type Result = Awaited<ReturnType<(typeof MEASURES)[Name]>>;
  // A classifier's frozen weights are read from its base.
  const specs = isClassifier(rest.model) ? trainable(parametersOf(rest.model)) : parametersOf(rest.model);
  const parameters = new Map(specs.map((each) => [each.name, all.get(each.name)!]));
  const request = {
    ...rest,
    parameters,
    dataFolder,
    files: trustedFiles(job, dataFolder),
    validationFiles: validationFiles(job, dataFolder),
  };
  const sizes = [...request.files, ...request.validationFiles].map((file) => statSync(file));
  if (isSubmitted !== true && sizes.every((file) => file.isFile() && file.size <= MAX_INLINE_BYTES))
    return (await MEASURES[name](request)) as Result;
  const thread = new ThreadClient(new URL('./metrics-thread', import.meta.url), 'metrics');
  try {
    return await thread.call<Result>(name, [request]);
  } finally {
    await thread.end();
  }
}
