/** The names that `heliotrope.train`, `serve` and `submit` accept: run-file keys, flags, and other libraries' settings. */
import type { Command } from 'commander';
import {
  CUSTOMARY_SETTINGS,
  FOREIGN_SETTINGS,
  type ForeignSetting,
  REFUSED_SETTINGS,
  UNUSED_PATTERN,
  UNUSED_SETTINGS,
} from '../../src/coordinator/config/training-arguments.ts';

export const PYTHON_KEYWORDS_FILE = 'python/src/heliotrope/program/keywords.json';

/** The functions pass these themselves. */
const RESERVED = ['--exit-on-stdin-close', '--help-all', '--json', '--resume-same', '--settings', '--version'];

function flagsOf(command: Command, [name, ...rest]: readonly string[]): readonly string[] {
  const own = command.options.flatMap(({ long }) =>
    long === undefined || RESERVED.includes(long) ? [] : [long.slice(2).replaceAll('-', '_')],
  );
  const child = command.commands.find((each) => each.name() === name);
  return [...new Set([...own, ...(child === undefined ? [] : flagsOf(child, rest))])].sort();
}

const rulesOf = (settings: readonly ForeignSetting[], unused: readonly string[] = []): object =>
  Object.fromEntries([
    ...settings.map(({ name, key, note, rule = { why: note } }) => [name, { key, ...rule, combined: undefined }]),
    ...unused.map((name) => [name, { unused: 'silent' }]),
  ]);

/** JSON with each key's value on one line below `depth` levels. */
function lines(value: object | string, depth: number, indent = ''): string {
  if (depth === 0 || typeof value === 'string' || Array.isArray(value)) return JSON.stringify(value);
  const members = Object.entries(value).map(
    ([name, each]) => `${indent} ${JSON.stringify(name)}: ${lines(each, depth - 1, `${indent} `)}`,
  );
  return `{\n${members.join(',\n')}\n${indent}}`;
}

export function pythonKeywords(program: Command, runSchema: { readonly properties: object }): string {
  const owners = Object.entries(FOREIGN_SETTINGS).map(([owner, each]) => [
    owner,
    rulesOf(each, UNUSED_SETTINGS[owner]),
  ]);
  const table = {
    keys: Object.keys(runSchema.properties),
    flags: {
      train: flagsOf(program, ['train']),
      serve: flagsOf(program, ['serve']),
      submit: flagsOf(program, ['runs', 'submit']),
    },
    unused: UNUSED_PATTERN,
    rules: { ...Object.fromEntries(owners), other: rulesOf([...CUSTOMARY_SETTINGS, ...REFUSED_SETTINGS]) },
  };
  return `${lines(table, 3)}\n`;
}
