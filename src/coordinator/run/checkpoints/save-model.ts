import path from 'node:path';
import { hubNameOf, placeOfModel } from '../../../data/hub/model.ts';
import type { ClassifierPreparation } from '../../../data/loading/classifier-data.ts';
import { preparationFileText, readingOf } from '../../../data/loading/preparation.ts';
import { targetScalingIn } from '../../../data/loading/run-data.ts';
import { configOf } from '../../../data/tokenizer/special-tokens.ts';
import { loadTokenizer } from '../../../data/tokenizer.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { saveAdapter } from '../../../ml/models/adapter.ts';
import { mergedParameters } from '../../../ml/models/dequantized-base.ts';
import { keepsHalf, savedTensors, savingWeights, withoutLora } from '../../../ml/models/hugging-face.ts';
import { inOriginalUnits } from '../../../ml/models/mlp.ts';
import {
  huggingFaceConfigOf,
  isClassifier,
  isLanguage,
  loraOf,
  type ModelConfig,
  parametersOf,
} from '../../../ml/models/model.ts';
import { originOf } from '../../../ml/models/origin.ts';
import type { BaseStorage } from '../../../ml/models/quantization.ts';
import { removeShards, type Sharding, savedWeightBytes, totalBytes } from '../../../ml/models/shards.ts';
import { saveTokenizer, tokenIdsOf, writeTokenizerFiles } from '../../../ml/models/tokenizer-files.ts';
import { type ParameterArrays, trainable } from '../../../ml/tensor/parameters.ts';
import { inMemory, joinArrays, LazyArrays } from '../../../ml/tensor/tensor-source.ts';
import { requireDiskSpace } from '../../../util/disk-space.ts';
import { type Writing, writeFileAtomic, writeNow } from '../../../util/files.ts';
import { FloatFiles } from '../../../util/float-files.ts';
import { bytes as bytesText } from '../../../util/format.ts';
import { baseMetadata, requireSameBase } from '../../config/model-chain.ts';
import { writeRunFile } from '../../config/run-file.ts';
import type { BlobStore } from '../../store/blobs.ts';
import { savingExternal } from '../prepare/external/save-external.ts';
import { initialParameters, withTrained } from '../prepare/parameters.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import { readModelToDisk } from './run-checkpoint.ts';

/** Saves the tokenizer in the Hugging Face layout, or `preparation.json` for other data. External models have none. */
export function savePreparation(folder: string, { model, preparation, tokenizer }: PreparedRun): void {
  if (model === null || preparation.kind === 'external') return;
  if (preparation.kind === 'classifier') saveClassifierTokenizer(folder, preparation, model);
  if (preparation.kind !== 'text')
    writeFileAtomic(path.join(folder, 'preparation.json'), preparationFileText(preparation));
  else if (isLanguage(model) && tokenizer !== undefined) {
    // Write the preprocessing first, so that a folder with a tokenizer always has the text reader's version too.
    const reading = readingOf(preparation);
    if (Object.keys(reading).length > 0)
      writeFileAtomic(path.join(folder, 'preparation.json'), preparationFileText({ kind: 'text', ...reading }));
    saveTokenizer(folder, model, { beside: {}, ...preparation, tokenizer });
  }
}

/** With these limits and this padding, `transformers` encodes batches of texts as the run does. */
function saveClassifierTokenizer(folder: string, { input }: ClassifierPreparation, model: ModelConfig): void {
  if (input.kind !== 'text') return;
  const { tokenizerJson, beside, context } = input;
  const tokenizer = loadTokenizer(tokenizerJson, "the base model's tokenizer", { beside });
  const padding = {
    pad_token: tokenizer.tokenOf(Number(huggingFaceConfigOf(model).pad_token_id)),
    padding_side: 'right',
  };
  const config = { ...configOf(beside, 'tokenizer_config.json'), ...padding, model_max_length: context };
  const { 'generation_config.json': _, ...others } = beside;
  writeTokenizerFiles(folder, {
    ...others,
    'tokenizer.json': tokenizerJson,
    'tokenizer_config.json': `${JSON.stringify(config, null, 2)}\n`,
  });
}

/**
 * Refuses a run whose result could not be saved in `folder`. Checkpoints are not counted: they may be stored elsewhere.
 * @throws HelioError HELIO-3002
 */
export function requireSpaceForModel(folder: string, prepared: PreparedRun): void {
  const remedy = 'Free some space, or name a folder on another disk in --runs.';
  requireDiskSpace('the trained model', resultBytes(prepared) - savedWeightBytes(folder), folder, remedy);
}

