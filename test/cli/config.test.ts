import { mkdtempSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { Command } from 'commander';
import { describe, expect, it } from 'vitest';
import { configure } from '../../src/cli/common/config.ts';

/** Returns the options of `serve` after combining the command line, a config file and the environment. */
function optionsOf(
  argv: readonly string[],
  yaml: string,
  environment: NodeJS.ProcessEnv = {},
): Record<string, unknown> {
  const file = path.join(mkdtempSync(path.join(tmpdir(), 'heliotrope-config-')), 'serve.yaml');
  writeFileSync(file, yaml);
  const collect = (value: string, before: readonly string[] | undefined) => [...(before ?? []), value];
  const command = new Command('serve')
    .option('--config <file>', '')
    .option('--port <n>', '', Number, 7420)
    .option('--announce <address>', '', collect)
    .option('--continue', '')
    .option('--no-lan', '')
    .parse(['--config', file, ...argv], { from: 'user' });
  configure(command, environment);
  return command.opts();
}

describe('service options', () => {
  it('have the precedence: command line, environment, config file, default', () => {
    expect(optionsOf([], '{}').port).toBe(7420);
    expect(optionsOf([], 'port: 1').port).toBe(1);
    expect(optionsOf([], 'port: 1', { HELIOTROPE_PORT: '2' }).port).toBe(2);
    expect(optionsOf(['--port', '3'], 'port: 1', { HELIOTROPE_PORT: '2' }).port).toBe(3);
  });

  it('accept true and false for flags, including --no-* flags', () => {
    expect(optionsOf([], '{}')).toMatchObject({ lan: true });
    expect(optionsOf([], 'no-lan: true\ncontinue: true')).toMatchObject({ lan: false, continue: true });
    expect(optionsOf([], 'no-lan: false\ncontinue: false')).toMatchObject({ lan: true, continue: false });
    expect(optionsOf([], '{}', { HELIOTROPE_NO_LAN: '1' }).lan).toBe(false);
    expect(() => optionsOf([], 'continue: perhaps')).toThrow(/continue is "perhaps".*true or false/);
  });

  it('accept lists for repeatable options', () => {
    expect(optionsOf([], 'announce: [a, b]').announce).toEqual(['a', 'b']);
    expect(optionsOf(['--announce', 'c'], 'announce: [a, b]').announce).toEqual(['c']);
  });
});
