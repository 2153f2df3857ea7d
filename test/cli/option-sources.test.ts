import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { Command } from 'commander';
import { afterAll, afterEach, expect, it, vi } from 'vitest';
import { completion } from '../../src/cli/commands/completion.ts';
import { buildProgram } from '../../src/cli/program.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-aliases-'));
afterAll(() => rmSync(folder, { recursive: true }));
afterEach(() => {
  vi.unstubAllEnvs();
  vi.restoreAllMocks();
});

const commandsOf = (parent: Command, prefix = ''): (readonly [string, Command])[] =>
  parent.commands.flatMap((command) => [
    [prefix + command.name(), command] as const,
    ...commandsOf(command, `${prefix}${command.name()} `),
  ]);

/** The options that a command's action receives. Required arguments and options get placeholders. */
function parsed(name: string, ...words: string[]): Record<string, unknown> {
  const program = buildProgram(() => {});
  const command = new Map(commandsOf(program)).get(name)!.action(() => {});
  vi.spyOn(process.stderr, 'write').mockReturnValue(true);
  const required = [
    ...command.registeredArguments.filter((each) => each.required).map(() => 'x'),
    ...command.options.filter(({ mandatory }) => mandatory).flatMap(({ long }) => [long!, '1']),
  ];
  program.parse([...name.split(' '), ...required, ...words], { from: 'user' });
  return command.opts();
}

it.each(['serve', 'market serve'])('%s reads --heartbeat-timeout as seconds or as a duration', (command) => {
  const [inSeconds, inMinutes] = ['120', '2m'].map((value) => parsed(command, '--heartbeat-timeout', value));
  expect(inMinutes).toEqual(inSeconds);
  for (const value of ['0', '', 'soon', '2 weeks'])
    expect(() => parsed(command, '--heartbeat-timeout', value)).toThrow(/must be from 1 to \d+ seconds/);
});

it('takes an option from its flag, then from the environment, then from --config', () => {
  const file = path.join(folder, 'serve.yaml');
  writeFileSync(file, 'heartbeat-timeout: 40');
  const timeout = (...words: string[]) => parsed('serve', '--config', file, ...words).heartbeatTimeout;
  expect(timeout()).toBe(40);
  vi.stubEnv('HELIOTROPE_HEARTBEAT_TIMEOUT', '50');
  expect([timeout(), timeout('--heartbeat-timeout', '60')]).toEqual([50, 60]);
});

it('bash completes no hidden command', () => {
  const write = vi.spyOn(process.stdout, 'write').mockReturnValue(true);
  completion(
    'bash',
    buildProgram(() => {}),
  );
  const script = write.mock.calls.map(([text]) => text).join('');
  const completed = (line: string): string[] => {
    const call = `COMP_WORDS=(heliotrope ${line}); COMP_CWORD=${line.split(' ').length}; _heliotrope; echo "\${COMPREPLY[@]}"`;
    return spawnSync('bash', ['-c', script + call], { cwd: folder, encoding: 'utf8' })
      .stdout.trim()
      .split(' ');
  };
  expect([...new Set(completed('ru'))]).toEqual(['runs']);
  expect(completed('token cr')).toEqual(['create']);
  expect(completed('serve --max-')).toEqual(['--max-up', '--max-runs']);
  expect(completed('serve --most')).toEqual(['']);
});
