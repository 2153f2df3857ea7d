import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { checkEnergyPlan } from '../../config/checks/energy-plan-checks.ts';
import { requireTrainableJob } from '../../config/checks/engine-checks.ts';
import { checkOuter } from '../../config/checks/outer-checks.ts';
import { checkRl } from '../../config/checks/rl-checks.ts';
import { isProvisional } from '../../config/defaults/provisional.ts';
import { fetchHubDatasets } from '../../config/hub/dataset.ts';
import { fetchHubModel, placeOfModel } from '../../config/hub/model.ts';
import { checkTasks } from '../../config/job-tasks.ts';
import type { Tokenizer } from '../../data/tokenizer.ts';
import { fragmentsOf, modelOf, momentumFragmentsOf, personalOf } from '../../island/core/layout.ts';
import { type Preparation, tokenizerOf } from '../../island/node/data/preparation.ts';
import { type OpenedModel, openWeights } from '../../ml/models/hugging-face.ts';
import {
  huggingFaceConfigOf,
  isLanguage,
  type LanguageConfig,
  type ModelConfig,
  parametersOf,
} from '../../ml/models/model.ts';
import { loadFolderTokenizer } from '../../ml/models/tokenizer-files.ts';
import { countParameters, trainable } from '../../ml/tensor/parameters.ts';
import type { LazyArrays } from '../../ml/tensor/tensor-source.ts';
import type { Fragment } from '../../outer/fragments/fragments.ts';
import { ENDLESS_STEPS } from '../../protocol/run-file/endless.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import type { DataSummary, Targets } from '../data/data-summary.ts';
import { prepareData } from '../data/prepare-data.ts';
import { DEFAULT_VOCABULARY } from '../data/prepare-text.ts';
import { lengthNotices, withRecordDefaults, withRunLength } from './data-defaults.ts';

/** Everything about a run that is fixed before the first island joins. */
export interface PreparedRun {
  readonly job: Job;
  readonly dataFolder: string;
  /** Null for an external (PyTorch) model. */
  readonly model: ModelConfig | null;
  readonly preparation: Preparation | { readonly kind: 'external' };
  /** Only for language models. */
  readonly tokenizer: Tokenizer | undefined;
  /** The base model's weights, if there is one. Its files stay open. */
  readonly base: LazyArrays | undefined;
  /** Companion files of an external model, which are copied to the result. */
  readonly beside?: ReadonlyMap<string, Uint8Array>;
  readonly fragments: readonly Fragment[];
  /** The number of all parameters, and of those that islands train jointly. */
  readonly parameterCount: number;
  readonly trainedCount: number;
  /** Training and held-out tokens (or examples). For a long text, estimated from a sample. */
  readonly trainingTokens: number;
  readonly heldOutTokens: number;
  /** Notices about defaults that the user may not expect. */
  readonly notices: readonly string[];
}

/** A run with a built-in model, which this package's islands can train. */
export interface BuiltinRun extends PreparedRun {
  readonly model: ModelConfig;
  readonly preparation: Preparation;
  readonly targets: Targets;
  /** Number and lengths of the text records, if the data are records. */
  readonly records?: DataSummary['records'];
  /** How each table column was parsed. Only for a new run. */
  readonly readings?: DataSummary['readings'];
}

/**
 * Reads the data, trains or loads the tokenizer, loads the base model and checks all sizes, so that run-file errors
 * surface here and not on an island. The result's job has the defaults that depend on the data.
 * @param dataFolder base of the job's relative paths
 * @param given the stored preparation of a resumed run
 */
export async function prepareRun(read: Job, dataFolder: string, given?: Preparation): Promise<BuiltinRun> {
  const isNew = given === undefined;
  checkRl(read);
  if (read.provisional === undefined) checkOuter(read);
  checkEnergyPlan(read);
  checkInner(read);
  if (read.model.base !== undefined) await fetchHubModel(read.model.base);
  const base = loadBase(read, dataFolder);
  const unpinned = base === undefined ? read : withBaseSizes(read, base.model);
  if (base !== undefined && isNew) checkTokenizer(read);
  const { job: asked, notices: hubNotices } = await fetchData(unpinned);
  const preparation = given ?? base?.preparation;
  const baseModel = base?.model as LanguageConfig | undefined;
  let sized = asked;
  const data = await prepareData(asked, dataFolder, preparation, isNew, (records) => {
    if (isNew) sized = withRecordDefaults(asked, records, baseModel);
    return sized;
  });
  const { prompt = data.opening, chat = data.isChat } = asked.sample;
  const settled = withRunLength(sized, data, baseModel, isNew);
  const job = { ...withTask(settled, data.preparation), sample: { ...asked.sample, prompt, chat } };
  if (read.provisional !== undefined) checkOuter(job);
  requireTrainableJob(job);
  const model = modelOf(job, data.sizes);
  const specs = parametersOf(model);
  if (trainable(specs).length === 0) {
    throw new HelioError(
      'HELIO-1002',
      `model.lora.targets ${job.model.lora?.targets?.join(', ')} matches no layer of a ${job.model.architecture}.`,
      'Omit it, or name layers such as c_attn (gpt2) or q_proj (llama).',
    );
  }
  const personal = personalOf(job, model);
  const tokenizer = data.preparation.kind === 'text' ? tokenizerOf(data.preparation) : undefined;
  // A task file that has changed or is gone must not keep a run from resuming.
  const taskNotices =
    isNew && tokenizer !== undefined
      ? checkTasks(job, dataFolder, tokenizer, ((baseModel ?? model) as LanguageConfig).contextLength)
      : [];
  return {
    job,
    dataFolder,
    model,
    preparation: data.preparation,
    tokenizer,
    base: base?.parameters,
    fragments: [...fragmentsOf(model, job.outer, personal), ...momentumFragmentsOf(model, job.outer, job.inner)],
    parameterCount: countParameters(specs),
    trainedCount: countParameters(trainable(specs)) - countParameters(personal),
    trainingTokens: data.training,
    heldOutTokens: data.heldOut,
    targets: data.targets,
    records: data.records,
    readings: data.readings,
    notices: [
      ...(isNew ? [...hubNotices, ...lengthNotices(asked, job, data)] : []),
      ...(preparation === undefined ? vocabularyNotices(job, model) : []),
      ...data.notices,
      ...taskNotices,
    ],
  };
}

