import { HelioError } from '../../../util/errors.ts';
import { bytes } from '../../../util/format.ts';
import { type Build, describeBuild } from './builds.ts';
import { findPytorch, type ManagedPytorch, markInUse, oldPythonProblem, type Pytorch, serves } from './environment.ts';
import {
  addKernels,
  addPackages,
  installPytorch,
  isUpgradable,
  missingKernels,
  missingPackages,
  requireSpace,
} from './install.ts';
import { describePlan, type InstallContext, planInstall } from './plan.ts';

export interface ObtainOptions extends InstallContext {
  /** Asks for consent to the download. Without it, nothing is downloaded and no index is contacted. */
  readonly confirm?: ((question: string) => Promise<boolean>) | undefined;
  /** Whether to offer the packages that an install by an earlier version lacks. */
  readonly upgrades?: boolean;
}

export type Obtained<P extends Pytorch = Pytorch> =
  { readonly kind: 'ready'; readonly pytorch: P } | { readonly kind: 'unavailable'; readonly reason: string };

/**
 * Provides a PyTorch for an island: the user's own, an installed build that fits, or a new install. A managed install
 * is then protected from removal until this process ends.
 *
 * @param builds from `chooseBuilds`
 * @throws HelioError if an install fails
 */
export async function obtainPytorch(builds: readonly Build[], options: ObtainOptions): Promise<Obtained> {
  const found = findPytorch(options.environment);
  if (found?.source === 'own') return { kind: 'ready', pytorch: found };
  const obtained: Obtained<ManagedPytorch> =
    found !== undefined && serves(found.installed, builds)
      ? { kind: 'ready', pytorch: options.upgrades === true ? await tryUpgrade(found, options) : found }
      : await installWithConsent(builds, options);
  if (obtained.kind === 'ready') markInUse(obtained.pytorch);
  return obtained;
}

/** Asks to add the packages that an install lacks. @returns `found` itself if nothing was added */
export async function upgradeWithConsent(found: ManagedPytorch, options: ObtainOptions): Promise<ManagedPytorch> {
  if (!isUpgradable(found.installed)) return found;
  const remedy = options.confirm === undefined ? ' To upgrade it: `heliotrope pytorch install --yes`.' : '';
  options.say(`The PyTorch install lacks ${missingPackages(found.installed).join(', ')}.${remedy}`);
  if (!(await options.confirm?.('Download the missing packages?'))) return found;
  return (await addPackages(options)) ?? found;
}

/** Asks to add the optional kernels that an install lacks. @returns `found` itself if nothing was added */
export async function addKernelsWithConsent(found: ManagedPytorch, options: ObtainOptions): Promise<ManagedPytorch> {
  const missing = missingKernels(found.installed);
  if (missing.length === 0) return found;
  const remedy = options.confirm === undefined ? ' To add them: `heliotrope pytorch install --yes`.' : '';
  options.say(`The PyTorch install lacks optional GPU kernels: ${missing.join(', ')}.${remedy}`);
  if (!(await options.confirm?.('Download them?'))) return found;
  const added = await addKernels(options);
  return added === undefined || missingKernels(added.installed).length > 0 ? found : added;
}

/** After a failed upgrade, the install still trains every run that it trained before. */
const tryUpgrade = (found: ManagedPytorch, options: ObtainOptions): Promise<ManagedPytorch> =>
  upgradeWithConsent(found, options).catch((error: unknown) => {
    if (!(error instanceof HelioError)) throw error;
    options.say(`${error.what} ${error.remedy}`);
    return found;
  });

/** The size of the preferred build, and of the largest one that may be installed instead. `--yes` accepts both. */
export function downloadSize(builds: readonly Build[]): string {
  const sizes = builds.map(({ downloadBytes }) => downloadBytes);
  const maxBytes = Math.max(...sizes);
  return `about ${bytes(sizes[0]!)}${maxBytes > sizes[0]! ? `, or up to ${bytes(maxBytes)} if its index is unreachable` : ''}`;
}

/** States the size of the download, asks, and installs. */
export async function installWithConsent(
  builds: readonly Build[],
  options: ObtainOptions,
): Promise<Obtained<ManagedPytorch>> {
  const [preferred] = builds;
  if (preferred === undefined) return { kind: 'unavailable', reason: 'PyTorch has no build for this system.' };
  const problem = oldPythonProblem(options.environment);
  if (options.confirm === undefined)
    return {
      kind: 'unavailable',
      reason: `${describeBuild(preferred)} ${problem ? `is needed, because ${problem}` : 'is not installed'}, and there is no terminal to confirm its download (${downloadSize(builds)}). Pass --yes, or run \`heliotrope pytorch install\`.`,
    };
  const plan = await planInstall(builds, options);
  await requireSpace(plan.build, options.environment);
  options.say(describePlan(plan));
  if (!(await options.confirm('Download and install it?')))
    return { kind: 'unavailable', reason: 'The download of PyTorch was declined.' };
  return { kind: 'ready', pytorch: await installPytorch(plan, options) };
}
