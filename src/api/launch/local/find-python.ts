import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { findManaged, markInUse, pythonEnvironment, pythonIn } from '../../../ml/accelerator/install/environment.ts';
import { HelioError } from '../../../util/errors.ts';
import { PACKAGE_FOLDER, PIP_INSTALL } from '../../../util/package.ts';

/** Locates the packages without importing them: importing PyTorch takes seconds. */
const PROBE = 'import importlib.util as u, sys; sys.exit(not all(map(u.find_spec, ("torch", "numpy", "safetensors"))))';

/**
 * The Python interpreter for Python islands: HELIOTROPE_PYTHON, else the one that `npm run pytorch` installed, else the
 * managed install, else the system's. Start it with `pythonEnvironment`, which provides the heliotrope package.
 *
 * @throws HelioError HELIO-2003 if it lacks PyTorch or a dependency of the heliotrope package
 */
export function findPython(environment: NodeJS.ProcessEnv): string {
  const own = pythonIn(path.join(PACKAGE_FOLDER, '.heliotrope', 'python'));
  const managed = findManaged(environment);
  const system = process.platform === 'win32' ? 'python' : 'python3';
  const program = environment.HELIOTROPE_PYTHON || (existsSync(own) ? own : (managed?.python ?? system));
  const options = {
    stdio: 'ignore',
    env: pythonEnvironment({ ...process.env, ...environment }),
    windowsHide: true,
  } as const;
  if (spawnSync(program, ['-c', PROBE], options).status !== 0)
    throw new HelioError(
      'HELIO-2003',
      `${program} does not have both PyTorch and the heliotrope package.`,
      `Run \`heliotrope pytorch install\`, or \`${PIP_INSTALL}\` in a virtual environment (in a clone: \`npm run pytorch\`). HELIOTROPE_PYTHON selects another Python.`,
    );
  if (program === managed?.python) markInUse(managed);
  return program;
}
