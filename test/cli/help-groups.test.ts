import { describe, expect, it } from 'vitest';
import { HELP_GROUPS } from '../../src/cli/help-groups.ts';
import { buildProgram } from '../../src/cli/program.ts';

describe('heliotrope --help', () => {
  const program = buildProgram(() => {});
  const sections = program.helpInformation().split('\n\n');

  it('lists every command in exactly one group', () => {
    const grouped = HELP_GROUPS.flatMap(({ commands }) => Object.keys(commands));
    expect(grouped.toSorted()).toEqual([...program.commands.map((command) => command.name()), 'help'].toSorted());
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
