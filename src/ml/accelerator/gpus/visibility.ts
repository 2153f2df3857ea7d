/** Applies the variables with which a user or a scheduler hides GPUs from a process. */

import type { Gpu } from './gpu.ts';
import type { SystemProbe } from './probe.ts';

/** Reads a list of indexes or UUID prefixes. As in CUDA and HIP, an invalid entry ends the list. */
function select(gpus: readonly Gpu[], list: string): readonly Gpu[] {
  const selected: Gpu[] = [];
  for (const entry of list.split(',').map((each) => each.trim())) {
    const gpu = /^\d+$/.test(entry)
      ? gpus[Number(entry)]
      : gpus.find(({ selector }) => entry.startsWith('GPU-') && selector?.startsWith(entry));
    if (gpu === undefined || selected.includes(gpu)) break;
    selected.push(gpu);
  }
  return selected;
}

/** Gives hidden GPUs a `problem`, and visible ones the `selector` that is valid in this environment. */
export function applyVisibility(gpus: readonly Gpu[], { environment, platform }: SystemProbe): readonly Gpu[] {
  const changes = new Map<Gpu, Partial<Gpu>>();
  /** @param isMappable whether the variable's entries can be matched with `listed`; if not, it hides all or none */
  const restrict = (listed: readonly Gpu[], variable: string, isMappable = true): readonly Gpu[] => {
    const list = environment[variable];
    if (list === undefined || (!isMappable && !/^(-1)?$/.test(list))) return listed;
    const visible = select(listed, list);
    for (const gpu of listed)
      if (!visible.includes(gpu)) changes.set(gpu, { problem: `it is hidden by ${variable}`, isHidden: true });
    return visible;
  };

  const nvidia = gpus.filter(({ vendor, selector }) => vendor === 'nvidia' && selector !== undefined);
  if (environment.CUDA_VISIBLE_DEVICES?.startsWith('MIG-')) {
    // A process sees one MIG instance, which has an unknown share of its card's memory.
    for (const gpu of nvidia)
      changes.set(gpu, { problem: 'CUDA_VISIBLE_DEVICES names a MIG instance', isHidden: true });
    if (nvidia.length > 0) changes.set(nvidia[0]!, { selector: undefined, memoryBytes: undefined });
  } else {
    // CUDA's default order is "fastest first" by an unpublished heuristic; the newest architecture approximates it.
    const byAge = nvidia.toSorted((a, b) => (b.computeCapability ?? 0) - (a.computeCapability ?? 0));
    restrict(environment.CUDA_DEVICE_ORDER === 'PCI_BUS_ID' ? nvidia : byAge, 'CUDA_VISIBLE_DEVICES');
  }

  const amd = gpus.filter(({ vendor, gfxTarget }) => vendor === 'amd' && gfxTarget !== undefined);
  const hipVariable = environment.HIP_VISIBLE_DEVICES === undefined ? 'CUDA_VISIBLE_DEVICES' : 'HIP_VISIBLE_DEVICES';
  // Only Linux reveals HIP's order. HIP numbers the GPUs that the ROCr runtime leaves visible.
  if (platform === 'linux' && !environment.ROCR_VISIBLE_DEVICES?.includes('GPU-')) {
    const numbered = restrict(amd, 'ROCR_VISIBLE_DEVICES');
    for (const gpu of restrict(numbered, hipVariable)) changes.set(gpu, { selector: String(numbered.indexOf(gpu)) });
  } else restrict(amd, hipVariable, false);

  // Level Zero lists discrete GPUs first, and ignores an empty mask. "0.1" names a tile of GPU 0.
  const intel = gpus
    .filter(({ vendor }) => vendor === 'intel')
    .toSorted((a, b) => Number(a.integrated) - Number(b.integrated));
  if (environment.ZE_AFFINITY_MASK) restrict(intel, 'ZE_AFFINITY_MASK', !environment.ZE_AFFINITY_MASK.includes('.'));

  return gpus.map((gpu) => (gpu.problem === undefined ? { ...gpu, ...changes.get(gpu) } : gpu));
}
