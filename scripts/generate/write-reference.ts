/**
 * Generates the references of the CLI, the run file, its defaults, the site file and the error codes in docs/reference/,
 * and the keywords of the Python functions.
 *
 * Usage: node scripts/generate/write-reference.ts [--check]
 */

import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { Command, Option } from 'commander';
import { HELP_GROUPS } from '../../src/cli/help-groups.ts';
import { ALIASES } from '../../src/util/aliases.ts';
import type { ErrorCode } from '../../src/util/errors.ts';
import { defaultsPage } from './defaults-page.ts';
import { ERROR_REMEDIES } from './error-remedies.ts';
import { code, item, page, sentence, wrap } from './markdown.ts';
import { PYTHON_KEYWORDS_FILE, pythonKeywords } from './python-keywords.ts';
import { runFileDefaults } from './run-file-defaults.ts';
import { schemaPage } from './schema-page.ts';
import { trainingArgumentsPage } from './training-arguments-page.ts';

const ROOT = path.resolve(import.meta.dirname, '../..');

// Some defaults in the help text come from the environment.
for (const name of Object.keys(process.env)) if (name.startsWith('HELIOTROPE_')) delete process.env[name];
const { buildProgram } = await import('../../src/cli/program.ts');

const read = (file: string): string => readFileSync(path.join(ROOT, file), 'utf8');

const flagText = ({ flags }: Option): string => flags.replace(/ <(.*)>/, (_, value) => `=${value.toUpperCase()}`);

function optionText({ description, argChoices, defaultValue, defaultValueDescription, negate }: Option): string {
  const isPlain = ['string', 'number'].includes(typeof defaultValue) && !negate;
  const fallback = defaultValueDescription ?? (isPlain ? code(defaultValue) : undefined);
  const hasChoices = argChoices?.some((choice) => !description.includes(choice));
  return `${description}${hasChoices ? ` (${argChoices!.join(', ')})` : ''}${fallback ? ` (default ${fallback})` : ''}`;
}

const withSubcommands = (command: Command, name: string): (readonly [Command, string])[] => [
  [command, name],
  ...command
    .createHelp()
    .visibleCommands(command)
    .filter((sub) => sub.name() !== 'help')
    .flatMap((sub) => withSubcommands(sub, `${name} ${sub.name()}`)),
];

function cliPage(): string {
  const program = buildProgram(() => {});
  /** The section that first lists each option. Later commands link to it. */
  const firstListed = new Map<string, string>();

  function optionList(command: Command, name: string, section: string): string[] {
    const lines: string[] = [];
    const shared = new Map<string, string[]>();
    for (const option of command
      .createHelp()
      .visibleOptions(command)
      .filter(({ long }) => long !== '--json' && long !== '--help')) {
      const line = `${code(flagText(option))}: ${optionText(option)}`;
      const earlier = firstListed.get(line);
      if (earlier !== undefined && option.long === '--market') continue;
      if (earlier === undefined) {
        firstListed.set(line, `[${name}](#${section})`);
        lines.push(item(line));
      } else shared.set(earlier, [...(shared.get(earlier) ?? []), code(option.long)]);
    }
    return [...lines, ...[...shared].map(([link, flags]) => item(`${flags.join(', ')}: see ${link}`))];
  }

  function usage(command: Command, name: string): string {
    const names = command.registeredArguments.map((each) => (each.required ? `<${each.name()}>` : `[${each.name()}]`));
    return wrap(`${code([name, ...names].join(' '))}: ${command.description()}`);
  }

  const sections = HELP_GROUPS.flatMap(({ commands }) => Object.keys(commands)).flatMap((name) => {
    const command = program.commands.find((each) => each.name() === name);
    if (command === undefined) return [];
    const entries = withSubcommands(command, name);
    return [
      `## ${name}`,
      ...entries.map(([each, fullName]) => [usage(each, fullName), ...optionList(each, fullName, name)].join('\n')),
    ];
  });
  return page('Command line', 'src/cli/commands/', [
    wrap(
      'Run `heliotrope COMMAND --help` for examples. `--json` prints the result as one JSON object. `--runs FOLDER` sets the folder that stores runs (default: `HELIOTROPE_RUNS`, or `runs`). Commands that contact a market accept `--market`.',
    ),
    ...sections,
  ]);
}

function errorsPage(): string {
  const codes = [...read('src/util/errors.ts').matchAll(/^ {2}'(HELIO-\d+)': (\d), \/\/ (.*)$/gm)];
  return page('Errors', 'src/util/errors.ts', [
    wrap(
      'With `--json`, an error is one object on stdout: `{kind: "error", code, what, remedy}`. Exit statuses (in parentheses): 1 failed, 2 usage, 3 unreachable, 4 refused, 5 timed out, 130 interrupted. HELIO-0000 is an unexpected error; please report it.',
    ),
    codes
      .map(([, name, status, meaning]) =>
        item(`${name} (${status}): ${sentence(meaning!)} ${ERROR_REMEDIES[name as ErrorCode]}`),
      )
      .join('\n'),
  ]);
}

function renamedPage(): string {
  const table = (heading: string, rows: readonly (readonly [string, string, string])[]): string =>
    [`| Old name | Standard name | ${heading} |`, '| --- | --- | --- |']
      .concat(rows.map(([old, standard, place]) => `| \`${old}\` | \`${standard}\` | ${place} |`))
      .join('\n');
  return page('Renamed keys', 'src/util/aliases.ts', [
    wrap(
      'The old names keep working. Giving both names of one setting is an error. Stored runs, the wire protocol and the result of `loadRunFile` use the old names.',
    ),
    table(
      'File',
      ALIASES.map(({ old, standard, scope }) => [old, standard, scope]),
    ),
  ]);
}

const PAGES = {
  'cli.md': cliPage(),
  'run-file.md': schemaPage(
    'Run file',
    'run',
    'A run file is YAML that describes one training run. If you know the settings of transformers, TRL or PEFT, see the [mapping to these keys](training-arguments.md). Some defaults [depend on the data and the kind of run](defaults.md).',
    runFileDefaults(),
  ),
  'defaults.md': defaultsPage(),
  'training-arguments.md': trainingArgumentsPage(),
  'site-file.md': schemaPage(
    'Site file',
    'site',
    'A site file is YAML that describes a home and its energy policy. The [provider guide](../guides/provider.md#without-a-browser) shows a minimal one.',
  ),
  'renamed.md': renamedPage(),
  'errors.md': errorsPage(),
};

const FILES = [
  ...Object.entries(PAGES).map(([name, text]) => [`docs/reference/${name}`, text] as const),
  [
    PYTHON_KEYWORDS_FILE,
    pythonKeywords(
      buildProgram(() => {}),
      JSON.parse(read('schema/run.schema.json')),
    ),
  ] as const,
];

for (const [name, text] of FILES) {
  const file = path.join(ROOT, name);
  if (!process.argv.includes('--check')) writeFileSync(file, text);
  else if (!existsSync(file) || readFileSync(file, 'utf8') !== text) {
    console.error(`${name} is out of date. Run \`npm run generate\`.`);
    process.exitCode = 1;
  }
}
