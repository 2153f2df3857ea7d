import { existsSync, readdirSync } from 'node:fs';
import path from 'node:path';
import { checkAdapterBase, requireSameBase } from '../../../coordinator/config/model-chain.ts';
import { storedJobOf } from '../../../coordinator/config/run-file.ts';
import {
  isExternalRun,
  openLanguageModel,
  openTrainedModel,
  requireOwnModel,
  requireWeights,
  type TrainedLanguageModel,
  withTrainedContext,
} from '../../../coordinator/run/checkpoints/trained-model.ts';
import { writeAdapterNote } from '../../../coordinator/run-folder/adapter-note.ts';
import { lastingPathOf } from '../../../coordinator/run-folder/base-links.ts';
import { isModelFile } from '../../../coordinator/run-folder/model-files.ts';
import { writeModelfile } from '../../../coordinator/run-folder/modelfile-path.ts';
import { findRun } from '../../../coordinator/run-folder/run-folder.ts';
import { hubNameOf, placeOfModel } from '../../../data/hub/model.ts';
import { TOKENIZER_FILES } from '../../../data/tokenizer/special-tokens.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { requireDiskSpace } from '../../../util/disk-space.ts';
import { HelioError } from '../../../util/errors.ts';
import { copyFileAtomic, makeFolder, writeFileAtomic, writePiecesAtomic } from '../../../util/files.ts';
import { encodeGguf, type GgufType } from '../../gguf/gguf.ts';
import { ggufDifferences } from '../../gguf/gguf-tokenizer.ts';
import { modelfileOf } from '../../gguf/modelfile.ts';
import { baseReference } from '../../models/adapter.ts';
import { ADAPTER_CONFIG, ADAPTER_WEIGHTS } from '../../models/adapter-config.ts';
import { configReader } from '../../models/config-reader.ts';
import { savedTensors, saveWeights } from '../../models/hugging-face.ts';
import { isClassifier, isLanguage, needsPyTorch, parametersOf } from '../../models/model.ts';
import { isAdapterFolder } from '../../models/model-folder.ts';
import { saveOnnx } from '../../models/onnx-file.ts';
import { readText, savedWeightBytes, totalBytes } from '../../models/shards.ts';
import { saveTokenizer, tokenIdsOf, writeTokenizerFiles } from '../../models/tokenizer-files.ts';
import { countParameters } from '../../tensor/parameters.ts';
import { openSafetensors, writeSafetensors } from '../../tensor/safetensors-file.ts';
import { outputsGraph } from '../../training/training-graph.ts';
import {
  removeEarlierAdapter,
  removeEarlierFiles,
  requireReplaceable,
  requireReplaceableFile,
} from './export-folder.ts';
import { exportedTokenizer, withChatUse, writeTokenizerBeside } from './export-tokenizer.ts';

export type ExportFormat = 'transformers' | 'onnx' | 'gguf' | 'peft';

export interface ExportOptions {
  readonly format: ExportFormat;
  readonly type: GgufType;
  readonly out?: string;
}

/** Copies the files of an external PyTorch model as the run saved them. */
export function copyExternal(folder: string, out: string | undefined): string {
  requireWeights(folder);
  const place = path.resolve(out ?? path.join(folder, 'transformers'));
  requireReplaceable(folder, place);
  makeFolder(place);
  const names = readdirSync(folder).filter(isModelFile);
  for (const name of names) copyFileAtomic(path.join(folder, name), path.join(place, name));
  // Other runs may have saved only some tensors, which need the model that is already there.
  if (names.includes('config.json') && !names.includes(ADAPTER_CONFIG)) removeEarlierFiles(place, names);
  return place;
}

function copyExternalAdapter(folder: string, out: string | undefined): string {
  requireWeights(folder);
  const files = [ADAPTER_CONFIG, ADAPTER_WEIGHTS];
  if (!files.every((name) => existsSync(path.join(folder, name))))
    throw new HelioError(
      'HELIO-1006',
      `${folder} has no adapter: its first island had no PEFT model, or an earlier version of the Python package.`,
      'Export the trained tensors with --format transformers.',
    );
  const place = path.resolve(out ?? path.join(folder, 'adapter'));
  makeFolder(place);
  const tokenizer = TOKENIZER_FILES.filter((name) => existsSync(path.join(folder, name)));
  for (const name of [...files, ...tokenizer]) copyFileAtomic(path.join(folder, name), path.join(place, name));
  return place;
}

