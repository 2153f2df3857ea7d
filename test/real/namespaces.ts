import { spawn, spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';

/** Whether this process may create network namespaces, and has these programs. */
export const canIsolate = (...programs: readonly string[]): boolean =>
  programs.every(existsSync) && spawnSync('sh', ['-c', 'ip -V && nft -v && unshare -n true']).status === 0;

/** Starts a program in a namespace of a `Network`, which ends it. */
export function startIn(namespace: string, command: readonly string[], cwd: string, env: NodeJS.ProcessEnv = {}) {
  const child = spawn('ip', ['netns', 'exec', namespace, ...command], {
    cwd,
    env: { PATH: process.env.PATH, HOME: cwd, ...env },
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (data) => {
      output += data;
    });
  const done = new Promise<{ readonly status: number | null; readonly output: string }>((resolve) =>
    child.once('close', (status) => resolve({ status, output })),
  );
  return { done, output: () => output };
}
