import { execFileSync } from 'node:child_process';
import path from 'node:path';

const SERVER = path.resolve(import.meta.dirname, '../../python/tests/forks/server.py');

/**
 * A stand-in for `python` whose processes are forks of one that has imported PyTorch, which saves each about ten seconds.
 * The server lists what a fork cannot test. It ends with this process, and child processes share it through TEST_PYTHON.
 * The soak starts every process for real.
 */
export function forksOf(python: string): string {
  if (process.platform !== 'linux' || process.env.HELIOTROPE_SOAK === '1') return python;
  process.env.TEST_PYTHON ??= execFileSync(python, ['-I', SERVER, String(process.pid)], { encoding: 'utf8' }).trim();
  return process.env.TEST_PYTHON;
}
