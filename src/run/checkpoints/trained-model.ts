import { existsSync } from 'node:fs';
import path from 'node:path';
import { nameOfModel } from '../../config/hub/model.ts';
import { keptJobOf } from '../../config/run-file.ts';
import { mergeAdapters, saveAdapter } from '../../ml/models/adapter.ts';
import {
  type OpenedModel,
  openWeights,
  type SavedModel,
  saveWeights,
  withoutLora,
} from '../../ml/models/hugging-face.ts';
import { isLanguage, type LanguageConfig, type ModelConfig, withContext } from '../../ml/models/model.ts';
import { inOwnUnits } from '../../ml/models/own-units.ts';
import {
  type FolderTokenizer,
  loadFolderTokenizer,
  saveTokenizer,
  tokenIdsOf,
} from '../../ml/models/tokenizer-files.ts';
import type { ParameterArrays } from '../../ml/tensor/parameters.ts';
import { isExternal } from '../../protocol/run-file/external.ts';
import { HelioError } from '../../util/errors.ts';
import { writeWhole } from '../../util/files.ts';
import { readHosting } from '../folder/hosting-file.ts';
import { resumeCommand } from '../folder/resume-command.ts';
import { findRun } from '../folder/run-folder.ts';
import { isHosted } from '../folder/run-lock.ts';
import { saveExternal } from '../prepare/external/save-external.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';

/** Writes how data become numbers: for text in Hugging Face layout, for other data as they are sent to islands. What PyTorch reads is its islands' affair. */
export function savePreparation(folder: string, { model, preparation, tokenizer }: PreparedRun): void {
  if (model === null || preparation.kind === 'external') return;
  if (preparation.kind !== 'text')
    writeWhole(path.join(folder, 'preparation.json'), `${JSON.stringify(preparation, null, 2)}\n`);
  else if (isLanguage(model) && tokenizer !== undefined) {
    // First, so that no folder has a tokenizer to resume with and lacks the reader's version.
    const { kind, reader } = preparation;
    if (reader !== undefined)
      writeWhole(path.join(folder, 'preparation.json'), `${JSON.stringify({ kind, reader })}\n`);
    saveTokenizer(folder, model, { beside: {}, ...preparation, tokenizer });
  }
}

/**
 * Writes what a run trained: the whole model in Hugging Face layout, with adapters folded in and predictions in the targets' own units, and the
 * adapters beside it in PEFT's.
 */
export function saveTrained(folder: string, prepared: PreparedRun, parameters: ParameterArrays): void {
  const { model, tokenizer, job, preparation } = prepared;
  if (model === null) return saveExternal(folder, prepared, parameters);
  const whole = {
    model: withoutLora(model),
    parameters:
      preparation.kind === 'table' && preparation.targetScaling !== undefined && model.architecture === 'mlp'
        ? inOwnUnits(model, parameters, preparation.targetScaling)
        : mergeAdapters(model, parameters),
  };
  saveWeights(folder, whole, tokenizer === undefined ? undefined : tokenIdsOf(tokenizer));
  if (isLanguage(model) && model.lora !== undefined)
    saveAdapter(path.join(folder, 'adapter'), model, parameters, nameOfModel(job.model.base ?? ''));
}

/** A language model of a run or a folder in Hugging Face layout, and its tokenizer. */
export interface TrainedLanguageModel extends SavedModel, FolderTokenizer {
  readonly folder: string;
  readonly model: LanguageConfig;
}

/** @throws HelioError HELIO-1005 when there is no such run, HELIO-1006 when it is no language model, or one that only PyTorch knows */
export function loadLanguageModel(runs: string, run: string): TrainedLanguageModel {
  const { parameters, close, ...trained } = openLanguageModel(runs, run);
  try {
    return { ...trained, parameters: new Map(parameters) };
  } finally {
    close();
  }
}

