import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { HelioError } from '../../util/errors.ts';
import { PACKAGE_FOLDER, PIP_INSTALL } from '../../util/package.ts';

/**
 * The Python of this machine that can be an island: HELIOTROPE_PYTHON, or what `npm run pytorch` has installed, or `python3`.
 *
 * @throws HelioError HELIO-2003 when none has the package and PyTorch
 */
export function findPython(environment: NodeJS.ProcessEnv): string {
  const own = path.join(PACKAGE_FOLDER, '.heliotrope/python/bin/python');
  const program = environment.HELIOTROPE_PYTHON ?? (existsSync(own) ? own : 'python3');
  // Both are only looked for: to load PyTorch takes seconds.
  const look = 'import importlib.util as u, sys; sys.exit(not all(u.find_spec(n) for n in ("heliotrope", "torch")))';
  if (spawnSync(program, ['-c', look], { stdio: 'ignore' }).status === 0) return program;
  throw new HelioError(
    'HELIO-2003',
    `${program} has no PyTorch islands.`,
    `In a virtual environment, run \`${PIP_INSTALL}\` (in a clone: \`npm run pytorch\`). HELIOTROPE_PYTHON selects another Python.`,
  );
}
