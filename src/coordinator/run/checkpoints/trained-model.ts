import { existsSync } from 'node:fs';
import path from 'node:path';
import { runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import { classifierOf } from '../../../ml/layout/layout.ts';
import { openClassifier } from '../../../ml/models/classifier-files.ts';
import type { OpenedModel, SavedModel } from '../../../ml/models/hugging-face.ts';
import {
  isClassifier,
  isLanguage,
  type LanguageConfig,
  type ModelConfig,
  titleOf,
  withContext,
} from '../../../ml/models/model.ts';
import { type FolderTokenizer, loadFolderTokenizer } from '../../../ml/models/tokenizer-files.ts';
import { HelioError } from '../../../util/errors.ts';
import { openModel, tokenizerFolderOf } from '../../config/model-chain.ts';
import { storedJobOf } from '../../config/run-file.ts';
import { readHosting } from '../../run-folder/hosting-file.ts';
import { refuseDamagedWeights } from '../../run-folder/model-checks.ts';
import { readPreparationFile } from '../../run-folder/preparation-file.ts';
import { resumeCommand } from '../../run-folder/resume-command.ts';
import { findRun } from '../../run-folder/run-folder.ts';
import { isHosted } from '../../run-folder/run-lock.ts';

export interface TrainedLanguageModel extends SavedModel, FolderTokenizer {
  readonly folder: string;
  readonly model: LanguageConfig;
}

/** @throws HelioError HELIO-1005 if the run does not exist, HELIO-1006 if it has no built-in language model */
export function loadLanguageModel(runs: string, run: string): TrainedLanguageModel {
  const { parameters, close, ...trained } = openLanguageModel(runs, run);
  try {
    return { ...trained, parameters: new Map(parameters) };
  } finally {
    close();
  }
}

/** Like {@link loadLanguageModel}, but tensors are read lazily. */
export function openLanguageModel(runs: string, run: string): TrainedLanguageModel & OpenedModel {
  const folder = findRun(runs, run);
  requireWeights(folder);
  requireOwnModel(folder);
  refuseDamagedWeights(folder);
  const opened = openTrainedModel(folder);
  const { model, close } = opened;
  try {
    if (isLanguage(model))
      return {
        ...opened,
        folder,
        model: withTrainedContext(folder, model),
        ...loadFolderTokenizer(tokenizerFolderOf(folder)),
      };
    throw new HelioError(
      'HELIO-1006',
      `The model in ${folder} (${isClassifier(model) ? titleOf(model) : model.architecture}) does not generate text.`,
      isClassifier(model)
        ? 'Use `heliotrope predict` or `heliotrope eval`, or load the folder with `transformers.pipeline`.'
        : 'Choose a run that trained a language model. For other models, use `heliotrope predict`, `heliotrope eval` or `heliotrope export RUN --format onnx`.',
    );
  } catch (error) {
    close();
    throw error;
  }
}

/** Like `openModel`, and also opens the result of a run that fine-tuned a classifier. */
export function openTrainedModel(folder: string): OpenedModel {
  const job = existsSync(path.join(folder, 'run.yaml')) ? storedJobOf(folder) : undefined;
  if (job?.model.classifier === undefined) return openModel(folder);
  const preparation = readPreparationFile(folder);
  return openClassifier(
    folder,
    classifierOf(job, preparation?.kind === 'classifier' ? preparation.shape : []),
    'trained',
  );
}

/** Context length for a model that was not trained here. It is capped because every position costs compute. */
const DEFAULT_CONTEXT = 1024;

/** Limits a language model's context to its training length, for exports of a fixed length. See `withFullContext`. */
export function withTrainedContext<M extends ModelConfig>(folder: string, model: M): M {
  if (!isLanguage(model)) return model;
  const file = path.join(folder, 'run.yaml');
  const context = existsSync(file) ? storedJobOf(folder).context : DEFAULT_CONTEXT;
  return withContext(model, Math.min(model.contextLength, context)) as M;
}

const WEIGHTS = ['model.safetensors', 'model.safetensors.index.json'] as const;

/** Whether a folder holds a model. A run's config.json is no proof: writing the weights after it may have failed. */
export const hasModel = (folder: string): boolean =>
  [...WEIGHTS, ...(existsSync(path.join(folder, 'run.yaml')) ? [] : ['config.json', 'adapter_config.json'])].some(
    (name) => existsSync(path.join(folder, name)),
  );

export function isExternalRun(folder: string): boolean {
  const file = path.join(folder, 'run.yaml');
  return existsSync(file) && runKindOf(storedJobOf(folder)).name === 'external';
}

/** @throws HelioError HELIO-1006 for an external model, which the built-in engine cannot run */
export function requireOwnModel(folder: string): void {
  if (!isExternalRun(folder)) return;
  const name = path.basename(folder);
  throw new HelioError(
    'HELIO-1006',
    `The model of ${name} was trained in PyTorch, and only PyTorch can run it.`,
    `Export it with \`heliotrope export ${name}\`, then load the files with transformers or into the module that you trained.`,
  );
}

/** Why a folder's model is incomplete, or undefined if it is complete. */
export function whyPartial(folder: string): string | undefined {
  const file = path.join(folder, 'run.yaml');
  if (!existsSync(file) || storedJobOf(folder).model.personal === undefined) return undefined;
  return `The last layer of ${path.basename(folder)} is untrained, because each site trained its own (model.personal).`;
}

/** @throws HelioError HELIO-1005 if the run has not written its model yet */
export function requireWeights(folder: string): void {
  if (hasModel(folder)) return;
  if (isHosted(folder)) {
    throw new HelioError(
      'HELIO-1005',
      `${folder} has no model yet: the run is still in progress.`,
      `Wait for it to end (\`heliotrope status ${path.basename(folder)}\` shows its progress), or stop it with Ctrl-C, which saves the current model.`,
    );
  }
  if (readHosting(folder)?.copy !== undefined)
    throw new HelioError(
      'HELIO-1005',
      `${folder} has no model yet. The run belongs to a cluster and may be on another host.`,
      `Check its progress: \`heliotrope status ${path.basename(folder)}\`. When it ends, a host running on this machine copies the model here.`,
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
