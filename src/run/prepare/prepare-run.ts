import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { checkEnergyPlan } from '../../config/checks/energy-plan-checks.ts';
import { checkOuter } from '../../config/checks/outer-checks.ts';
import { fetchHubDatasets } from '../../config/hub/dataset.ts';
import { fetchHubModel, placeOfModel } from '../../config/hub/model.ts';
import type { Tokenizer } from '../../data/tokenizer.ts';
import { fragmentsOf, modelOf, momentumFragmentsOf, personalOf } from '../../island/core/layout.ts';
import { type Preparation, tokenizerOf } from '../../island/node/data/preparation.ts';
import { type OpenedModel, openWeights } from '../../ml/models/hugging-face.ts';
import { huggingFaceConfigOf, isLanguage, type ModelConfig, parametersOf } from '../../ml/models/model.ts';
import { loadFolderTokenizer } from '../../ml/models/tokenizer-files.ts';
import { countParameters, initializeParameter, type ParameterArrays, trainable } from '../../ml/tensor/parameters.ts';
import { layOutSafetensors, type SafetensorsLayout } from '../../ml/tensor/safetensors-layout.ts';
import { joinArrays, LazyArrays, lazySources } from '../../ml/tensor/tensor-source.ts';
import type { Fragment } from '../../outer/fragments.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import type { DataSummary, Targets } from '../data/data-summary.ts';
import { prepareData } from '../data/prepare-data.ts';
import { DEFAULT_VOCABULARY } from '../data/prepare-text.ts';

/** Everything of a run that is settled before the first island comes. */
export interface PreparedRun {
  readonly job: Job;
  readonly dataFolder: string;
  /** Null of a model that only PyTorch knows. */
  readonly model: ModelConfig | null;
  readonly preparation: Preparation | { readonly kind: 'external' };
  /** Of a language model. */
  readonly tokenizer: Tokenizer | undefined;
  /** Weights that training begins with, where there is a base; its files stay open. */
  readonly base: LazyArrays | undefined;
  /** Of a model that only PyTorch knows: files that came with it, which are written again as they are. */
  readonly beside?: ReadonlyMap<string, Uint8Array>;
  readonly fragments: readonly Fragment[];
  /** All parameters, and those of them that are trained together. */
  readonly parameterCount: number;
  readonly trainedCount: number;
  /** Tokens or examples to train on, of a long text estimated from a part, and held out. */
  readonly trainingTokens: number;
  readonly heldOutTokens: number;
  /** What was chosen where the run file leaves it open, and may not be expected. */
  readonly notices: readonly string[];
}

/** A run that islands of this package can train. */
export interface OwnRun extends PreparedRun {
  readonly model: ModelConfig;
  readonly preparation: Preparation;
  readonly targets: Targets;
  /** Of a new run's table: how each column was read. */
  readonly readings?: DataSummary['readings'];
}

/**
 * Reads the data, trains or loads the tokenizer and the base, and checks that all sizes fit, so that every mistake in a
 * run file shows here and not in an island.
 *
 * @param dataFolder where the job's relative paths start
 * @param given the preparation of a run that is resumed
 */
export async function prepareRun(read: Job, dataFolder: string, given?: Preparation): Promise<OwnRun> {
  checkOuter(read);
  checkEnergyPlan(read);
  checkInner(read);
  if (read.model.base !== undefined) await fetchHubModel(read.model.base);
  const base = loadBase(read, dataFolder);
  const unpinned = base === undefined ? read : withBaseSizes(read, base.model);
  if (base !== undefined && given === undefined) checkTokenizer(read);
  const { job: sized, notices: hubNotices } = await fetchHubDatasets(unpinned);
  const preparation = given ?? base?.preparation;
  const data = await prepareData(sized, dataFolder, preparation, given === undefined);
  const { prompt = data.opening, chat = data.isChat } = sized.sample;
  const job = { ...withTask(sized, data.preparation), sample: { ...sized.sample, prompt, chat } };
  const model = modelOf(job, data.sizes);
  const specs = parametersOf(model);
  if (trainable(specs).length === 0) {
    throw new HelioError(
      'HELIO-1002',
      `model.lora.targets ${job.model.lora?.targets?.join(', ')} names no layer of a ${job.model.architecture}.`,
      'Leave it out, or name layers such as c_attn (gpt2) or q_proj (llama).',
    );
  }
  const personal = personalOf(job, model);
  return {
    job,
    dataFolder,
    model,
    preparation: data.preparation,
    tokenizer: data.preparation.kind === 'text' ? tokenizerOf(data.preparation) : undefined,
    base: base?.parameters,
    fragments: [...fragmentsOf(model, job.outer, personal), ...momentumFragmentsOf(model, job.outer, job.inner)],
    parameterCount: countParameters(specs),
    trainedCount: countParameters(trainable(specs)) - countParameters(personal),
    trainingTokens: data.training,
    heldOutTokens: data.heldOut,
    targets: data.targets,
    readings: data.readings,
    notices: [
      ...(given === undefined ? hubNotices : []),
      ...(preparation === undefined ? vocabularyNotices(job, model) : []),
      ...data.notices,
    ],
  };
}

