/** Creates and removes the managed environment. `environment.ts` describes the folder. */

import { randomBytes } from 'node:crypto';
import { existsSync, readdirSync, realpathSync, statfsSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { orUndefined, tryParseJson } from '../../../util/attempt.ts';
import { folderBytes } from '../../../util/disk-space.ts';
import { explainSystemError, HelioError } from '../../../util/errors.ts';
import { isLocked, lockFile } from '../../../util/file-lock.ts';
import { makeFolder, writeFileAtomic } from '../../../util/files.ts';
import { bytes } from '../../../util/format.ts';
import { sqliteCode } from '../../../util/sqlite-errors.ts';
import { systemProbe } from '../gpus/probe.ts';
import { type Build, describeBuild, kernelPackagesFor, MIN_PYTHON, maxPythonFor, PACKAGES } from './builds.ts';
import { checkPytorch } from './check.ts';
import {
  findManaged,
  type Installed,
  type ManagedPytorch,
  pythonIn,
  pytorchFolder,
  recordedPytorch,
  recordFile,
  userOf,
} from './environment.ts';
import { type IndexSettings, readIndexSettings } from './index-settings.ts';
import type { InstallContext, InstallPlan } from './plan.ts';
import { fetchUv, runUv, type UvCommand } from './uv.ts';

const LOCK_FILE = 'install.lock';
const LOCK_TIMEOUT_MS = 24 * 3_600_000;
const LOCK_POLL_MS = 2_000;
const PROGRESS_INTERVAL_MS = 10_000;
const RETRY = 'Run `heliotrope pytorch install` to try again; finished downloads are kept.';

export const isCurrent = (installed: Installed, build: Build): boolean =>
  installed.build.id === build.id &&
  installed.build.version === build.version &&
  missingPackages(installed).length === 0;

/**
 * Installs the planned build into a new environment, checks it, and only then replaces the previous one. If another
 * process is installing, waits for it and uses its result.
 *
 * @throws HelioError HELIO-2006 if a step fails, HELIO-3002 if the disk is too small; the signal's reason if aborted
 */
export async function installPytorch(plan: InstallPlan, context: InstallContext): Promise<ManagedPytorch> {
  const { environment, say } = context;
  const root = pytorchFolder(environment);
  const previous = recordedPytorch(environment)?.installed.folder;
  return withInstallLock(context, async () => {
    const found = findManaged(environment);
    if (found !== undefined && found.installed.folder !== previous && isCurrent(found.installed, plan.build))
      return found;
    await removeUnused(root, found?.installed.folder);
    await requireSpace(plan.build, environment);
    const folder = `env-${randomBytes(3).toString('hex')}`;
    try {
      await createEnvironment(path.join(root, folder), plan, context);
    } catch (error) {
      await removeUnused(root, found?.installed.folder);
      throw error;
    }
    const { id, label, device, version } = plan.build;
    const essential: Installed = { folder, build: { id, label, device, version }, packages: PACKAGES };
    record(essential, environment);
    await removeUnused(root, folder);
    const installed = await withKernels(essential, plan.settings, context);
    await remove(path.join(root, 'cache')).catch(() => {});
    say(`Installed ${describeBuild(plan.build)} in ${root}.`);
    return { source: 'managed', python: pythonIn(path.join(root, folder)), installed };
  });
}

/** The pinned packages that an install by an earlier version lacks, or has in another version. */
export const missingPackages = ({ packages }: Installed): readonly string[] =>
  PACKAGES.filter((pin) => !packages.includes(pin));

/** Adding a package is safe while islands use the environment; replacing one is not. */
export function isUpgradable(installed: Installed): boolean {
  const nameOf = (pin: string): string => pin.split('==')[0]!;
  const missing = missingPackages(installed).map(nameOf);
  return missing.length > 0 && !installed.packages.some((pin) => missing.includes(nameOf(pin)));
}

/**
 * Adds the missing packages to the current environment, which saves downloading PyTorch again.
 * @throws HelioError HELIO-2006 if that fails; the environment then works as before
 */
export function addPackages(context: InstallContext): Promise<ManagedPytorch | undefined> {
  const { environment, say, signal } = context;
  return withInstallLock(context, async () => {
    const found = findManaged(environment);
    if (found === undefined || !isUpgradable(found.installed)) return found;
    const missing = missingPackages(found.installed).join(', ');
    const settings = readIndexSettings(systemProbe(environment));
    const args = packageArguments(found.python, found.installed.build.version);
    await runUv(
      await fetchUv(settings, signal),
      { args, doing: `install ${missing}`, remedy: RETRY },
      settings,
      signal,
    );
    const installed = { ...found.installed, packages: PACKAGES };
    record(installed, environment);
    await remove(path.join(pytorchFolder(environment), 'cache')).catch(() => {});
    say(`Installed ${missing}.`);
    return { ...found, installed };
  });
}

function record(installed: Installed, environment: NodeJS.ProcessEnv): void {
  writeFileAtomic(recordFile(environment), `${JSON.stringify(installed, null, 2)}\n`);
}

/** The optional packages that an install lacks, or has in another version. */
export const missingKernels = ({ build, kernels = [] }: Installed): readonly string[] =>
  kernelPackagesFor(build.device).filter((pin) => !kernels.includes(pin));

/** Adds the optional packages to the current environment. A failure is reported, and leaves it working. */
export function addKernels(context: InstallContext): Promise<ManagedPytorch | undefined> {
  const { environment } = context;
  return withInstallLock(context, async () => {
    const found = findManaged(environment);
    if (found === undefined) return undefined;
    const installed = await withKernels(found.installed, readIndexSettings(systemProbe(environment)), context);
    await remove(path.join(pytorchFolder(environment), 'cache')).catch(() => {});
    return installed === found.installed ? found : { ...found, installed };
  });
}

async function withKernels(installed: Installed, settings: IndexSettings, context: InstallContext): Promise<Installed> {
  const { environment, say, signal } = context;
  const missing = missingKernels(installed);
  if (missing.length === 0) return installed;
  const python = pythonIn(path.join(pytorchFolder(environment), installed.folder));
  const command = {
    args: [...INSTALL, '--python', python, '--only-binary', ':all:', '--no-deps', ...missing],
    doing: 'install the optional GPU kernels',
    remedy: RETRY,
  };
  try {
    await runUv(await fetchUv(settings, signal), command, settings, signal);
  } catch (error) {
    if (!(error instanceof HelioError) || signal?.aborted) throw error;
    say(`${error.what} Training works without them, but more slowly. ${error.remedy}`);
    return installed;
  }
  const complete = { ...installed, kernels: kernelPackagesFor(installed.build.device) };
  record(complete, environment);
  say(`Installed ${missing.join(', ')}.`);
  return complete;
}

/** By default uv stops at the first index that has a package, even in another version. */
const INSTALL = ['pip', 'install', '--index-strategy', 'unsafe-first-match'];

function packageArguments(python: string, torchVersion: string): string[] {
  return [...INSTALL, '--python', python, '--only-binary', ':all:', `torch===${torchVersion}`, ...PACKAGES];
}

async function createEnvironment(folder: string, plan: InstallPlan, context: InstallContext): Promise<void> {
  const { build, index, settings } = plan;
  const { environment, say, signal } = context;
  say('Preparing the installer (uv) and Python.');
  const program = await fetchUv(settings, signal);
  const uv = (command: UvCommand): Promise<string> => runUv(program, command, settings, signal);

  const listed = await uv({
    args: ['python', 'list', '--only-installed', '--output-format', 'json'],
    doing: 'look for Python',
    remedy: 'Run `heliotrope pytorch remove`, then install again.',
  });
  const maxMinor = maxPythonFor(build);
  const base = suitablePython(listed, process.arch, maxMinor);
  if (base === undefined) say('Downloading Python, because this system has no suitable version.');
  await uv({
    args: ['venv', '--no-project', '--python', base ?? `cpython>=3.${MIN_PYTHON},<3.${maxMinor + 1}`, folder],
    doing: base === undefined ? 'download Python' : `create an environment with ${base}`,
    remedy: `Install Python 3.${maxMinor}, or name a mirror in UV_PYTHON_INSTALL_MIRROR, and try again.`,
  });

  const python = pythonIn(folder);
  // `==2.16.0` would also match another build, such as 2.16.0+cpu.
  const torch = `torch${build.extra === undefined ? '' : `[${build.extra}]`}===${build.version}`;
  say(`Downloading ${describeBuild(build)}.`);
  await withProgress(path.join(folder, '..', 'cache'), build, say, async () => {
    await uv({ args: [...INSTALL, '--python', python, torch], index, doing: 'install PyTorch', remedy: RETRY });
    // A separate step, because PyTorch's indexes have outdated copies of other packages.
    const args = packageArguments(python, build.version);
    await uv({ args, doing: 'install the packages that accompany PyTorch', remedy: RETRY });
  });

  say('Checking the install.');
  const health = await checkPytorch({ python, source: 'managed' }, environment, signal);
  if (health.ok) return;
  throw new HelioError(
    'HELIO-2006',
    `${describeBuild(build)} was downloaded but does not work: ${health.problem}.`,
    'Fix the cause and run `heliotrope pytorch install`. To download it afresh, run `heliotrope pytorch remove` first.',
  );
}

const pythonSchema = z.object({
  path: z.string(),
  implementation: z.literal('cpython'),
  variant: z.literal('default'),
  arch: z.string(),
  // Excludes pre-releases.
  version: z.string().regex(/^3\.\d+\.\d+$/),
});

/** Whether Python's C headers are installed, which `torch.compile` needs. Distributions package them separately. */
function hasHeaders({ path: program, version }: z.output<typeof pythonSchema>): boolean {
  const prefix = path.resolve(orUndefined(() => realpathSync(program)) ?? program, '../..');
  return existsSync(path.join(prefix, 'include', `python${version.replace(/\.\d+$/, '')}`, 'Python.h'));
}

/**
 * The newest supported Python, preferring one with headers.
 * @param listed the JSON of `uv python list`, which has the newest version first
 */
export function suitablePython(listed: string, arch: string, maxMinor = MIN_PYTHON): string | undefined {
  const suitable = [tryParseJson(listed)]
    .flat()
    .flatMap((entry) => pythonSchema.safeParse(entry).data ?? [])
    .filter((python) => {
      const minor = Number(python.version.split('.')[1]);
      const isNative = python.arch.startsWith(arch === 'arm64' ? 'aarch64' : 'x86_64');
      return isNative && minor >= MIN_PYTHON && minor <= maxMinor;
    });
  return (suitable.find(hasHeaders) ?? suitable[0])?.path;
}

/** uv reports progress only to a terminal, but unpacks as it downloads, so the size of its cache measures progress. */
async function withProgress(
  cache: string,
  { diskBytes }: Build,
  say: InstallContext['say'],
  work: () => Promise<void>,
): Promise<void> {
  const done = new AbortController();
  const report = async (): Promise<void> => {
    for (;;) {
      await sleep(PROGRESS_INTERVAL_MS, undefined, { signal: done.signal });
      const size = await folderBytes(cache);
      if (!done.signal.aborted) say(`Unpacked ${bytes(size)} of about ${bytes(Math.max(size, diskBytes))}.`);
    }
  };
  report().catch(() => {});
  await work().finally(() => done.abort());
}

/** @throws HelioError HELIO-3002 if the build does not fit, counting what an earlier attempt has downloaded */
export async function requireSpace(build: Build, environment: NodeJS.ProcessEnv): Promise<void> {
  const root = pytorchFolder(environment);
  let existing = root;
  while (!existsSync(existing) && existing !== path.dirname(existing)) existing = path.dirname(existing);
  if (!existsSync(existing)) return;
  const { bavail, bsize } = statfsSync(existing);
  const free = bavail * bsize;
  if (free >= build.diskBytes || free + (await folderBytes(path.join(root, 'cache'))) >= build.diskBytes) return;
  const hasOld = recordedPytorch(environment) !== undefined;
  throw new HelioError(
    'HELIO-3002',
    `${describeBuild(build)} needs about ${bytes(build.diskBytes)} in ${root}, and ${bytes(free)} are free.`,
    `Free some space${hasOld ? ', run `heliotrope pytorch remove` first' : ''}, or set HELIOTROPE_HOME to a folder on another disk.`,
  );
}

async function withInstallLock<T>({ environment, say, signal }: InstallContext, work: () => Promise<T>): Promise<T> {
  const root = pytorchFolder(environment);
  const deadlineMs = performance.now() + LOCK_TIMEOUT_MS;
  let unlock: (() => void) | undefined;
  for (let attempt = 0; unlock === undefined; attempt++) {
    try {
      makeFolder(root);
      unlock = lockFile(path.join(root, LOCK_FILE));
    } catch (error) {
      if (sqliteCode(error) === 'not-a-database')
        throw new HelioError(
          'HELIO-3004',
          `The lock file ${path.join(root, LOCK_FILE)} is damaged.`,
          'Delete it and run the same command again.',
        );
      if (!isLocked(error)) throw explainSystemError(error, `write in ${root}`);
      if (performance.now() > deadlineMs)
        throw new HelioError(
          'HELIO-3005',
          `Another process is still installing into ${root}.`,
          'Stop it and try again.',
        );
      if (attempt === 0) say('Waiting for another process that is installing PyTorch.');
      await sleep(LOCK_POLL_MS, undefined, { signal });
    }
  }
  return work().finally(unlock);
}

/** Retries, because a virus scanner on Windows holds new files open. */
const remove = (file: string): Promise<void> => rm(file, { recursive: true, force: true, maxRetries: 5 });

const environmentsIn = (root: string): string[] => readdirSync(root).filter((name) => name.startsWith('env-'));

/** Deletes unfinished and replaced environments. One that is in use or cannot be deleted waits for the next install. */
async function removeUnused(root: string, current: string | undefined): Promise<void> {
  for (const name of environmentsIn(root))
    if (name !== current && userOf(path.join(root, name)) === undefined)
      await remove(path.join(root, name)).catch(() => {});
}

/**
 * Deletes everything that an install created, including an unfinished one.
 *
 * @returns the number of bytes deleted
 * @throws HelioError HELIO-3005 if an island is using it
 */
export async function removePytorch(context: InstallContext): Promise<number> {
  const root = pytorchFolder(context.environment);
  if (!existsSync(root)) return 0;
  return withInstallLock(context, async () => {
    const user = environmentsIn(root)
      .map((name) => userOf(path.join(root, name)))
      .find((pid) => pid !== undefined);
    if (user !== undefined)
      throw new HelioError('HELIO-3005', `Process ${user} is using the PyTorch in ${root}.`, 'Stop that island first.');
    const size = await folderBytes(root);
    try {
      // Delete the install record first, so that a partly deleted environment is never used.
      await remove(recordFile(context.environment));
      for (const name of readdirSync(root))
        if (/^(env-\w+|uv-[\d.]+|uv\.toml|python|cache)$/.test(name)) await remove(path.join(root, name));
    } catch (error) {
      throw explainSystemError(error, `delete ${root}`);
    }
    return size - (await folderBytes(root));
  });
}
