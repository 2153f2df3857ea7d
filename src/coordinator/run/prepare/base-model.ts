import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { placeOfModel } from '../../../data/hub/model.ts';
import { type Preparation, type Reading, readingOf, type TextPreparation } from '../../../data/loading/preparation.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { jobModelOf } from '../../../ml/layout/layout.ts';
import {
  isLanguage,
  type LanguageConfig,
  type ModelConfig,
  modelForContext,
  needsPyTorch,
} from '../../../ml/models/model.ts';
import { publishedForm } from '../../../ml/models/published.ts';
import { loadFolderTokenizer } from '../../../ml/models/tokenizer-files.ts';
import type { LazyArrays } from '../../../ml/tensor/tensor-source.ts';
import { ModelSettingError } from '../../../util/setting-error.ts';
import { hashShards } from '../../config/base-checksum.ts';
import { fetchModel, modelChain, openModel, requireSameBase, tokenizerFolderOf } from '../../config/model-chain.ts';
import { baseTokenizer } from '../../config/run-tokenizer.ts';
import { refuseChangedWeights } from '../../run-folder/model-checks.ts';
import { readPreparationFile } from '../../run-folder/preparation-file.ts';
import { resolveLora } from './lora-settings.ts';

/** The model that `model.base` names, and the job with what islands need to build it. */
export interface PreparedBase {
  readonly job: Job;
  readonly model: LanguageConfig;
  /** The files stay open until `close`. */
  readonly parameters: LazyArrays;
  readonly close: () => void;
  readonly preparation: Preparation;
  readonly notices: readonly string[];
}

/**
 * Downloads and opens the base model, if the job has one.
 *
 * @param isNew false for a resumed run, whose LoRA settings keep the meaning that they started with
 * @throws HelioError HELIO-3001 if the model cannot be used or has changed, HELIO-1002 if the job contradicts it
 */
export async function prepareBase(job: Job, dataFolder: string, isNew: boolean): Promise<PreparedBase | undefined> {
  const { base, lora: given, quantization } = job.model;
  if (base === undefined) return undefined;
  await fetchModel(base, dataFolder);
  const folder = placeOfModel(base, dataFolder);
  for (const each of modelChain(folder)) await refuseChangedWeights(each);
  const opened = openModel(folder);
  try {
    const model = modelForContext(asStarted(matchingModel(job, opened.model), job, isNew), job.context);
    await hashShards(modelChain(folder).at(-1)!);
    const baseSha256 = requireSameBase(job, dataFolder);
    const own = basePreparation(folder);
    const text = isNew ? await baseTokenizer(job, dataFolder, own) : { preparation: own, notices: [] };
    const { lora, notices } = isNew && given !== undefined ? resolveLora(given, model) : { lora: given, notices: [] };
    // A run that began with the expanded base keeps it.
    const mayPublish = lora !== undefined && (isNew || job.model.published !== undefined);
    const published = mayPublish ? publishedForm(opened.parameters.sources) : undefined;
    return {
      job: {
        ...job,
        model: {
          architecture: 'base',
          base,
          lora,
          ...(quantization && { quantization }),
          ...jobModelOf(model),
          ...(published && { published }),
          baseSha256,
        },
      },
      model,
      parameters: opened.parameters,
      close: opened.close,
      preparation: text.preparation,
      notices: isNew ? [...engineNotices(model), ...(opened.notices ?? []), ...text.notices, ...notices] : [],
    };
  } catch (error) {
    opened.close();
    throw error;
  }
}

/** Version 0.4.0 ignored a stored head if config.json said tied. A run that began so continues without that head. */
const asStarted = (model: LanguageConfig, job: Job, isNew: boolean): LanguageConfig =>
  !isNew && !needsPyTorch(model) && job.model.config?.tie_word_embeddings === true && model.tied === false
    ? { ...model, tied: true }
    : model;

const engineNotices = (model: LanguageConfig): readonly string[] =>
  needsPyTorch(model) && model.unsupported !== undefined
    ? [
        `The embedded engine does not support ${model.unsupported}, so islands need PyTorch and build the model with transformers.`,
      ]
    : [];

/** An adapter's tokenizer comes without the generation settings, which list the stop tokens. */
function basePreparation(folder: string): TextPreparation {
  const preparation = folderPreparation(tokenizerFolderOf(folder));
  const name = 'generation_config.json';
  const file = path.join(modelChain(folder).at(-1)!, name);
  if (preparation.beside?.[name] !== undefined || !existsSync(file)) return preparation;
  return { ...preparation, beside: { ...preparation.beside, [name]: readFileSync(file, 'utf8') } };
}

export function folderPreparation(folder: string): TextPreparation {
  const { tokenizer, tokenizerJson, beside } = loadFolderTokenizer(folder);
  return { kind: 'text', tokenizerJson, beside, endOfText: tokenizer.endOfText, ...storedReaderVersion(folder) };
}

/** The text reader version, split rule and epoch size that the run started with. Version 1 runs recorded none. */
export function storedReaderVersion(folder: string): Reading {
  return readingOf((readPreparationFile(folder) ?? {}) as Reading);
}

/** @throws HelioError HELIO-1002 if the job contradicts the base */
function matchingModel(job: Job, base: ModelConfig): LanguageConfig {
  if (!isLanguage(base)) {
    throw new ModelSettingError(
      ['model.base', 'model'],
      `model.base ${job.model.base} is a ${base.architecture}.`,
      'Use a language model as the base.',
    );
  }
  const headKey = (['task', 'headOnly'] as const).find((key) => job.model[key] !== undefined);
  if (headKey !== undefined)
    throw new ModelSettingError(
      [`model.${headKey}`],
      `model.${headKey} applies to a classifier, but the data are not a table with labels.`,
      'Remove it, or name the table in data.table and its label in data.target.',
    );
  const {
    architecture,
    base: _base,
    lora: _lora,
    quantization: _quantization,
    config: _config,
    tensors: _tensors,
    published: _published,
    baseSha256: _baseSha256,
    ...specified
  } = job.model;
  if (architecture === 'gpt2' && base.architecture !== 'gpt2')
    throw contradictsBase(job, 'architecture', base.architecture);
  const own = base as unknown as Readonly<Record<string, unknown>>;
  for (const [key, wanted] of Object.entries(specified))
    if (wanted !== undefined && wanted !== own[key]) throw contradictsBase(job, key, own[key]);
  return base;
}

const contradictsBase = ({ model }: Job, key: string, own: unknown): ModelSettingError =>
  new ModelSettingError(
    [`model.${key}`],
    `model.${key} is ${String(model[key as keyof typeof model])}, but the base model ${model.base} has ${String(own)}.`,
    `Remove model.${key}.`,
  );
