import { z } from 'zod';
import { tryParseJson } from '../../../util/attempt.ts';
import type { Gpu } from './gpu.ts';
import { linuxGpus, withLevelZero } from './linux.ts';
import { queryNvidia } from './nvidia.ts';
import { type SystemProbe, systemProbe } from './probe.ts';
import { applyVisibility } from './visibility.ts';
import { windowsGpus } from './windows.ts';

/**
 * Lists this machine's NVIDIA, AMD, Intel and Apple GPUs, one entry for each. A GPU that cannot be used has a `problem`.
 * Never throws: a missing tool or unreadable output yields fewer GPUs.
 */
export async function detectGpus(probe: SystemProbe = systemProbe()): Promise<readonly Gpu[]> {
  if (probe.platform === 'darwin') return macGpus(probe);
  const [nvidia, adapters] = await Promise.all([queryNvidia(probe), systemGpus(probe)]);
  // The system's list includes cards that a container cannot use, so it counts only if the driver lists none.
  const others = adapters.flatMap((gpu) => {
    if (gpu.vendor !== 'nvidia') return gpu;
    return nvidia.gpus.length > 0 ? [] : { ...gpu, problem: gpu.problem ?? nvidia.problem };
  });
  return applyVisibility([...nvidia.gpus, ...others], probe);
}

async function systemGpus(probe: SystemProbe): Promise<readonly Gpu[]> {
  if (probe.platform === 'win32') return windowsGpus(probe);
  if (!/microsoft/i.test(probe.release)) return linuxGpus(probe);
  // Under WSL the PCI bus shows only a virtual adapter, so ask Windows for the real GPUs.
  return (await windowsGpus(probe)).map((gpu) =>
    gpu.vendor === 'amd'
      ? { ...gpu, problem: 'ROCm needs a manual setup in WSL; run Heliotrope on Windows itself' }
      : withLevelZero(probe, gpu),
  );
}

const profileSchema = z.object({ SPDisplaysDataType: z.array(z.object({ sppci_model: z.string().catch('') })) });

async function macGpus(probe: SystemProbe): Promise<readonly Gpu[]> {
  const result = await probe.run('/usr/sbin/system_profiler', ['-json', 'SPDisplaysDataType']);
  const adapters = profileSchema.safeParse(tryParseJson(result?.output ?? '')).data?.SPDisplaysDataType ?? [];
  return adapters.flatMap(({ sppci_model: name }): Gpu[] => {
    if (/^Apple [AM]\d/.test(name))
      return [{ vendor: 'apple', name, memoryBytes: probe.memoryBytes, integrated: true }];
    const vendor = /Radeon/.test(name) ? 'amd' : /Intel/.test(name) ? 'intel' : undefined;
    if (vendor === undefined) return [];
    return [{ vendor, name, integrated: vendor === 'intel', problem: 'PyTorch no longer supports Intel Macs' }];
  });
}
