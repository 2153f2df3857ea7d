import { copyFileSync, existsSync, readdirSync } from 'node:fs';
import path from 'node:path';
import { hubNameOf, placeOfModel } from '../../config/hub/model.ts';
import { storedJobOf } from '../../config/run-file.ts';
import { encodeGguf, type GgufType } from '../../ml/gguf/gguf.ts';
import { ggufDifferences } from '../../ml/gguf/gguf-tokenizer.ts';
import { loadAdapter, saveAdapter } from '../../ml/models/adapter.ts';
import { openWeights, saveWeights } from '../../ml/models/hugging-face.ts';
import { isLanguage } from '../../ml/models/model.ts';
import { saveOnnx } from '../../ml/models/onnx-file.ts';
import { saveTokenizer, tokenIdsOf } from '../../ml/models/tokenizer-files.ts';
import type { ParameterArrays } from '../../ml/tensor/parameters.ts';
import { outputsGraph } from '../../ml/training/training-graph.ts';
import { HelioError } from '../../util/errors.ts';
import { makeFolder, writePiecesAtomic } from '../../util/files.ts';
import {
  isExternalRun,
  openLanguageModel,
  requireOwnModel,
  requireWeights,
  type TrainedLanguageModel,
  withTrainedContext,
} from '../checkpoints/trained-model.ts';
import { isModelFile } from '../folder/model-files.ts';
import { findRun } from '../folder/run-folder.ts';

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
  makeFolder(place);
  for (const name of readdirSync(folder).filter(isModelFile))
    copyFileSync(path.join(folder, name), path.join(place, name));
  return place;
}

function copyExternalAdapter(folder: string, out: string | undefined): string {
  requireWeights(folder);
  const files = ['adapter_config.json', 'adapter_model.safetensors'];
  if (!files.every((name) => existsSync(path.join(folder, name))))
    throw new HelioError(
      'HELIO-1006',
      `${folder} has no adapter: its first island had no PEFT model, or an earlier version of the Python package.`,
      'Export the trained tensors with --format transformers.',
    );
  const place = path.resolve(out ?? path.join(folder, 'adapter'));
  makeFolder(place);
  for (const name of files) copyFileSync(path.join(folder, name), path.join(place, name));
  return place;
}

/** Converts a run's model to another library's format. Returns the output path. */
export function writeModel(
  run: string,
  { format, type, out }: ExportOptions,
  runs: string,
  notify: (notice: string) => void,
): string {
  switch (format) {
    case 'onnx':
      return writeOnnx(findRun(runs, run), out);
    case 'transformers':
      return withOpened(runs, run, (trained) => writeTransformers(trained, out));
    case 'gguf':
      return withOpened(runs, run, (trained) => writeGguf(trained, type, out, notify));
    case 'peft':
      return writePeft(findRun(runs, run), runs, out);
  }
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

function writeOnnx(folder: string, out: string | undefined): string {
  requireWeights(folder);
  requireOwnModel(folder);
  const opened = openWeights(folder);
  try {
    const model = withTrainedContext(folder, opened.model);
    const file = path.resolve(out ?? path.join(folder, 'model.onnx'));
    const names = isLanguage(model) ? ONNX_NAMES : undefined;
    saveOnnx(file, outputsGraph(model, 1, names), path.basename(folder), opened.parameters);
    return file;
  } finally {
    opened.close();
  }
}

/** The conventional input and output names of a language model. */
const ONNX_NAMES = { input: 'input_ids', outputs: 'logits' };

function writeTransformers(trained: TrainedLanguageModel, out: string | undefined): string {
  const folder = path.resolve(out ?? path.join(trained.folder, 'transformers'));
  saveWeights(folder, trained, tokenIdsOf(trained.tokenizer));
  saveTokenizer(folder, trained.model, trained);
  return folder;
}

function writeGguf(
  trained: TrainedLanguageModel,
  type: GgufType,
  out: string | undefined,
  notify: (notice: string) => void,
): string {
  const { folder, model, parameters } = trained;
  const name = path.basename(folder);
  const file = path.resolve(out ?? path.join(folder, `${name}-${type}.gguf`));
  writePiecesAtomic(file, encodeGguf(model, parameters, trained, name, type));
  for (const difference of ggufDifferences(trained)) notify(difference);
  return file;
}

/** Exports a run's LoRA adapters, with a reference to their base model. */
function writePeft(folder: string, runs: string, out: string | undefined): string {
  if (isExternalRun(folder)) return copyExternalAdapter(folder, out);
  const adapter = path.join(folder, 'adapter');
  if (!existsSync(path.join(adapter, 'adapter_config.json'))) {
    throw new HelioError(
      'HELIO-1006',
      `${folder} has no adapters: it did not train with model.lora.`,
      'Export the whole model with --format transformers.',
    );
  }
  const job = storedJobOf(folder);
  const base = placeOfModel(job.model.base!, folder);
  const { model, close } = openLanguageModel(runs, base);
  close();
  const loaded = loadAdapter(adapter, model);
  const target = path.resolve(out ?? adapter);
  saveAdapter(target, loaded.model, loaded.parameters as ParameterArrays, hubNameOf(job.model.base!) ?? base);
  return target;
}