/** A Hub data set that is not streamed is read only as far as the steps need, but epochs ask for all of it. */
async function fetchData(job: Job): ReturnType<typeof fetchHubDatasets> {
  const { stop } = job;
  const steps = stop.epochs !== undefined && isProvisional(job, 'stop', 'steps') ? ENDLESS_STEPS : stop.steps;
  const fetched = await fetchHubDatasets({ ...job, stop: { ...stop, steps } });
  return { ...fetched, job: { ...fetched.job, stop } };
}

/** Resolves the task from the table's target column. Islands never receive `auto`. */
function withTask(job: Job, preparation: Preparation): Job {
  const isRegression = preparation.kind === 'table' && preparation.layout.targets[0]?.kind === 'number';
  if (!isRegression && job.model.task !== 'auto') return job;
  return { ...job, model: { ...job.model, task: isRegression ? 'regression' : 'classification' } };
}

/** Warns if a newly trained tokenizer has a smaller vocabulary than the default. */
function vocabularyNotices({ tokenizer }: Job, model: ModelConfig): readonly string[] {
  if (!isLanguage(model) || 'path' in tokenizer || tokenizer.vocabularySize !== undefined) return [];
  const { vocabularySize } = model;
  return vocabularySize === DEFAULT_VOCABULARY
    ? []
    : [`The text supports a vocabulary of ${vocabularySize} tokens, fewer than the usual ${DEFAULT_VOCABULARY}.`];
}

/** Weights and tokenizer of `model.base`. */
function loadBase({ model }: Job, folder: string): (OpenedModel & { readonly preparation: Preparation }) | undefined {
  if (model.base === undefined) return undefined;
  const place = placeOfModel(model.base, folder);
  const saved = openWeights(place);
  return { ...saved, preparation: folderPreparation(place) };
}

export function folderPreparation(folder: string): Preparation {
  const { tokenizer, tokenizerJson, beside } = loadFolderTokenizer(folder);
  return { kind: 'text', tokenizerJson, beside, endOfText: tokenizer.endOfText, ...storedReaderVersion(folder) };
}

/** The text reader version that the run started with. Version 1 runs did not record it. */
export function storedReaderVersion(folder: string): { readonly reader?: number } {
  const file = path.join(folder, 'preparation.json');
  if (!existsSync(file)) return {};
  try {
    const { reader } = JSON.parse(readFileSync(file, 'utf8')) as { readonly reader?: number };
    return reader === undefined ? {} : { reader };
  } catch (error) {
    throw new HelioError('HELIO-3001', `${file} is not JSON.`, 'Restore the folder from a backup.', { cause: error });
  }
}

/** Gives the job the base model's config. @throws HelioError HELIO-1002 if the job contradicts it */
function withBaseSizes(job: Job, base: ModelConfig): Job {
  if (!isLanguage(base)) {
    throw new HelioError(
      'HELIO-1002',
      `model.base ${job.model.base} is a ${base.architecture}.`,
      'Use a language model as the base.',
    );
  }
  const { architecture, base: place, lora, quantization, config: _, ...specified } = job.model;
  if (architecture === 'gpt2' && base.architecture !== 'gpt2')
    throw contradictsBase(job, 'architecture', base.architecture);
  const own = base as unknown as Readonly<Record<string, unknown>>;
  for (const [key, wanted] of Object.entries(specified))
    if (wanted !== undefined && wanted !== own[key]) throw contradictsBase(job, key, own[key]);
  // This config is sent to islands. Special tokens are the base model's, or unset.
  const config = huggingFaceConfigOf(base) as NonNullable<Job['model']['config']>;
  return { ...job, model: { architecture: 'base', base: place, lora, ...(quantization && { quantization }), config } };
}

/** @throws HelioError HELIO-1002 if the job configures a tokenizer although the base model has its own */
function checkTokenizer({ model, tokenizer }: Job): void {
  const [key] = Object.keys(tokenizer);
  if (key === undefined) return;
  throw new HelioError(
    'HELIO-1002',
    `tokenizer.${key} is set, but the base model ${model.base} has its own tokenizer, which its weights depend on.`,
    'Remove the tokenizer section.',
  );
}

const contradictsBase = ({ model }: Job, key: string, own: unknown): HelioError =>
  new HelioError(
    'HELIO-1002',
    `model.${key} is ${String(model[key as keyof typeof model])}, but the base model ${model.base} has ${String(own)}.`,
    `Remove model.${key}.`,
  );

/** @throws HelioError HELIO-1001 */
function checkInner({ inner, batch }: Job): void {
  if (batch % inner.microBatches === 0) return;
  const near = [1, 2, 4, 8, 16, 32].filter((n) => batch % n === 0).join(', ');
  throw new HelioError(
    'HELIO-1001',
    `inner.microBatches ${inner.microBatches} does not divide batch ${batch}.`,
    `Choose one that does: ${near}.`,
  );
}