/** Converts a run's model to another library's format. Returns the output path. */
export function writeModel(
  run: string,
  { format, type, out }: ExportOptions,
  runs: string,
  notify: (notice: string) => void,
): string {
  if (format !== 'onnx' && isClassifierFolder(runs, run)) {
    if (format === 'transformers') return copyExternal(findRun(runs, run), out);
    throw new HelioError(
      'HELIO-1006',
      format === 'peft'
        ? `${findRun(runs, run)} is a classifier, which is saved with all its weights: any LoRA adapters are merged into them.`
        : `${findRun(runs, run)} is a classifier, and Heliotrope writes GGUF only for models that generate text.`,
      'Export the whole model with --format transformers.',
    );
  }
  switch (format) {
    case 'onnx':
      return writeOnnx(findRun(runs, run), out, notify);
    case 'transformers':
      return withOpened(runs, run, (trained) => writeTransformers(trained, out, notify));
    case 'gguf':
      return withOpened(runs, run, (trained) => writeGguf(trained, type, out, notify));
    case 'peft':
      return writePeft(findRun(runs, run), out, notify);
  }
}

function isClassifierFolder(runs: string, run: string): boolean {
  return orUndefined(() => storedJobOf(findRun(runs, run)).model.classifier) !== undefined;
}

/** Opens a model lazily, so that only the tensor being written is in memory. */
function withOpened(runs: string, run: string, work: (trained: TrainedLanguageModel) => string): string {
  const trained = openLanguageModel(runs, run);
  try {
    return work(trained);
  } finally {
    trained.close();
  }
}

function writeOnnx(folder: string, out: string | undefined, notify: (notice: string) => void): string {
  requireWeights(folder);
  requireOwnModel(folder);
  const opened = openTrainedModel(folder);
  try {
    const model = withTrainedContext(folder, opened.model);
    if (needsPyTorch(model) || isClassifier(model))
      throw new HelioError(
        'HELIO-1006',
        `Heliotrope writes ONNX only for models that its embedded engine computes, and this ${needsPyTorch(model) ? `${model.modelType} model` : 'classifier'} needs PyTorch.`,
        'Export with --format transformers, and convert that folder with `optimum-cli export onnx` if Optimum supports the model.',
      );
    const file = path.resolve(out ?? path.join(folder, 'model.onnx'));
    requireReplaceableFile(file, 'onnx');
    requireDiskSpace('the export', 4 * countParameters(parametersOf(model)), file, OTHER_DISK);
    const names = isLanguage(model) ? ONNX_NAMES : undefined;
    saveOnnx(file, outputsGraph(model, 1, names), path.basename(folder), opened.parameters);
    if (isLanguage(model)) writeTokenizerBeside(file, folder, notify);
    return file;
  } finally {
    opened.close();
  }
}

/** The conventional input and output names of a language model. */
const ONNX_NAMES = { input: 'input_ids', outputs: 'logits' };

const OTHER_DISK = 'Free some space, or name a place on another disk in --out.';

function writeTransformers(
  trained: TrainedLanguageModel,
  out: string | undefined,
  notify: (notice: string) => void,
): string {
  const folder = path.resolve(out ?? path.join(trained.folder, 'transformers'));
  requireReplaceable(trained.folder, folder);
  requireDiskSpace('the export', totalBytes(savedTensors(trained)) - savedWeightBytes(folder), folder, OTHER_DISK);
  saveWeights(folder, trained, tokenIdsOf(trained.tokenizer));
  saveTokenizer(folder, trained.model, trained);
  if (removeEarlierAdapter(trained.folder, folder)) notify(`the model replaces the adapter that was in ${folder}`);
  if (needsPyTorch(trained.model))
    notify(`for a GGUF file, run in a clone of llama.cpp: ${conversionCommand(folder, 'bf16')}`);
  return folder;
}