/** The size of the saved weights, with the adapter. */
export function resultBytes(prepared: PreparedRun): number {
  const { model, parameterCount, trainedCount } = prepared;
  if (model === null) return 4 * trainedCount + 2 * (parameterCount - trainedCount);
  // Nothing is read. Trained tensors stand in as float32 sources of the right shape.
  const trained = trainable(parametersOf(model)).map(({ name, shape }) => [name, inMemory(shape, NO_VALUES)] as const);
  const parameters = joinArrays(initialParameters(prepared), new LazyArrays(new Map(trained)));
  const merged = mergedParameters(model, parameters, defaultBaseOf(prepared.job));
  const whole = { origin: originOf(prepared.base), model: withoutLora(model), parameters: merged };
  return totalBytes(savedTensors(whole)) + (loraOf(model) === undefined ? 0 : 4 * trainedCount);
}
const NO_VALUES = new Float32Array(0);

export const ORIGINAL_BASE: BaseStorage = { format: 'none' };

/**
 * The base into which an adapter is merged if no validation chooses one. Supervised training soon compensates for the
 * errors of NF4, and its adapter is then worse on the original base.
 */
export const defaultBaseOf = ({ model, dpo, rl }: Job): BaseStorage =>
  model.quantization === 'nf4' && (dpo ?? rl ?? model.classifier) === undefined ? { format: 'nf4' } : ORIGINAL_BASE;

/**
 * Saves the trained model in the Hugging Face layout, with adapters merged and regression outputs in the target's
 * units. Adapters are also saved separately in the PEFT layout.
 */
export function saveTrained(folder: string, prepared: PreparedRun, parameters: ParameterArrays): void {
  writeNow(savingTrained(folder, prepared, parameters));
}

/**
 * The steps of {@link saveTrained}.
 * @param mergeInto the form of the base into which the adapters are merged
 * @throws HelioError HELIO-3001 if that base has changed since the run began
 */
export function* savingTrained(
  folder: string,
  prepared: PreparedRun,
  parameters: ParameterArrays,
  say: (sentence: string) => void = () => {},
  mergeInto: BaseStorage = defaultBaseOf(prepared.job),
  sharding: Sharding | undefined = undefined,
): Writing {
  const { model, tokenizer, job, preparation } = prepared;
  if (model === null) return yield* savingExternal(folder, prepared, parameters);
  const origin = originOf(prepared.base);
  const mustMatchBase = loraOf(model) !== undefined && job.model.baseSha256 !== undefined;
  if (mustMatchBase) requireSameBase(job, prepared.dataFolder);
  // The adapter comes first: it is small, and the merged model may not fit on the disk.
  if (isLanguage(model) && model.lora !== undefined) {
    const place = placeOfModel(job.model.base!, prepared.dataFolder);
    const adapter = path.join(folder, 'adapter');
    const metadata = mustMatchBase ? baseMetadata(place) : {};
    saveAdapter(adapter, model, parameters, hubNameOf(job.model.base!) ?? place, origin, metadata);
    if (keepsHalf(model))
      say(`the adapter is saved in ${adapter}; merging it into the base (${bytesText(resultBytes(prepared))})`);
  }
  const scaling = targetScalingIn(preparation);
  const inUnits = scaling !== undefined && (model.architecture === 'mlp' || isClassifier(model));
  const merged = mergedParameters(model, inUnits ? inOriginalUnits(model, parameters, scaling) : parameters, mergeInto);
  const whole = { origin, model: withoutLora(model), parameters: merged };
  yield* savingWeights(folder, whole, tokenizer === undefined ? undefined : tokenIdsOf(tokenizer), sharding);
  try {
    // A large base is read for minutes, during which it may be written to.
    if (mustMatchBase) requireSameBase(job, prepared.dataFolder);
  } catch (error) {
    removeShards(folder);
    throw error;
  }
}

/**
 * Writes a checkpoint's model to an empty folder, in the same layout as a finished run. Its memory use does not
 * grow with the model.
 * @param named the checkpoint's blob hashes by part
 * @throws HelioError HELIO-3001 if a blob is missing or damaged
 */
export async function writeCheckpointModel(
  folder: string,
  prepared: PreparedRun,
  blobs: BlobStore,
  named: Readonly<Record<string, string>>,
): Promise<void> {
  const { fragments, job } = prepared;
  const files = new FloatFiles();
  try {
    const trained = await readModelToDisk(blobs, named, fragments, { folder, table: files.table });
    writeFileAtomic(path.join(folder, 'run.yaml'), writeRunFile(job));
    savePreparation(folder, prepared);
    saveTrained(folder, prepared, withTrained(prepared, trained));
  } finally {
    files.close();
  }
}
