/**
 * The managed PyTorch install on disk. In `pytorch/` of the state folder:
 *
 *     installed.json   names the current environment; written last, so an interrupted install is never used
 *     env-XXXXXX/      a virtual environment; `users/` in it has a lock for each process that trains with it
 *     uv-VERSION/      uv
 *     python/          a Python that uv downloaded, if the system has no suitable one
 *     cache/           the finished downloads of an unfinished install
 *     install.lock     held while a process changes this folder
 */

import { existsSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { orUndefined } from '../../../util/attempt.ts';
import { isLocked, lockFile } from '../../../util/file-lock.ts';
import { makeFolder } from '../../../util/files.ts';
import { readRebuildable } from '../../../util/json-file.ts';
import { PACKAGE_FOLDER } from '../../../util/package.ts';
import { stateFolder } from '../../../util/state-folder.ts';
import { type Build, MIN_PYTHON } from './builds.ts';

const installedSchema = z.object({
  folder: z.string().regex(/^env-\w+$/),
  build: z.object({ id: z.string(), label: z.string(), device: z.string(), version: z.string() }),
  packages: z.array(z.string()).readonly(),
  /** The optional packages that were installed. Earlier versions ignore this key. */
  kernels: z.array(z.string()).readonly().optional(),
});
export type Installed = z.infer<typeof installedSchema>;

/** A Python interpreter that should have PyTorch: the user's own (`HELIOTROPE_PYTHON`), or the managed one. */
export type Pytorch =
  { readonly source: 'own'; readonly python: string; readonly installed?: undefined } | ManagedPytorch;

export interface ManagedPytorch {
  readonly source: 'managed';
  readonly python: string;
  readonly installed: Installed;
}

export const pytorchFolder = (environment: NodeJS.ProcessEnv): string =>
  path.resolve(stateFolder(environment), 'pytorch');

export const recordFile = (environment: NodeJS.ProcessEnv): string =>
  path.join(pytorchFolder(environment), 'installed.json');

export const pythonIn = (virtualEnvironment: string): string =>
  path.join(virtualEnvironment, ...(process.platform === 'win32' ? ['Scripts', 'python.exe'] : ['bin', 'python']));

/** The recorded install, even if its files are damaged. */
export function recordedPytorch(environment: NodeJS.ProcessEnv): ManagedPytorch | undefined {
  const installed = readRebuildable(recordFile(environment), installedSchema);
  if (installed === undefined) return undefined;
  return { source: 'managed', python: pythonIn(path.join(pytorchFolder(environment), installed.folder)), installed };
}

/** Whether an earlier version created the environment with a Python that cannot run `python/src`. */
function hasOldPython({ python }: ManagedPytorch): boolean {
  const settings = orUndefined(() => readFileSync(path.join(python, '..', '..', 'pyvenv.cfg'), 'utf8'));
  return Number(/^version(?:_info)? *= *3\.(\d+)/m.exec(settings ?? '')?.[1]) < MIN_PYTHON;
}

export function findManaged(environment: NodeJS.ProcessEnv): ManagedPytorch | undefined {
  const managed = recordedPytorch(environment);
  // The interpreter is a link, which breaks when the system's Python is removed.
  return managed !== undefined && existsSync(managed.python) && !hasOldPython(managed) ? managed : undefined;
}

/** A clause that says why a recorded install is not used, if the reason is its Python. */
export function oldPythonProblem(environment: NodeJS.ProcessEnv): string | undefined {
  const recorded = recordedPytorch(environment);
  return recorded && hasOldPython(recorded)
    ? `the installed PyTorch has a Python older than 3.${MIN_PYTHON}`
    : undefined;
}

/** `HELIOTROPE_PYTHON`, else the managed install. Starts no process. */
export const findPytorch = (environment: NodeJS.ProcessEnv): Pytorch | undefined =>
  environment.HELIOTROPE_PYTHON ? { source: 'own', python: environment.HELIOTROPE_PYTHON } : findManaged(environment);

/**
 * The Python in which the wheel is installed, if `HELIOTROPE_PYTHON` names it only because the wheel has set that
 * variable. The managed install replaces it where it fails.
 */
export const wheelPython = ({ HELIOTROPE_PYTHON: python, HELIOTROPE_WHEEL_PYTHON }: NodeJS.ProcessEnv) =>
  python && python === HELIOTROPE_WHEEL_PYTHON ? python : undefined;

/** Whether the install runs on the hardware that `builds` were chosen for. Every build runs on the CPU. */
export const serves = ({ build }: Installed, builds: readonly Build[]): boolean =>
  builds.some(({ id }) => id === build.id || id === 'cpu');

/** The environment for a Python child process, in which the bundled `heliotrope` package can be imported. */
export const pythonEnvironment = (environment: NodeJS.ProcessEnv): NodeJS.ProcessEnv => ({
  ...environment,
  PYTHONPATH: [path.join(PACKAGE_FOLDER, 'python', 'src'), environment.PYTHONPATH].filter(Boolean).join(path.delimiter),
});

/** Keeps this process's locks from being garbage-collected. */
const held = new Map<string, () => void>();

/**
 * Protects an environment from removal until this process ends: Python imports modules long after it starts.
 * @returns a function that ends the protection early
 */
export function markInUse({ python }: ManagedPytorch): () => void {
  const file = path.join(python, '..', '..', 'users', `${process.pid}.lock`);
  try {
    makeFolder(path.dirname(file));
    if (!held.has(file)) held.set(file, lockFile(file));
  } catch {
    // A read-only install, as in a container image, needs no protection.
  }
  return () => {
    held.get(file)?.();
    held.delete(file);
  };
}

/** The id of a running process that uses the virtual environment. Deletes the locks of ended processes. */
export function userOf(virtualEnvironment: string): number | undefined {
  const users = path.join(virtualEnvironment, 'users');
  for (const name of existsSync(users) ? readdirSync(users).filter((each) => each.endsWith('.lock')) : []) {
    try {
      lockFile(path.join(users, name))();
      for (const file of [name, `${name}-journal`]) rmSync(path.join(users, file), { force: true });
    } catch (error) {
      if (isLocked(error)) return Number.parseInt(name, 10);
    }
  }
  return undefined;
}
