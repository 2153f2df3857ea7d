import { copyFileSync, existsSync, readdirSync } from 'node:fs';
import path from 'node:path';
import { Option } from 'commander';
import { hubNameOf, placeOfModel } from '../../config/hub/model.ts';
import { keptJobOf } from '../../config/run-file.ts';
import { loadAdapter, saveAdapter } from '../../ml/models/adapter.ts';
import { encodeGguf, GGUF_TYPES, type GgufType } from '../../ml/models/gguf.ts';
import { ggufDifferences } from '../../ml/models/gguf-tokenizer.ts';
import { openWeights, saveWeights } from '../../ml/models/hugging-face.ts';
import { isLanguage } from '../../ml/models/model.ts';
import { saveOnnx } from '../../ml/models/onnx-file.ts';
import { saveTokenizer, tokenIdsOf } from '../../ml/models/tokenizer-files.ts';
import type { ParameterArrays } from '../../ml/tensor/parameters.ts';
import { outputsGraph } from '../../ml/training/training-graph.ts';
import {
  asUsed,
  isExternalRun,
  openLanguageModel,
  requireOwnModel,
  requireWeights,
  type TrainedLanguageModel,
  whyPartial,
} from '../../run/checkpoints/trained-model.ts';
import { findModel } from '../../run/folder/find-model.ts';
import { isOfModel } from '../../run/folder/model-files.ts';
import { findRun } from '../../run/folder/run-folder.ts';
import { HelioError } from '../../util/errors.ts';
import { makeFolder, readJson, writePieces } from '../../util/files.ts';
import { EXPORT_FORMATS } from '../common/choices.ts';
import { type CommandContext, print, printJson, type Registrar, tell } from '../common/context.ts';

export type ExportFormat = (typeof EXPORT_FORMATS)[number];

export interface ExportOptions {
  readonly format: ExportFormat;
  readonly type: GgufType;
  readonly out?: string;
}

export function registerExport({ command, finish, context }: Registrar): void {
  command(
    'export <run>',
    'export a trained model for transformers, PEFT, ONNX or llama.cpp',
    '  heliotrope export quickstart --format gguf --type q8_0\n  heliotrope export quickstart --format onnx --out model.onnx\n  heliotrope export my-adapter --format peft --out ./adapter',
  )
    .addOption(new Option('--format <name>', 'format to write').choices(EXPORT_FORMATS).default('transformers'))
    .addOption(new Option('--type <name>', 'weight type in a GGUF file').choices(GGUF_TYPES).default('f16'))
    .option('--out <path>', 'file or folder to write; default: next to the model')
    .action(async (run: string, options: ExportOptions) => finish(await exportModel(run, options, context())));
}

/** Exports a trained model in the format of another library. */
export async function exportModel(run: string, options: ExportOptions, context: CommandContext): Promise<number> {
  const folder = await findModel(context.runs, run);
  const partial = whyPartial(folder);
  if (partial !== undefined) tell(partial);
  const inPyTorch = options.format === 'transformers' && isExternalRun(folder);
  const out = inPyTorch ? copyExternal(folder, options.out) : write(folder, options, context.runs);
  if (context.json) printJson({ run, format: options.format, out });
  else {
    const shown = shownPlace(out, options.out);
    print(`${shown}   ${inPyTorch ? useInPyTorch(out, shown) : USE[options.format](shown)}`);
  }
  return 0;
}

/** The output path as the user gave it, or else relative to the working directory. */
export const shownPlace = (out: string, named: string | undefined): string => named ?? (path.relative('', out) || '.');

/** A one-line usage example for each format. */
const USE: Readonly<Record<ExportFormat, (out: string) => string>> = {
  transformers: (out) => `AutoModelForCausalLM.from_pretrained(${JSON.stringify(out)})`,
  onnx: (out) => `onnxruntime.InferenceSession(${JSON.stringify(out)})`,
  gguf: (out) => `llama-cli -m ${out}`,
  peft: (out) => `PeftModel.from_pretrained(base, ${JSON.stringify(out)})`,
};

/** Copies the files of an external PyTorch model as the run saved them. */
function copyExternal(folder: string, out: string | undefined): string {
  requireWeights(folder);
  const place = path.resolve(out ?? path.join(folder, 'transformers'));
  makeFolder(place);
  for (const name of readdirSync(folder).filter(isOfModel))
    copyFileSync(path.join(folder, name), path.join(place, name));
  return place;
}

/** Copies the adapter that PEFT islands trained. */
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

function useInPyTorch(out: string, shown: string): string {
  if (existsSync(path.join(out, 'adapter_config.json'))) return USE.peft(shown);
  const config = readJson<Readonly<Record<string, unknown>>>(path.join(out, 'config.json'));
  if (config?.pretrained_cfg !== undefined && config.model_type === undefined)
    return `timm.create_model(${JSON.stringify(`local-dir:${shown}`)}, pretrained=True)`;
  return existsSync(path.join(out, 'config.json'))
    ? `AutoModel.from_pretrained(${JSON.stringify(shown)})`
    : `safetensors.torch.load_file(${JSON.stringify(path.join(shown, 'model.safetensors'))})`;
}

/** Returns the output path. */
function write(run: string, { format, type, out }: ExportOptions, runs: string): string {
  switch (format) {
    case 'onnx':
      return writeOnnx(findRun(runs, run), out);
    case 'transformers':
      return withOpened(runs, run, (trained) => writeTransformers(trained, out));
    case 'gguf':
      return withOpened(runs, run, (trained) => writeGguf(trained, type, out));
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
    const model = asUsed(folder, opened.model);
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

function writeGguf(trained: TrainedLanguageModel, type: GgufType, out?: string): string {
  const { folder, model, parameters } = trained;
  const name = path.basename(folder);
  const file = path.resolve(out ?? path.join(folder, `${name}-${type}.gguf`));
  writePieces(file, encodeGguf(model, parameters, trained, name, type));
  for (const difference of ggufDifferences(trained)) tell(difference);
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
  const job = keptJobOf(folder);
  const base = placeOfModel(job.model.base!, folder);
  const { model, close } = openLanguageModel(runs, base);
  close();
  const loaded = loadAdapter(adapter, model);
  const target = path.resolve(out ?? adapter);
  saveAdapter(target, loaded.model, loaded.parameters as ParameterArrays, hubNameOf(job.model.base!) ?? base);
  return target;
}
