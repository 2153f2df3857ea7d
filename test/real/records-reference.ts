import { execFileSync, spawnSync } from 'node:child_process';
import path from 'node:path';
import { PYTHON } from '../pytorch/python.ts';

export const hasPackage = (name: string): boolean =>
  PYTHON !== undefined &&
  spawnSync(PYTHON, ['-c', `import importlib.util as u, sys; sys.exit(not u.find_spec("${name}"))`]).status === 0;

/** Calls a function of records_reference.py. */
export function reference<T>(name: string, request: unknown): T {
  const options = { input: JSON.stringify(request), encoding: 'utf8', maxBuffer: 2 ** 27 } as const;
  return JSON.parse(execFileSync(PYTHON!, [path.join(import.meta.dirname, 'records_reference.py'), name], options));
}
