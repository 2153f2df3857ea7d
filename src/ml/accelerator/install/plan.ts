import { HelioError } from '../../../util/errors.ts';
import { bytes } from '../../../util/format.ts';
import { systemProbe } from '../gpus/probe.ts';
import { type Build, describeBuild } from './builds.ts';
import { pytorchFolder } from './environment.ts';
import { failureOf, listFiles } from './index-client.ts';
import { type IndexSettings, readIndexSettings, redact, requireIndexUrl } from './index-settings.ts';

/** Contains credentials: print {@link describePlan} instead. */
export interface InstallPlan {
  readonly build: Build;
  /** The index that has the build. */
  readonly index: string;
  readonly settings: IndexSettings;
  /** Why the preferred build is not used. */
  readonly fallbackReason?: string | undefined;
}

export interface InstallContext {
  readonly environment: NodeJS.ProcessEnv;
  readonly say: (sentence: string) => void;
  readonly signal?: AbortSignal | undefined;
}

/**
 * Finds the first of `builds` that an index offers, without downloading it. The configured indexes are asked before the
 * build's own. `HELIOTROPE_TORCH_INDEX` replaces them all as the source of PyTorch.
 *
 * @throws HelioError HELIO-2006 if no index offers any of them, HELIO-1006 for an invalid index URL
 */
export async function planInstall(
  builds: readonly Build[],
  { environment, signal }: Omit<InstallContext, 'say'>,
): Promise<InstallPlan> {
  const configured = readIndexSettings(systemProbe(environment));
  const { HELIOTROPE_TORCH_INDEX: named } = environment;
  if (named) requireIndexUrl(named, 'The PyTorch index (--index or HELIOTROPE_TORCH_INDEX)');
  /** By index: the names of its `torch` files, or why it is unreachable. */
  const listings = new Map<string, readonly string[] | string>();
  const list = async (index: string): Promise<readonly string[] | string> => {
    if (!listings.has(index)) {
      const files = await listFiles(index, 'torch', configured, signal).catch(failureOf);
      listings.set(index, typeof files === 'string' ? files : files.map(({ name }) => name));
    }
    signal?.throwIfAborted();
    return listings.get(index)!;
  };
  // pip skips an extra index that is down, where uv would fail.
  const extraListings = await Promise.all(configured.extraIndexes.map(list));
  const extraIndexes = configured.extraIndexes.filter((_, at) => typeof extraListings[at] !== 'string');
  const settings = { ...configured, extraIndexes };
  let fallbackReason: string | undefined;
  let reason = 'there is no build for this system';
  for (const build of builds) {
    const indexes = named ? [named] : [settings.defaultIndex, ...extraIndexes, ...(build.index ? [build.index] : [])];
    for (const index of indexes) {
      const listing = await list(index);
      if (typeof listing !== 'string' && listing.some((name) => name.startsWith(`torch-${build.version}-`)))
        return { build, index, settings, fallbackReason };
    }
    const source = named || build.index || settings.defaultIndex;
    const listing = listings.get(source);
    reason = `${redact(source)} ${typeof listing === 'string' ? `is unreachable (${listing})` : `does not have torch ${build.version}`}`;
    fallbackReason ??= reason;
  }
  throw new HelioError(
    'HELIO-2006',
    `PyTorch cannot be downloaded: ${[...new Set([fallbackReason ?? reason, reason])].join(', and ')}.`,
    'Check the connection and HTTPS_PROXY, name a mirror in HELIOTROPE_TORCH_INDEX, or set HELIOTROPE_PYTHON to a Python that has PyTorch.',
  );
}

export function describePlan({ build, index, settings, fallbackReason }: InstallPlan): string {
  const fallback =
    fallbackReason === undefined ? '' : `The preferred PyTorch build is unavailable, because ${fallbackReason}. `;
  return (
    `${fallback}${describeBuild(build)} is a download of about ${bytes(build.downloadBytes)} from ${new URL(index).host}, ` +
    `and needs about ${bytes(build.diskBytes)} in ${pytorchFolder(settings.environment)}.`
  );
}