const conversionCommand = (folder: string, type: string): string =>
  `python convert_hf_to_gguf.py "${folder}" --outtype ${type}`;

/** Bytes per weight. Norms and the tokenizer add a little. */
const MIN_GGUF_BYTES: Readonly<Record<GgufType, number>> = { f32: 4, f16: 2, q8_0: 34 / 32 };

function writeGguf(
  trained: TrainedLanguageModel,
  type: GgufType,
  out: string | undefined,
  notify: (notice: string) => void,
): string {
  const { folder, model, parameters } = trained;
  const name = path.basename(folder);
  const tokenizer = withChatUse(trained);
  const file = path.resolve(out ?? path.join(folder, `${name}-${type}.gguf`));
  requireReplaceableFile(file, 'gguf');
  requireDiskSpace('the export', MIN_GGUF_BYTES[type] * countParameters(parametersOf(model)), file, OTHER_DISK);
  try {
    writePiecesAtomic(file, encodeGguf(model, parameters, tokenizer, name, type));
  } catch (error) {
    if (!(error instanceof HelioError) || error.code !== 'HELIO-1006') throw error;
    const convert = `${conversionCommand(path.resolve(folder, 'transformers'), type)} --outfile "${file}"`;
    const commands = `To use llama.cpp's converter, run \`heliotrope export "${folder}"\`, then in a clone of llama.cpp: \`${convert}\`.`;
    throw new HelioError(error.code, error.what, needsPyTorch(model) ? commands : `${error.remedy} ${commands}`);
  }
  const { instructions, notices } = modelfileOf(tokenizer);
  writeModelfile(file, instructions);
  for (const notice of [...ggufDifferences(trained), ...notices]) notify(notice);
  return file;
}

/** Exports a run's LoRA adapters, with a reference to their base model. */
function writePeft(folder: string, out: string | undefined, notify: (notice: string) => void): string {
  if (isExternalRun(folder)) return copyExternalAdapter(folder, out);
  const adapter = path.join(folder, 'adapter');
  if (!existsSync(path.join(adapter, 'adapter_config.json'))) {
    throw new HelioError(
      'HELIO-1006',
      `${folder} has no adapters: it did not train with model.lora.`,
      'Export the whole model with --format transformers.',
    );
  }
  const { model } = storedJobOf(folder);
  const named = model.base!;
  const base = placeOfModel(named, folder);
  if (model.baseSha256 === undefined) for (const notice of checkAdapterBase(adapter, base)) notify(notice);
  else if (existsSync(base)) requireSameBase({ model }, folder);
  // The base may have moved with the run. If it is an adapter, the saved config names the model below it.
  const reference = existsSync(base) && !isAdapterFolder(base) ? baseReference(hubNameOf(named) ?? base) : {};
  const configFile = path.join(adapter, ADAPTER_CONFIG);
  const { json } = configReader(readText(configFile), configFile);
  const target = path.resolve(out ?? adapter);
  const { tensors, metadata, close } = openSafetensors(path.join(adapter, ADAPTER_WEIGHTS));
  try {
    // Earlier releases also listed targets that were not trained.
    const names = [...tensors.keys()];
    const targets = [json.target_modules]
      .flat()
      .filter((each) => names.some((name) => name.includes(`.${String(each)}.lora_`)));
    if (target !== path.resolve(adapter)) writeSafetensors(path.join(target, ADAPTER_WEIGHTS), tensors, metadata);
    const config: Record<string, unknown> = { ...json, ...reference, target_modules: targets };
    const below = String(config.base_model_name_or_path);
    // The run's own copy is rewritten when its base is renamed.
    if (target !== path.resolve(adapter) && path.isAbsolute(below))
      config.base_model_name_or_path = lastingPathOf(below);
    writeFileAtomic(path.join(target, ADAPTER_CONFIG), `${JSON.stringify(config, null, 2)}\n`);
    writeTokenizerFiles(target, exportedTokenizer(folder));
  } finally {
    close();
  }
  const note = writeAdapterNote(folder, target);
  if (note !== undefined) notify(note);
  return target;
}