/** The same, and each tensor is read when it is asked for. @throws HelioError as {@link loadLanguageModel} */
export function openLanguageModel(runs: string, run: string): TrainedLanguageModel & OpenedModel {
  const folder = findRun(runs, run);
  requireWeights(folder);
  requireOwnModel(folder);
  const { model, parameters, close } = openWeights(folder);
  try {
    if (isLanguage(model))
      return { folder, model: asUsed(folder, model), parameters, close, ...loadFolderTokenizer(folder) };
    throw new HelioError(
      'HELIO-1006',
      `${folder} is a ${model.architecture}, which writes no text.`,
      'Name a run that trained a language model. For others there are `heliotrope predict`, `heliotrope eval` and `heliotrope export RUN --format onnx`.',
    );
  } catch (error) {
    close();
    throw error;
  }
}

/** Positions of a foreign model that are used: whoever reads text with it pays for all of them. */
const FOREIGN_CONTEXT = 1024;

/** A language model at the context that its run trained it at, which may be shorter than its base's; any other model as it is. */
export function asUsed<M extends ModelConfig>(folder: string, model: M): M {
  if (!isLanguage(model)) return model;
  const file = path.join(folder, 'run.yaml');
  const context = existsSync(file) ? keptJobOf(folder).context : FOREIGN_CONTEXT;
  return withContext(model, Math.min(model.contextLength, context)) as M;
}

const WEIGHTS = ['model.safetensors', 'model.safetensors.index.json'] as const;

/** Whether a run has come to its end, or a folder is a model. A run writes its config.json before its weights, which may find no room. */
export const hasModel = (folder: string): boolean =>
  [...WEIGHTS, ...(existsSync(path.join(folder, 'run.yaml')) ? [] : ['config.json'])].some((name) =>
    existsSync(path.join(folder, name)),
  );

/** Whether a folder is of a run whose model only PyTorch knows. */
export function isExternalRun(folder: string): boolean {
  const file = path.join(folder, 'run.yaml');
  return existsSync(file) && isExternal(keptJobOf(folder));
}

/** @throws HelioError HELIO-1006 for a model that nothing here can compute */
export function requireOwnModel(folder: string): void {
  if (!isExternalRun(folder)) return;
  const name = path.basename(folder);
  throw new HelioError(
    'HELIO-1006',
    `The model of ${name} was trained in PyTorch, and only PyTorch can compute it.`,
    `Write it as files: \`heliotrope export ${name}\`; then load them with transformers, or into the module that you trained.`,
  );
}

/** Why the model of a folder is not whole; undefined where it is. */
export function whyPartial(folder: string): string | undefined {
  const file = path.join(folder, 'run.yaml');
  if (!existsSync(file) || keptJobOf(folder).model.personal === undefined) return undefined;
  return `The last layer of ${path.basename(folder)} is as it was at first: each site has trained one of its own (model.personal).`;
}

/** A run that has not come to its end has no model yet. */
export function requireWeights(folder: string): void {
  if (hasModel(folder)) return;
  if (isHosted(folder)) {
    throw new HelioError(
      'HELIO-1005',
      `${folder} has no model yet: its run is under way.`,
      `Wait for its end (\`heliotrope status ${path.basename(folder)}\` says where it is), or stop it with Ctrl-C, which saves the model of then.`,
    );
  }
  if (readHosting(folder)?.copy !== undefined)
    throw new HelioError(
      'HELIO-1005',
      `${folder} has no model yet. Hosts of one database share this run, and another may have it.`,
      `Ask how far it is: \`heliotrope status ${path.basename(folder)}\`. Once it is over, its model comes here by itself, while a host runs here.`,
    );
  throw new HelioError(
    'HELIO-1005',
    `${folder} has no model yet: its run has not ended.`,
    `Resume it: \`${resumeCommand(folder)}\`.`,
  );
}

/** @throws HelioError HELIO-1006 unless the folder holds a complete model that the built-in engine can run */
export function requireRunnableModel(folder: string): void {
  requireWeights(folder);
  requireOwnModel(folder);
  const partial = whyPartial(folder);
  if (partial === undefined) return;
  throw new HelioError(
    'HELIO-1006',
    partial,
    'Use the model of a site, on its machine: `heliotrope join` printed its folder at the end.',
  );
}
