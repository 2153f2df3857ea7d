/** Lets a command take the flags and YAML files of transformers and TRL, in the syntax of `HfArgumentParser`. */
import type { Command } from 'commander';
import { parseValue } from '../../coordinator/config/overrides.ts';
import { orUndefined } from '../../util/attempt.ts';
import { readMapping } from './config.ts';
import { tell } from './context.ts';
import { foreignSetting, type GivenSetting, LIST_KEYS, translate } from './foreign-settings.ts';

export const ASSIGNMENT = /^([\w-]+(?:\.[^.=]+)*)=(.*)$/s;
const YAML_FILE = /\.ya?ml$/i;
const PYTHON_VALUES = new Map<string, unknown>(Object.entries({ True: true, False: false, None: null }));
/** The keys whose values stay text although they look like numbers. */
const TEXT_KEYS = ['name', 'model.base', 'data.paths'];

/** Adds no options, so that help, completion and spelling suggestions keep to the command's own. */
export function withForeignFlags(command: Command): Command {
  const parseOptions = command.parseOptions.bind(command);
  let given: readonly GivenSetting[] = [];
  command.parseOptions = (words) => {
    const { own, foreign } = sortWords(command, words);
    given = foreign;
    return parseOptions(own);
  };
  return command.hook('preAction', () => apply(command, [...takeFile(command), ...given]));
}

function sortWords(command: Command, words: readonly string[]): { own: string[]; foreign: GivenSetting[] } {
  const sorted = { own: [] as string[], foreign: [] as GivenSetting[] };
  const rest = [...words];
  const isValue = (word: string | undefined): boolean =>
    word !== undefined && !/^-\D/.test(word) && !YAML_FILE.test(word) && !ASSIGNMENT.test(word);
  while (rest.length > 0 && rest[0] !== '--') {
    const word = rest.shift()!;
    const [, flag = '', inline] = /^(--[\w-]+)(?:=(.*))?$/s.exec(word) ?? [];
    const hyphenated = flag.replaceAll('_', '-');
    const option = command.options.find(({ long, short }) => long === hyphenated || short === hyphenated);
    const name = flag.slice(2).replaceAll('-', '_');
    const setting = foreignSetting(name);
    if (option !== undefined)
      sorted.own.push(
        word.replace(flag, hyphenated),
        ...rest.splice(0, option.required && inline === undefined ? 1 : 0),
      );
    else if (name.startsWith('no_') && inline === undefined && foreignSetting(name.slice(3)))
      sorted.foreign.push({ name: name.slice(3), flag, value: false });
    // Only other libraries' flags have underscores, so an unknown one is listed with their other problems.
    else if (setting === undefined && !flag.includes('_')) sorted.own.push(word);
    else {
      const texts = inline === undefined ? rest.splice(0, isValue(rest[0]) ? 1 : 0) : [inline];
      const key = setting?.key ?? '';
      while ([...LIST_KEYS, 'reportTo'].includes(key) && isValue(rest[0])) texts.push(rest.shift()!);
      const values = texts.map((text) =>
        TEXT_KEYS.includes(key) ? text : PYTHON_VALUES.has(text) ? PYTHON_VALUES.get(text) : parseValue(text, flag),
      );
      sorted.foreign.push({ name, flag, value: values.length > 1 ? values : values.length === 0 ? true : values[0] });
    }
  }
  sorted.own.push(...rest);
  return sorted;
}

/** The keys of a YAML file. None if it cannot be read, which its next reader reports. */
const keysIn = (file: unknown): readonly string[] =>
  typeof file === 'string' && YAML_FILE.test(file) ? Object.keys(orUndefined(() => readMapping(file)) ?? {}) : [];

const isRunFile = (keys: readonly string[]): boolean => keys.includes('data') || keys.includes('model');

/** Reads TRL's YAML file from `--config` or from the place of the run file, and removes it from the arguments. */
function takeFile(command: Command): readonly GivenSetting[] {
  const { config } = command.opts<{ config?: string }>();
  const [first, others] = command.processedArgs as [string | undefined, string[]];
  const [keys, configKeys] = [keysIn(first), keysIn(config)];
  // The --config of `serve` also takes the command's own options.
  const hasOptions = command.name() === 'serve' && !configKeys.some((key) => foreignSetting(key));
  const files: string[] = [];
  if (!isRunFile(keys) && keys.some((key) => ['model_name_or_path', 'dataset_name'].includes(key))) {
    files.push(first!);
    command.processedArgs = [undefined, others];
  }
  if (config !== undefined && !hasOptions) {
    command.setOptionValue('config', undefined);
    if (isRunFile(configKeys)) command.processedArgs = [config, [first ?? [], others].flat()];
    else files.push(config);
  }
  return files.flatMap((file) =>
    Object.entries(readMapping(file)).map(([key, value]) => ({
      name: key.replaceAll('-', '_'),
      flag: `${file}: ${key}`,
      value,
      isDefault: true,
    })),
  );
}

function apply(command: Command, given: readonly GivenSetting[]): void {
  if (given.length === 0) return;
  const words = command.processedArgs.flat().filter((word): word is string => word !== undefined);
  const { options, overrides, notices } = translate(given, {
    command: command.name(),
    options: command.opts(),
    assigned: [...(command.opts().set ?? []), ...words].flatMap((word) => ASSIGNMENT.exec(word)?.[1] ?? []),
    written: words.flatMap(keysIn),
  });
  for (const [name, value] of Object.entries({ ...options, ...(overrides.length > 0 && { translated: overrides }) }))
    command.setOptionValueWithSource(name, value, 'cli');
  for (const notice of notices) tell(notice);
}
