import { isLoopback } from '../../../exchange/net/address.ts';
import { fragmentsIn } from '../../../exchange/outer/fragments/fragments.ts';
import { spareMemoryBytes } from '../../../ml/engine/machine-memory.ts';
import { spillBytes } from '../../../util/float-files.ts';
import { exchangeFitsInMemory, minParameterCounts } from '../../core/memory-need.ts';
import type { Welcome } from '../../core/state.ts';
import type { Route } from '../../transport/route-search.ts';

/** With a larger base, a CPU takes minutes per step. Merges are then too rare to wear a disk or to delay training. */
const MAX_CPU_BASE_PARAMETERS = 2e9;

/**
 * The size from which an island keeps a fragment's exchange state on disk.
 * @param pyTorchDevice undefined for the embedded engine
 */
export function spillThreshold(
  { job, manifest, commits }: Pick<Welcome, 'job' | 'manifest' | 'commits'>,
  routes: readonly Pick<Route, 'url'>[],
  pyTorchDevice: string | undefined,
  environment: NodeJS.ProcessEnv = process.env,
  spareBytes = spareMemoryBytes(),
): number {
  const frozen = minParameterCounts(job)?.frozen ?? 0;
  if ((pyTorchDevice ?? 'cpu') === 'cpu' && frozen > MAX_CPU_BASE_PARAMETERS) return spillBytes(environment);
  // If the host is on this machine, all of its islands may be too.
  const hasCoordinator = routes.some(({ url }) => isLoopback(new URL(url).hostname.replace(/^\[|\]$/g, '')));
  const local = {
    islands: hasCoordinator ? job.islands : 1,
    hasCoordinator,
    // Apple's GPU uses the machine's RAM.
    onGpu: !['cpu', 'mps'].includes(pyTorchDevice ?? 'cpu'),
    hasHostBuffers: pyTorchDevice !== undefined,
    isVerified: commits === true,
  };
  const elements = fragmentsIn(manifest).reduce((sum, fragment) => sum + fragment.elements, 0);
  return spillBytes(environment, exchangeFitsInMemory(job, elements, local, spareBytes));
}
