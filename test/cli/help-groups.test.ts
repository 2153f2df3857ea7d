import { spawnSync } from 'node:child_process';
import { closeSync, openSync } from 'node:fs';
import path from 'node:path';
import type { Command } from 'commander';
import { describe, expect, it } from 'vitest';
import { HELP_GROUPS } from '../../src/cli/help-groups.ts';
import { OPTION_SECTIONS } from '../../src/cli/help-options.ts';
import { buildProgram } from '../../src/cli/program.ts';

describe('heliotrope --help', () => {
  const program = buildProgram(() => {});
  const sections = program.helpInformation().split('\n\n');

  it('lists every command in exactly one group', () => {
    const grouped = HELP_GROUPS.flatMap(({ commands }) => Object.keys(commands));
    const names = program.commands
      .map((command) => command.name())
      .filter((name) => name !== 'run' && name !== 'rules');
    expect(grouped.toSorted()).toEqual([...names, 'help'].toSorted());
  });

  it.each(HELP_GROUPS)(
    'shows "$heading" with an example that its command accepts',
    ({ heading, example, commands }) => {
      const section = sections.find((text) => text.startsWith(heading))!;
      expect([...section.matchAll(/^ {2}([a-z]+) /gm)].map(([, name]) => name)).toEqual(Object.keys(commands));
      expect(section).toContain(`$ ${example}`);
      const [, name, ...words] = example.split(' ');
      expect(Object.keys(commands)).toContain(name);
      const command = program.commands.find((each) => each.name() === name)!;
      const target = command.commands.find((each) => each.name() === words[0]) ?? command;
      const flags = words.filter((word) => word.startsWith('--'));
      expect(target.options.map(({ long }) => long)).toEqual(expect.arrayContaining(flags));
    },
  );

  it('keeps the arguments in the list of subcommands', () => {
    expect(program.commands.find((command) => command.name() === 'site')!.helpInformation()).toContain(
      'review [options] <link>',
    );
  });
});

describe('heliotrope COMMAND --help', () => {
  const MAX_OPTIONS_IN_ONE_LIST = 12;
  const commandsOf = (parent: Command, prefix = ''): { name: string; command: Command }[] =>
    parent.commands.flatMap((command) => [
      { name: prefix + command.name(), command },
      ...commandsOf(command, `${prefix}${command.name()} `),
    ]);
  const commands = commandsOf(buildProgram(() => {}));
  const flagsOf = (command: Command): string[] =>
    command.options.filter(({ hidden, long }) => !hidden && long !== '--json').map((option) => option.name());

  it('of train fits a screen of 80 × 24, and --help-all has the rest', () => {
    const helpOf = (...words: string[]): string => {
      const program = buildProgram(() => {});
      const written: string[] = [];
      const output = { writeOut: (text: string) => written.push(text), getOutHelpWidth: () => 80 };
      program.commands.find((command) => command.name() === 'train')!.configureOutput(output);
      expect(() => program.parse(words, { from: 'user' })).toThrow(expect.objectContaining({ exitCode: 0 }));
      return written.join('');
    };
    const lines = helpOf('train', '--help').trimEnd().split('\n');
    expect(lines.length).toBeLessThanOrEqual(24);
    expect(lines.filter(({ length }) => length > 80)).toEqual([]);
    expect(helpOf('help', 'train')).toContain('--help-all');
    expect(helpOf('train', '--help-all')).toMatch(/--max-carbon.*A run file needs only/s);
  });

  it('has sections for every command with many options', () => {
    const long = commands.filter(({ command }) => flagsOf(command).length > MAX_OPTIONS_IN_ONE_LIST);
    expect(Object.keys(OPTION_SECTIONS)).toEqual(expect.arrayContaining(long.map(({ name }) => name)));
  });

  it.each(Object.entries(OPTION_SECTIONS))(
    '%s shows each option in its section, everyday ones first',
    (name, sections) => {
      const { command } = commands.find((each) => each.name === name)!;
      const shown = command
        .helpInformation()
        .split('\n\n')
        .filter((text) => /^ {2}--/m.test(text) && !text.startsWith('Global'))
        .map((text) => [
          text.split('\n')[0],
          [...text.matchAll(/^ {2}--(?!json\b)(\S+)/gm)].map(([, flag]) => flag).join(' '),
        ]);
      expect(shown).toEqual(Object.entries(sections));
      expect(shown[0]![0]).toBe('Options:');
    },
  );
});

it.runIf(process.platform === 'linux')('a command fails if its output cannot be written', () => {
  const [main, full] = [path.resolve(import.meta.dirname, '../../src/cli/main.ts'), openSync('/dev/full', 'w')];
  const { stderr, status } = spawnSync(process.execPath, [main, 'path', 'docs'], { stdio: ['ignore', full, 'pipe'] });
  closeSync(full);
  expect([status, String(stderr)]).toEqual([1, expect.stringMatching(/^error HELIO-3002 No space.*\n.*\n$/)]);
});

describe('start-up', () => {
  /** The files of `src/` that a command line loads. */
  function loadedBy(...args: string[]): string[] {
    const hook = `import { registerHooks } from 'node:module';
      registerHooks({ load: (url, context, next) => (console.error(url), next(url, context)) });`;
    const main = path.resolve(import.meta.dirname, '../../src/cli/main.ts');
    const { stderr, status } = spawnSync(process.execPath, ['--import', `data:text/javascript,${hook}`, main, ...args]);
    expect(status).toBe(0);
    return [...String(stderr).matchAll(/^file:.*\/src\/(\S+\.ts)$/gm)].map(([, file]) => file!);
  }

  it.each(['--help', '--version'])('%s loads no command and no engine', (flag) => {
    const loaded = loadedBy(flag);
    expect(loaded).toContain('cli/load-program.ts');
    expect(loaded.filter((file) => /^cli\/commands\/|node-runtime/.test(file))).toEqual([]);
  });

  it.each([[['--runs', 'train', 'path', 'docs']], [['help', 'path']]])(
    '%j loads only the command that it names',
    (args) => {
      expect(loadedBy(...args).filter((file) => file.startsWith('cli/commands/'))).toEqual(['cli/commands/path.ts']);
    },
  );
});
