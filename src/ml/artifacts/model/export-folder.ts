/** The folder or file that receives a whole model. It often holds an earlier one, or is named by mistake. */
import {
  accessSync,
  closeSync,
  constants,
  existsSync,
  openSync,
  readdirSync,
  readSync,
  realpathSync,
  rmSync,
  statSync,
} from 'node:fs';
import path from 'node:path';
import type { ReadRun } from '../../../coordinator/config/run-file.ts';
import { isWeightFile } from '../../../coordinator/run-folder/model-files.ts';
import { BESIDE } from '../../../data/tokenizer/special-tokens.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { HelioError } from '../../../util/errors.ts';
import { shellWord } from '../../../util/platform/shell.ts';
import { ADAPTER_CONFIG, ADAPTER_WEIGHTS } from '../../models/adapter-config.ts';
import { readConfigFile } from '../../models/config-file.ts';

const isSameFolder = (a: string, b: string): boolean =>
  existsSync(a) && existsSync(b) && realpathSync(a) === realpathSync(b);
const jsonIn = (...parts: readonly string[]) => orUndefined(() => readConfigFile(path.join(...parts)));

/**
 * What a model would overwrite in `target`, other than an earlier export.
 * @param base the folder of its adapter's base
 */
function overwrittenIn(target: string, base: string | undefined, hasConfig: boolean): string | undefined {
  if (existsSync(path.join(target, 'run.id'))) return 'the model of another run';
  if (base !== undefined && isSameFolder(base, target)) return "the base of the run's adapter";
  const hasOtherConfig =
    hasConfig &&
    existsSync(path.join(target, 'config.json')) &&
    jsonIn(target, 'config.json')?.model_type === undefined &&
    !readdirSync(target).some(isWeightFile);
  return hasOtherConfig ? "a config.json that is not a model's" : undefined;
}

/** @throws HelioError HELIO-1006 if the model of `source` would overwrite more than an earlier export in `target` */
export function requireReplaceable(source: string, target: string): void {
  if (!existsSync(target) || isSameFolder(source, target)) return;
  const named = jsonIn(source, 'adapter', ADAPTER_CONFIG)?.base_model_name_or_path;
  const base = typeof named === 'string' && path.isAbsolute(named) ? named : undefined;
  const what = overwrittenIn(target, base, existsSync(path.join(source, 'config.json')));
  if (what === undefined) return;
  throw new HelioError(
    'HELIO-1006',
    `The model was not saved in ${target}, because that would overwrite ${what}.`,
    `Save it elsewhere: \`heliotrope export ${shellWord(source)} --out FOLDER\`.`,
  );
}

/** How files of each format begin, as hexadecimal digits. ONNX has its version, and then a field with a length. */
const FILE_STARTS = { onnx: /^08[01].(?:12|1a|22|32|3a|42)/, gguf: /^47475546/ } as const;

function startOf(file: string): string {
  const [descriptor, bytes] = [openSync(file, 'r'), Buffer.alloc(4)];
  try {
    return bytes.toString('hex', 0, readSync(descriptor, bytes));
  } finally {
    closeSync(descriptor);
  }
}

/** @throws HelioError HELIO-1006 if `file` has content, and neither its name nor that content is of this format */
export function requireReplaceableFile(file: string, format: keyof typeof FILE_STARTS): void {
  const stats = orUndefined(() => statSync(file));
  if (!stats?.isFile() || stats.size === 0 || path.extname(file).toLowerCase() === `.${format}`) return;
  if (FILE_STARTS[format].test(orUndefined(() => startOf(file)) ?? '')) return;
  throw new HelioError(
    'HELIO-1006',
    `The model was not saved in ${file}, because that would overwrite a file that is not in ${format.toUpperCase()} format.`,
    `Name another file, such as --out model.${format}.`,
  );
}

/**
 * Checks before training that a run's model can be saved in `target`.
 * @param runFolder the folder in which the run will train
 * @throws HelioError HELIO-1006
 */
export function requireOutputDir({ job, folder }: ReadRun, runFolder: string, target: string): void {
  if (path.resolve(target) === path.resolve(runFolder) || isSameFolder(runFolder, target)) return;
  const refuse = (why: string): never => {
    throw new HelioError(
      'HELIO-1006',
      `The model cannot be saved in ${target}, because ${why}.`,
      'Pass another folder as output_dir.',
    );
  };
  let existing = path.resolve(target);
  while (!existsSync(existing) && path.dirname(existing) !== existing) existing = path.dirname(existing);
  if (orUndefined(() => statSync(existing).isDirectory()) !== true) refuse(`${existing} is not a folder`);
  if (!orUndefined(() => accessSync(existing, constants.W_OK) ?? true)) refuse(`${existing} is read-only`);
  const { base, lora } = job.model;
  const what = overwrittenIn(target, lora && base && path.resolve(folder, base), true);
  if (what !== undefined) refuse(`that would overwrite ${what}`);
}

/**
 * Removes an earlier adapter, which `transformers` would apply on top of the exported weights.
 * @returns whether there was one
 */
export function removeEarlierAdapter(source: string, target: string): boolean {
  if (isSameFolder(source, target) || !existsSync(path.join(target, ADAPTER_CONFIG))) return false;
  for (const name of [ADAPTER_CONFIG, ADAPTER_WEIGHTS]) rmSync(path.join(target, name), { force: true });
  return true;
}

/** Removes the weights and tokenizer files that are not among the `copied` ones, and that a loader could prefer. */
export function removeEarlierFiles(target: string, copied: readonly string[]): void {
  const isReplaced = (name: string): boolean =>
    isWeightFile(name) ||
    name === ADAPTER_CONFIG ||
    (copied.includes('tokenizer.json') && BESIDE.some((each) => each === name));
  for (const name of readdirSync(target))
    if (isReplaced(name) && !copied.includes(name)) rmSync(path.join(target, name), { force: true });
}
