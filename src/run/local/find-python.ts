import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { HelioError } from '../../util/errors.ts';
import { PACKAGE_FOLDER, PIP_INSTALL } from '../../util/package.ts';

/**
 * The Python interpreter for PyTorch islands: HELIOTROPE_PYTHON, else the one that `npm run pytorch` installed, else
 * `python3`.
 *
 * @throws HelioError HELIO-2003 if it lacks the heliotrope package or PyTorch
 */
export function findPython(environment: NodeJS.ProcessEnv): string {
  const own = path.join(PACKAGE_FOLDER, '.heliotrope/python/bin/python');
  const program = environment.HELIOTROPE_PYTHON ?? (existsSync(own) ? own : 'python3');
  // Locate the packages without importing them: importing PyTorch takes seconds.
  const probe = 'import importlib.util as u, sys; sys.exit(not all(u.find_spec(n) for n in ("heliotrope", "torch")))';
  if (spawnSync(program, ['-c', probe], { stdio: 'ignore' }).status === 0) return program;
  throw new HelioError(
    'HELIO-2003',
    `${program} does not have both PyTorch and the heliotrope package.`,
    `In a virtual environment, run \`${PIP_INSTALL}\` (in a clone: \`npm run pytorch\`). HELIOTROPE_PYTHON selects another Python.`,
  );
}
