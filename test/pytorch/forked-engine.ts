import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll } from 'vitest';
import type { PyTorchChoice } from '../../src/ml/pytorch/engine-choice.ts';
import { PYTHON } from './python.ts';

const SERVER = path.join(import.meta.dirname, 'fork_server.py');

/**
 * An engine of one rank for the tests of the calling suite. Each use is a new process, which skips the ten seconds of
 * imports. Tests of starting, signals and child processes use `PYTHON` itself.
 */
export function forkedEngine(): PyTorchChoice {
  const folder = path.join(tmpdir(), `heliotrope-fork-${process.pid}`);
  const [socket, python] = [path.join(folder, 'socket'), path.join(folder, 'python')];
  let server: ChildProcess | undefined;
  beforeAll(async () => {
    rmSync(folder, { recursive: true, force: true });
    mkdirSync(folder, { mode: 0o700 });
    writeFileSync(python, `#!/bin/sh\nexec '${PYTHON}' -S '${SERVER}' connect '${socket}' "$@"\n`, { mode: 0o755 });
    const PYTHONPATH = path.resolve(import.meta.dirname, '../../python/src');
    server = spawn(PYTHON!, [SERVER, 'serve', socket], {
      env: { ...process.env, PYTHONPATH, OMP_WAIT_POLICY: 'PASSIVE' },
      stdio: ['pipe', 'pipe', 'inherit'],
    });
    await Promise.race([once(server.stdout!, 'data'), once(server, 'exit')]);
    if (server.exitCode !== null) throw new Error(`${SERVER} exited with ${server.exitCode}`);
  });
  afterAll(() => {
    server?.stdin?.end();
    rmSync(folder, { recursive: true, force: true });
  });
  return { kind: 'pytorch', python, device: 'cpu' };
}
