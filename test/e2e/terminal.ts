/** Runs the real CLI in a pseudo-terminal, which util-linux's `script` provides. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { stripVTControlCharacters } from 'node:util';
import { expect } from 'vitest';
import { MAIN } from './command.ts';
import { running } from './processes.ts';

export const [CTRL_C, CTRL_D] = ['\u0003', '\u0004'];

export interface Terminal {
  /** Everything that was written, including lines that were erased later. */
  screen(): string;
  /** Waits for a match in the output that follows the previous match. */
  shows(pattern: RegExp): Promise<RegExpExecArray>;
  type(keys: string): void;
  /** Hangs up, like a closed window or a lost SSH connection. */
  close(): void;
  readonly status: Promise<number | null>;
}

export function inTerminal(args: readonly string[], cwd: string, env: NodeJS.ProcessEnv = {}): Terminal {
  const words = [process.execPath, '--disable-warning=ExperimentalWarning', MAIN, ...args];
  const line = `stty cols 100 rows 40; exec ${words.map((word) => `'${word.replaceAll("'", "'\\''")}'`).join(' ')}`;
  const own = { TERM: 'xterm', SHELL: '/bin/sh', CI: '', NO_COLOR: '', npm_lifecycle_event: '' };
  const child = spawn('script', ['--quiet', '--flush', '--return', '--command', line, '/dev/null'], {
    cwd,
    env: { ...process.env, ...own, HELIOTROPE_HOME: path.join(cwd, 'home'), ...env },
  });
  running.add(child);
  let [output, matched, hasEnded] = ['', 0, false];
  child.stdout.setEncoding('utf8').on('data', (text) => {
    output += text;
  });
  const screen = (): string => stripVTControlCharacters(output).replaceAll('\r', '');
  const status = once(child, 'close').then(([code]) => {
    hasEnded = true;
    running.delete(child);
    return code as number | null;
  });
  return {
    screen,
    status,
    type: (keys) => void child.stdin.write(keys),
    close: () => void child.kill('SIGKILL'),
    async shows(pattern) {
      await expect.poll(() => hasEnded || pattern.test(screen().slice(matched))).toBe(true);
      const match = pattern.exec(screen().slice(matched));
      if (match === null) throw new Error(`The command ended without ${pattern}:\n${screen()}`);
      matched += match.index + match[0].length;
      return match;
    },
  };
}