/** The job with the task that its table turned out to have. Islands are never told `auto`. */
function withTask(job: Job, preparation: Preparation): Job {
  const isRegression = preparation.kind === 'table' && preparation.layout.targets[0]?.kind === 'number';
  if (!isRegression && job.model.task !== 'auto') return job;
  return { ...job, model: { ...job.model, task: isRegression ? 'regression' : 'classification' } };
}

/** A tokenizer that is trained here and has fewer tokens than is usual. */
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

/** How text becomes numbers for the model in a folder. */
export function folderPreparation(folder: string): Preparation {
  const { tokenizer, tokenizerJson, beside } = loadFolderTokenizer(folder);
  return { kind: 'text', tokenizerJson, beside, endOfText: tokenizer.endOfText, ...keptReader(folder) };
}

/** The version of the text reader that the run in a folder began with. Runs of version 1 did not write it down. */
export function keptReader(folder: string): { readonly reader?: number } {
  const file = path.join(folder, 'preparation.json');
  if (!existsSync(file)) return {};
  try {
    const { reader } = JSON.parse(readFileSync(file, 'utf8')) as { readonly reader?: number };
    return reader === undefined ? {} : { reader };
  } catch (error) {
    throw new HelioError('HELIO-3001', `${file} is not JSON.`, 'Restore the folder from a copy.', { cause: error });
  }
}

/**
 * The job with the base's own config.
 *
 * @throws HelioError HELIO-1002 when the job says others
 */
function withBaseSizes(job: Job, base: ModelConfig): Job {
  if (!isLanguage(base)) {
    throw new HelioError(
      'HELIO-1002',
      `model.base ${job.model.base} is a ${base.architecture}.`,
      'Name a language model.',
    );
  }
  const { architecture, base: place, lora, config: _, ...said } = job.model;
  if (architecture === 'gpt2' && base.architecture !== 'gpt2')
    throw contradictsBase(job, 'architecture', base.architecture);
  const own = base as unknown as Readonly<Record<string, unknown>>;
  for (const [key, wanted] of Object.entries(said))
    if (wanted !== undefined && wanted !== own[key]) throw contradictsBase(job, key, own[key]);
  // As islands are told it; what it says of special tokens is the base's own, or nothing.
  const config = huggingFaceConfigOf(base) as NonNullable<Job['model']['config']>;
  return { ...job, model: { architecture: 'base', base: place, lora, config } };
}

/** @throws HelioError HELIO-1002 when a tokenizer is asked for beside the base's own */
function checkTokenizer({ model, tokenizer }: Job): void {
  const [key] = Object.keys(tokenizer);
  if (key === undefined) return;
  throw new HelioError(
    'HELIO-1002',
    `tokenizer.${key} is set, and the base ${model.base} has a tokenizer of its own, which its weights belong to.`,
    'Leave tokenizer out.',
  );
}

const contradictsBase = ({ model }: Job, key: string, own: unknown): HelioError =>
  new HelioError(
    'HELIO-1002',
    `model.${key} is ${String(model[key as keyof typeof model])}, and the base ${model.base} has ${String(own)}.`,
    `Leave model.${key} out.`,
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

/** What training begins with: fresh parameters, over them the base's; of a model that only PyTorch knows those that were given. Each is made, or read, when it is asked for. */
export function initialParameters({ model, job, base, fragments }: PreparedRun): ParameterArrays {
  const lazy = lazySources();
  const fresh = (model === null ? [] : parametersOf(model)).map(
    (spec, index) => [spec.name, lazy(spec.shape, () => initializeParameter(spec, index, job.seed))] as const,
  );
  const momentum = (fragments[job.outer.fragments]?.tensors ?? []).map(
    ({ name, elements }) => [name, lazy([elements], () => new Float32Array(elements))] as const,
  );
  return new LazyArrays(new Map([...fresh, ...momentum, ...(base?.sources ?? [])]));
}

/** The whole model with what was trained: the rest is the base's, or, where each island has its own last layer, as it was at first. */
export function withTrained(prepared: PreparedRun, trained: ParameterArrays): ParameterArrays {
  if (prepared.job.model.personal !== undefined) return joinArrays(initialParameters(prepared), trained);
  return prepared.base === undefined ? trained : joinArrays(prepared.base, trained);
}

/**
 * The frozen weights that adapters need, as the safetensors file that islands are sent; null where everything is trained. What is sent is read
 * from the base's own files at that moment.
 */
export function frozenFile({ model, base }: PreparedRun): SafetensorsLayout | null {
  const frozen = model === null ? [] : parametersOf(model).filter((spec) => spec.frozen === true);
  if (frozen.length === 0 || base === undefined) return null;
  return layOutSafetensors(new Map(frozen.map(({ name }) => [name, base.sources.get(name)!])));
}
