/** Reads the checkpoint of a classifier or of its base, and prepares the files that are saved beside its weights. */
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { abbreviatedList } from '../../util/format.ts';
import type { TensorSource } from '../tensor/tensor-source.ts';
import type { Classifier } from './classifier.ts';
import { type ClassifierConfig, classifier, storedNameOf, tensorsIn } from './classifier.ts';
import { readConfig, readConfigKeepingFloats } from './config-file.ts';
import { unusableModel } from './config-reader.ts';
import { moduleOf } from './lora.ts';
import { requireModelFolder } from './model-folder.ts';
import { CLASSIFIER_TYPES } from './model-types.ts';
import { OpenedArrays, type Origin } from './origin.ts';
import { openAsOne, weightFiles } from './shards.ts';
import { type JsonObject, safeConfig } from './text-config.ts';

const PROCESSOR = 'preprocessor_config.json';

/** A checkpoint of timm has no `model_type`. */
const typeOf = (config: JsonObject): string =>
  String(config.model_type ?? (config.pretrained_cfg === undefined ? '' : 'timm_wrapper'));

/** What a classifier on a base with this config.json would read; undefined if there can be none. */
export function classifierInputOf(config: JsonObject): Classifier['input'] | undefined {
  if (config.is_encoder_decoder === true) return undefined;
  return (['text', 'images'] as const).find((input) => CLASSIFIER_TYPES[input].has(typeOf(config)));
}

/** The keys that describe a checkpoint's own head, or name code that is never run. */
const HEAD_KEY =
  /^(architectures|auto_map|id2label|label2id|_?num_labels|num_classes|label_(names|descriptions)|problem_type|finetuning_task|(torch_)?dtype)$/;

const withoutHead = (config: JsonObject): JsonObject =>
  Object.fromEntries(Object.entries(config).filter(([key]) => !HEAD_KEY.test(key)));

/** The config from which islands build the model, and the files that define its image processor. */
export function readClassifierBase(folder: string): { config: JsonObject; processorFiles: JsonObject } {
  const { json } = readConfig(path.join(folder, 'config.json'));
  const config = safeConfig({ ...withoutHead(json), model_type: typeOf(json) });
  const file = path.join(folder, PROCESSOR);
  const processor = existsSync(file) && { [PROCESSOR]: safeConfig(readConfig(file).json) };
  // The processor of timm is built from the config, which must then have some number of classes.
  return { config, processorFiles: { 'config.json': { ...config, num_classes: 1 }, ...processor } };
}

const PROBLEM_TYPES = {
  classification: 'single_label_classification',
  regression: 'regression',
  'multi-label': 'multi_label_classification',
} as const;

/** The checkpoint's config.json with the run's head. timm reads its own keys for the labels. */
function configWithHead(folder: string, { className, labels, task, config }: ClassifierConfig): JsonObject {
  const names =
    config.model_type === 'timm_wrapper'
      ? { num_classes: labels.length, label_names: labels }
      : { id2label: { ...labels }, label2id: Object.fromEntries(labels.map((name, label) => [name, label])) };
  return {
    ...withoutHead(readConfigKeepingFloats(path.join(folder, 'config.json'))),
    ...(config.pad_token_id !== undefined && { pad_token_id: config.pad_token_id }),
    ...{ model_type: config.model_type, architectures: [className], problem_type: PROBLEM_TYPES[task], ...names },
  };
}

/** The names that a checkpoint may use: with or without the backbone's prefix, and those of the first BERT models. */
function spellingsOf(model: Classifier, name: string): readonly string[] {
  return [storedNameOf(model, name), name]
    .flatMap((each) => [each, each.slice(each.indexOf('.') + 1)])
    .flatMap((each) => [each, each.replace(/Norm\.weight$/, 'Norm.gamma').replace(/Norm\.bias$/, 'Norm.beta')]);
}

/** The names of a checkpoint's outputs, in lowercase. */
export function labelsOfCheckpoint(folder: string): readonly string[] {
  const { id2label = {}, label_names: names } = readConfig(path.join(folder, 'config.json')).json;
  return Object.values(Object(names ?? id2label)).map((name) => String(name).toLowerCase());
}

/** Whether a checkpoint's output layer predicts the model's labels, by name or index. That of a regression has another scale. */
function hasSameLabels(folder: string, { labels, task }: ClassifierConfig): boolean {
  const own = labelsOfCheckpoint(folder);
  return task !== 'regression' && labels.every((name, i) => name.toLowerCase() === own[i] || name === `${i}`);
}

/**
 * The files stay open until `close`.
 *
 * @param kind a `base` may lack the head, or have one for other labels; the result then lacks those tensors
 * @throws HelioError HELIO-3001 if a tensor is missing or has another shape
 */
export function openClassifier(
  folder: string,
  model: ClassifierConfig,
  kind: 'base' | 'trained',
): { readonly model: ClassifierConfig; readonly parameters: OpenedArrays; close(): void } {
  requireModelFolder(folder);
  const { tensors, close } = openAsOne(weightFiles(folder));
  try {
    const find = (name: string, shape: readonly number[]): TensorSource | undefined =>
      spellingsOf(model, name)
        .map((each) => tensors.get(each))
        .find((source) => source?.shape.join() === shape.join());
    const { lora: _, ...whole } = model;
    const mayLack = new Set(kind === 'base' ? tensorsIn(model, 'head').map(([name]) => name) : []);
    const dropsOutput = kind === 'base' && !hasSameLabels(folder, model);
    const sources = new Map<string, TensorSource>();
    const missing: string[] = [];
    for (const { name, shape } of classifier.parameters(whole)) {
      const source = dropsOutput && moduleOf(name) === model.outputLayer ? undefined : find(name, shape);
      if (source !== undefined && source.stored === undefined) sources.set(name, source);
      else if (!mayLack.has(name)) missing.push(storedNameOf(model, name));
    }
    if (missing.length > 0)
      throw unusableModel(
        folder,
        `${abbreviatedList(missing)} of a ${model.className} are missing, quantized, or of another shape`,
        'Name an unquantized checkpoint whose weights fit its config.json.',
      );
    const constants = new Map(
      tensorsIn(model, 'constant').flatMap(([name, shape]) => {
        const source = find(name, shape);
        return source === undefined ? [] : [[name, source] as const];
      }),
    );
    const processor = path.join(folder, PROCESSOR);
    const companions = new Map(existsSync(processor) ? [[PROCESSOR, readFileSync(processor)]] : []);
    const origin = { companions, constants, classifierConfig: configWithHead(folder, model) };
    return { model: whole, parameters: new OpenedArrays(sources, origin), close };
  } catch (error) {
    close();
    throw error;
  }
}

/** Gives the saved tensors their stored names, and adds the base's integer tensors. */
export function underStoredNames(
  model: Classifier,
  saved: ReadonlyMap<string, TensorSource>,
  { constants = new Map() }: Origin,
): ReadonlyMap<string, TensorSource> {
  return new Map([...saved, ...constants].map(([name, source]) => [storedNameOf(model, name), source]));
}
