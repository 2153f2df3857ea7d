import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import { type DataSizes, modelOf, trainingOf } from '../../../ml/layout/layout.ts';
import type { PyTorchChoice } from '../../../ml/pytorch/engine-choice.ts';
import { PyTorchTrainer, type PyTorchTrainerOptions } from '../../../ml/pytorch/pytorch-trainer.ts';
import { PyTorchDecoder } from '../../../ml/rl/pytorch-decoder.ts';
import type { ParameterArrays } from '../../../ml/tensor/parameters.ts';
import { HelioError } from '../../../util/errors.ts';
import { minParameterCounts } from '../../core/memory-need.ts';
import type { Assignment } from '../../core/trainer-interface.ts';
import type { EngineRequest } from '../../trainer/prepare-work.ts';
import type { DecoderRequest } from '../../trainer/rollout-trainer.ts';

/** Why only the embedded engine can train this job, as a clause; undefined if PyTorch can too. */
export function embeddedEngineReason(
  job: Job,
  trainsClassifier = job.model.classifier !== undefined,
): string | undefined {
  if (runKindOf(job).name === 'analytics') return 'the run is an analytics query, which trains no model';
  if (job.inner.differentialPrivacy !== undefined && !trainsClassifier)
    return 'the run uses DP-SGD (inner.differentialPrivacy), which only the embedded engine has';
  return undefined;
}

export interface PyTorchJob
  extends Pick<
    PyTorchTrainerOptions,
    'threads' | 'seed' | 'baseFile' | 'exact' | 'verifies' | 'recording' | 'privacy' | 'say' | 'mustYield'
  > {
  readonly job: Job;
  readonly sizes: DataSizes;
}

/**
 * Starts the PyTorch engine for a job. The caller releases it.
 * @throws HelioError HELIO-4006 if the job needs the embedded engine, and the errors of `PyTorchTrainer.create`
 */
export async function createPyTorchEngine(
  choice: PyTorchChoice,
  { job, sizes, ...options }: PyTorchJob,
  parameters: ParameterArrays,
): Promise<PyTorchTrainer> {
  const reason = embeddedEngineReason(job);
  if (reason !== undefined)
    throw new HelioError('HELIO-4006', `PyTorch cannot train here: ${reason}.`, 'Use --engine embedded.');
  const { model, optimizer } = trainingOf(job, modelOf(job, sizes));
  return PyTorchTrainer.create(
    choice,
    { ...options, seed: options.seed ?? job.seed, job, data: dataShapeOf(sizes), model, optimizer },
    parameters,
  );
}

/** Python's `DataShape`. */
export const dataShapeOf = (sizes: DataSizes): PyTorchTrainerOptions['data'] =>
  sizes.kind === 'text' ? { vocabulary: sizes.vocabularySize } : { example: sizes.shape, outputs: sizes.outputs };

/** A smaller base loads within seconds. */
const MIN_SLOW_BASE_PARAMETERS = 1e9;

/** {@link createPyTorchEngine} for an island's assignment. */
export async function pyTorchEngineFor(
  choice: PyTorchChoice,
  {
    assignment: { job, base },
    sizes,
    options: { threads, seed = job.seed, recording, privacy },
    parameters,
    exact,
  }: EngineRequest,
  say: (sentence: string) => void,
  mustYield?: () => boolean,
): Promise<PyTorchTrainer> {
  if ((minParameterCounts(job)?.frozen ?? 0) >= MIN_SLOW_BASE_PARAMETERS)
    say('loading the base model, which can take a few minutes');
  const options = { job, sizes, threads, seed, baseFile: fileOf(base), exact, recording, privacy, say, mustYield };
  return createPyTorchEngine(choice, options, parameters);
}

/** Starts the PyTorch engine for a rollout island. The caller releases it. */
export async function pyTorchDecoderFor(
  choice: PyTorchChoice,
  { assignment: { job, base, threads }, model, parameters }: DecoderRequest,
  say: (sentence: string) => void,
  mustYield?: () => boolean,
): Promise<PyTorchDecoder> {
  if ((choice.gpus ?? 1) > 1) say('generating on one device; to use the others, join once for each with --device');
  const options = { job, model, baseFile: fileOf(base), threads, mustYield };
  const decoder = await PyTorchDecoder.create(choice, options, parameters);
  const { precision, isInt8, streaming } = decoder.facts;
  const streamed = streaming === undefined ? '' : `, ${streaming.layers} layers streamed`;
  say(`PyTorch generates in ${precision}${isInt8 ? ' with an int8 base' : ''}${streamed}`);
  for (const notice of streaming?.notices ?? []) say(notice);
  return decoder;
}

function fileOf(base: Assignment['base']): string | undefined {
  if (base === null || 'file' in base) return base?.file;
  throw new HelioError('HELIO-2001', 'The PyTorch engine needs the base model in a file.', 'Use --engine embedded.');
}
