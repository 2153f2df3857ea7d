import { readFileSync } from 'node:fs';
import type { Command, Option } from 'commander';
import { parse } from 'yaml';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { decodeYaml } from '../../util/formats/yaml-text.ts';
import { booleanOf } from '../../util/formats/yaml-values.ts';

/**
 * Fills in the options that the command line omits: first from the environment (`HELIOTROPE_PORT` for `--port`), then
 * from the YAML file in `--config`, whose keys are option names.
 *
 * @param commandLineOnly the keys of the options that neither may set
 * @throws HelioError HELIO-1006 with the source, the value and the allowed values
 */
export function configure(
  command: Command,
  environment: NodeJS.ProcessEnv,
  commandLineOnly: readonly string[] = [],
): void {
  const options = command.options.filter((option) => !commandLineOnly.includes(option.attributeName()));
  const unset = options.filter((option) =>
    ['default', undefined].includes(command.getOptionValueSource(option.attributeName())),
  );
  const file = command.opts<{ config?: string }>().config ?? environment.HELIOTROPE_CONFIG;
  const settings = file === undefined ? {} : readSettings(file, command.name(), options);
  for (const option of unset) {
    const key = option.name();
    const variable = `HELIOTROPE_${key.replaceAll('-', '_').toUpperCase()}`;
    if (environment[variable]) set(command, option, environment[variable], variable, 'env');
    else if (settings[key] !== undefined) set(command, option, settings[key], `${file}: ${key}`, 'config');
  }
}

/** @throws HelioError unless the file is a YAML mapping */
export function readMapping(file: string): Readonly<Record<string, unknown>> {
  let settings: unknown;
  try {
    settings = parse(decodeYaml(readFileSync(file), { name: file, code: 'HELIO-1006' }));
  } catch (error) {
    if (error instanceof HelioError) throw error;
    if ((error as NodeJS.ErrnoException).syscall !== undefined) throw explainSystemError(error, `read ${file}`);
    throw new HelioError(
      'HELIO-1006',
      `${file} is not YAML: ${String(error)}`,
      'Fix the file and run the command again.',
    );
  }
  if (settings === null || typeof settings !== 'object' || Array.isArray(settings)) {
    const remedy = 'Write one option per line, for example `port: 7420`.';
    throw new HelioError('HELIO-1006', `${file} is not a mapping of options.`, remedy);
  }
  return settings as Readonly<Record<string, unknown>>;
}

function readSettings(file: string, command: string, options: readonly Option[]): Readonly<Record<string, unknown>> {
  const settings = readMapping(file);
  const known = options.map((option) => option.name());
  const unknown = Object.keys(settings).find((key) => !known.includes(key));
  if (unknown === undefined) return settings;
  throw new HelioError(
    'HELIO-1006',
    `${file}: unknown option ${unknown}.`,
    `Options of ${command}: ${known.join(', ')}.`,
  );
}

function set(command: Command, option: Option, given: unknown, place: string, source: 'env' | 'config'): void {
  const values = Array.isArray(given) ? given : [given];
  try {
    let value: unknown;
    for (const each of values) value = parsed(option, each, value);
    command.setOptionValueWithSource(option.attributeName(), value, source);
  } catch (error) {
    const why = error instanceof Error ? error.message : String(error);
    throw new HelioError(
      'HELIO-1006',
      `${place} is ${typeof given === 'number' ? given : JSON.stringify(given)}. ${why}`,
      `This value sets --${option.name()}.`,
    );
  }
}

/** Parses a value as Commander would on the command line. */
function parsed(option: Option, given: unknown, before: unknown): unknown {
  // Commander's `isBoolean` is false for --no-… options.
  if (option.isBoolean() || option.negate) {
    const yes = booleanOf(String(given));
    if (yes === undefined) throw new Error('It must be true or false.');
    return yes !== option.negate;
  }
  if (given === null || typeof given === 'object') throw new Error('It must be a single value.');
  const text = String(given);
  const parse = option.parseArg as ((value: string, before: unknown) => unknown) | undefined;
  return parse === undefined ? text : parse(text, before);
}
