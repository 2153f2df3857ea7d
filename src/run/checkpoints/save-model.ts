import path from 'node:path';
import { writeRunFile } from '../../config/run-file.ts';
import type { BlobStore } from '../../coordinator/store/blobs.ts';
import { hubNameOf, placeOfModel } from '../../hub/model.ts';
import { mergeAdapters, saveAdapter } from '../../ml/models/adapter.ts';
import { saveWeights, withoutLora } from '../../ml/models/hugging-face.ts';
import { inOriginalUnits } from '../../ml/models/mlp.ts';
import { isLanguage, needsPyTorch } from '../../ml/models/model.ts';
import { originOf } from '../../ml/models/origin.ts';
import { saveTokenizer, tokenIdsOf } from '../../ml/models/tokenizer-files.ts';
import type { ParameterArrays } from '../../ml/tensor/parameters.ts';
import { requireDiskSpace } from '../../util/disk-space.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { saveExternal } from '../prepare/external/save-external.ts';
import { withTrained } from '../prepare/parameters.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import { readModel } from './run-checkpoint.ts';

/** Saves the tokenizer in the Hugging Face layout, or `preparation.json` for other data. External models have none. */
export function savePreparation(folder: string, { model, preparation, tokenizer }: PreparedRun): void {
  if (model === null || preparation.kind === 'external') return;
  if (preparation.kind !== 'text')
    writeFileAtomic(path.join(folder, 'preparation.json'), `${JSON.stringify(preparation, null, 2)}\n`);
  else if (isLanguage(model) && tokenizer !== undefined) {
    // Write the preprocessing first, so that a folder with a tokenizer always has the text reader's version too.
    const { kind, reader, split } = preparation;
    if (reader !== undefined)
      writeFileAtomic(path.join(folder, 'preparation.json'), `${JSON.stringify({ kind, reader, split })}\n`);
    saveTokenizer(folder, model, { beside: {}, ...preparation, tokenizer });
  }
}

/**
 * Refuses a run whose result could not be saved in `folder`. Checkpoints are not counted: they may be stored elsewhere.
 * @throws HelioError HELIO-3002
 */
export function requireSpaceForModel(
  folder: string,
  { model, parameterCount, trainedCount }: Pick<PreparedRun, 'model' | 'parameterCount' | 'trainedCount'>,
): void {
  // These models keep the type in which their frozen tensors were stored. All others are saved in float32.
  const frozenBytes = model === null || needsPyTorch(model) ? 2 : 4;
  const bytes = 4 * trainedCount + frozenBytes * (parameterCount - trainedCount);
  requireDiskSpace('the trained model', bytes, folder, 'Free some space, or name a folder on another disk in --runs.');
}

/**
 * Saves the trained model in the Hugging Face layout, with adapters merged and regression outputs in the target's
 * units. Adapters are also saved separately in the PEFT layout.
 */
export function saveTrained(folder: string, prepared: PreparedRun, parameters: ParameterArrays): void {
  const { model, tokenizer, job, preparation } = prepared;
  if (model === null) return saveExternal(folder, prepared, parameters);
  const origin = originOf(prepared.base);
  // The adapter comes first: it is small, and the merged model may not fit on the disk.
  if (isLanguage(model) && model.lora !== undefined) {
    const base = hubNameOf(job.model.base!) ?? placeOfModel(job.model.base!, prepared.dataFolder);
    saveAdapter(path.join(folder, 'adapter'), model, parameters, base, origin);
  }
  const whole = {
    origin,
    model: withoutLora(model),
    parameters:
      preparation.kind === 'table' && preparation.targetScaling !== undefined && model.architecture === 'mlp'
        ? inOriginalUnits(model, parameters, preparation.targetScaling)
        : mergeAdapters(model, parameters),
  };
  saveWeights(folder, whole, tokenizer === undefined ? undefined : tokenIdsOf(tokenizer));
}

/**
 * Writes a checkpoint's model to an empty folder, in the same layout as a finished run.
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
  const trained = await readModel(blobs, named, fragments);
  writeFileAtomic(path.join(folder, 'run.yaml'), writeRunFile(job));
  savePreparation(folder, prepared);
  saveTrained(folder, prepared, withTrained(prepared, trained));
}
