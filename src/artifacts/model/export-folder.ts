/** The folder that receives a whole model. It often holds an earlier one, or is named by mistake. */
import { existsSync, readdirSync, realpathSync, rmSync } from 'node:fs';
import path from 'node:path';
import { BESIDE } from '../../data/tokenizer/special-tokens.ts';
import { ADAPTER_CONFIG, ADAPTER_WEIGHTS } from '../../ml/models/adapter-config.ts';
import { readConfigFile } from '../../ml/models/config-file.ts';
import { isWeightFile } from '../../run-folder/model-files.ts';
import { orUndefined } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { shellWord } from '../../util/platform/shell.ts';

const isSameFolder = (a: string, b: string): boolean =>
  existsSync(a) && existsSync(b) && realpathSync(a) === realpathSync(b);
const jsonIn = (...parts: readonly string[]) => orUndefined(() => readConfigFile(path.join(...parts)));

/** @throws HelioError HELIO-1006 if the model of `source` would overwrite more than an earlier export in `target` */
export function requireReplaceable(source: string, target: string): void {
  if (!existsSync(target) || isSameFolder(source, target)) return;
  const refuse = (what: string): never => {
    throw new HelioError(
      'HELIO-1006',
      `The model was not saved in ${target}, because that would overwrite ${what}.`,
      `Save it elsewhere: \`heliotrope export ${shellWord(source)} --out FOLDER\`.`,
    );
  };
  if (existsSync(path.join(target, 'run.id'))) refuse('the model of another run');
  const base = jsonIn(source, 'adapter', ADAPTER_CONFIG)?.base_model_name_or_path;
  if (typeof base === 'string' && path.isAbsolute(base) && isSameFolder(base, target))
    refuse("the base of the run's adapter");
  const hasOtherConfig =
    [source, target].every((folder) => existsSync(path.join(folder, 'config.json'))) &&
    jsonIn(target, 'config.json')?.model_type === undefined &&
    !readdirSync(target).some(isWeightFile);
  if (hasOtherConfig) refuse("a config.json that is not a model's");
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
