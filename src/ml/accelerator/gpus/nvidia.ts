import { firstLineOf, gpuQuery, gpuRows, runNvidiaSmi } from '../../../util/nvidia-smi.ts';
import type { Gpu } from './gpu.ts';
import type { SystemProbe } from './probe.ts';

const FIELDS = 'uuid,name,memory.total,driver_version';

export interface NvidiaReport {
  /** The GPUs that `nvidia-smi` lists, in PCI order. */
  readonly gpus: readonly Gpu[];
  /** Why an NVIDIA card that is on the PCI bus but missing from `nvidia-smi` cannot be used. */
  readonly problem: string;
}

export async function queryNvidia(probe: SystemProbe): Promise<NvidiaReport> {
  let output = await runNvidiaSmi(gpuQuery(`${FIELDS},compute_cap`), probe);
  // Drivers before 510 do not know this field.
  if (output?.includes('compute_cap')) output = await runNvidiaSmi(gpuQuery(FIELDS), probe);
  if (output === undefined)
    return { gpus: [], problem: 'the NVIDIA driver is not installed, or this container has no access to it' };
  return {
    gpus: gpuRows(output).flatMap((row) => parseRow(row, probe.memoryBytes)),
    problem: `nvidia-smi reports "${firstLineOf(output)}"; restart the machine or reinstall the NVIDIA driver`,
  };
}

function parseRow([uuid, name, memoryMiB, driver, capability]: readonly string[], systemBytes: number): Gpu[] {
  if (!uuid?.startsWith('GPU-') || !name || driver === undefined) return [];
  // Chips with unified memory report their memory as [N/A].
  const integrated = /\b(GB10|Thor|Orin)\b/.test(name);
  return [
    {
      vendor: 'nvidia',
      name,
      memoryBytes: Number(memoryMiB) * 2 ** 20 || (integrated ? systemBytes : undefined),
      integrated,
      driver,
      computeCapability: Number(capability) || undefined,
      selector: uuid,
    },
  ];
}
