import { existsSync } from 'node:fs';
import path from 'node:path';
import { Option } from 'commander';
import { storedJobOf } from '../../coordinator/config/run-file.ts';
import { isExternalRun, whyPartial } from '../../coordinator/run/checkpoints/trained-model.ts';
import { findModel } from '../../coordinator/run-folder/find-model.ts';
import { checkModel } from '../../coordinator/run-folder/model-checks.ts';
import { modelfilePath } from '../../coordinator/run-folder/modelfile-path.ts';
import { uploadTarget } from '../../data/hub/upload.ts';
import {
  copyExternal,
  type ExportFormat,
  type ExportOptions,
  writeModel,
} from '../../ml/artifacts/model/export-model.ts';
import { pushModel } from '../../ml/artifacts/model/push-model.ts';
import { saveModel } from '../../ml/artifacts/model/save-model.ts';
import { GGUF_TYPES } from '../../ml/gguf/gguf.ts';
import { readConfigFile } from '../../ml/models/config-file.ts';
import { autoClassOf } from '../../ml/models/text-config.ts';
import { orUndefined } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { EXPORT_FORMATS } from '../common/choices.ts';
import { type CommandContext, print, printJson, type Registrar, tell } from '../common/context.ts';
import { hintAtUnknown } from '../common/unknown-command.ts';

interface ExportCommandOptions extends ExportOptions {
  readonly push?: string;
  readonly public?: boolean;
  /** `save_model` in Python: saves to this folder, as an adapter if the format is `peft` and that is possible. */
  readonly saveModel?: string;
}

export function registerExport({ command, finish, context }: Registrar): void {
  const exporting = command(
    'export <run>',
    'export a trained model for transformers, PEFT, ONNX or llama.cpp',
    '  heliotrope export quickstart --format gguf --type q8_0\n  heliotrope export quickstart --format onnx --out model.onnx\n  heliotrope export my-adapter --format peft --out ./adapter\n  heliotrope export quickstart --push OWNER/NAME',
  )
    .addOption(
      new Option('--format <name>', 'format to write')
        .choices(EXPORT_FORMATS satisfies readonly ExportFormat[])
        .default('transformers'),
    )
    .addOption(new Option('--type <name>', 'weight type in a GGUF file').choices(GGUF_TYPES).default('f16'))
    .option('--out <path>', 'file or folder to write; default: next to the model')
    .option('--push <owner/name>', 'also upload the model and its card to this Hugging Face Hub repository')
    .option('--public', 'with --push: make a new repository public; default: private')
    .addOption(new Option('--save-model <folder>').conflicts(['out', 'push']).hideHelp())
    .action(async (run: string, options: ExportCommandOptions) => finish(await exportModel(run, options, context())));
  hintAtUnknown(exporting, 'unknownOption', (flag) =>
    /^--(q|outtype)/.test(flag) ? `Use: --format gguf --type ${GGUF_TYPES.join('|')}` : undefined,
  );
}

export async function exportModel(
  run: string,
  options: ExportCommandOptions,
  context: CommandContext,
): Promise<number> {
  if (options.public === true && options.push === undefined)
    throw new HelioError(
      'HELIO-1006',
      '--public is given without --push.',
      'Add --push OWNER/NAME, or remove --public.',
    );
  const target = options.push === undefined ? undefined : uploadTarget(options.push, context.environment);
  const folder = await findModel(context.runs, run);
  for (const warning of await checkModel(folder)) tell(warning);
  const partial = whyPartial(folder);
  if (partial !== undefined) tell(partial);
  if (options.saveModel !== undefined) {
    saveModel(folder, options.saveModel, options.format !== 'peft', tell);
    if (context.json) printJson({ run, out: path.resolve(options.saveModel) });
    return 0;
  }
  const inPyTorch = options.format === 'transformers' && isExternalRun(folder);
  const out = inPyTorch ? copyExternal(folder, options.out) : writeModel(folder, options, context.runs, tell);
  if (!context.json) {
    const shown = displayPath(out, options.out);
    print(
      `${shown}   ${inPyTorch ? useInPyTorch(out, shown) : (useAsClassifier(folder, shown) ?? USE[options.format](shown))}`,
    );
    if (options.format === 'peft') for (const step of furtherPeftSteps(out)) tell(step);
  }
  const push = { folder, format: options.format, out, isPublic: options.public === true, say: tell };
  const url = target === undefined ? undefined : await pushModel(target, push);
  if (context.json) printJson({ run, format: options.format, out, url });
  else if (url !== undefined) print(url);
  return 0;
}

/** The output path as the user gave it, or else relative to the working directory. */
export const displayPath = (out: string, named: string | undefined): string => named ?? (path.relative('', out) || '.');

/** A one-line usage example for each format. */
const USE: Readonly<Record<ExportFormat, (out: string) => string>> = {
  transformers: (out) =>
    `${autoClassOf(readConfigFile(path.join(out, 'config.json')) ?? {})}.from_pretrained(${JSON.stringify(out)})`,
  onnx: (out) => `onnxruntime.InferenceSession(${JSON.stringify(out)})`,
  gguf: (out) => `llama-cli -m ${out}, or ollama create NAME -f ${modelfilePath(out)}`,
  peft: (out) => `PeftModel.from_pretrained(base, ${JSON.stringify(out)})`,
};

/** PEFT takes the vocabulary and the stop tokens from the base, and ignores those beside the adapter. */
function furtherPeftSteps(out: string): readonly string[] {
  const config = (name: string) => readConfigFile(path.join(out, name)) ?? {};
  const stops = config('generation_config.json').eos_token_id;
  const steps = [
    config('adapter_config.json').trainable_token_indices !== undefined &&
      'If the run added tokens, call base.resize_token_embeddings(len(tokenizer)) before you load the adapter.',
    Array.isArray(stops) &&
      stops.length > 1 &&
      `PEFT uses the base's stop tokens: pass eos_token_id=${JSON.stringify(stops)} to generate(), so that answers end.`,
  ];
  return steps.filter((step) => step !== false);
}

function useAsClassifier(folder: string, shown: string): string | undefined {
  const input = orUndefined(() => storedJobOf(folder).model.classifier?.input);
  return input && `pipeline("${input === 'text' ? 'text' : 'image'}-classification", model=${JSON.stringify(shown)})`;
}

function useInPyTorch(out: string, shown: string): string {
  if (existsSync(path.join(out, 'adapter_config.json'))) return USE.peft(shown);
  const config = readConfigFile(path.join(out, 'config.json'));
  if (config?.pretrained_cfg !== undefined && config.model_type === undefined)
    return `timm.create_model(${JSON.stringify(`local-dir:${shown}`)}, pretrained=True)`;
  return existsSync(path.join(out, 'config.json'))
    ? `AutoModel.from_pretrained(${JSON.stringify(shown)})`
    : `safetensors.torch.load_file(${JSON.stringify(path.join(shown, 'model.safetensors'))})`;
}
