import { spawnSync } from 'node:child_process';
import path from 'node:path';
import { expect, it } from 'vitest';

const PROGRAM = path.join(import.meta.dirname, 'terminate-thread.ts');

it.each([
  { work: 'run', ending: 'end', status: 0 },
  { work: 'compile', ending: 'end', status: 0 },
  { work: 'run', ending: 'exit', status: 7 },
])('does not abort the process on $ending while a thread is in $work of ONNX Runtime', ({ work, ending, status }) => {
  const result = spawnSync(process.execPath, [PROGRAM, work, ending], { encoding: 'utf8', timeout: 500_000 });
  expect({ status: result.status, signal: result.signal }, result.stderr).toEqual({ status, signal: null });
  expect(result.stdout).toBe(ending === 'end' ? 'The busy thread ended: exit code 1.\n' : '');
});
