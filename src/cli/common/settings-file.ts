/** The hidden option `--settings`, with which the Python package passes the run-file keys of its caller. */
import { readFileSync } from 'node:fs';
import { Option } from 'commander';
import { isMapping } from '../../coordinator/config/defaults/table-defaults.ts';
import type { Override } from '../../coordinator/config/overrides.ts';
import { orUndefined } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';

export const settingsOption = (): Option =>
  new Option('--settings <file>', 'JSON list of objects whose keys replace those of the run file, in order').hideHelp();

/** `model` and `data` are set if they name a model or files. They then mean the same as `--model` and `--data`. */
export interface Settings {
  readonly model?: string;
  readonly data?: readonly string[];
  readonly assignments: readonly Override[];
}

/** The keys that the shorthands `model: NAME` and `data: PATH` stand for. */
export const LONG_FORMS: Readonly<Record<string, readonly string[]>> = {
  model: ['model.base'],
  data: ['data.paths', 'data.images', 'data.table'],
};

/** @throws HelioError HELIO-1006 */
export function readSettings(file: string): Settings {
  const layers: unknown = orUndefined(() => JSON.parse(readFileSync(file, 'utf8')));
  if (!Array.isArray(layers) || !layers.every(isMapping))
    throw new HelioError('HELIO-1006', `${file} is not a JSON list of objects.`, 'Give the keys in a run file.');
  let named: Pick<Settings, 'model' | 'data'> = {};
  const assignments: Override[] = [];
  for (const [key, value] of layers.flatMap((layer) => Object.entries(layer))) {
    const texts = [value].flat();
    const isModel = key === 'model' && typeof value === 'string';
    const isData = key === 'data' && texts.length > 0 && texts.every((each) => typeof each === 'string');
    const earlier = assignments.findLast((each) => (isModel || isData) && LONG_FORMS[key]!.includes(each.key));
    if (!isModel && !isData) assignments.push(...leavesOf(key, value));
    else if (earlier !== undefined) assignments.push({ ...earlier, value });
    else named = { ...named, [key]: isModel ? value : texts };
  }
  return { ...named, assignments };
}

/** A section is set key by key, so that it keeps the run file's other keys. One whose keys are data is set whole. */
function leavesOf(key: string, value: unknown): readonly Override[] {
  const entries = isMapping(value) ? Object.entries(value) : [];
  if (entries.length === 0 || entries.some(([name]) => !/^[A-Za-z][\w-]*$/.test(name)))
    return [{ flag: key, key, value }];
  return entries.flatMap(([name, each]) => leavesOf(`${key}.${name}`, each));
}
