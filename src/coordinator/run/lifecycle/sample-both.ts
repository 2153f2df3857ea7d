import { recordWithPrompt } from '../../../data/preparation/sample-record.ts';
import { spareMemoryBytes } from '../../../ml/engine/machine-memory.ts';
import { onnxRuntimeError } from '../../../ml/engine/native-library.ts';
import {
  hasPyTorchGpu,
  mayUsePyTorch,
  pyTorchFor,
  requireEngineFor,
  withFullContext,
} from '../../../ml/engine-choice/open-inference.ts';
import { weightBytes } from '../../../ml/inference/generate.ts';
import { quantizationOf } from '../../../ml/layout/layout.ts';
import { isLanguage, type LanguageConfig, loraOf, parametersOf } from '../../../ml/models/model.ts';
import type { BaseStorage } from '../../../ml/models/quantization.ts';
import { type ParameterArrays, trainable } from '../../../ml/tensor/parameters.ts';
import { HelioError } from '../../../util/errors.ts';
import { bytes } from '../../../util/format.ts';
import type { Say } from '../../../util/notices.ts';
import { ThreadClient } from '../../../util/threads.ts';
import type { Summary } from '../../report/summary.ts';
import { ORIGINAL_BASE } from '../checkpoints/save-model.ts';
import { hasForeignTokenizer } from '../prepare/foreign-tokenizer.ts';
import { initialParameters } from '../prepare/parameters.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import type { Samples } from './embedded-samples.ts';
import { type EngineSampleSettings, engineSamples } from './engine-samples.ts';
import type { SampleRequest, TrainedModel } from './sample-thread.ts';

/** Share of the spare memory that the weights may take. The rest is for loading them, and for activations. */
const WEIGHTS_SHARE = 2 / 3;
/** On a CPU, a larger model would take gigabytes and minutes from the host's other runs. */
const MAX_PARAMETERS = 2e9;
/** Loading a smaller model blocks the host for less time than a thread needs to start. */
const MIN_THREAD_PARAMETERS = 20e6;
/** Memory that is left to the host's validation and to the merge, if they run beside the samples. */
const SAVING_BYTES = 2 ** 31;

/**
 * Continuations of the same prompt by the untrained and the trained model. Null if the model generates no text,
 * or is large and the host has no GPU.
 * @param saved the folder that holds the trained model. With enough memory, sampling starts before it is written.
 * @param mergedInto the base of the saved model
 * @throws HelioError HELIO-2003 if the model needs PyTorch and the host has none, or the host lacks the memory
 */
export async function sampleBoth(
  prepared: PreparedRun,
  after: ParameterArrays,
  say: Say = () => {},
  saved: string | Promise<string> | undefined = undefined,
  mergedInto: BaseStorage | Promise<BaseStorage> = ORIGINAL_BASE,
): Promise<Summary['samples']> {
  const { tokenizer, job, answeredRecords: records = [] } = prepared;
  if (prepared.model === null || !isLanguage(prepared.model) || tokenizer === undefined) return null;
  if (!mayOverlap(prepared.model, prepared)) await saved;
  const needsGpu = prepared.parameterCount > MAX_PARAMETERS;
  if (needsGpu && !(await hasPyTorchGpu())) {
    say(
      `the host does not load a model of this size for text samples; try it with \`heliotrope sample ${job.name}\``,
      'operator-only',
    );
    return null;
  }
  requireEngineFor(prepared.model, `\`heliotrope sample ${job.name}\``);
  // A host without ONNX Runtime, such as an Intel Mac, still finishes the run that other machines trained.
  if (onnxRuntimeError() !== undefined) return null;
  const model = withFullContext(prepared.model, job.context);
  const { expected, system } = recordWithPrompt(records, job.sample) ?? {};
  const history = system === undefined ? [] : [{ role: 'system', content: system }];
  const options = { ...job.sample, prompt: job.sample.prompt ?? '', history, seed: job.seed, threads: 1 };
  const pyTorch = await pyTorchFor(model, {});
  // The samples only illustrate the run, so the host holds a large model in int8 even if all its weights were trained.
  const quantization = quantizationOf(job, prepared.parameterCount);
  if (pyTorch === undefined) requireSpareMemory(weightBytes(model, quantization) / WEIGHTS_SHARE, job.name);
  const settings = { model, options, quantization, records, pyTorch, needsGpu };
  // PyTorch has a process of its own.
  const isLarge = pyTorch === undefined && prepared.parameterCount >= MIN_THREAD_PARAMETERS;
  const trained = async () => ({ parameters: after, mergedInto: await mergedInto });
  const samples = await (saved !== undefined && (isLarge || hasForeignTokenizer(prepared))
    ? sampleInThread(prepared, after, saved, mergedInto, settings)
    : engineSamples(tokenizer, initialParameters(prepared), trained, settings));
  const record = { ...(expected !== undefined && { expected }), ...(system !== undefined && { system }) };
  return { prompt: options.prompt, ...samples, ...record };
}

/** Linux kills a process that takes too much memory, and the run would end without its summary. */
function requireSpareMemory(neededBytes: number, run: string): void {
  const spareBytes = spareMemoryBytes();
  if (neededBytes > spareBytes)
    throw new HelioError(
      'HELIO-2003',
      `Sampling needs about ${bytes(neededBytes)} of memory, and this host has ${bytes(spareBytes)} to spare.`,
      `Run \`heliotrope sample ${run}\` on a machine with more memory.`,
    );
}

/** Whether the samples are generated in a thread, and compete with saving for neither memory nor a GPU. */
const mayOverlap = (model: LanguageConfig, { job, parameterCount }: PreparedRun): boolean =>
  parameterCount >= MIN_THREAD_PARAMETERS &&
  parameterCount <= MAX_PARAMETERS &&
  !mayUsePyTorch(model) &&
  weightBytes(model, quantizationOf(job, parameterCount)) / WEIGHTS_SHARE + SAVING_BYTES <= spareMemoryBytes();

export async function sampleInThread(
  { job, dataFolder, preparation }: PreparedRun,
  after: ParameterArrays,
  saved: string | Promise<string>,
  mergedInto: BaseStorage | Promise<BaseStorage>,
  settings: EngineSampleSettings,
): Promise<Samples> {
  if (preparation.kind !== 'text') throw new TypeError('only a language model generates text');
  const adapters = () => new Map(trainable(parametersOf(settings.model)).map(({ name }) => [name, after.get(name)!]));
  const thread = new ThreadClient(new URL('./sample-thread', import.meta.url), 'sampling');
  const giveTrained = async (): Promise<void> => {
    const weights = loraOf(settings.model) === undefined ? await saved : adapters();
    await thread.call('giveTrained', [{ weights, mergedInto: await mergedInto } satisfies TrainedModel]);
  };
  const request: SampleRequest = { ...settings, job, dataFolder, preparation };
  const [samples] = await Promise.all([thread.call<Samples>('sample', [request]), giveTrained()]).finally(() =>
    thread.end(),
  );
  return samples;
}
